//! Collects the lines of a page that may hide what a search looks for, and words the warnings about them.

use std::collections::BTreeMap;

use super::filter::Doubt;

/// Marks a gap: see `is_gap_warning`.
pub(super) const LOST_LINES: &str = "the node has lost lines";

/// Returns whether a warning of a search says that a request may have a wanted key, although its line does not show that.
///
/// As for a gap, only the text travels, so these words must stay.
pub fn is_key_warning(warning: &str) -> bool {
    warning.contains("a request that may match")
}

/// For each kind of doubt: the number of its lines, and their earliest and latest time.
#[derive(Debug, Default)]
pub(super) struct Doubts(BTreeMap<Doubt, (u64, String, String)>);

impl Doubts {
    pub(super) fn add(&mut self, doubt: Doubt, time: &str) {
        let first = || (0, time.to_owned(), time.to_owned());
        let (count, earliest, latest) = self.0.entry(doubt).or_insert_with(first);
        *count += 1;
        if time < earliest.as_str() {
            time.clone_into(earliest);
        } else if time > latest.as_str() {
            time.clone_into(latest);
        }
    }

    pub(super) fn warnings(self) -> impl Iterator<Item = String> {
        self.0.into_iter().map(|(doubt, (count, earliest, latest))| {
            let what = match doubt {
                Doubt::Unlisted => "a request that may match has more keys than its line names",
                Doubt::Hashed => {
                    "a request that may match has its keys as hashes that this search cannot compare"
                }
                Doubt::Lost => LOST_LINES,
                Doubt::Counted => "rejected requests were only counted",
                Doubt::Missing => "lines are missing inside a file",
            };
            match count {
                1 => format!("{what}: see the line at {earliest}"),
                _ => format!("{what}: see {count} lines from {earliest} to {latest}"),
            }
        })
    }
}
