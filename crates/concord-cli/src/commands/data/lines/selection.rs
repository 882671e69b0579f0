//! Selects records by the prefix of their keys, and gives them another prefix.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::value::{RawValue, to_raw_value};

use super::OTHER_FIELDS_BYTES;
use super::foreign::key_field;

/// The default selects all keys, and leaves them as they are.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    /// The prefix of the selected keys.
    pub(crate) from: String,
    /// The prefix that replaces it.
    pub(crate) to: String,
}

impl Selection {
    pub(crate) fn new(prefix: Option<&str>, to_prefix: Option<&str>) -> Self {
        Self {
            from: prefix.unwrap_or_default().to_owned(),
            to: to_prefix.or(prefix).unwrap_or_default().to_owned(),
        }
    }

    /// Returns a key with its new prefix, or `None` if it is not selected.
    pub(crate) fn of_key(&self, key: &[u8]) -> Option<Vec<u8>> {
        Some([self.to.as_bytes(), key.strip_prefix(self.from.as_bytes())?].concat())
    }

    /// Does the same for an item of a bulk put. Its other fields keep their text.
    pub(super) fn of_record(&self, record: String) -> Result<Option<String>, String> {
        if self.from.is_empty() && self.to.is_empty() {
            return Ok(Some(record));
        }
        let failed = |error: serde_json::Error| error.to_string();
        let mut fields: BTreeMap<&str, &RawValue> = serde_json::from_str(&record).map_err(failed)?;
        let mut take = |name| serde_json::from_str::<String>(fields.remove(name)?.get()).ok();
        let key = take("key").map(String::into_bytes);
        let key = key.or_else(|| BASE64_STANDARD.decode(take("key_base64")?).ok());
        let key = key.ok_or("`key` must be a string, or `key_base64` a string in Base64")?;
        let Some(key) = self.of_key(&key) else {
            return Ok(None);
        };
        let (name, text) = key_field(&key);
        let text = to_raw_value(&text).map_err(failed)?;
        fields.insert(name, &text);
        let mut renamed = Vec::with_capacity(record.len() + text.get().len() + OTHER_FIELDS_BYTES);
        serde_json::to_writer(&mut renamed, &fields).map_err(failed)?;
        String::from_utf8(renamed)
            .map(Some)
            .map_err(|error| error.to_string())
    }
}
