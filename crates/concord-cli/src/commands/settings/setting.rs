//! Turns records into settings, and refuses those that no format can hold.

use std::rc::Rc;

use concord_kv::{Document, Key, Value};

use super::cost;
use super::source::Layer;
use crate::commands::data::lines::is_one_segment;
use crate::error::CliError;
use crate::output::records::key_text;

/// A key and its value. It has no `Debug`, because the value may be a secret.
pub(super) struct Setting {
    pub(super) origin: Origin,
    /// The key without its prefix. It is not empty.
    pub(super) name: String,
    /// Text is a string here.
    pub(super) value: Document,
}

/// Where a value comes from.
#[derive(Clone)]
pub(super) struct Origin {
    pub(super) key: Rc<str>,
    /// The position of its prefix on the command line.
    pub(super) layer: usize,
}

impl Setting {
    fn new(layer: usize, prefix: &str, key: &Key, value: &Value) -> Result<Self, CliError> {
        let Ok(text) = str::from_utf8(key.as_bytes()) else {
            return Err(wrong_key(&key_text(key), "is not UTF-8: rename or delete it"));
        };
        let name = text.strip_prefix(prefix).unwrap_or_default();
        if name.is_empty() {
            let reason = "is the prefix itself, so it has no name: rename or delete it";
            return Err(wrong_key(text, reason));
        }
        // Clients of etcd store text as bytes.
        let as_text = || Some(Document::String(str::from_utf8(value.bytes()).ok()?.to_owned()));
        let Some(value) = value.to_document().or_else(as_text) else {
            let reason =
                "is not UTF-8: store it as text, such as Base64, or deliver it with `concord mirror --key`";
            return Err(wrong_value(text, reason));
        };
        Ok(Self {
            origin: Origin {
                key: text.into(),
                layer,
            },
            name: name.to_owned(),
            value,
        })
    }

    pub(super) fn is_empty_mapping(&self) -> bool {
        matches!(&self.value, Document::Object(fields) if fields.is_empty())
    }

    /// Returns whether `import` has stored a mapping as one document, because one of its names is empty or has a `/`.
    pub(super) fn is_unsplit_mapping(&self) -> bool {
        matches!(&self.value, Document::Object(fields) if !fields.keys().all(|name| is_one_segment(name)))
    }

    /// Returns whether the value merges name by name, like a mapping that `import` has split. Any other object is one value.
    pub(super) fn is_merged(&self) -> bool {
        self.is_empty_mapping() || self.is_unsplit_mapping()
    }
}

/// Returns the keys of a prefix that are settings. Consul stores a folder as an empty key that ends with `/`.
fn records_of(layer: &Layer) -> impl Iterator<Item = (&Key, &Value)> {
    let is_folder = |key: &Key, value: &Value| key.as_bytes().ends_with(b"/") && value.bytes().is_empty();
    layer
        .records
        .iter()
        .filter(move |(key, value)| !is_folder(key, value))
}

/// Fails if a required prefix has no setting. A program must not start with the defaults because of a mistyped prefix.
pub(super) fn check_required(layers: &[Layer]) -> Result<(), CliError> {
    for layer in layers {
        if layer.prefix.is_required && records_of(layer).next().is_none() {
            let message = format!(
                "no key has the prefix `{}`: check the prefix and the cluster, import the settings, or name it with \
                 --optional-prefix",
                layer.prefix.text
            );
            return Err(CliError::request("not_found", message));
        }
    }
    Ok(())
}

/// Returns the settings of all prefixes, in the order of the prefixes and then of their keys.
pub(super) fn of_layers(layers: &[Layer]) -> Result<Vec<Setting>, CliError> {
    cost::check(layers)?;
    let mut settings = Vec::with_capacity(layers.iter().map(|layer| layer.records.len()).sum());
    for (number, layer) in layers.iter().enumerate() {
        for (key, value) in records_of(layer) {
            settings.push(Setting::new(number, &layer.prefix.text, key, value)?);
        }
    }
    Ok(settings)
}

/// Leaves out each value that a later prefix replaces with the same name. A mapping that merges is not replaced.
pub(super) fn without_replaced(settings: Vec<Setting>) -> Vec<Setting> {
    let mut by_name: Vec<(usize, &Setting)> = settings.iter().enumerate().collect();
    // The sort is stable, and quick for prefixes that are each in order.
    by_name.sort_by(|(_, one), (_, other)| one.name.cmp(&other.name));
    let mut staying = vec![true; settings.len()];
    for [(position, earlier), (_, later)] in by_name.array_windows() {
        if earlier.name == later.name
            && let Some(stays) = staying.get_mut(*position)
        {
            *stays = earlier.is_merged();
        }
    }
    let marked = settings.into_iter().zip(staying);
    marked
        .filter_map(|(setting, stays)| stays.then_some(setting))
        .collect()
}

/// Returns the error for a key that has a value, and another key below it.
pub(super) fn also_folder(key: &str, below: &str) -> CliError {
    let reason = format!(
        "has a value, and is also the folder of `{below:.1024}`: rename or delete one, or deliver a whole file with --key"
    );
    wrong_key(key, &reason)
}

pub(super) fn wrong_key(key: &str, reason: &str) -> CliError {
    CliError::request("invalid_key", format!("the key `{key:.1024}` {reason}"))
}

pub(super) fn wrong_value(key: &str, reason: &str) -> CliError {
    CliError::request("invalid_value", format!("the value of `{key:.1024}` {reason}"))
}

/// Returns the settings of a prefix for each JSON object. Their prefixes are `0/`, `1/` and so on.
#[cfg(test)]
pub(super) fn examples(objects: &[&str]) -> Vec<Setting> {
    let mut layers = Vec::new();
    for (number, object) in objects.iter().enumerate() {
        let Ok(Document::Object(fields)) = concord_value::document_from_json(object) else {
            panic!("{object} is not an object");
        };
        let settings = fields.into_iter().map(|(name, value)| Setting {
            origin: Origin {
                key: format!("{number}/{name}").into(),
                layer: number,
            },
            name,
            value,
        });
        layers.extend(settings);
    }
    layers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(key: &[u8], value: &Value) -> Result<(String, Document), String> {
        let setting = Setting::new(0, "app/", &Key::copy_of(key).unwrap(), value);
        setting
            .map(|setting| (setting.name, setting.value))
            .map_err(|error| error.to_string())
    }

    #[test]
    fn bytes_count_as_text_if_they_are_utf_8() {
        let text = ("a/b".to_owned(), Document::String("é".to_owned()));
        assert_eq!(converted(b"app/a/b", &Value::binary("é")), Ok(text));
        let error = converted(b"app/a", &Value::binary(&b"secret\xff"[..])).unwrap_err();
        assert!(error.contains("`app/a`") && !error.contains("secret"), "{error}");
    }

    #[test]
    fn a_key_needs_a_name_in_utf_8() {
        let error = |key: &[u8]| converted(key, &Value::text("v")).unwrap_err();
        assert!(error(b"app/").contains("`app/` is the prefix itself"));
        assert!(error(b"app/\xff").contains("`base64:YXBwL/8=` is not UTF-8"));
    }
}
