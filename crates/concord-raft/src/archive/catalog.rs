//! What an archive contains, according to the names of its files: series, gaps and missing parts. Does no I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;

use concord_core::error::{COMPACT_REVISION, Error, ErrorKind};
use concord_core::ids::LogIndex;

use super::name::File;
use super::{Base, Mark, Part, Point, SeriesId};
use crate::small_file::TEMPORARY;

/// Where a part may be that this archive lacks.
const ELSEWHERE: &str = "If each node has its own backup directory, another node may have this part: use that node, \
                         or copy its files into this folder";

/// The files of an archive.
#[derive(Clone, Debug)]
pub struct Catalog {
    location: PathBuf,
    /// The history that readers use.
    history: u64,
    pub(super) all: Vec<Series>,
    /// Files that are not complete, with the position at which they would end.
    pub(super) drafts: Vec<(String, Mark)>,
}

/// Entries without a gap, with their bases.
#[derive(Clone, Debug)]
pub struct Series {
    /// Its name.
    pub id: SeriesId,
    /// Its bases, oldest first. A new series has none for a moment.
    pub bases: Vec<Base>,
    /// Its parts, oldest first. None of them contains another.
    pub parts: Vec<Part>,
    /// Its last entry.
    pub end: Mark,
    /// The other parts, each with one that contains it.
    pub(super) contained: Vec<(Part, Part)>,
}

impl Series {
    fn order(&mut self) {
        self.bases.sort_unstable();
        let mut parts = std::mem::take(&mut self.parts);
        parts.sort_unstable_by_key(|part| (part.after, Reverse(*part)));
        for part in parts {
            match self.parts.last().filter(|last| last.end.index >= part.end.index) {
                Some(last) => self.contained.push((part, *last)),
                None => self.parts.push(part),
            }
        }
    }

    /// Returns the parts that have entries after this one.
    pub fn parts_after(&self, index: LogIndex) -> &[Part] {
        let before = self.parts.partition_point(|part| part.end.index <= index);
        self.parts.get(before..).unwrap_or_default()
    }

    /// Returns the entries after a base that no part has: the position before them, and the last of them.
    pub fn holes_after(&self, base: &Base) -> Vec<(Mark, LogIndex)> {
        let (mut holes, mut reached) = (Vec::new(), base.mark);
        let parts = self.parts_after(reached.index).iter();
        for (after, end) in parts
            .map(|part| (part.after, part.end))
            .chain([(self.end.index, self.end)])
        {
            if after > reached.index {
                holes.push((reached, after));
            }
            reached = end;
        }
        holes
    }
}

impl Catalog {
    pub(super) fn new(location: PathBuf, names: Vec<String>) -> Self {
        let (mut all, mut drafts) = (BTreeMap::new(), Vec::new());
        for name in names {
            let Some(file) = File::parse(&name) else {
                let complete = name
                    .strip_suffix(TEMPORARY)
                    .and_then(|name| name.rsplit_once('.'));
                let file = complete.and_then(|(name, _)| File::parse(name));
                drafts.extend(file.map(|file| (name, file.end())));
                continue;
            };
            let series = all.entry(file.series()).or_insert_with(|| Series {
                id: file.series(),
                bases: Vec::new(),
                parts: Vec::new(),
                end: file.end(),
                contained: Vec::new(),
            });
            series.end = series.end.max(file.end());
            match file {
                File::Base(base) => series.bases.push(base),
                File::Part(part) => series.parts.push(part),
            }
        }
        let mut all: Vec<Series> = all.into_values().collect();
        all.iter_mut().for_each(Series::order);
        Self {
            location,
            history: all.last().map_or(1, |series| series.id.history),
            all,
            drafts,
        }
    }

    /// Returns the history that readers use. By default this is the newest one.
    pub const fn history(&self) -> u64 {
        self.history
    }

    /// Makes readers use another history.
    #[must_use]
    pub fn of_history(self, history: u64) -> Self {
        Self { history, ..self }
    }

    /// Returns all series of all histories, oldest first.
    pub fn series(&self) -> &[Series] {
        &self.all
    }

