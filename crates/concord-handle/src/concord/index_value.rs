//! The values of lookups.

use concord_core::document::{Document, Finite};
use concord_core::expr::Literal;
use concord_core::index::{literal_of_bytes, tuple};
use concord_value::{Doc, IntoValue as _};
use serde::Serialize;

use super::text_times::has_time;
use crate::error::Error;

/// A value to look up: a boolean, number, text or bytes, or a tuple of these for an index of several fields. Numbers
/// are compared by their exact value. There is no conversion between types: `"1"` is not `1`.
///
/// `None` finds the records in which a field of such an index is missing or null.
#[derive(Clone, Debug)]
pub struct IndexValue(Result<Literal, String>, Content);

/// What the constant of a value does not show of its fields: a tuple is bytes too, and a time is a number.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Content {
    fields: u32,
    pub(super) has_bytes: bool,
    /// One bit for each field, from the lowest, that is set for a [`Time`](crate::table::Time).
    times: u32,
}

impl Content {
    const JSON: Self = Self {
        fields: 1,
        has_bytes: false,
        times: 0,
    };
    const BYTES: Self = Self {
        has_bytes: true,
        ..Self::JSON
    };
    const TIME: Self = Self {
        times: 1,
        ..Self::JSON
    };

    /// Returns the content of a value, or of a list of values. If it has a time, each of its integers may be that time.
    fn of(document: &Document, has_time: bool) -> Self {
        if let Document::Array(fields) = document {
            let fields = fields.iter().map(|field| Self::of(field, has_time));
            return fields.fold(Self::default(), Self::followed_by);
        }
        if has_time && matches!(document, Document::Integer(_)) {
            return Self::TIME;
        }
        Self::JSON
    }

    /// Returns the content of these fields and the next ones.
    pub(super) const fn followed_by(self, next: Self) -> Self {
        Self {
            fields: self.fields.saturating_add(next.fields),
            has_bytes: self.has_bytes || next.has_bytes,
            times: self.times | next.times.unbounded_shl(self.fields),
        }
    }

    /// Returns the content of two values for the same fields, such as two bounds.
    pub(super) fn merged(self, other: Self) -> Self {
        Self {
            fields: self.fields.max(other.fields),
            has_bytes: self.has_bytes || other.has_bytes,
            times: self.times | other.times,
        }
    }

    pub(super) const fn has_time(self) -> bool {
        self.times != 0
    }

    /// Returns one bit for each field, from the lowest, that is set for a time.
    pub(super) const fn times(self) -> u32 {
        self.times
    }

    pub(super) const fn is_time(self, position: u32) -> bool {
        self.times.unbounded_shr(position) & 1 == 1
    }
}

/// A time equals its number.
impl PartialEq for IndexValue {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0 && self.1.has_bytes == other.1.has_bytes
    }
}

impl IndexValue {
    /// Converts a value as a row stores it, for example an enum. A tuple or list gives the values of several fields.
    ///
    /// ```
    /// use concord_kv::index::IndexValue;
    ///
    /// #[derive(serde::Serialize)]
    /// enum State { Queued }
    ///
    /// assert_eq!(IndexValue::of((State::Queued, 7)), ("Queued", 7).into());
    /// ```
    ///
    /// The lookup fails with `invalid_request` if the value is stored as an object, like a variant with fields. A
    /// float that is not finite becomes null.
    pub fn of<V: Serialize>(value: V) -> Self {
        let stored = Doc(value).into_value().map_err(unfit);
        let document = stored.and_then(|stored| Document::decode(stored.bytes()).map_err(unfit));
        let mut content = Content::JSON;
        if let Ok(document) = &document {
            content = Content::of(document, has_time::<V>());
        }
        let literal = document.and_then(|document| {
            let Document::Array(fields) = document else {
                return scalar(document);
            };
            let fields: Result<Vec<_>, _> = fields.into_iter().map(scalar).collect();
            Ok(tuple(&fields?))
        });
        Self(literal, content)
    }

    /// Returns the value of a time, in microseconds since 1970.
    pub(crate) fn of_time(micros: i64) -> Self {
        Self(integer(micros).0, Content::TIME)
    }

