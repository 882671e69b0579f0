//! Finds the top modules that each file of a crate uses. A module with its folder counts as one, and tests do not count.
//!
//! A use is found by its text: a path from `crate::`, or from enough `super::` to reach the root.

use std::collections::{BTreeMap, BTreeSet};

use crate::tidy::source::{Source, Tree};

/// The imports of one file.
pub(super) struct Imports<'a> {
    pub(super) path: &'a str,
    /// The top module that the file belongs to.
    pub(super) module: &'a str,
    /// The other top modules that it uses.
    pub(super) uses: BTreeSet<&'a str>,
}

/// Returns the imports of the crate whose `lib.rs` is `root`. The modules in the folders `subjects` count as top modules.
pub(super) fn of<'a>(tree: &'a Tree, root: &'a Source, subjects: &[&str]) -> Vec<Imports<'a>> {
    let folder = root.path.trim_end_matches("lib.rs");
    let files: Vec<(&str, usize, &Source)> = tree
        .rust()
        .filter(|source| !source.is_test_file() && source.path != root.path)
        .filter_map(|source| {
            let path = source.path.strip_prefix(folder)?;
            let in_subject = path.split_once('/').filter(|(first, _)| subjects.contains(first));
            let path = in_subject.map_or(path, |(_, rest)| rest);
            Some((path.split(['/', '.']).next()?, path.split('/').count(), source))
        })
        .collect();
    // A name at the root is a module, or something that the root re-exports from one.
    let mut homes: BTreeMap<&str, &str> = files.iter().map(|(module, ..)| (*module, *module)).collect();
    for export in root.text.split("\npub use ").skip(1) {
        let mut names = words(export.split(';').next().unwrap_or_default())
            .filter(|name| *name != "self" && !subjects.contains(name));
        if let Some(home) = names.next().and_then(|module| homes.get(module).copied()) {
            for name in names {
                homes.entry(name).or_insert(home);
            }
        }
    }
    let mut imports = Vec::new();
    for (module, depth, source) in files {
        let lines = source.lines();
        let code: Vec<&str> = lines
            .iter()
            .filter(|line| !line.in_test)
            .map(|line| line.code())
            .collect();
        let without = |code: String, subject: &&str| code.replace(&format!("crate::{subject}::"), "crate::");
        let code = subjects.iter().fold(code.join("\n"), without);
        let named = ["crate::".to_owned(), "super::".repeat(depth)].map(|start| names_behind(&code, &start));
        let used = named.iter().flatten().filter_map(|name| homes.get(name).copied());
        let (path, uses) = (
            source.path.as_str(),
            used.filter(|used| *used != module).collect(),
        );
        imports.push(Imports { path, module, uses });
    }
    imports
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_')
        .filter(|word| !word.is_empty())
}

/// Returns the name behind each `start`, or the first name of each item in braces.
fn names_behind<'a>(code: &'a str, start: &str) -> Vec<&'a str> {
    let mut names = Vec::new();
    for rest in code.split(start).skip(1) {
        let Some(items) = rest.strip_prefix('{') else {
            names.extend(words(rest).next());
            continue;
        };
        let mut depth = 0_usize;
        for item in items.split(';').next().unwrap_or_default().split(',') {
            names.extend(words(item).next().filter(|_| depth == 0));
            depth = (depth + item.matches('{').count()).saturating_sub(item.matches('}').count());
        }
    }
    names
}
