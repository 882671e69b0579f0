//! Conversion of Rust types to values.

use bytes::Bytes;
use concord_core::document::{Document, Finite};
use concord_core::key::Key;
use concord_core::value::{InvalidValue, Value};

use crate::json::document_from_value;

/// A value that cannot be stored, or cannot be read as the requested type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct UnfitValue(String);

impl UnfitValue {
    /// Creates the error with a reason for people.
    pub(crate) fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }

    /// Puts the key of the value in front of the reason.
    #[must_use]
    pub fn of_key(self, key: &Key) -> Self {
        Self(format!("{key}: {self}"))
    }
}

/// A type that can be stored as a value: text, bytes, documents, JSON values, numbers and bools. The last three become
/// documents. For the program's own types, use [`crate::Doc`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be stored as it is",
    label = "neither text, bytes, a number, a bool, a `Document` nor a `serde_json::Value`",
    note = "to store anything that serde can write, use `Doc(&value)`, or `put_doc(key, &value)` instead of `put`"
)]
pub trait IntoValue {
    /// Converts to a value.
    ///
    /// # Errors
    ///
    /// If the value cannot be stored exactly.
    fn into_value(self) -> Result<Value, UnfitValue>;
}

impl IntoValue for Value {
    fn into_value(self) -> Result<Value, UnfitValue> {
        Ok(self)
    }
}

impl IntoValue for &str {
    fn into_value(self) -> Result<Value, UnfitValue> {
        Ok(Value::text(self))
    }
}

impl IntoValue for String {
    fn into_value(self) -> Result<Value, UnfitValue> {
        Ok(Value::text(self))
    }
}

impl IntoValue for &String {
    fn into_value(self) -> Result<Value, UnfitValue> {
        Ok(Value::text(self.as_str()))
    }
}

impl IntoValue for Bytes {
    fn into_value(self) -> Result<Value, UnfitValue> {
        Ok(Value::binary(self))
    }
}

impl IntoValue for Vec<u8> {
    fn into_value(self) -> Result<Value, UnfitValue> {
        Ok(Value::binary(self))
    }
}

impl IntoValue for &[u8] {
    fn into_value(self) -> Result<Value, UnfitValue> {
        Ok(Value::binary(Bytes::copy_from_slice(self)))
    }
}

impl<const N: usize> IntoValue for &[u8; N] {
    fn into_value(self) -> Result<Value, UnfitValue> {
        self.as_slice().into_value()
    }
}

impl IntoValue for &Document {
    fn into_value(self) -> Result<Value, UnfitValue> {
        Ok(Value::document(self)?)
    }
}

impl IntoValue for Document {
    fn into_value(self) -> Result<Value, UnfitValue> {
        (&self).into_value()
    }
}

impl IntoValue for serde_json::Value {
    fn into_value(self) -> Result<Value, UnfitValue> {
        document_from_value(&self)
            .map_err(|error| UnfitValue::new(error.to_string()))?
            .into_value()
    }
}

macro_rules! integers {
    ($($integer:ty => $wide:ty),+) => {$(
        impl IntoValue for $integer {
            fn into_value(self) -> Result<Value, UnfitValue> {
                // No supported platform has pointers of more than 64 bits.
                Document::integer(self as $wide).into_value()
            }
        }
    )+};
}
integers!(i8 => i64, i16 => i64, i32 => i64, i64 => i64, isize => i64);
integers!(u8 => u64, u16 => u64, u32 => u64, u64 => u64, usize => u64);

impl IntoValue for bool {
    fn into_value(self) -> Result<Value, UnfitValue> {
        Document::Bool(self).into_value()
    }
}

impl IntoValue for f64 {
    fn into_value(self) -> Result<Value, UnfitValue> {
        let finite = Finite::new(self).ok_or_else(|| UnfitValue::new("a float must be finite"))?;
        Document::Float(finite).into_value()
    }
}

impl IntoValue for f32 {
    fn into_value(self) -> Result<Value, UnfitValue> {
        f64::from(self).into_value()
    }
}

impl From<InvalidValue> for UnfitValue {
    fn from(error: InvalidValue) -> Self {
        match &error {
            InvalidValue::NotUtf8 { .. } => Self::new(error.to_string()),
            InvalidValue::Document(cause) => Self::new(cause.to_string()),
        }
    }
}
