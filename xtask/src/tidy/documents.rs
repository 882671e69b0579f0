//! Rules for documents and all other files: no machine-specific paths, no figures that cannot be reproduced, and a
//! complete list of the planted bugs. Links are in `links`, and paths of the repository in `paths`.

use std::collections::{BTreeMap, BTreeSet};

use super::source::{Finding, Tree};

/// Rejects paths in home directories, because they exist only on one machine. The rule does not use the location of the
/// repository: in a clone under `/tmp`, it would otherwise reject every `/tmp/data` in the documents.
pub(super) fn machine_path(tree: &Tree) -> Vec<Finding> {
    let homes = ["/home/", "/Users/", "/root/"];
    let mut findings = Vec::new();
    for file in tree.all().filter(|file| !file.is_tidy_itself()) {
        for (at, text) in file.text.lines().enumerate() {
            if homes.iter().any(|home| text.contains(home)) {
                findings.push(file.finding(at + 1, "an absolute path of one machine"));
            }
        }
    }
    findings
}

/// The document with the figures.
const FIGURES: &str = "docs/reference/performance.md";

/// D-PERF-1: each figure has the command that produces it, and the examples in commands exist.
pub(super) fn figure(tree: &Tree) -> Vec<Finding> {
    let Some(file) = tree.file(FIGURES) else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    let mut is_figures = false;
    for (at, text) in file.text.lines().enumerate() {
        if let Some(title) = text.strip_prefix("## ") {
            is_figures = title == "Figures";
        }
        if is_figures && let Some(row) = row(text) {
            let [.., measured, command] = row.as_slice() else {
                continue;
            };
            let refers = *command == "the same" || *command == "below" || command.contains('`');
            if !measured.is_empty() && !refers {
                findings.push(file.finding(at + 1, "a figure without the command that makes it"));
            }
        }
        for example in text.split("--example ").skip(1) {
            let name: String = example
                .chars()
                .take_while(|c| c.is_alphanumeric() || *c == '_')
                .collect();
            let path = format!("/examples/{name}.rs");
            if !tree.rust().any(|source| source.path.ends_with(&path)) {
                findings.push(file.finding(at + 1, format!("there is no example `{name}`")));
            }
        }
    }
    findings
}

/// The document that lists the planted bugs, and its section.
const RELIABILITY: &str = "docs/internals/reliability.md";
const PLANTED_BUGS: &str = "Planted bugs";

/// Requires that the document lists exactly the bugs that the simulator can plant into the code.
pub(super) fn planted_bug(tree: &Tree) -> Vec<Finding> {
    let Some(document) = tree.file(RELIABILITY) else {
        return Vec::new();
    };
    let mut listed = BTreeMap::new();
    let mut is_section = false;
    for (at, text) in document.text.lines().enumerate() {
        if let Some(title) = text.strip_prefix("## ") {
            is_section = title == PLANTED_BUGS;
        }
        let cells = text.strip_prefix("| ").filter(|_| is_section);
        if let Some((name, _)) = cells.and_then(|cells| cells.split_once(" |")) {
            listed.insert(name, at + 1);
        }
    }
    listed.retain(|name, _| *name != "mutant" && !name.starts_with("---"));
    let mut findings = Vec::new();
    let mut planted = BTreeSet::new();
    for file in tree.rust().filter(|file| !file.is_tidy_itself()) {
        for (at, text) in file.text.lines().enumerate() {
            for rest in text.split("mutant!(\"").skip(1) {
                let name = rest.split('"').next().unwrap_or(rest);
                planted.insert(name);
                if !listed.contains_key(name) {
                    findings.push(file.finding(at + 1, format!("{RELIABILITY} does not list `{name}`")));
                }
            }
        }
    }
    let unknown = listed.iter().filter(|(name, _)| !planted.contains(*name));
    findings.extend(unknown.map(|(name, line)| document.finding(*line, format!("no code has `{name}`"))));
    findings
}

