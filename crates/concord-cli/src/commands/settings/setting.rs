//! Turns records into settings, and refuses those that no format can hold.

use concord_kv::{Document, Key, Value};

use super::source::Layer;
use crate::error::CliError;
use crate::output::records::key_text;

/// A key and its value. It has no `Debug`, because the value may be a secret.
pub(super) struct Setting {
    pub(super) key: String,
    /// The key without its prefix. It is not empty.
    pub(super) name: String,
    /// Text is a string here.
    pub(super) value: Document,
}

impl Setting {
    fn new(prefix: &str, key: &Key, value: &Value) -> Result<Self, CliError> {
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
            return Err(wrong_value(
                text,
                "is not UTF-8: store it as text, such as Base64",
            ));
        };
        Ok(Self {
            key: text.to_owned(),
            name: name.to_owned(),
            value,
        })
    }
}

/// Returns the settings of each prefix. Fails if there are none at all.
pub(super) fn of_layers(layers: Vec<Layer>) -> Result<Vec<Vec<Setting>>, CliError> {
    if layers.iter().all(|layer| layer.records.is_empty()) {
        let prefixes: Vec<&str> = layers.iter().map(|layer| layer.prefix.as_str()).collect();
        let message = format!(
            "no key has the prefix `{}`: check the prefix and the cluster, or import the settings",
            prefixes.join("` or `")
        );
        return Err(CliError::request("not_found", message));
    }
    layers.into_iter().map(of_layer).collect()
}

fn of_layer(Layer { prefix, records }: Layer) -> Result<Vec<Setting>, CliError> {
    records
        .into_iter()
        .map(|record| Setting::new(&prefix, &record.key, &record.value))
        .collect()
}

pub(super) fn wrong_key(key: &str, reason: &str) -> CliError {
    CliError::request("invalid_key", format!("the key `{key:.1024}` {reason}"))
}

pub(super) fn wrong_value(key: &str, reason: &str) -> CliError {
    CliError::request("invalid_value", format!("the value of `{key:.1024}` {reason}"))
}

/// Returns a layer of settings for each JSON object. Their prefixes are `0/`, `1/` and so on.
#[cfg(test)]
pub(super) fn examples(objects: &[&str]) -> Vec<Vec<Setting>> {
    let mut layers = Vec::new();
    for (number, object) in objects.iter().enumerate() {
        let Ok(Document::Object(fields)) = concord_value::document_from_json(object) else {
            panic!("{object} is not an object");
        };
        let settings = fields.into_iter().map(|(name, value)| Setting {
            key: format!("{number}/{name}"),
            name,
            value,
        });
        layers.push(settings.collect());
    }
    layers
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(key: &[u8], value: &Value) -> Result<(String, Document), String> {
        let setting = Setting::new("app/", &Key::copy_of(key).unwrap(), value);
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
