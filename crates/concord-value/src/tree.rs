//! Reads all keys of a prefix into one type. A `/` in a key nests.
//!
//! This file puts the keys into folders, and names the key of an error. `node.rs` reads each value as its field's type
//! asks. [`read_text`](crate::read_text) cannot do that: it makes several attempts, and serde allows a field only one.

mod mismatch;
mod node;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use concord_core::limits::DOCUMENT_DEPTH_MAX;
use concord_core::value::Value;
use serde::de::DeserializeOwned;

use self::mismatch::Mismatch;
use self::node::Node;
use crate::convert::UnfitValue;

/// The values, by their keys without the prefix.
type Values<'a> = BTreeMap<&'a str, &'a Value>;

/// Converts the values of a prefix to a `T`. Each comes with its key without the prefix.
///
/// # Errors
///
/// If the keys do not form a tree, or do not match `T`. The error names the key, and never its value.
pub fn read_tree<'a, T: DeserializeOwned>(
    prefix: &str,
    entries: impl IntoIterator<Item = (&'a [u8], &'a Value)>,
) -> Result<T, UnfitValue> {
    let mut values = Values::new();
    for (id, value) in entries {
        let Ok(text) = str::from_utf8(id) else {
            let reason = format!("{prefix}{}: the key is not text", id.escape_ascii());
            return Err(UnfitValue::new(reason));
        };
        values.insert(text, value);
    }
    let mut root = BTreeMap::new();
    for (id, value) in &values {
        check_id(prefix, id, &values)?;
        insert(&mut root, id, Node::of_value(value));
    }
    serde_path_to_error::deserialize(Node::Fields(root)).map_err(|error| describe(prefix, &values, &error))
}

fn check_id(prefix: &str, id: &str, values: &Values<'_>) -> Result<(), UnfitValue> {
    // No field would match, so a type with defaults would ignore all keys.
    if id.starts_with('/') {
        let reason = format!("{prefix}{id}: the key has a `/` after the prefix: use the prefix `{prefix}/`");
        return Err(UnfitValue::new(reason));
    }
    if id.matches('/').count() >= DOCUMENT_DEPTH_MAX {
        let reason = format!("{prefix}{id:.200}: the key has more than {DOCUMENT_DEPTH_MAX} levels");
        return Err(UnfitValue::new(reason));
    }
    let mut folders = id.match_indices('/').filter_map(|(end, _)| id.get(..end));
    if let Some(folder) = folders.find(|folder| values.contains_key(*folder)) {
        let reason =
            format!("{prefix}{folder}: the key is also the folder of {prefix}{id}: delete one of them");
        return Err(UnfitValue::new(reason));
    }
    Ok(())
}

/// Adds a value. [`check_id`] has made sure that no folder on its way is a value.
fn insert(folder: &mut BTreeMap<String, Node>, id: &str, value: Node) {
    let Some((name, rest)) = id.split_once('/') else {
        folder.insert(id.to_owned(), value);
        return;
    };
    let inner = folder.entry(name.to_owned());
    if let Node::Fields(inner) = inner.or_insert_with(|| Node::Fields(BTreeMap::new())) {
        insert(inner, rest, value);
    }
}

/// Divides the path of an error into the key, and the field within the value of that key.
fn describe(prefix: &str, values: &Values<'_>, error: &serde_path_to_error::Error<Mismatch>) -> UnfitValue {
    let mismatch = error.inner();
    let mut steps: Vec<String> = error.path().iter().map(ToString::to_string).collect();
    if let Mismatch::Missing(name) = mismatch {
        steps.push((*name).to_owned());
    }
    let mut id = String::new();
    let mut field = String::new();
    for step in steps {
        if id.is_empty() {
            id = step;
        } else if !values.contains_key(id.as_str()) {
            id = format!("{id}/{step}");
        } else if field.is_empty() || step.starts_with('[') {
            field.push_str(&step);
        } else {
            field = format!("{field}.{step}");
        }
    }
    if field.is_empty() {
        return UnfitValue::new(format!("{prefix}{id}: {mismatch}"));
    }
    UnfitValue::new(format!("{prefix}{id}: {field}: {mismatch}"))
}
