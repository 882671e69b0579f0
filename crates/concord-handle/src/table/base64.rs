//! Stores bytes in a row as a base64 string: `#[serde(with = "concord_kv::table::base64")]`.
//!
//! Without it, serde writes bytes as a list of numbers, which takes up to two bytes for each, and is slow to convert.
//! This module reads both forms.
//!
//! ```
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Photo {
//!     #[serde(with = "concord_kv::table::base64")]
//!     pixels: Vec<u8>,
//! }
//! ```

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::{Error, SeqAccess, Visitor};
use serde::{Deserializer, Serializer};

/// Writes bytes in the standard alphabet, with padding.
///
/// # Errors
///
/// Those of the serializer.
pub fn serialize<S: Serializer>(bytes: &impl AsRef<[u8]>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(bytes))
}

/// Reads a base64 string or a list of numbers, as a `Vec<u8>`, `Bytes`, an array or a similar type.
///
/// # Errors
///
/// If the value has neither form, or the type does not take this number of bytes.
pub fn deserialize<'de, T: TryFrom<Vec<u8>>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    let bytes = deserializer.deserialize_any(EitherForm)?;
    let length = bytes.len();
    T::try_from(bytes).map_err(|_| D::Error::custom(format_args!("the field cannot hold {length} bytes")))
}

struct EitherForm;

impl<'de> Visitor<'de> for EitherForm {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a base64 string or a list of bytes")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Vec<u8>, E> {
        STANDARD
            .decode(text)
            .map_err(|_| E::custom("the string is not base64"))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<u8>, A::Error> {
        std::iter::from_fn(|| items.next_element().transpose()).collect::<Result<Vec<u8>, _>>()
    }
}
