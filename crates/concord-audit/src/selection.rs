//! Applies a filter to consecutive lines of a file, in either direction, and notices what they show to be missing.
//!
//! Not here: lines that are missing between files (`gaps`).

use std::fs::File;
use std::io::{self, Seek as _, SeekFrom};
use std::path::Path;

use super::chain::Keys;
use super::doubts::Doubts;
use super::filter::{Doubt, Filter, Match};
use super::line::{Summary, time_of};
use super::watches::{self, EarlierWatches};
use super::{files, period, time};

/// The state of one search or export.
pub(super) struct Selection<'a> {
    filter: &'a Filter,
    secrets: &'a [Keys],
    /// The watches that were open when the period began, and the filter for their lines.
    watches: Option<(EarlierWatches, Filter)>,
    /// The secret of the file that is being read.
    keys: Option<&'a Keys>,
    /// The last valid line that was read in that file.
    previous: Option<Summary>,
    pub(super) doubts: Doubts,
}

impl<'a> Selection<'a> {
    pub(super) fn new(dir: &Path, filter: &'a Filter, secrets: &'a [Keys]) -> io::Result<Self> {
        let without_start = || Filter {
            from: None,
            ..filter.clone()
        };
        Ok(Self {
            filter,
            secrets,
            watches: watches::before(dir, filter)?.map(|found| (found, without_start())),
            keys: None,
            previous: None,
            doubts: Doubts::default(),
        })
    }

    /// Begins the next file. Returns it with the offset of the first line to read, at which it stands. Returns `None` if it is
    /// gone, or ends before the period.
    pub(super) fn open(&mut self, path: &Path) -> io::Result<Option<(File, u64)>> {
        let first_watch = match &self.watches {
            Some((watches, _)) if watches.path == path => Some(watches.offset),
            Some(_) | None => None,
        };
        if first_watch.is_none() && period::is_before(path, self.filter)? {
            return Ok(None);
        }
        let Some(mut file) = files::open(path)? else {
            return Ok(None);
        };
        let header = files::header_of(&file)?;
        self.keys = match &header {
            Some(header) => self.secrets.iter().find(|keys| keys.id() == header.key_id),
            None => self.secrets.first(),
        };
        self.previous = None;
        let mut start = 0;
        if header.is_some_and(|header| header.ordered) {
            start = period::start_in(&file, self.filter)?.min(first_watch.unwrap_or(u64::MAX));
        }
        file.seek(SeekFrom::Start(start))?;
        Ok(Some((file, start)))
    }

    /// Continues after the line with which the page before has ended.
    pub(super) fn continue_after(&mut self, line: &[u8]) {
        self.previous = Summary::parse(line);
    }

    /// Returns whether the filter selects the next line.
    pub(super) fn matches(&mut self, line: &[u8]) -> Match {
        let summary = Summary::parse(line);
        let filter = match (&self.watches, summary) {
            (Some((watches, filter)), Some(summary)) if watches.lines.contains(&summary.seq) => filter,
            _ => self.filter,
        };
        let found = filter.matches(line, self.keys);
        match found {
            Match::Maybe(doubt) => {
                let text = String::from_utf8_lossy(line);
                self.doubts.add(doubt, time_of(&text).unwrap_or_default());
            }
            Match::Yes => {
                if let Some(lost) = summary.filter(|summary| summary.is_lost) {
                    self.doubts.add(Doubt::Lost, &time::text(lost.time));
                }
            }
            Match::No => {}
        }
        if let Some(next) = summary
            && let Some(previous) = self.previous.replace(next)
            && previous.seq.abs_diff(next.seq) > 1
            && self.filter.overlaps(previous.time, next.time)
        {
            self.doubts
                .add(Doubt::Missing, &time::text(previous.time.max(next.time)));
        }
        found
    }
}