/// Returns the cells of a table row. `None` for the header and the line below it.
fn row(text: &str) -> Option<Vec<&str>> {
    let cells = text.strip_circumfix('|', '|')?;
    let cells: Vec<&str> = cells.split('|').map(str::trim).collect();
    let is_title = cells
        .last()
        .is_some_and(|cell| *cell == "command" || cell.starts_with("---"));
    (!is_title).then_some(cells)
}

/// Rejects advice to select a package for a debug build with cargo itself, because that compiles its dependencies again.
pub(super) fn bare_package(tree: &Tree) -> Vec<Finding> {
    const COMMANDS: [&str; 6] = ["test", "nextest", "check", "clippy", "run", "build"];
    let is_bare = |command: &str| {
        let words: Vec<&str> = command.split('`').next().unwrap_or_default().split(' ').collect();
        let has = |flags: &[&str]| {
            words
                .iter()
                .any(|word| flags.iter().any(|flag| word.starts_with(flag)))
        };
        words.first().is_some_and(|first| COMMANDS.contains(first))
            && has(&["-p", "--package"])
            // These have a build of their own in any case.
            && !has(&["--release", "--target", "--profile", "concord-features"])
    };
    let mut findings = Vec::new();
    for file in tree
        .documents()
        .chain(tree.rust().filter(|file| !file.is_tidy_itself()))
    {
        for line in file
            .lines()
            .iter()
            .filter(|line| line.text.split("cargo ").skip(1).any(is_bare))
        {
            let advice = "this compiles most crates again: use `cargo xtask test CRATE`, or omit the package";
            findings.push(file.finding(line.number, advice));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_debug_build_of_one_package_is_found() {
        let found = |text| bare_package(&Tree::of(&[("a.md", text)])).len();
        assert_eq!(
            found("Run `cargo test -p concord-core`.\ncargo run --package=a"),
            2
        );
        assert_eq!(
            found("`cargo build --release -p a`, `cargo test` and `mkdir -p a`"),
            0
        );
    }

    #[test]
    fn paths_of_one_machine_are_found() {
        let tree = Tree::of(&[
            ("a.md", "see /home/me/x\n"),
            ("b.toml", "dir = \"/Users/me/x\"\n"),
            ("c.md", "/var/lib\n"),
        ]);
        assert_eq!(machine_path(&tree).len(), 2);
    }

    #[test]
    fn planted_bugs_that_only_the_code_or_the_document_has_are_found() {
        let table = "## Planted bugs\n\n| mutant | seeds |\n| --- | --- |\n| a-b | 1 |\n| c-d | 2 |\n";
        let code = "if mutant!(\"a-b\") {}\nif mutant!(\"e-f\") {}\n";
        let tree = Tree::of(&[(RELIABILITY, table), ("crates/a/src/a.rs", code)]);
        assert_eq!(planted_bug(&tree).len(), 2);
    }

    /// D-PERF-1.
    #[test]
    fn figures_without_a_command_are_found() {
        let table = "## Figures\n\n| path | target | measured | command |\n| --- | --- | --- | --- |\n";
        let found = |row: &str| {
            let text = format!("{table}{row}\n## Else\n| a | b |\n");
            figure(&Tree::of(&[
                (FIGURES, &text),
                ("benches/examples/there.rs", "//! T.\n"),
            ]))
            .len()
        };
        assert_eq!(found("| get | 1 | 2 | `bench get` |"), 0);
        assert_eq!(found("| get | 1 | 2 | the same |"), 0);
        assert_eq!(found("| get | 1 | | |"), 0, "not measured");
        assert_eq!(found("| get | 1 | 2 | |"), 1);
        assert_eq!(found("| get | 1 | 2 | by hand |"), 1);
        assert_eq!(found("| get | 1 | 2 | `cargo run --example there` |"), 0);
        assert_eq!(found("| get | 1 | 2 | `cargo run --example gone` |"), 1);
    }
}
