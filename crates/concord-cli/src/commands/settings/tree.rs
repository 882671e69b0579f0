//! Merges the settings of all prefixes into one tree, in which `/` nests.
//!
//! `import` splits a mapping into keys, unless it is empty, or one of its names is empty or has a `/`. Such a mapping is one
//! document, and merges here name by name, as if it had been split.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use concord_kv::Document;
use sha2::{Digest as _, Sha256};

use super::setting::{Origin, Setting, also_folder, wrong_key, wrong_value};
use crate::error::CliError;

/// The most levels of a file, from the key and the value together. Parsers refuse deeper files.
const LEVELS_MAX: usize = 64;

#[derive(Clone)]
pub(super) enum Node {
    Value(Origin, Document),
    Folder(Folder),
}

#[derive(Clone)]
pub(super) struct Folder {
    /// The last setting that has written to it.
    origin: Origin,
    /// Whether it has only the names of keys, and is neither a stored mapping nor within one.
    is_of_keys: bool,
    entries: BTreeMap<String, Node>,
}

impl Folder {
    /// Returns the root. The settings are in the order of their layers.
    pub(super) fn of(settings: Vec<Setting>) -> Result<Self, CliError> {
        let mut root = Self::empty(&Origin {
            key: "".into(),
            layer: 0,
        });
        for setting in settings {
            check_levels(&setting)?;
            let is_merged = setting.is_merged();
            let Setting { origin, name, value } = setting;
            let mut names = name.split('/');
            let last = names.next_back().unwrap_or_default();
            let mut folder = &mut root;
            for name in names {
                folder = folder.inner(name.to_owned(), &origin)?;
            }
            match is_merged {
                true => folder.merge(last.to_owned(), &origin, value)?,
                false => folder.set(last.to_owned(), &origin, value)?,
            }
        }
        Ok(root)
    }

    fn empty(origin: &Origin) -> Self {
        Self {
            origin: origin.clone(),
            is_of_keys: true,
            entries: BTreeMap::new(),
        }
    }

    pub(super) const fn origin(&self) -> &Origin {
        &self.origin
    }

    pub(super) const fn is_of_keys(&self) -> bool {
        self.is_of_keys
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&String, &Node)> {
        self.entries.iter()
    }

    /// Returns the folder with this name. If a value or the folder won, the other would vanish.
    fn inner(&mut self, name: String, origin: &Origin) -> Result<&mut Self, CliError> {
        match self
            .entries
            .entry(name)
            .or_insert_with(|| Node::Folder(Self::empty(origin)))
        {
            Node::Value(other, _) => Err(also_folder(&other.key, &origin.key)),
            Node::Folder(folder) => {
                folder.origin = origin.clone();
                Ok(folder)
            }
        }
    }

    /// Adds a mapping name by name, and any other value as it is.
    fn merge(&mut self, name: String, origin: &Origin, value: Document) -> Result<(), CliError> {
        let Document::Object(fields) = value else {
            return self.set(name, origin, value);
        };
        // As between two keys with one name, an empty mapping replaces the value of an earlier prefix.
        if fields.is_empty()
            && matches!(self.entries.get(&name), Some(Node::Value(other, _)) if other.layer < origin.layer)
        {
            self.entries.remove(&name);
        }
        let folder = self.inner(name, origin)?;
        folder.is_of_keys = false;
        fields
            .into_iter()
            .try_for_each(|(name, field)| folder.merge(name, origin, field))
    }

    fn set(&mut self, name: String, origin: &Origin, value: Document) -> Result<(), CliError> {
        let node = Node::Value(origin.clone(), value);
        let mut present = match self.entries.entry(name) {
            Entry::Vacant(vacant) => {
                vacant.insert(node);
                return Ok(());
            }
            Entry::Occupied(present) => present,
        };
        let other = match present.get() {
            Node::Folder(folder) if !folder.entries.is_empty() => {
                return Err(also_folder(&origin.key, &folder.origin.key));
            }
            Node::Folder(folder) => &folder.origin,
            Node::Value(other, _) => other,
        };
        // Only a later prefix wins. Within one, either key may be the leftover of an earlier import.
        if other.layer == origin.layer {
            let reason = format!("sets a name that `{:.1024}` sets too: delete one", other.key);
            return Err(wrong_key(&origin.key, &reason));
        }
        present.insert(node);
        Ok(())
    }

    /// Passes each value with its key to `check`.
    pub(super) fn check_values(
        &self,
        check: &dyn Fn(&str, &Document) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        self.entries.values().try_for_each(|node| match node {
            Node::Value(origin, value) => check(&origin.key, value),
            Node::Folder(folder) => folder.check_values(check),
        })
    }

    /// Fails if one prefix has `a.b` and another `a/b`. Programs such as Spring take them for one setting, and the order in
    /// the file would then decide, instead of the order of the prefixes.
    pub(super) fn check_dotted_names(&self) -> Result<(), CliError> {
        self.add_dotted_names(&Sha256::new(), &mut BTreeMap::new())
    }