    /// Returns the series that writers continue, and its last entry.
    pub fn end(&self) -> Option<(SeriesId, Mark)> {
        self.all.last().map(|series| (series.id, series.end))
    }

    /// Returns the number of complete files.
    pub fn files(&self) -> usize {
        let files = |series: &Series| series.bases.len() + series.parts.len() + series.contained.len();
        self.all.iter().map(files).sum()
    }

    /// Returns the oldest state that can be read.
    pub fn oldest(&self) -> Option<Mark> {
        self.readable().map(|(first, _)| first.mark).min()
    }

    /// Returns the newest state that can be read.
    pub fn newest(&self) -> Option<Mark> {
        self.readable().map(|(_, series)| series.end).max()
    }

    /// Describes the changes that no node could archive.
    pub fn gaps(&self) -> Vec<String> {
        let gaps = self.gap_marks().into_iter();
        gaps.map(|(before, next)| format!("the changes between {before} and {next} were not archived"))
            .collect()
    }

    /// Describes the parts that were written, but are no longer there.
    pub fn missing(&self) -> Vec<String> {
        let holes = self
            .readable()
            .flat_map(|(first, series)| series.holes_after(first));
        holes.map(|(before, last)| self.hole(before, last)).collect()
    }

    /// Returns the series of the history that have a base, with the first one.
    fn readable(&self) -> impl DoubleEndedIterator<Item = (&Base, &Series)> {
        let all = self.all.iter().filter(|series| series.id.history == self.history);
        all.filter_map(|series| Some((series.bases.first()?, series)))
    }

    fn gap_marks(&self) -> Vec<(Mark, Mark)> {
        let mut spans: Vec<_> = self
            .readable()
            .map(|(first, series)| (first.mark, series.end))
            .collect();
        spans.sort_unstable();
        let (mut gaps, mut reached) = (Vec::new(), None::<Mark>);
        for (first, end) in spans {
            let before = reached.filter(|before| before.index < first.index);
            gaps.extend(before.map(|before| (before, first)));
            reached = reached.max(Some(end));
        }
        gaps
    }

    pub(super) fn hole(&self, before: Mark, last: LogIndex) -> String {
        format!(
            "a part of the archive {} is missing: no file has the log entries {} to {last}, after {before}. {ELSEWHERE}",
            self.location.display(),
            before.index.get() + 1,
        )
    }

    /// Returns the series that has a point, and its newest base that is not later.
    ///
    /// # Errors
    ///
    /// `compacted` if the point is too old or in a gap; `future_revision`; `not_found` if the archive has no base.
    pub fn start_for(&self, point: Point) -> Result<(&Series, Base), Error> {
        let location = self.location.display();
        let (Some(oldest), Some(newest)) = (self.oldest(), self.newest()) else {
            let message = format!("the archive {location} has no base backup yet. {ELSEWHERE}");
            return Err(Error::new(ErrorKind::NotFound, message));
        };
        if matches!(point, Point::Revision(revision) if revision > newest.revision) {
            let message =
                format!("the archive {location} does not have {point}: it ends with {newest}. {ELSEWHERE}");
            return Err(Error::new(ErrorKind::FutureRevision, message));
        }
        for (_, series) in self.readable().rev() {
            let is_within = series.end == newest || point.compare(series.end).is_le();
            let base = series.bases.iter().rfind(|base| point.compare(base.mark).is_ge());
            if let Some(base) = base.filter(|_| is_within) {
                return Ok((series, *base));
            }
        }
        let mut gaps = self.gap_marks().into_iter();
        let (message, kept) = match gaps.rfind(|(before, _)| point.compare(*before).is_ge()) {
            Some((before, next)) => (
                format!(
                    "{point} is in a gap of the archive {location}, between {before} and {next}. {ELSEWHERE}"
                ),
                next,
            ),
            None => (
                format!("{point} is not kept: the oldest state in the archive {location} is {oldest}"),
                oldest,
            ),
        };
        Err(Error::new(ErrorKind::Compacted, message).with(COMPACT_REVISION, kept.revision.get()))
    }
}
