//! Rejects new cycles among the top modules of a crate. A module with its folder counts as one, and tests do not count.
//! The modules in a folder for a subject count as top modules, because such a folder only groups them.

use std::collections::{BTreeMap, BTreeSet};

use super::imports;
use crate::tidy::source::Tree;

/// The modules that may be in a cycle, for each crate. Remove a module when it leaves its cycle. Add none.
const KNOWN: [(&str, &str); 5] = [
    ("concord-audit", "body event line queue refusals"),
    ("concord-auth", "login policy principal token"),
    (
        "concord-core",
        "changelog check codec command error expr filter idempotency index lease machine namespace pattern \
         policy record reply request restore select settings state store subscription trace txn undo value version view",
    ),
    ("concord-etcd", "kv maintenance node snapshot watch"),
    ("concord-raft", "bootstrap decision runtime tasks"),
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
        let mut uses = Uses::new();
        for file in imports::of(tree, root, subjects.map_or(&[], |(_, subjects)| subjects)) {
            uses.entry(file.module).or_default().extend(file.uses);
        }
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
