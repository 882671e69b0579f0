//! Finds the periods of a search for which the directory has no lines, although there may have been requests.
//!
//! It reads only the first and the last line of each file. Not here: lines that are missing inside a file (`selection`), and
//! lines that were changed (`verify`).

use std::io;
use std::path::Path;

use concord_core::plural::counted;

use super::chain::Hash;
use super::doubts::LOST_LINES;
use super::files;
use super::filter::Filter;
use super::line::Summary;
use super::time::{self, Moment};
use crate::limits::AUDIT_DISORDER_MICROS;

/// The maximum number of gaps that a search names.
const GAPS_NAMED_MAX: usize = 5;
/// A period that begins this much later than now has a wrong unit, and not only a wrong clock.
const FUTURE_MICROS: u64 = 86_400 * 1_000_000;

const NO_FILE: &str = "the directory has no file of an audit log";

/// Returns whether a warning of a search says that lines of its period are missing from the log.
///
/// The removal of the oldest files does not count, because every log has retention limits. Only the text of a warning travels
/// between nodes and to clients, so these words must stay.
pub fn is_gap_warning(warning: &str) -> bool {
    [" are missing", LOST_LINES, NO_FILE]
        .iter()
        .any(|words| warning.contains(*words))
}

/// Returns whether lines that still wait for the disk can lie in the period of the filter.
///
/// Requests are written in their order, so those that wait are not much earlier than a written one, unless the clock has
/// stepped back. A note proves nothing, because it has the time of its writing.
pub(super) fn may_lack_waiting_lines(dir: &Path, filter: &Filter, now: u64) -> io::Result<bool> {
    let Some(upto) = filter.upto else {
        return Ok(true);
    };
    for path in files::list(dir)?.values().rev() {
        if let Some((_, Some(last))) = files::read_both_ends(path)?
            && last.is_event
        {
            return Ok(last.time.min(now) <= upto.saturating_add(AUDIT_DISORDER_MICROS));
        }
    }
    Ok(true)
}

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
    // The number, the last time and the last line of the previous file.
    let (mut last, mut ended, mut end) = (0, 0, None::<Summary>);
    for (number, path) in files::list(dir)? {
        let Some((header, own_end)) = files::read_both_ends(&path)? else {
            continue;
        };
        let begins = Moment::parse(&header.time).map_or(ended, |moment| moment.first);
        let previous = Hash::parse(header.previous.as_bytes());
        let is_gap = match end {
            // A start continues the hashes of a file that was cut, but not its numbers.
            Some(end) => previous != Some(end.hash) || header.seq > end.seq + 1,
            None => last > 0 || previous != Some(Hash::NONE),
        };
        let time = time::text(begins);
        match (last, is_gap) {
            (0, true) if from <= begins => {
                found.push(format!("the files with lines before {time} were removed"))
            }
            (0, false) if upto < begins => found.push(format!("the log begins only at {time}")),
            (1.., true) if filter.overlaps(ended, begins) => found.push(format!(
                "lines before {time} are missing: file {number} does not continue file {last}"
            )),
            _ => {}
        }
        (last, ended, end) = (number, own_end.map_or(begins, |line| line.time), own_end);
    }
    if last == 0 {
        found.push(NO_FILE.to_owned());
    } else if let Some((_, head)) = head
        && ended <= upto
    {
        if head.file > last {
            found.push(format!("the files after file {last} are missing"));
        } else if end.is_some_and(|end| head.file == last && head.seq > end.seq) {
            found.push(format!("the last lines of file {last} are missing"));
        }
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
