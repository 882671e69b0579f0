//! Makes up a value of a type, to see the fields that it writes without reading them, as with `skip_deserializing`.

use std::any::type_name;
use std::cell::Cell;

use concord_core::document::Document;
use concord_value::{Doc, IntoValue as _};
use serde::Serialize;
use serde::de::value::{Error, MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, MapAccess, Visitor};

/// From this depth on, options and lists are empty, so that a type that contains itself has an end.
const FILLED_DEPTH_MAX: usize = 6;
const DEPTH_MAX: usize = 32;
const VALUES_MAX: usize = 10_000;

/// Returns the document of a made-up value, or `None` if the type rejects it.
pub(super) fn written<T: Serialize + DeserializeOwned>() -> Option<Document> {
    let values = &Cell::new(0);
    let row = T::deserialize(Sample { depth: 0, values }).ok()?;
    Doc(row).into_value().ok()?.to_document()
}

#[derive(Clone, Copy)]
struct Sample<'a> {
    depth: usize,
    values: &'a Cell<usize>,
}

impl Sample<'_> {
    fn inner(self) -> Result<Self, Error> {
        self.values.set(self.values.get() + 1);
        if self.depth >= DEPTH_MAX || self.values.get() > VALUES_MAX {
            return Err(Error::custom("the type is too large"));
        }
        let depth = self.depth + 1;
        Ok(Self { depth, ..self })
    }

    fn list<'de, V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(SeqDeserializer::new(std::iter::repeat_n(self.inner()?, length)))
    }

    fn map<'de>(
        self,
        names: impl Iterator<Item = &'static str>,
    ) -> Result<impl MapAccess<'de, Error = Error>, Error> {
        let value = self.inner()?;
        Ok(MapDeserializer::new(names.map(move |name| (name, value))))
    }
}

impl IntoDeserializer<'_, Error> for Sample<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

impl<'de> Deserializer<'de> for Sample<'_> {
    type Error = Error;

    serde::forward_to_deserialize_any!(i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 identifier ignored_any);

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u64(1)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(true)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(match type_name::<V::Value>().split("::").next() {
            Some("uuid") => "00000000-0000-0000-0000-000000000001",
            Some("chrono" | "jiff") => "2000-01-01T00:00:00+00:00",
            Some(_) | None => "1",
        })
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bytes(&[1])
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.depth < FILLED_DEPTH_MAX {
            true => visitor.visit_some(self.inner()?),
            false => visitor.visit_none(),
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self.inner()?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.list(usize::from(self.depth < FILLED_DEPTH_MAX), visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Error> {
        self.list(length, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.list(length, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.map(std::iter::empty())?)
    }

    /// As a list, because a struct rejects a field that it also gets under its alias.
    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.list(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(MapAccessDeserializer::new(
            self.map(variants.iter().copied().take(1))?,
        ))
    }
}
