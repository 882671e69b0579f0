//! Rejects new cycles among the top modules of a crate. A module with its folder counts as one, and tests do not count.
//! The modules in a folder for a subject count as top modules, because such a folder only groups them.
//!
//! A use is found by its text: a path from `crate::`, or from enough `super::` to reach the root.

use std::collections::{BTreeMap, BTreeSet};

use crate::tidy::source::{Source, Tree};

/// The modules that may be in a cycle, for each crate. Remove a module when it leaves its cycle. Add none.
const KNOWN: [(&str, &str); 6] = [
    ("concord-api", "record value"),
    (
        "concord-audit",
        "body event files line queue read refusals verify",
    ),
    ("concord-auth", "login policy principal token"),
    (
        "concord-core",
        "changelog check codec command error expr filter idempotency index lease machine namespace pattern \
         policy record reply request restore select settings state store subscription trace txn undo value version view",
    ),
    ("concord-etcd", "kv maintenance node snapshot watch"),
    (
        "concord-raft",
        "adapter bootstrap decision engine error identity membership message repair runtime storage_error tasks versions",
    ),
];

/// The folders for subjects, for each crate that has them.
const SUBJECTS: [(&str, &[&str]); 3] = [
    ("concord-listener", &["accept", "connection", "limits"]),
    (
        "concord-node",
        &[
            "backups",
            "configuration",
            "lifecycle",
            "memory",
            "observability",
            "requests",
        ],
    ),
    ("concord-raft", &["backups", "consensus", "lifecycle", "storage"]),
];

/// For each top module of a crate, the others that it uses.
type Uses<'a> = BTreeMap<&'a str, BTreeSet<&'a str>>;

pub(super) fn findings(tree: &Tree) -> Vec<String> {
    let roots = tree
        .rust()
        .filter_map(|source| Some((source.path.strip_suffix("lib.rs")?, source)));
    let mut findings = Vec::new();
    for (folder, root) in roots.filter(|(folder, _)| folder.ends_with("/src/")) {
        let name = folder.trim_end_matches("/src/").trim_start_matches("crates/");
        let known = KNOWN.iter().find(|(known, _)| *known == name);
        let known: Vec<&str> =
            known.map_or_else(Vec::new, |(_, modules)| modules.split_whitespace().collect());
        let subjects = SUBJECTS.iter().find(|(with_subjects, _)| *with_subjects == name);
        let uses = uses_of(tree, folder, root, subjects.map_or(&[], |(_, subjects)| subjects));
        for module in uses.keys() {
            match (cycle_through(module, &uses), known.contains(module)) {
                (Some(cycle), false) => findings.push(format!(
                    "{name} has a new cycle of modules: {}",
                    cycle.join(" -> ")
                )),
                (None, true) => findings.push(format!(
                    "`{module}` of {name} is in no cycle: remove it from xtask/src/deps/cycles.rs"
                )),
                (Some(_), true) | (None, false) => {}
            }
        }
    }
    findings
}

fn uses_of<'a>(tree: &'a Tree, folder: &str, root: &'a Source, subjects: &[&str]) -> Uses<'a> {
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
    let mut uses = Uses::new();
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
        uses.entry(module)
            .or_default()
            .extend(used.filter(|used| *used != module));
    }
    uses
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

/// Returns a shortest way from a module back to itself.
fn cycle_through<'a>(module: &'a str, uses: &Uses<'a>) -> Option<Vec<&'a str>> {
    let (mut ways, mut seen) = (std::collections::VecDeque::from([vec![module]]), BTreeSet::new());
    while let Some(way) = ways.pop_front() {
        for next in way.last().and_then(|last| uses.get(last)).into_iter().flatten() {
            let longer = [way.as_slice(), &[next]].concat();
            if *next == module {
                return Some(longer);
            }
            if seen.insert(next) {
                ways.push_back(longer);
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(b: &str) -> Vec<String> {
        findings(&Tree::of(&[
            ("crates/x/src/lib.rs", "mod a;\nmod b;\npub use self::a::Thing;\n"),
            ("crates/x/src/a.rs", "use crate::b::Other;\n"),
            ("crates/x/src/b.rs", "mod inner;\n"),
            ("crates/x/src/b/inner.rs", b),
        ]))
    }

    #[test]
    fn each_way_to_name_a_module_closes_a_cycle() {
        for text in [
            "use crate::a::Thing;",
            "use super::super::a;",
            "use crate::{c::{d, e}, Thing};",
        ] {
            let first = found(text).into_iter().next();
            assert_eq!(
                first.as_deref(),
                Some("x has a new cycle of modules: a -> b -> a"),
                "{text}"
            );
        }
    }

    #[test]
    fn comments_tests_and_inner_modules_close_none() {
        for text in [
            "// crate::a",
            "use super::a;",
            "use crate::{c::{d, a}};",
            "#[cfg(test)]\nmod tests {\n use crate::a;\n}",
        ] {
            assert_eq!(found(text), [""; 0], "{text}");
        }
    }
}
