//! Decides from the first and the last line of a file that a search can skip it.
//!
//! The times in a log can be in any order, because a clock can step. So only the rules of the writer prove that a file has no
//! line after some time:
//!
//! | written by | no request in the file is later than |
//! | --- | --- |
//! | every release | the day of the header |
//! | releases from 0.12.0 on | the last line, by more than [`AUDIT_DISORDER_MICROS`] |
//!
//! Files after the period are not skipped: a line that counts lost lines or rejected requests can reach back any length of time.

use std::io;
use std::path::Path;

use super::files;
use super::filter::Filter;
use super::time::{self, Moment};
use crate::limits::AUDIT_DISORDER_MICROS;

/// The first release that begins a new file when the clock steps back.
const FIRST_ORDERED_RELEASE: (u64, u64) = (0, 12);

/// Returns whether all lines of a file are earlier than the period of the filter. A file with a damaged end is read.
pub(super) fn is_before(path: &Path, filter: &Filter) -> io::Result<bool> {
    let Some(from) = filter.from else {
        return Ok(false);
    };
    let Some((header, Some(last))) = files::read_both_ends(path)? else {
        return Ok(false);
    };
    if last.time.saturating_add(AUDIT_DISORDER_MICROS) >= from {
        return Ok(false);
    }
    if release_of(&header.version).is_some_and(|release| release >= FIRST_ORDERED_RELEASE) {
        return Ok(true);
    }
    Ok(Moment::parse(&header.time).is_some_and(|opened| time::day(opened.last) < time::day(from)))
}

/// Returns the first two numbers of a version.
fn release_of(version: &str) -> Option<(u64, u64)> {
    let mut numbers = version.split('.');
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}
