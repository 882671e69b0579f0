//! Decides which files a search can skip, and which start of a file.
//!
//! The times in a log can be in any order, because a clock can step. So only the rules of the writer prove that a file has no
//! line after some time:
//!
//! | header | no request in the file is later than |
//! | --- | --- |
//! | any | the day of the header |
//! | `"ordered":true`, from release 0.12.0 on | a line after it, by more than [`AUDIT_DISORDER_MICROS`] |
//!
//! Files after the period are not skipped: a line that counts lost lines or rejected requests can reach back any length of time.

use std::fs::File;
use std::io;
use std::path::Path;

use super::backward::Backward;
use super::files;
use super::filter::Filter;
use super::line::Summary;
use super::time::{self, Moment};
use crate::limits::AUDIT_DISORDER_MICROS;

/// A part of this size is read, and not searched further.
const READ_BYTES: u64 = 16 << 10;

/// Returns whether all lines of a file are earlier than the period of the filter. A file with a damaged end is read.
pub(super) fn is_before(path: &Path, filter: &Filter) -> io::Result<bool> {
    let Some(from) = filter.from else {
        return Ok(false);
    };
    let Some((header, Some(last))) = files::read_both_ends(path)? else {
        return Ok(false);
    };
    if !is_long_before(&last, from) {
        return Ok(false);
    }
    if header.ordered {
        return Ok(true);
    }
    Ok(Moment::parse(&header.time).is_some_and(|opened| time::day(opened.last) < time::day(from)))
}

/// Returns the offset of a line before which an ordered file has no line of the period, by a binary search.
pub(super) fn start_in(file: &File, filter: &Filter) -> io::Result<u64> {
    let Some(from) = filter.from else {
        return Ok(0);
    };
    let mut start = 0;
    let mut open = 0..file.metadata()?.len();
    while open.end - open.start > READ_BYTES {
        let middle = open.start.midpoint(open.end);
        if let Some((offset, line)) = Backward::new(file.try_clone()?, middle).next()?
            && Summary::parse(&line).is_some_and(|line| is_long_before(&line, from))
        {
            start = offset;
            open.start = middle;
        } else {
            open.end = middle;
        }
    }
    Ok(start)
}

const fn is_long_before(line: &Summary, from: u64) -> bool {
    line.time.saturating_add(AUDIT_DISORDER_MICROS) < from
}
