//! Puts the fields of an answer into alphabetical order, without a tree of its stored values.
//!
//! Such a tree can take a hundred times the memory of its value, whose fields are in order already.

use std::collections::BTreeMap;

use serde::ser::{Error as _, SerializeMap as _};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

/// JSON without white space.
pub(super) struct Sorted<'a>(pub(super) &'a RawValue);

impl Serialize for Sorted<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = self.0.get();
        if text.starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(text).map_err(S::Error::custom)?;
            return serializer.collect_seq(items.into_iter().map(Sorted));
        }
        if !text.starts_with('{') {
            return self.0.serialize(serializer);
        }
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(text).map_err(S::Error::custom)?;
        let is_record = fields.contains_key("format");
        let mut map = serializer.serialize_map(Some(fields.len()))?;
        for (name, field) in fields {
            if is_record && name == "value" {
                map.serialize_entry(&name, field)?;
            } else {
                map.serialize_entry(&name, &Sorted(field))?;
            }
        }
        map.end()
    }
}
