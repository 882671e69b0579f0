//! Limits the number of words in the documents, so that they cannot grow unseen.
//!
//! Words are counted as `wc -w` counts them. Before you raise a limit, look for text that can go.

use super::source::{Finding, Tree};

/// The pages for users.
const MANUAL: [&str; 3] = ["docs/guide/", "docs/operations/", "docs/reference/"];
const MANUAL_WORDS_MAX: usize = 90_000;

/// The pages for contributors.
const INTERNALS: [&str; 2] = ["docs/internals/", "docs/adr/"];
const INTERNALS_WORDS_MAX: usize = 50_000;

/// The file that a finding names.
const LIMITS: &str = "xtask/src/tidy/words.rs";

/// Requires that the manual and the internals each stay within their limit.
pub(super) fn within_limits(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    findings.extend(check_limit(tree, &MANUAL, MANUAL_WORDS_MAX));
    findings.extend(check_limit(tree, &INTERNALS, INTERNALS_WORDS_MAX));
    findings
}

fn check_limit(tree: &Tree, directories: &[&str], words_max: usize) -> Option<Finding> {
    let words: usize = tree
        .documents()
        .filter(|page| directories.iter().any(|start| page.path.starts_with(*start)))
        .map(|page| page.text.split_whitespace().count())
        .sum();
    if words <= words_max {
        return None;
    }
    let names = directories.join(", ");
    let message = format!("the pages in {names} have {words} words, and the limit is {words_max}");
    Some(Finding::about(LIMITS, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each limit is reached exactly. The last two files do not count.
    fn findings_with_a_word_in(path: &str) -> Vec<Finding> {
        let manual = "word\n".repeat(MANUAL_WORDS_MAX);
        let internals = "word  ".repeat(INTERNALS_WORDS_MAX);
        within_limits(&Tree::of(&[
            (path, "word"),
            ("docs/guide/full.md", &manual),
            ("docs/adr/full.md", &internals),
            ("docs/guide/picture.svg", "word"),
            ("docs/README.md", "word"),
        ]))
    }

    #[test]
    fn one_word_beyond_a_limit_is_found_in_each_directory() {
        assert_eq!(findings_with_a_word_in("CHANGELOG.md"), []);
        for directory in MANUAL.into_iter().chain(INTERNALS) {
            let findings = findings_with_a_word_in(&format!("{directory}more.md"));
            assert_eq!(findings.len(), 1, "{directory}");
            let names_it = |finding: &Finding| finding.to_string().contains(directory);
            assert!(findings.iter().all(names_it), "{directory}");
        }
    }
}