    pub(super) const fn content(&self) -> Content {
        self.1
    }

    pub(crate) fn literal(self) -> Result<Literal, Error> {
        self.0.map_err(Error::invalid_request)
    }
}

fn unfit(reason: impl std::fmt::Display) -> String {
    format!("the value of a lookup is invalid: {reason}")
}

fn scalar(document: Document) -> Result<Literal, String> {
    Ok(match document {
        Document::Null => Literal::Null,
        Document::Bool(value) => Literal::Bool(value),
        Document::Integer(value) => Literal::Integer(value),
        Document::Float(value) => Literal::Float(value),
        Document::String(text) => Literal::String(text),
        Document::Array(_) | Document::Object(_) => {
            return Err(
                "a field of a lookup must be a bool, a number, text or null, not a list or an object: store a \
                 time as `table::Time`".into(),
            );
        }
    })
}

impl From<Literal> for IndexValue {
    fn from(literal: Literal) -> Self {
        Self(Ok(literal), Content::JSON)
    }
}

impl From<bool> for IndexValue {
    fn from(value: bool) -> Self {
        Literal::Bool(value).into()
    }
}

macro_rules! integers {
    ($($kind:ty)+) => {$(
        impl From<$kind> for IndexValue {
            fn from(value: $kind) -> Self {
                integer(value)
            }
        }
    )+};
}
integers!(i8 i16 i32 i64 i128 isize u8 u16 u32 u64 u128 usize);

fn integer(value: impl TryInto<i64> + TryInto<u64> + Copy) -> IndexValue {
    match (TryInto::<i64>::try_into(value), TryInto::<u64>::try_into(value)) {
        (Ok(value), _) => Literal::Integer(value.into()).into(),
        (_, Ok(value)) => Literal::Integer(value.into()).into(),
        (Err(_), Err(_)) => IndexValue(
            Err("an integer in a lookup must fit into 64 bits".into()),
            Content::JSON,
        ),
    }
}

impl From<f64> for IndexValue {
    /// Converts a float. If it is not finite, the lookup fails.
    fn from(value: f64) -> Self {
        let finite = Finite::new(value).map(Literal::Float);
        Self(
            finite.ok_or_else(|| "a float in a lookup must be finite".into()),
            Content::JSON,
        )
    }
}

impl From<&str> for IndexValue {
    fn from(value: &str) -> Self {
        Literal::String(value.to_owned()).into()
    }
}

impl From<&String> for IndexValue {
    fn from(value: &String) -> Self {
        value.as_str().into()
    }
}

impl From<String> for IndexValue {
    fn from(value: String) -> Self {
        Literal::String(value).into()
    }
}

impl From<&[u8]> for IndexValue {
    fn from(value: &[u8]) -> Self {
        Self(Ok(literal_of_bytes(value)), Content::BYTES)
    }
}

impl<T: Into<Self>> From<Option<T>> for IndexValue {
    fn from(value: Option<T>) -> Self {
        value.map_or_else(|| Literal::Null.into(), Into::into)
    }
}

/// Collects the values of the leading fields of an index.
impl FromIterator<Self> for IndexValue {
    fn from_iter<I: IntoIterator<Item = Self>>(fields: I) -> Self {
        let mut content = Content::default();
        let fields = fields
            .into_iter()
            .inspect(|field| content = content.followed_by(field.1));
        let fields: Result<Vec<_>, _> = fields.map(|field| field.0).collect();
        Self(fields.map(|fields| tuple(&fields)), content)
    }
}

macro_rules! tuples {
    ($(($($kind:ident $place:tt),+))+) => {$(
        impl<$($kind: Into<Self>),+> From<($($kind,)+)> for IndexValue {
            fn from(fields: ($($kind,)+)) -> Self {
                Self::from_iter([$(fields.$place.into()),+])
            }
        }
    )+};
}
tuples! {
    (A 0, B 1)
    (A 0, B 1, C 2)
    (A 0, B 1, C 2, D 3)
    (A 0, B 1, C 2, D 3, E 4)
    (A 0, B 1, C 2, D 3, E 4, F 5)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6, H 7)
}
