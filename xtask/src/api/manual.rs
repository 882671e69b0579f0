//! Finds the pages for users in a release, the Rust files that they link, and the examples of both.

use std::collections::BTreeSet;

use crate::tidy::source::{Source, Tree};

/// The file that makes the blocks of a page doctests. The blocks of any other page compile only together.
const DOCTESTS: &str = "crates/concord-server/src/readme.rs";

pub(super) struct Manual<'a> {
    files: Vec<&'a Source>,
    doctests: &'a str,
}

/// A program, with the line at which it begins in its file.
pub(super) struct Example {
    pub(super) line: usize,
    pub(super) program: String,
}

impl<'a> Manual<'a> {
    pub(super) fn of(release: &'a Tree) -> Self {
        let mut files: Vec<_> = release.documents().filter(|file| is_page(&file.path)).collect();
        let words = files
            .iter()
            .flat_map(|page| page.text.split(['(', ')', '#', '`', '\n']));
        let words: BTreeSet<&str> = words.collect();
        let is_named = |file: &&Source| {
            let ends = references(&file.path);
            words
                .iter()
                .any(|word| ends.iter().any(|end| word.ends_with(end)))
        };
        files.extend(release.rust().filter(is_named));
        Self {
            files,
            doctests: release.file(DOCTESTS).map_or("", |file| &file.text),
        }
    }

    pub(super) fn files(&self) -> impl Iterator<Item = &'a Source> {
        self.files.iter().copied()
    }

    pub(super) fn examples(&self, file: &Source) -> Vec<Example> {
        if file.path.contains("/examples/") {
            let program = file.text.clone();
            return vec![Example { line: 1, program }];
        }
        if file.path.ends_with(".rs") {
            let comment = file
                .text
                .lines()
                .map(|line| line.strip_prefix("//!").unwrap_or_default());
            return as_doctests(blocks(comment, &["", "no_run", "rust", "rust,no_run"]));
        }
        let blocks = blocks(file.text.lines(), &["rust", "rust,no_run"]);
        let Some(first) = blocks.first() else {
            return Vec::new();
        };
        if self
            .doctests
            .contains(&format!("include_str!(\"../../../{}\")]", file.path))
        {
            return as_doctests(blocks);
        }
        as_doctests(vec![Example {
            line: first.line,
            program: blocks.iter().map(|block| block.program.as_str()).collect(),
        }])
    }
}

fn is_page(path: &str) -> bool {
    let is_for_contributors = path.starts_with("docs/adr/") || path.starts_with("docs/internals/");
    path == "README.md"
        || path.ends_with("/crates-io.md")
        || (path.starts_with("docs/") && !is_for_contributors)
}

/// Returns the ends of the links and commands by which a page can name a program or the front page of a crate. Benchmarks
/// have none: they are no models for users, and need the crates of other stores.
fn references(path: &str) -> Vec<String> {
    match path.split('/').collect::<Vec<_>>()[..] {
        ["crates", package, "src", "lib.rs"] => vec![path.to_owned(), format!("docs.rs/{package}")],
        ["crates", _, "examples", file] => {
            vec![
                path.to_owned(),
                format!("--example {}", file.trim_end_matches(".rs")),
            ]
        }
        _ => Vec::new(),
    }
}

/// Returns the code blocks that have one of these languages.
fn blocks<'a>(lines: impl Iterator<Item = &'a str>, languages: &[&str]) -> Vec<Example> {
    let mut blocks = Vec::new();
    let mut lines = (1..).zip(lines);
    while let Some((line, text)) = lines.next() {
        let Some(language) = text.trim().strip_prefix("```") else {
            continue;
        };
        let code = lines
            .by_ref()
            .take_while(|(_, text)| !text.trim().starts_with("```"));
        let program = code.flat_map(|(_, text)| [unhidden(text), "\n"]).collect();
        if languages.contains(&language) {
            blocks.push(Example { line, program });
        }
    }
    blocks
}

/// Removes the mark of a line that rustdoc compiles and does not show.
fn unhidden(line: &str) -> &str {
    match line.trim() {
        "#" => "",
        text => text.strip_prefix("# ").unwrap_or(line),
    }
}

/// Puts each block without `main` into a function, as rustdoc does.
fn as_doctests(mut blocks: Vec<Example>) -> Vec<Example> {
    for Example { program, .. } in &mut blocks {
        if program.contains("fn main(") {
            continue;
        }
        let has_result = program.trim_end().ends_with("(())");
        let result = if has_result {
            "-> Result<(), impl std::fmt::Debug>"
        } else {
            ""
        };
        *program = format!("fn example() {result} {{ {program}}}\n");
    }
    blocks
}
