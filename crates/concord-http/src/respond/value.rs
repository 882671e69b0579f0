//! The values in requests.

use axum::body::Bytes;
use concord_core::value::{Value, ValueFormat};
use concord_remote::api::Format;
use serde_json::value::RawValue;

use crate::respond::error::{ApiError, ApiResult};
use concord_kv::ErrorKind;
use concord_kv::document::packed_from_json;

/// Returns a text value. Fails if the bytes are not UTF-8.
pub(crate) fn text(bytes: Bytes) -> ApiResult<Value> {
    Value::new(ValueFormat::Text, bytes).map_err(|error| invalid_value(error.to_string()))
}

/// Converts a JSON value to the value to store. Without `format`, a string becomes text and any other JSON value a
/// document.
pub(crate) fn value_of(raw: &RawValue, format: Option<Format>) -> ApiResult<Value> {
    let is_string = raw.get().starts_with('"');
    let format = format.unwrap_or(if is_string { Format::Text } else { Format::Document });
    match format {
        Format::Text | Format::Binary if !is_string => {
            Err(invalid_value("value must be a string for this format"))
        }
        Format::Text => Ok(Value::text(string(raw)?)),
        Format::Binary => {
            use base64::Engine as _;
            let bytes = base64::prelude::BASE64_STANDARD
                .decode(string(raw)?)
                .map_err(|error| invalid_value(format!("value is not Base64: {error}")))?;
            Ok(Value::binary(bytes))
        }
        Format::Document => {
            let packed = packed_from_json(raw.get()).map_err(|error| invalid_value(error.to_string()))?;
            Value::new(ValueFormat::Document, packed).map_err(|error| concord_kv::Error::from(error).into())
        }
    }
}

fn string(raw: &RawValue) -> ApiResult<String> {
    serde_json::from_str(raw.get()).map_err(|error| invalid_value(error.to_string()))
}

fn invalid_value(message: impl Into<String>) -> ApiError {
    ApiError::new(ErrorKind::InvalidValue, message)
}
