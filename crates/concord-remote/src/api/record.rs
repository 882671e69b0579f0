//! Records in responses.

use std::borrow::Cow;
use std::str;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::key::Key;
use concord_core::record::Record;
use serde::{Deserialize, Serialize};

use crate::api::value::{Format, ValueBody, present};

/// A record that a response does not contain completely, or in another format: the node has another release.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRecord(String);

impl InvalidRecord {
    pub(crate) fn new(reason: impl ToString) -> Self {
        Self(reason.to_string())
    }
}

/// A key with its value and metadata.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Record))]
pub struct RecordBody<'a> {
    /// The key. Missing if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(nullable = false))]
    pub key: Option<Cow<'a, str>>,
    /// The key in Base64, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(nullable = false))]
    pub key_base64: Option<String>,
    /// The value: a document as JSON, text as a string, and binary values as a Base64 string.
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "present"
    )]
    #[cfg_attr(feature = "schema", schema(value_type = Option<Value>))]
    pub value: Option<ValueBody<'a>>,
    /// The format of the value: `document`, `text` or `binary`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<String>))]
    pub format: Option<Format>,
    /// The revision that created the key.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub create_revision: u64,
    /// The revision of the last write.
    pub mod_revision: u64,
    /// The number of writes since the key was created. Several writes in one transaction count once.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schema(required))]
    pub version: u64,
    /// The lease that the key is attached to, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(nullable = false))]
    pub lease: Option<u64>,
    #[expect(missing_docs, reason = "the OpenAPI document shows its fields instead of it")]
    #[serde(flatten)]
    #[cfg_attr(feature = "schema", schema(inline))]
    pub remaining: Option<TtlBody>,
}

/// The remaining time to live of a key.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema), schema(as = Ttl))]
pub struct TtlBody {
    /// The remaining seconds, rounded up. Null: the key does not expire.
    pub ttl: Option<u64>,
    /// The remaining milliseconds. Null: the key does not expire.
    pub ttl_ms: Option<u64>,
    /// When the key expires, in milliseconds since 1970 by the cluster's clock. Null: the key does not expire.
    pub expires_at: Option<u64>,
}

impl TtlBody {
    /// Creates the body for a key that expires at `expires_at`.
    pub fn new(expires_at: Option<Timestamp>, now: Timestamp) -> Self {
        let ttl_ms = expires_at.map(|deadline| deadline.since(now).get());
        Self {
            // Rounded up, so that an existing key never shows 0.
            ttl: ttl_ms.map(|millis| millis.div_ceil(1_000)),
            ttl_ms,
            expires_at: expires_at.map(Timestamp::get),
        }
    }
}

/// A key.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct KeyBody<'a> {
    /// The key. Missing if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(nullable = false))]
    pub key: Option<Cow<'a, str>>,
    /// The key in Base64, if it is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(nullable = false))]
    pub key_base64: Option<String>,
}

impl<'a> KeyBody<'a> {
    /// Creates the body for these bytes.
    pub fn new(key: &'a [u8]) -> Self {
        let text = str::from_utf8(key).ok();
        Self {
            key: text.map(Cow::Borrowed),
            key_base64: text.is_none().then(|| BASE64_STANDARD.encode(key)),
        }
    }

    /// Returns the key.
    ///
    /// # Errors
    ///
    /// If it is missing or invalid.
    pub fn read(&self) -> Result<Key, InvalidRecord> {
        let key = match (&self.key, &self.key_base64) {
            (Some(text), _) => Key::long_copy_of(text.as_bytes()),
            (None, Some(text)) => {
                Key::long_copy_of(&BASE64_STANDARD.decode(text).map_err(InvalidRecord::new)?)
            }
            (None, None) => return Err(InvalidRecord::new("a record has no key")),
        };
        key.map_err(InvalidRecord::new)
    }
}

impl<'a> RecordBody<'a> {
    /// Creates a body with the value and all metadata.
    pub fn new(record: &'a Record) -> Self {
        Self {
            value: Some(ValueBody::new(&record.value)),
            format: Some(record.value.format().into()),
            ..Self::without_value(record)
        }
    }

    /// Creates a body without the value.
    pub fn without_value(record: &'a Record) -> Self {
        Self {
            create_revision: record.create_revision.get(),
            mod_revision: record.mod_revision.get(),
            version: record.version,
            lease: record.lease.map(LeaseId::get),
            ..Self::of_key(record.key.as_bytes())
        }
    }

    /// Creates a body with only the key. Its numbers are 0.
    pub fn of_key(key: &'a [u8]) -> Self {
        let KeyBody { key, key_base64 } = KeyBody::new(key);
        Self {
            key,
            key_base64,
            value: None,
            format: None,
            create_revision: 0,
            mod_revision: 0,
            version: 0,
            lease: None,
            remaining: None,
        }
    }

    /// Adds the remaining time to live.
    #[must_use]
    pub fn with_ttl(mut self, expires_at: Option<Timestamp>, now: Timestamp) -> Self {
        self.remaining = Some(TtlBody::new(expires_at, now));
        self
    }

    /// Returns the record. It has no deadline if the request did not ask for the time to live.
    ///
    /// # Errors
    ///
    /// If the key or the value is missing or invalid.
    pub fn read(self) -> Result<Record, InvalidRecord> {
        let Some(format) = self.format else {
            return Err(InvalidRecord::new("a record has no value"));
        };
        // Some servers leave out fields that are null.
        let value = self.value.unwrap_or(ValueBody::Received(serde_json::Value::Null));
        let key = KeyBody {
            key: self.key,
            key_base64: self.key_base64,
        };
        let expires_at = self.remaining.and_then(|remaining| remaining.expires_at);
        Ok(Record {
            key: key.read()?,
            value: value.read(format)?,
            create_revision: Revision::new(self.create_revision),
            mod_revision: Revision::new(self.mod_revision),
            version: self.version,
            expires_at: expires_at.map(Timestamp::new),
            lease: self.lease.map(LeaseId::new),
        })
    }
}