    /// Names are hashed, because each repeats those of its folders.
    fn add_dotted_names<'a>(
        &'a self,
        outer: &Sha256,
        seen: &mut BTreeMap<[u8; 32], &'a Origin>,
    ) -> Result<(), CliError> {
        for (name, node) in &self.entries {
            let dotted = outer.clone().chain_update(name).chain_update(".");
            match node {
                Node::Folder(folder) => folder.add_dotted_names(&dotted, seen)?,
                Node::Value(origin, _) => {
                    if let Some(other) = seen.insert(dotted.finalize().into(), origin)
                        && other.layer != origin.layer
                    {
                        let reason = format!(
                            "and `{:.1024}` are one setting for programs that nest at dots, so the later prefix may not \
                             win: write the name alike in both files, or deliver a whole file with --key",
                            other.key
                        );
                        return Err(wrong_key(&origin.key, &reason));
                    }
                }
            }
        }
        Ok(())
    }

    pub(super) fn into_document(self) -> Document {
        let field = |(name, node)| match node {
            Node::Value(_, value) => (name, value),
            Node::Folder(folder) => (name, folder.into_document()),
        };
        Document::Object(self.entries.into_iter().map(field).collect())
    }
}

fn check_levels(setting: &Setting) -> Result<(), CliError> {
    if setting.name.split('/').count() + levels_of(&setting.value) > LEVELS_MAX {
        let reason = format!("would be nested more than {LEVELS_MAX} levels deep: flatten it");
        return Err(wrong_value(&setting.origin.key, &reason));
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

#[cfg(test)]
mod tests {
    use super::super::format::Format;
    use super::super::setting::examples;
    use super::*;

    fn json(objects: &[&str]) -> Result<String, String> {
        let text = Format::Json
            .text(examples(objects))
            .map_err(|error| error.to_string())?;
        Ok(text.split_whitespace().collect())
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
    fn mappings_that_are_empty_or_have_a_slash_merge_name_by_name() {
        let unsplit = r#"{"a": {"k/x": 1, "b": {"c": 1, "d": 1}}}"#;
        for (objects, expected) in [
            (&[r#"{"a": {}}"#][..], r#"{"a":{}}"#),
            (&[r#"{"a": {}, "a/b": 1}"#], r#"{"a":{"b":1}}"#),
            (&[r#"{"a/b": 1}"#, r#"{"a": {}}"#], r#"{"a":{"b":1}}"#),
            (&[r#"{"a": {}}"#, r#"{"a": null}"#], r#"{"a":null}"#),
            (&[r#"{"a": 1}"#, r#"{"a": {}}"#], r#"{"a":{}}"#),
            (
                &[unsplit, r#"{"a/b/c": 2}"#],
                r#"{"a":{"b":{"c":2,"d":1},"k/x":1}}"#,
            ),
            (
                &[r#"{"a/b/c": 2, "a/e": 2}"#, unsplit],
                r#"{"a":{"b":{"c":1,"d":1},"e":2,"k/x":1}}"#,
            ),
            (
                &[unsplit, r#"{"a": {"k/y": 2, "b": {"d": 2}}}"#],
                r#"{"a":{"b":{"c":1,"d":2},"k/x":1,"k/y":2}}"#,
            ),
        ] {
            assert_eq!(json(objects).unwrap(), expected, "{objects:?}");
        }
    }

    #[test]
    fn keys_that_contradict_each_other_are_both_named() {
        for (objects, keys) in [
            (
                &[r#"{"db": 1, "db-a": 1, "db/host": 1}"#][..],
                ["`0/db`", "`0/db/host`"],
            ),
            (
                &[r#"{"db": {"c": 1}}"#, r#"{"db/a/b": 1}"#],
                ["`0/db`", "`1/db/a/b`"],
            ),
            (&[r#"{"db/host": 1}"#, r#"{"db": 1}"#], ["`1/db`", "`0/db/host`"]),
            (&[r#"{"db": {"/": 1}}"#, r#"{"db": 1}"#], ["`1/db`", "`0/db`"]),
            (
                &[r#"{"db": {"/": 1, "a": 1}, "db/a": 2}"#],
                ["`0/db`", "`0/db/a`"],
            ),
            (&[r#"{"a.b": 1}"#, r#"{"a/b": 2}"#], ["`0/a.b`", "`1/a/b`"]),
            (
                &[r#"{"a/b.c": 1}"#, r#"{"a.b/c": 2}"#],
                ["`0/a/b.c`", "`1/a.b/c`"],
            ),
        ] {
            let error = json(objects).unwrap_err();
            assert!(keys.iter().all(|key| error.contains(*key)), "{error}");
        }
    }

    #[test]
    fn one_file_may_have_a_name_with_and_without_dots() {
        let both = r#"{"a.b": 1, "a/b": 2}"#;
        assert_eq!(
            json(&[both, r#"{"a.c": 3}"#]).unwrap(),
            r#"{"a":{"b":2},"a.b":1,"a.c":3}"#
        );
    }

    #[test]
    fn the_levels_of_key_and_value_count_together() {
        let name = "a/".repeat(LEVELS_MAX - 2);
        assert!(json(&[&format!(r#"{{"{name}b": [1]}}"#)]).is_ok());
        assert!(json(&[&format!(r#"{{"{name}b": [[1]]}}"#)]).is_err());
    }
}
