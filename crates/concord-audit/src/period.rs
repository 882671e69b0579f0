//! Decides from the first and the last line of a file that a search can skip it.
//!
//! The times in a log can be in any order, because a clock can step. So only the rules of the writer prove that a file has no
//! line after some time:
//!
//! | header | no request in the file is later than |
//! | --- | --- |
//! | any | the day of the header |
//! | `"ordered":true`, from release 0.12.0 on | the last line, by more than [`AUDIT_DISORDER_MICROS`] |
//!
//! Files after the period are not skipped: a line that counts lost lines or rejected requests can reach back any length of time.

use std::io;
use std::path::Path;

use super::files;
use super::filter::Filter;
use super::time::{self, Moment};
use crate::limits::AUDIT_DISORDER_MICROS;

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
    if header.ordered {
        return Ok(true);
    }
    Ok(Moment::parse(&header.time).is_some_and(|opened| time::day(opened.last) < time::day(from)))
}
