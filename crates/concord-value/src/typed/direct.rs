//! Reads a type directly from the bytes of a document, without a tree or JSON text.
//!
//! The meaning of a document is that of its JSON text. This reader makes the same calls to a visitor as `serde_json`
//! does for that text. It gives up at the first error, and at anything that needs the text, such as a `RawValue`. The
//! caller then reads the text, so all errors have one source.

mod name;
#[cfg(test)]
mod tests;

use concord_core::document::Integer;
use concord_core::document::packed::{Head, head, skip};
use concord_core::limits::DOCUMENT_DEPTH_MAX;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Visitor};
use serde_json::{Error, Result};

use self::name::Name;

/// `serde_json` reads one level less than a document may have.
const LEVELS_MAX: usize = DOCUMENT_DEPTH_MAX - 1;
const NULL: u8 = 0xc0;

/// Returns `None` if only the JSON text can give the result or the error.
pub(crate) fn read<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut reader = Reader {
        rest: bytes,
        levels: 0,
        has_failed: false,
    };
    let value = T::deserialize(&mut reader).ok()?;
    (reader.rest.is_empty() && !reader.has_failed).then_some(value)
}

struct Reader<'de> {
    rest: &'de [u8],
    /// The number of lists and maps around the next item.
    levels: usize,
    /// A type can ignore an error. What it reads afterwards depends on where the parser of the text has stopped.
    has_failed: bool,
}

#[cold]
fn give_up() -> Error {
    de::Error::custom("the document must be read as JSON")
}

/// Returns whether `serde_json` asks for the text of an item with this name of a type.
#[inline]
fn needs_text(type_name: &str) -> bool {
    type_name.starts_with("$serde_json::")
}

impl<'de> Reader<'de> {
    /// Performs a step, and remembers its failure.
    #[inline]
    fn step<T>(&mut self, step: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let result = step(self);
        self.has_failed |= result.is_err();
        result
    }

    #[inline]
    fn head(&mut self) -> Result<Head<'de>> {
        let (head, rest) = head(self.rest).ok_or_else(give_up)?;
        self.rest = rest;
        Ok(head)
    }

    #[inline]
    fn text(&mut self) -> Result<&'de str> {
        // Most items are short strings, whose first byte has their length.
        if let [marker @ 0xa0..=0xbf, rest @ ..] = self.rest
            && let Some((text, rest)) = rest.split_at_checked(usize::from(marker & 0x1f))
        {
            self.rest = rest;
            return utf8(text);
        }
        let Head::String(text) = self.head()? else {
            return Err(give_up());
        };
        utf8(text)
    }

    /// Lets `visit` read a list or a map, which it must read to its end.
    #[inline]
    fn items<T>(&mut self, left: usize, visit: impl FnOnce(&mut Items<'_, 'de>) -> Result<T>) -> Result<T> {
        if self.levels >= LEVELS_MAX {
            return Err(give_up());
        }
        self.levels += 1;
        let mut items = Items { reader: self, left };
        let result = visit(&mut items);
        self.has_failed |= items.left > 0;
        self.levels -= 1;
        result
    }

    /// Visits the next item, if `is_expected` accepts its kind.
    #[inline]
    fn visit<V: Visitor<'de>>(
        &mut self,
        is_expected: impl Fn(&Head) -> bool,
        visitor: V,
    ) -> Result<V::Value> {
        self.step(|reader| match reader.head()? {
            head if !is_expected(&head) => Err(give_up()),
            Head::Null => visitor.visit_unit(),
            Head::Bool(flag) => visitor.visit_bool(flag),
            Head::Integer(number) => visit_integer(number, visitor),
            Head::Float(number) => visitor.visit_f64(number.get()),
            Head::String(text) => visitor.visit_borrowed_str(utf8(text)?),
            Head::List(count) => reader.items(count, |items| visitor.visit_seq(items)),
            Head::Map(count) => reader.items(count, |items| visitor.visit_map(items)),
            _ => Err(give_up()),
        })
    }

    fn wide_integer(&mut self) -> Result<i128> {
        let Head::Integer(number) = self.head()? else {
            return Err(give_up());
        };
        let number = number
            .as_u64()
            .map(i128::from)
            .or(number.as_i64().map(i128::from));
        number.ok_or_else(give_up)
    }
}

#[inline]
fn utf8(text: &[u8]) -> Result<&str> {
    str::from_utf8(text).map_err(|_| give_up())
}

