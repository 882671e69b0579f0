//! Refuses settings whose structures contradict each other, within a prefix or across prefixes.
//!
//! `import` splits a mapping into keys, unless one of its names is empty or has a `/`. Such an *unsplit* mapping is one
//! document. One added name causes that, so it must not silently hide a setting or leave an old one in force.

use std::collections::BTreeMap;

use concord_kv::Document;

use super::setting::{Setting, wrong_key};
use crate::commands::data::lines::is_one_segment;
use crate::error::CliError;

/// What a key may hold if it is also the folder of another key.
#[derive(Clone, Copy, Debug)]
pub(super) enum FolderValue {
    /// A nested file has one value for both. If either won, the other would vanish.
    Nothing,
    /// Variables can hold both, as a .properties file with `log.db` and `log.db.sql` needs.
    Text,
}

impl FolderValue {
    fn allows(self, value: &Document) -> bool {
        match self {
            Self::Nothing => false,
            Self::Text => matches!(value, Document::String(_)),
        }
    }
}

/// Returns whether `import` stores an object with these fields as one document.
pub(super) fn is_unsplit(fields: &BTreeMap<String, Document>) -> bool {
    !fields.keys().all(|name| is_one_segment(name))
}

/// Checks the settings of all prefixes together. A later layer replaces the value of a name.
pub(super) fn check(layers: &[Vec<Setting>], folder_value: FolderValue) -> Result<(), CliError> {
    let mut by_name: BTreeMap<&str, &Setting> = BTreeMap::new();
    for setting in layers.iter().flatten() {
        if let Some(earlier) = by_name.insert(setting.name.as_str(), setting) {
            check_replacement(earlier, setting)?;
        }
    }
    for setting in by_name.values() {
        for (end, _) in setting.name.match_indices('/') {
            if let Some(folder) = by_name.get(setting.name.split_at(end).0)
                && !folder_value.allows(&folder.value)
            {
                let reason = format!(
                    "has a value, and is also the folder of `{:.1024}`: rename or delete one",
                    setting.key
                );
                return Err(wrong_key(&folder.key, &reason));
            }
        }
    }
    Ok(())
}

/// The keys of a split mapping are replaced one by one. So the writer of an unsplit one may expect its other names to stay.
fn check_replacement(earlier: &Setting, later: &Setting) -> Result<(), CliError> {
    let is_mapping = matches!(&earlier.value, Document::Object(fields) if is_unsplit(fields));
    if !is_mapping || keeps_structure(&earlier.value, &later.value) {
        return Ok(());
    }
    let reason = format!(
        "replaces the whole mapping `{:.1024}`, but lacks a part of its structure: repeat all its names, or keep the \
         mapping in one prefix",
        earlier.key
    );
    Err(wrong_key(&later.key, &reason))
}

/// Returns whether `later` has all names of `earlier`, and objects for the same ones.
fn keeps_structure(earlier: &Document, later: &Document) -> bool {
    let Document::Object(earlier) = earlier else {
        return !matches!(later, Document::Object(_));
    };
    let Document::Object(later) = later else {
        return false;
    };
    earlier
        .iter()
        .all(|(name, old)| later.get(name).is_some_and(|new| keeps_structure(old, new)))
}

#[cfg(test)]
mod tests {
    use super::super::setting::examples;
    use super::*;

    fn checked(objects: &[&str]) -> Result<(), String> {
        check(&examples(objects), FolderValue::Text).map_err(|error| error.to_string())
    }

    #[test]
    fn only_text_can_also_be_a_folder_of_variables() {
        assert_eq!(checked(&[r#"{"db": "a", "db/host": 1}"#]), Ok(()));
        for value in ["null", "false", "1", "[]", r#"{"host": 2}"#, r#"{"k.io/x": 2}"#] {
            let whole = format!(r#"{{"db": {value}}}"#);
            let split = r#"{"db/host": 1}"#;
            for objects in [[whole.as_str(), split], [split, whole.as_str()]] {
                let error = checked(&objects).unwrap_err();
                assert!(error.contains("/db`") && error.contains("/db/host`"), "{error}");
            }
        }
    }

    #[test]
    fn a_later_prefix_must_keep_the_structure_of_an_unsplit_mapping() {
        let shared = r#"{"db": {"k.io/x": 1, "pool": {"max": 1}}}"#;
        let complete = r#"{"db": {"k.io/x": 2, "pool": {"max": 2, "min": 2}}}"#;
        assert_eq!(checked(&[shared, complete]), Ok(()));
        for later in [
            r#"{"db": "text"}"#,
            r#"{"db": {"k.io/x": 2}}"#,
            r#"{"db": {"k.io/x": 2, "pool": {"min": 2}}}"#,
            r#"{"db": {"k.io/x": 2, "pool": {"max": {"a": 2}}}}"#,
        ] {
            let error = checked(&[shared, later]).unwrap_err();
            assert!(error.contains("`0/db`") && error.contains("`1/db`"), "{error}");
        }
    }
}
