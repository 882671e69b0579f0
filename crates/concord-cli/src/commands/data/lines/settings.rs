//! Collects the records of a file whose nested names become keys. It holds the rules that all these formats share.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use serde_json::json;

use super::limits::key_bytes_max;
use super::split::Found;

/// Stands between the name of a table and the names in it.
pub(super) const SEPARATOR: &str = "/";

/// Returns whether a name stays one name when a key with it is split again.
pub(crate) fn is_one_segment(name: &str) -> bool {
    !name.is_empty() && !name.contains(SEPARATOR)
}

/// Returns whether a mapping with these names becomes keys. Any other is one document, also an empty one.
pub(super) fn is_split<'a>(names: impl IntoIterator<Item = &'a str>) -> bool {
    let mut names = names.into_iter().peekable();
    names.peek().is_some() && names.all(is_one_segment)
}

/// Returns the error for a part of a file that keys cannot keep. `remedy` says how to write it.
pub(super) fn refusal(line: usize, problem: &str, remedy: &str) -> String {
    format!("line {line}: {problem}: {remedy}, or store the whole file with `--format file`")
}

/// What the value of a key is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// Anything but a mapping.
    Plain,
    EmptyMapping,
    /// A mapping whose names keys cannot keep.
    UnsplitMapping,
}

/// A key of a nested file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TreeKey {
    pub(crate) line: usize,
    shape: Shape,
}

impl TreeKey {
    /// Returns whether other keys may be below this one.
    pub(crate) fn is_empty_mapping(self) -> bool {
        self.shape == Shape::EmptyMapping
    }
}

/// What a file contains.
pub(super) struct Parsed {
    pub(super) records: Vec<Found>,
    /// What the user should know about them.
    pub(super) notes: Vec<String>,
    /// The keys whose structure no stored key may contradict.
    pub(super) tree_keys: BTreeMap<String, TreeKey>,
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
    keys: BTreeMap<String, TreeKey>,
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

    /// Does the same for a name of a mapping. The top level has no key of its own, so it cannot be one document.
    pub(super) fn member_key(&mut self, line: usize, prefix: &str, name: &str) -> Result<String, String> {
        if !is_one_segment(name) {
            let problem = format!(
                "the name `{name:.80}` is empty or has a `/`, so its key would stand for nested names"
            );
            return Err(refusal(
                line,
                &problem,
                "nest the names, or put this one into a mapping",
            ));
        }
        self.key(line, prefix, name)
    }

    /// Adds a setting whose value is displayed as JSON.
    pub(super) fn add(&mut self, line: usize, key: String, value: impl Display) -> Result<(), String> {
        if let Some(other) = self.keys.get(&key).map(|other| other.line) {
            return Err(format!(
                "line {}: two settings give the key `{key:.80}`, the first in line {}: rename or remove one",
                line.max(other),
                line.min(other)
            ));
        }
        let mut record = format!("{{\"key\":{},\"value\":", json!(key));
        let start = record.len();
        // Writing to a string cannot fail.
        let _ = write!(record, "{value}}}");
        let shape = match record.split_at(start).1.strip_prefix('{') {
            None => Shape::Plain,
            Some(rest) if rest.trim_start().starts_with('}') => Shape::EmptyMapping,
            Some(_) => Shape::UnsplitMapping,
        };
        record.shrink_to_fit();
        self.records.push(Found::converted(line, record));
        self.keys.insert(key, TreeKey { line, shape });
        Ok(())
    }

    /// Like [`Settings::finish_tree`], but stored keys may be above or below a plain value. In .properties, a name may be a
    /// value and a folder, and existing scripts rely on that for TOML.
    pub(super) fn finish(self) -> Parsed {
        let mut parsed = self.finish_tree();
        parsed
            .tree_keys
            .retain(|_, key| key.shape == Shape::UnsplitMapping);
        parsed
    }

    /// Returns the records in the order of the file, which `--from-line` needs. Also returns the keys, so that an import can
    /// refuse stored keys that contradict their structure.
    pub(super) fn finish_tree(mut self) -> Parsed {
        self.records.sort_by_key(|found| found.place.line);
        let notes = self.note_on_folder().into_iter().collect();
        Parsed {
            records: self.records,
            notes,
            tree_keys: self.keys,
        }
    }

    /// Names the first key that is also the folder of another one.
    fn note_on_folder(&self) -> Option<String> {
        self.keys.iter().find_map(|(key, TreeKey { line, .. })| {
            let folder = format!("{key}{SEPARATOR}");
            let (next, _) = self.keys.range(folder.clone()..).next()?;
            next.starts_with(&folder).then(|| {
                format!(
                    "line {line}: `{key:.200}` has a value, and is also the folder of `{next:.200}`. `concord mirror` refuses \
                     such keys for JSON, TOML and YAML: rename one, or store the whole file with `--format file`. They can be \
                     variables"
                )
            })
        })
    }
}
