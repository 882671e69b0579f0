//! Shortens a string that can only end in an error: an unknown name, or a string in place of another type.
//!
//! serde quotes such a string whole, and needs up to six bytes for each of its own.

use std::fmt;

use serde::de::{Error, MapAccess, SeqAccess, Visitor};

/// No field or variant has a longer name.
const QUOTED_BYTES_MAX: usize = 100;

/// A visitor that gets only the start of a long string.
pub(super) struct Quoting<V>(pub(super) V);

impl<'de, V: Visitor<'de>> Visitor<'de> for Quoting<V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<V::Value, E> {
        match text.get(..text.floor_char_boundary(QUOTED_BYTES_MAX)) {
            Some(start) if start.len() < text.len() => self.0.visit_str(&format!("{start}...")),
            Some(_) | None => self.0.visit_str(text),
        }
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<V::Value, E> {
        self.0.visit_bool(value)
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<V::Value, E> {
        self.0.visit_i64(value)
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<V::Value, E> {
        self.0.visit_u64(value)
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<V::Value, E> {
        self.0.visit_f64(value)
    }

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        self.0.visit_unit()
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<V::Value, A::Error> {
        self.0.visit_seq(items)
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<V::Value, A::Error> {
        self.0.visit_map(fields)
    }
}
