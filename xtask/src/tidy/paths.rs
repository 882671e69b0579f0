//! Rules for paths in text: the files that documents name exist, and so do the pages that code and messages name.
//!
//! Keys and routes also contain slashes, so only these words count as paths of the repository:
//!
//! | where | word | example |
//! | --- | --- | --- |
//! | code in a document | starts with a top directory | `crates/concord-core/src/lib.rs` |
//! | code in a document | has a directory, and ends with `.rs` | `core/batch.rs`, `codec/command.rs` |
//! | any other file | starts with `docs/`, and ends with `.md` | `docs/guide/keys.md` |
//!
//! An anchor, a quoted heading, a line number or the name of a test can follow a path. Markdown links are in `links`.

use std::collections::BTreeSet;

use super::links::{check_target, resolve, split_anchor};
use super::markdown;
use super::source::{Finding, Tree};

/// Examples use this directory for any module.
const ANY_MODULE: &str = "foo/";

/// Requires that the paths in the backticks and code blocks of documents exist.
pub(super) fn in_documents(tree: &Tree) -> Vec<Finding> {
    let tops: BTreeSet<&str> = tree.paths().filter_map(first_directory).collect();
    let mut findings = Vec::new();
    for file in tree.documents() {
        for (line, code) in markdown::code(file) {
            for word in words(code) {
                let (path, anchor) = split_anchor(word);
                let path = path.split(':').next().unwrap_or(path);
                let Some(first) = first_directory(path) else {
                    continue;
                };
                let outcome =
                    if is_ignored_by_git(tree, path) || tree.has(&resolve(file, path)) && anchor.is_empty() {
                        Ok(())
                    } else if tops.contains(first) {
                        check_target(tree, path, anchor)
                    } else {
                        check_short_path(tree, path)
                    };
                if let Err(fault) = outcome {
                    findings.push(file.finding(line, format!("`{word}`: {fault}")));
                }
            }
        }
    }
    findings
}

/// Requires that the pages of the manual that sources, scripts, alerts and messages name exist, with their headings.
pub(super) fn pages_in_sources(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    let sources = tree.all().filter(|file| !file.path.ends_with(".md"));
    for file in sources.filter(|file| !file.is_tidy_itself()) {
        let lines = (1..).zip(file.text.lines());
        for (line, text) in lines.filter(|(_, text)| text.contains("docs/")) {
            for word in words(text) {
                let (path, anchor) = split_anchor(word.trim_start_matches("../"));
                let quoted = quoted_heading(text, word).map(markdown::anchor);
                if path.starts_with("docs/")
                    && path.ends_with(".md")
                    && let Err(fault) = check_target(tree, path, quoted.as_deref().unwrap_or(anchor))
                {
                    findings.push(file.finding(line, format!("`{word}`: {fault}")));
                }
            }
        }
    }
    findings
}

/// Returns the heading that follows a page, as in `docs/operations/backup.md, "Restore"`.
fn quoted_heading<'a>(text: &'a str, page: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(page)?;
    let rest = rest.trim_start_matches('`').strip_prefix(", ")?;
    let (heading, _) = rest.trim_start_matches('\\').strip_prefix('"')?.split_once('"')?;
    Some(heading.trim_end_matches('\\'))
}

/// Returns the words that can be paths, without the punctuation after them. Skips patterns such as `crates/*`.
fn words(text: &str) -> impl Iterator<Item = &str> {
    const PATTERN: [char; 6] = ['*', '{', '}', '<', '>', '$'];
    text.split(|c: char| !c.is_alphanumeric() && !"/._-#:".contains(c) && !PATTERN.contains(&c))
        .filter(|word| !word.contains(PATTERN) && !word.contains("..."))
        .map(|word| word.trim_end_matches(['.', ':']))
}

fn first_directory(path: &str) -> Option<&str> {
    let (first, _) = path.split_once('/')?;
    (!first.is_empty()).then_some(first)
}

/// Returns whether `.gitignore` names exactly this path. A user or a tool creates such a file.
fn is_ignored_by_git(tree: &Tree, path: &str) -> bool {
    let ignored = tree.file(".gitignore").map_or("", |file| &file.text);
    ignored.lines().any(|line| line.strip_prefix('/') == Some(path))
}

/// Checks a Rust file whose path omits its start. `core/batch.rs` is short for `crates/concord-core/src/batch.rs`, and
/// `codec/command.rs` for any path with that end.
fn check_short_path(tree: &Tree, path: &str) -> Result<(), &'static str> {
    if !path.ends_with(".rs") || path.starts_with(ANY_MODULE) {
        return Ok(());
    }
    let in_crate = format!("crates/concord-{}", path.replacen('/', "/src/", 1));
    let end = format!("/{path}");
    let exists = tree.paths().any(|full| full == in_crate || full.ends_with(&end));
    exists.then_some(()).ok_or("there is no such file")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree_with(path: &str, text: &str) -> Tree {
        Tree::of(&[
            (path, text),
            (".gitignore", "/deploy/secret\n"),
            ("crates/concord-core/src/codec/command.rs", ""),
            ("deploy/run.py", ""),
            ("docs/guide/a.md", "# Add a node\n"),
        ])
    }

    #[test]
    fn missing_paths_in_documents_are_found() {
        for text in [
            "`deploy/gone.py`",
            "`deploy/gone/`",
            "`python3 deploy/gone.py --help`",
            "```sh\ndeploy/gone.py\n```",
            "`crates/concord-core/src/gone.rs::a_test`",
            "`docs/guide/a.md#gone`",
            "`core/gone.rs:12`",
            "`raft/codec/command.rs`",
        ] {
            assert_eq!(in_documents(&tree_with("README.md", text)).len(), 1, "{text}");
        }
    }

    #[test]
    fn existing_paths_keys_routes_and_patterns_are_accepted() {
        for text in [
            "`deploy/run.py:7`, `deploy/` and `docs/guide/a.md#add-a-node`",
            "`crates/concord-core/src/codec/command.rs::a_test`",
            "`core/codec/command.rs`, `codec/command.rs` and `foo/tests.rs`",
            "`users/7`, `/docs/index.html`, `https://x.y/docs/a.rs` and `target/debug/concord`",
            "`crates/*/tests`, `crates/{a,b}`, `crates/<name>` and `docs/...`",
            "`deploy/secret`, and deploy/undeploy in prose",
        ] {
            assert_eq!(in_documents(&tree_with("README.md", text)), [], "{text}");
        }
    }

    #[test]
    fn missing_pages_and_headings_in_sources_are_found() {
        let found = |text| pages_in_sources(&tree_with("deploy/alerts.yml", text)).len();
        assert_eq!(found("# See docs/guide/a.md."), 0);
        assert_eq!(found("runbook: \"docs/guide/a.md#add-a-node\""), 0);
        assert_eq!(found("https://x.y/docs/gone.md and docs/guide/a.md#{name}"), 0);
        assert_eq!(found(r#""see docs/guide/a.md, \"Add a node\"""#), 0);
        assert_eq!(found(r#"see `docs/guide/a.md`, "Gone""#), 1);
        assert_eq!(found("# See docs/guide/gone.md."), 1);
        assert_eq!(found("runbook: \"docs/guide/a.md#gone\""), 1);
        assert_eq!(found("include_str!(\"../../docs/gone.md\")"), 1);
    }
}
