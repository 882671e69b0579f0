//! Values in JSON, with their formats.

use std::{fmt, str};

use base64::Engine as _;
use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;
use concord_core::value::{Value, ValueFormat};
use concord_value::{PackedJson, document_from_value};
use serde::ser::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value as Json;

use crate::api::record::InvalidRecord;

/// The format in which a value is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// Any bytes.
    Binary,
    /// UTF-8.
    Text,
    /// A JSON tree.
    Document,
}

impl From<ValueFormat> for Format {
    fn from(format: ValueFormat) -> Self {
        match format {
            ValueFormat::Binary => Self::Binary,
            ValueFormat::Text => Self::Text,
            ValueFormat::Document => Self::Document,
        }
    }
}

/// A value as JSON: a document as it is, text as a string, and bytes as a Base64 string.
#[derive(Clone)]
pub enum ValueBody<'a> {
    /// A stored value. It becomes JSON when it is written, without a copy.
    Stored {
        /// The format of the bytes.
        format: ValueFormat,
        /// The bytes, as they are stored.
        bytes: &'a [u8],
    },
    /// JSON that was received.
    Received(Json),
}

impl<'a> ValueBody<'a> {
    /// Creates the JSON of a value.
    pub fn new(value: &'a Value) -> Self {
        Self::Stored {
            format: value.format(),
            bytes: value.bytes(),
        }
    }

    /// Returns the value, whose format is sent beside it.
    pub(crate) fn read(self, format: Format) -> Result<Value, InvalidRecord> {
        let json = match self {
            Self::Received(json) => json,
            Self::Stored { .. } => serde_json::to_value(self).map_err(InvalidRecord::new)?,
        };
        let text = || {
            json.as_str()
                .ok_or_else(|| InvalidRecord::new("a value is not text"))
        };
        match format {
            Format::Text => Ok(Value::text(text()?)),
            Format::Binary => {
                let bytes = BASE64_STANDARD.decode(text()?).map_err(InvalidRecord::new)?;
                Ok(Value::binary(bytes))
            }
            Format::Document => {
                let document = document_from_value(&json).map_err(InvalidRecord::new)?;
                Value::document(&document).map_err(InvalidRecord::new)
            }
        }
    }
}

impl Serialize for ValueBody<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (format, bytes) = match self {
            Self::Received(json) => return json.serialize(serializer),
            Self::Stored { format, bytes } => (format, *bytes),
        };
        match format {
            ValueFormat::Binary => serializer.collect_str(&Base64Display::new(bytes, &BASE64_STANDARD)),
            ValueFormat::Text => serializer.serialize_str(str::from_utf8(bytes).map_err(S::Error::custom)?),
            ValueFormat::Document => PackedJson::new(bytes).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for ValueBody<'_> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Json::deserialize(deserializer).map(Self::Received)
    }
}

/// Does not show the value, which may be secret and large.
impl fmt::Debug for ValueBody<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueBody").finish_non_exhaustive()
    }
}

/// Reads a field that can be null, and distinguishes null from a missing field. For `deserialize_with`.
///
/// # Errors
///
/// Those of the field.
pub fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}
