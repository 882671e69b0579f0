//! Values: bytes with a format.

mod display;
mod stored;

use alloc::string::String;
use core::fmt;

use bytes::Bytes;

use crate::document::{self, Document, DocumentError};

pub(crate) use stored::check_packed;
pub use stored::{CorruptValue, PACKING_LEVELS, StoredRef, StoredValue};

/// The format of a value's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ValueFormat {
    /// Any bytes.
    Binary,
    /// UTF-8 text.
    Text,
    /// A JSON-like tree as canonical MessagePack: see [`crate::document`].
    Document,
}

/// Bytes that are known to be valid for their format.
#[derive(Clone, PartialEq, Eq)]
pub struct Value {
    format: ValueFormat,
    bytes: Bytes,
}

/// The error for bytes that are not valid for their claimed format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValue {
    /// A text value is not UTF-8.
    #[error("text is not valid utf-8 after byte {valid_upto}")]
    NotUtf8 {
        /// The number of bytes before the first invalid one.
        valid_upto: usize,
    },
    /// A document value is not canonical MessagePack.
    #[error("document is invalid")]
    Document(#[from] DocumentError),
}

impl Value {
    /// Creates a binary value from any bytes.
    pub fn binary(bytes: impl Into<Bytes>) -> Self {
        Self {
            format: ValueFormat::Binary,
            bytes: bytes.into(),
        }
    }

    /// Creates a text value.
    pub fn text(text: impl Into<String>) -> Self {
        Self {
            format: ValueFormat::Text,
            bytes: Bytes::from(text.into().into_bytes()),
        }
    }

    /// Creates a document value.
    ///
    /// # Errors
    ///
    /// If the document is deeper than [`crate::limits::DOCUMENT_DEPTH_MAX`].
    pub fn document(document: &Document) -> Result<Self, InvalidValue> {
        Ok(Self {
            format: ValueFormat::Document,
            bytes: Bytes::from(document.encode()?),
        })
    }

    /// Creates a document value that consists of one integer.
    #[doc(hidden)]
    #[must_use]
    pub fn integer(value: i64) -> Self {
        Self::trusted(
            ValueFormat::Document,
            Bytes::from(document::encode_integer(value)),
        )
    }

    /// Creates a value after checking that `bytes` are valid for `format`.
    ///
    /// # Errors
    ///
    /// If a text is not UTF-8, or a document is not in canonical form.
    pub fn new(format: ValueFormat, bytes: impl Into<Bytes>) -> Result<Self, InvalidValue> {
        let bytes = bytes.into();
        check_value(format, &bytes)?;
        Ok(Self { format, bytes })
    }

    /// Wraps bytes from the keyspace, which holds only valid values.
    pub(crate) fn trusted(format: ValueFormat, bytes: Bytes) -> Self {
        Self { format, bytes }
    }

    /// Returns the format.
    #[must_use]
    pub fn format(&self) -> ValueFormat {
        self.format
    }

    /// Returns the bytes.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Returns the bytes without copying them.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.bytes
    }

    /// Returns the text, or `None` if this is not a text value.
    #[must_use]
    pub fn as_text(&self) -> Option<&str> {
        match self.format {
            ValueFormat::Text => core::str::from_utf8(&self.bytes).ok(),
            ValueFormat::Binary | ValueFormat::Document => None,
        }
    }

    /// Returns the document, or `None` if this is not a document value.
    #[must_use]
    pub fn to_document(&self) -> Option<Document> {
        match self.format {
            ValueFormat::Document => Document::decode(&self.bytes).ok(),
            ValueFormat::Binary | ValueFormat::Text => None,
        }
    }
}

/// Checks that `bytes` are valid for `format`.
///
/// # Errors
///
/// If a text is not UTF-8, or a document is not in canonical form.
pub(crate) fn check_value(format: ValueFormat, bytes: &[u8]) -> Result<(), InvalidValue> {
    match format {
        ValueFormat::Binary => Ok(()),
        ValueFormat::Text => match core::str::from_utf8(bytes) {
            Ok(_) => Ok(()),
            Err(error) => Err(InvalidValue::NotUtf8 {
                valid_upto: error.valid_up_to(),
            }),
        },
        ValueFormat::Document => Ok(document::validate(bytes)?),
    }
}

impl ValueFormat {
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Binary => 0,
            Self::Text => 1,
            Self::Document => 2,
        }
    }

    pub(crate) const fn from_code(code: u8) -> Option<Self> {
        match code {
            0 => Some(Self::Binary),
            1 => Some(Self::Text),
            2 => Some(Self::Document),
            _ => None,
        }
    }

    /// Returns the name that all interfaces use: `binary`, `text` or `document`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Binary => "binary",
            Self::Text => "text",
            Self::Document => "document",
        }
    }
}

impl fmt::Display for ValueFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Shows only the format and the size, because values may be secret and large.
impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Value({}, {} bytes)", self.format, self.bytes.len())
    }
}
