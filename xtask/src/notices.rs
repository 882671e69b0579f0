//! `notices`: writes the licences of what the program links into one file, which each artefact carries (ADR 153).
//!
//! The file is committed, so only this command needs `cargo-bundle-licenses`. `deps` checks that it has the linked crates.

mod texts;

use std::collections::{BTreeMap, BTreeSet};

use crate::dist::Platform;
use crate::{Failure, files, shell};

/// The name of the file, at the top of the repository and in the artefacts.
pub(crate) const FILE: &str = "LICENSE-THIRD-PARTY";
/// The notices of the parts that are no crates.
const HEADER: &str = include_str!("notices/header.txt");
/// The start of a line that names a crate to which the next text applies.
const CRATE: &str = "Crate: ";
const SEPARATOR_WIDTH: usize = 80;

/// The `notices` command.
pub(crate) fn run() -> Result<(), Failure> {
    files::write(&shell::root().join(FILE), &render(&texts::collect(&linked()?)?))
}

/// Returns the differences between the file and the linked crates, for `deps`.
pub(crate) fn findings() -> Result<Vec<String>, Failure> {
    let listed = listed(&files::read(&shell::root().join(FILE))?);
    let finding = |name| format!("{FILE} is out of date for {name}: run `cargo xtask notices`");
    Ok(linked()?.symmetric_difference(&listed).map(finding).collect())
}

/// Returns the external crates in the program of any platform, each as `NAME vVERSION`.
fn linked() -> Result<BTreeSet<String>, Failure> {
    let mut cargo = shell::cargo(&["tree", "--locked", "--package=concord-server", "--prefix=none"]);
    cargo.args(["--edges=normal,no-proc-macro", "--color=never"]);
    for platform in Platform::ALL {
        cargo.args(["--target", platform.rust_target()]);
    }
    let tree = shell::output(&mut cargo)?;
    // Parentheses mark a repetition, or hold the path of a crate of the workspace.
    let external = tree
        .lines()
        .filter(|line| !line.is_empty() && !line.contains('('));
    Ok(external.map(str::to_owned).collect())
}

fn listed(file: &str) -> BTreeSet<String> {
    let names = file.lines().filter_map(|line| line.strip_prefix(CRATE));
    names.map(str::to_owned).collect()
}

/// Writes each text once, below the crates that have it. Texts count as equal if only their white space differs.
fn render(texts_by_crate: &BTreeMap<String, Vec<String>>) -> String {
    let mut groups = BTreeMap::new();
    for (name, texts) in texts_by_crate {
        for text in texts {
            let words: Vec<_> = text.split_whitespace().collect();
            let (_, names) = groups.entry(words).or_insert((text, BTreeSet::new()));
            names.insert(name);
        }
    }
    let mut file = HEADER.to_owned();
    for (text, names) in groups.into_values() {
        file.push_str(&format!("\n{}\n", "=".repeat(SEPARATOR_WIDTH)));
        for name in names {
            file.push_str(&format!("{CRATE}{name}\n"));
        }
        file.push('\n');
        for line in text.trim_end().lines() {
            file.push_str(&format!("{}\n", line.trim_end()));
        }
    }
    file
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crates_share_a_text_only_if_its_words_are_equal() {
        let texts = [
            ("a v1", "Holder One"),
            ("b v1", "Holder\nOne"),
            ("c v1", "Holder Two"),
        ];
        let texts = BTreeMap::from(texts.map(|(name, text)| (name.to_owned(), vec![text.to_owned()])));
        let file = render(&texts);
        assert!(file.contains("=\nCrate: a v1\nCrate: b v1\n\nHolder One\n"));
        assert!(file.contains("=\nCrate: c v1\n\nHolder Two\n"));
        assert!(listed(&file).iter().eq(texts.keys()));
    }

    #[test]
    fn the_file_names_the_authors_of_the_code_that_crates_bundle() {
        let file = files::read(&shell::root().join(FILE)).unwrap();
        assert!(file.starts_with(HEADER));
        for holder in [
            "Microsoft Corporation",
            "Meta Platforms",
            "Brian Smith",
            "The Apache Software Foundation",
        ] {
            assert!(file.contains(holder), "{holder}");
        }
    }
}