fn visit_integer<'de, V: Visitor<'de>>(number: Integer, visitor: V) -> Result<V::Value> {
    match number.as_u64() {
        Some(number) => visitor.visit_u64(number),
        None => visitor.visit_i64(number.as_i64().ok_or_else(give_up)?),
    }
}

/// Returns the `f32` nearest to the decimal text of `number`. Halfway between two of them, only the text decides.
#[expect(clippy::cast_possible_truncation, reason = "it rounds on purpose")]
fn single(number: f64) -> Option<f32> {
    const LOST_BITS: u32 = f64::MANTISSA_DIGITS - f32::MANTISSA_DIGITS;
    let rounded = number as f32;
    let is_halfway = number.to_bits().trailing_zeros() == LOST_BITS - 1;
    let is_normal = rounded.is_finite() && rounded.abs() > f32::MIN_POSITIVE;
    (number == 0.0 || is_normal && !is_halfway).then_some(rounded)
}

/// Defines methods that accept some kinds of item.
macro_rules! accept {
    ($($kinds:pat => $($method:ident($($argument:ty),*))+;)+) => {$($(
        fn $method<V: Visitor<'de>>(self, $(_: $argument,)* visitor: V) -> Result<V::Value> {
            self.visit(|head| matches!(head, $kinds), visitor)
        }
    )+)+};
}

impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Error;

    accept! {
        Head::Null => deserialize_unit() deserialize_unit_struct(&'static str);
        Head::Bool(_) => deserialize_bool();
        Head::Integer(_) | Head::Float(_) => deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64()
            deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_f64();
        Head::List(_) => deserialize_seq() deserialize_tuple(usize) deserialize_tuple_struct(&'static str, usize);
        Head::Map(_) => deserialize_map();
        Head::List(_) | Head::Map(_) => deserialize_struct(&'static str, &'static [&'static str]);
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.visit(|_| true, visitor)
    }

    fn deserialize_i128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.step(|reader| visitor.visit_i128(reader.wide_integer()?))
    }

    fn deserialize_u128<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.step(|reader| visitor.visit_u128(reader.wide_integer()?.try_into().map_err(|_| give_up())?))
    }

    fn deserialize_f32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let Some((Head::Float(number), rest)) = head(self.rest) else {
            return self.deserialize_f64(visitor);
        };
        self.rest = rest;
        self.step(|_| visitor.visit_f64(single(number.get()).ok_or_else(give_up)?.into()))
    }

    #[inline]
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.step(|reader| visitor.visit_borrowed_str(reader.text()?))
    }

    #[inline]
    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_str(visitor)
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_str(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let Some((Head::String(text), rest)) = head(self.rest) else {
            return self.deserialize_seq(visitor);
        };
        self.rest = rest;
        self.step(|_| visitor.visit_borrowed_bytes(text))
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let [NULL, rest @ ..] = self.rest else {
            return visitor.visit_some(self);
        };
        self.rest = rest;
        visitor.visit_none()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value> {
        if needs_text(name) {
            return self.step(|_| Err(give_up()));
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.step(|reader| {
            let Some((Head::Map(1), rest)) = head(reader.rest) else {
                return Name(reader.text()?).deserialize_enum(name, variants, visitor);
            };
            reader.rest = rest;
            reader.items(1, |items| visitor.visit_enum(items))
        })
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        self.step(|reader| {
            (reader.rest, _) = skip(reader.rest, 1).ok_or_else(give_up)?;
            visitor.visit_unit()
        })
    }
}

/// The items of a list, or the fields of a map.
struct Items<'a, 'de> {
    reader: &'a mut Reader<'de>,
    /// The number of values that have not been read.
    left: usize,
}

impl<'de> Items<'_, 'de> {
    #[inline]
    fn name<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        self.reader.step(|reader| seed.deserialize(Name(reader.text()?)))
    }

    /// Returns the reader of the next value.
    #[inline]
    fn value(&mut self) -> &mut Reader<'de> {
        self.reader.has_failed |= self.left == 0;
        self.left = self.left.saturating_sub(1);
        self.reader
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.left == 0 {
            return Ok(None);
        }
        seed.deserialize(self.value()).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Error;

    #[inline]
    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.left == 0 {
            return Ok(None);
        }
        self.name(seed).map(Some)
    }

    #[inline]
    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.value())
    }
}

impl<'de> de::EnumAccess<'de> for &mut Items<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        Ok((self.name(seed)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for &mut Items<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<()> {
        de::Deserialize::deserialize(self.value())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.value())
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.value().deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        self.value().deserialize_struct("", fields, visitor)
    }
}
