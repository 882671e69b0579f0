//! Finds the periods of a search for which the directory has no lines, although there may have been requests.
//!
//! It reads only the first line and the last hash of each file. Not here: damage inside a file, which `verify` finds.

use std::io;
use std::path::Path;

use concord_core::plural::counted;

use super::chain::Hash;
use super::files;
use super::filter::Filter;
use super::time::{self, Moment};

/// The maximum number of gaps that a search names.
const GAPS_NAMED_MAX: usize = 5;
/// A period that begins this much later than now has a wrong unit, and not only a wrong clock.
const FUTURE_MICROS: u64 = 86_400 * 1_000_000;

/// Returns a warning for each part of the filter's period that the files do not cover.
pub(super) fn warnings(dir: &Path, filter: &Filter, now: u64) -> io::Result<Vec<String>> {
    let (from, upto) = (filter.from.unwrap_or(0), filter.upto.unwrap_or(u64::MAX));
    if from > upto.min(now.saturating_add(FUTURE_MICROS)) {
        return Ok(vec![
            "the period begins after its end, or in the future".to_owned(),
        ]);
    }
    // Read before the other files, because a log that is being written only grows.
    let head = files::read_head(dir)?;
    let mut found = Vec::new();
    // The number, the first time and the last hash of the previous file.
    let (mut last, mut began, mut end) = (0, 0, Some(Hash::NONE));
    for (number, path) in files::list(dir)? {
        let Some((header, hash)) = files::read_both_ends(&path)? else {
            continue;
        };
        let begins = Moment::parse(&header.time).map_or(began, |moment| moment.first);
        let is_gap = end.is_none() || end != Hash::parse(header.previous.as_bytes());
        let time = time::text(begins);
        match (last, is_gap) {
            (0, true) if from <= begins => {
                found.push(format!("the files with lines before {time} were removed"))
            }
            (0, false) if upto < begins => found.push(format!("the log begins only at {time}")),
            (1.., true) if from <= begins && began <= upto => found.push(format!(
                "lines before {time} are missing: file {number} does not continue file {last}"
            )),
            _ => {}
        }
        (last, began, end) = (number, begins, hash);
    }
    if last == 0 {
        found.push("the directory has no file of an audit log".to_owned());
    } else if began <= upto && head.is_some_and(|(_, head)| head.file > last) {
        found.push(format!("the files after file {last} are missing"));
    }
    if found.len() > GAPS_NAMED_MAX {
        let more = found.split_off(GAPS_NAMED_MAX).len();
        found.push(format!(
            "the log has {}, which a verification lists",
            counted(more, "more gap")
        ));
    }
    Ok(found)
}
