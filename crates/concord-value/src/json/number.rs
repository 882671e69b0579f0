//! Reads the numbers of `serde_json` alike with any of its features, which any dependency of a program can turn on.
//!
//! With `arbitrary_precision`, the parser passes a fraction as a map with one field, which holds its text.

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, Visitor};
use serde_json::Number;

/// Passes a parsed number to a visitor, as the parser does without that feature.
pub(super) fn visit<'de, V: Visitor<'de>, E: de::Error>(number: &Number, visitor: V) -> Result<V::Value, E> {
    if let Some(number) = number.as_u64() {
        return visitor.visit_u64(number);
    }
    // `-0` is a fraction.
    if let Some(number) = number.as_i64().filter(|number| *number < 0) {
        return visitor.visit_i64(number);
    }
    visitor.visit_f64(number.as_f64().ok_or_else(out_of_range)?)
}

/// Returns the fraction in a map for which [`FieldName`] has returned `None`.
pub(super) fn fraction<'de, A: MapAccess<'de>>(mut fields: A) -> Result<f64, A::Error> {
    let number = fields.next_value::<String>()?.parse::<f64>().ok();
    number
        .filter(|number| number.is_finite())
        .ok_or_else(out_of_range)
}

fn out_of_range<E: de::Error>() -> E {
    E::custom("number out of range")
}

/// Reads the name of a field with the inner seed. Returns `None` if the map stands for a number.
///
/// A real object may have a field with the same name. Only its names answer the request for an option with `Some`.
pub(super) struct FieldName<S>(pub(super) S);

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for FieldName<S> {
    type Value = Option<S::Value>;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_option(self)
    }
}

impl<'de, S: DeserializeSeed<'de>> Visitor<'de> for FieldName<S> {
    type Value = Option<S::Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the name of a field")
    }

    fn visit_some<D: Deserializer<'de>>(self, name: D) -> Result<Self::Value, D::Error> {
        self.0.deserialize(name).map(Some)
    }

    fn visit_str<E: de::Error>(self, _: &str) -> Result<Self::Value, E> {
        Ok(None)
    }
}
