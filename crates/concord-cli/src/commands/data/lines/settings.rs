//! Collects the records of a file whose nested names become keys. It holds the rules that all these formats share.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde_json::json;

use super::limits::key_bytes_max;
use super::split::Found;

/// Stands between the name of a table and the names in it.
pub(super) const SEPARATOR: &str = "/";

/// Returns whether a name stays one name when a key with it is split again.
pub(crate) fn is_one_segment(name: &str) -> bool {
    !name.is_empty() && !name.contains(SEPARATOR)
}

/// What a file contains.
pub(super) struct Parsed {
    pub(super) records: Vec<Found>,
    /// Says which keys do not have the structure of the file.
    pub(super) notes: Vec<String>,
    /// The line of each key. It is empty unless [`Settings::finish_tree`] has filled it.
    pub(super) tree_keys: BTreeMap<String, usize>,
}

impl From<Vec<Found>> for Parsed {
    fn from(records: Vec<Found>) -> Self {
        Self {
            records,
            notes: Vec::new(),
            tree_keys: BTreeMap::new(),
        }
    }
}

/// The settings of a file so far.
#[derive(Default)]
pub(super) struct Settings {
    lines_by_key: BTreeMap<String, usize>,
    /// Each key repeats the name of its table, so the keys can be much larger than the file.
    key_bytes: usize,
    records: Vec<Found>,
}

impl Settings {
    /// Returns the key for a name. The prefix is empty, or ends with [`SEPARATOR`].
    pub(super) fn key(&mut self, line: usize, prefix: &str, name: &str) -> Result<String, String> {
        self.key_bytes += prefix.len() + name.len();
        if self.key_bytes > key_bytes_max() {
            return Err(format!(
                "line {line}: the keys have more than {} bytes together: split the file",
                key_bytes_max()
            ));
        }
        Ok([prefix, name].concat())
    }

    /// Adds a setting whose value is displayed as JSON.
    pub(super) fn add(&mut self, line: usize, key: String, value: impl Display) -> Result<(), String> {
        if let Some(&other) = self.lines_by_key.get(&key) {
            return Err(format!(
                "line {}: two settings give the key `{key:.80}`, the first in line {}: rename or remove one",
                line.max(other),
                line.min(other)
            ));
        }
        let mut record = format!("{{\"key\":{},\"value\":{value}}}", json!(key));
        record.shrink_to_fit();
        self.records.push(Found::converted(line, record));
        self.lines_by_key.insert(key, line);
        Ok(())
    }

    /// Returns the records in the order of the file, which `--from-line` needs.
    pub(super) fn finish(self) -> Parsed {
        Parsed {
            tree_keys: BTreeMap::new(),
            ..self.finish_tree()
        }
    }

    /// Also returns the keys, so that an import can refuse stored keys that contradict their structure.
    ///
    /// This is not for .properties, where a name may be a value and a folder, nor for TOML, whose imports existing scripts rely on.
    pub(super) fn finish_tree(mut self) -> Parsed {
        self.records.sort_by_key(|found| found.place.line);
        let notes = self.note_on_folder().into_iter().collect();
        Parsed {
            records: self.records,
            notes,
            tree_keys: self.lines_by_key,
        }
    }

    /// Names the first key that is also the folder of another one.
    fn note_on_folder(&self) -> Option<String> {
        self.lines_by_key.iter().find_map(|(key, line)| {
            let folder = format!("{key}{SEPARATOR}");
            let (next, _) = self.lines_by_key.range(folder.clone()..).next()?;
            next.starts_with(&folder).then(|| {
                format!(
                    "line {line}: `{key:.200}` has a value, and is also the folder of `{next:.200}`. `concord mirror` refuses \
                     such keys for JSON, TOML and YAML: rename one. They can be variables if that value is text"
                )
            })
        })
    }
}
