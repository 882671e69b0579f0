//! Settings as one document, in which `/` nests.

use std::collections::BTreeMap;

use concord_kv::Document;

use super::setting::{Setting, wrong_value};
use super::shape::{self, FolderValue};
use crate::error::CliError;

/// The most levels of a file, from the key and the value together. Parsers refuse deeper files.
const LEVELS_MAX: usize = 64;

/// Returns the settings by their names. A later layer replaces the whole value of a name.
pub(super) fn merged(layers: Vec<Vec<Setting>>) -> Result<BTreeMap<String, Setting>, CliError> {
    shape::check(&layers, FolderValue::Nothing)?;
    let mut settings = BTreeMap::new();
    for setting in layers.into_iter().flatten() {
        settings.insert(setting.name.clone(), setting);
    }
    Ok(settings)
}

/// Returns an object with all settings that [`merged`] has returned.
pub(super) fn nested(settings: BTreeMap<String, Setting>) -> Result<Document, CliError> {
    for setting in settings.values() {
        check_levels(setting)?;
    }
    let mut root = BTreeMap::new();
    for (name, setting) in settings {
        insert(&mut root, &name, setting.value);
    }
    Ok(Document::Object(root))
}

fn check_levels(setting: &Setting) -> Result<(), CliError> {
    if setting.name.split('/').count() + levels_of(&setting.value) > LEVELS_MAX {
        let reason = format!("would be nested more than {LEVELS_MAX} levels deep: flatten it");
        return Err(wrong_value(&setting.key, &reason));
    }
    Ok(())
}

fn levels_of(value: &Document) -> usize {
    match value {
        Document::Array(items) => 1 + items.iter().map(levels_of).max().unwrap_or(0),
        Document::Object(fields) => 1 + fields.values().map(levels_of).max().unwrap_or(0),
        Document::Null
        | Document::Bool(_)
        | Document::Integer(_)
        | Document::Float(_)
        | Document::String(_) => 0,
    }
}

fn insert(folder: &mut BTreeMap<String, Document>, path: &str, value: Document) {
    let Some((name, rest)) = path.split_once('/') else {
        folder.insert(path.to_owned(), value);
        return;
    };
    let entry = folder.entry(name.to_owned());
    let Document::Object(inner) = entry.or_insert_with(|| Document::Object(BTreeMap::new())) else {
        unreachable!("`merged` refuses a key that is also a folder");
    };
    insert(inner, rest, value);
}

#[cfg(test)]
mod tests {
    use concord_value::document_to_json;

    use super::super::setting::examples;
    use super::*;

    fn json(objects: &[&str]) -> Result<String, String> {
        let root = merged(examples(objects))
            .and_then(nested)
            .map_err(|error| error.to_string())?;
        Ok(document_to_json(&root))
    }

    #[test]
    fn a_later_prefix_wins_by_path() {
        let shared = r#"{"db/host": "old", "db/port": 1, "pool": {"min": 1}}"#;
        assert_eq!(
            json(&[shared, r#"{"db/host": "new", "pool": {"max": 2}}"#]).unwrap(),
            r#"{"db":{"host":"new","port":1},"pool":{"max":2}}"#
        );
    }

    #[test]
    fn a_key_cannot_be_a_folder_in_any_prefix() {
        for (objects, keys) in [
            (
                &[r#"{"db": 1, "db-a": 1, "db/host": 1}"#][..],
                ["`0/db`", "`0/db/host`"],
            ),
            (
                &[r#"{"db": {}}"#, r#"{"db/a/b": 1}"#][..],
                ["`0/db`", "`1/db/a/b`"],
            ),
            (
                &[r#"{"db/host": 1}"#, r#"{"db": 1}"#][..],
                ["`1/db`", "`0/db/host`"],
            ),
        ] {
            let error = json(objects).unwrap_err();
            assert!(keys.iter().all(|key| error.contains(*key)), "{error}");
        }
    }

    #[test]
    fn the_levels_of_key_and_value_count_together() {
        let name = "a/".repeat(LEVELS_MAX - 2);
        assert!(json(&[&format!(r#"{{"{name}b": [1]}}"#)]).is_ok());
        assert!(json(&[&format!(r#"{{"{name}b": [[1]]}}"#)]).is_err());
    }
}
