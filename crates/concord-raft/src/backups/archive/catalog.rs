//! What an archive contains, according to the names of its files: series, gaps and missing parts. Does no I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::PathBuf;

use concord_core::error::{COMPACT_REVISION, Error, ErrorKind};
use concord_core::ids::{LogIndex, Revision};

use super::name::{File, INDEX, Note, mark_of};
use super::{Base, Mark, Part, Point, SeriesId, Witness};
use crate::storage::small_file::TEMPORARY;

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
    /// The series of that history, with what it shares with earlier ones.
    lineage: Vec<Series>,
    pub(super) notes: Vec<Note>,
    /// The files of the index.
    pub(super) index: Vec<String>,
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
    /// The entries after which other histories branch off.
    pub(super) branches: Vec<LogIndex>,
}

impl Series {
    pub(super) fn all_parts(&self) -> impl Iterator<Item = &Part> {
        self.parts
            .iter()
            .chain(self.contained.iter().map(|(part, _)| part))
    }

    /// Returns its files up to an entry, and further parts. `None` if there are none.
    fn upto(&self, last: LogIndex, further: &[Part]) -> Option<Self> {
        let parts = self.all_parts().filter(|part| part.end.index <= last);
        let parts: Vec<Part> = parts.chain(further).copied().collect();
        let bases: Vec<Base> = self
            .bases
            .iter()
            .filter(|base| base.mark.index <= last)
            .copied()
            .collect();
        let ends = parts.iter().map(|part| part.end);
        let end = ends.chain(bases.iter().map(|base| base.mark)).max()?;
        let mut series = Self {
            id: self.id,
            bases,
            parts,
            end,
            contained: Vec::new(),
            branches: Vec::new(),
        };
        series.order();
        Some(series)
    }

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
        let notes: Vec<Note> = names.iter().filter_map(|name| Note::parse(name)).collect();
        let (index, names): (Vec<_>, Vec<_>) = names.into_iter().partition(|name| name.starts_with(INDEX));
        let branches = |history| {
            let parents = notes.iter().filter_map(Note::parent);
            parents
                .filter(|(parent, _)| *parent == history)
                .map(|(_, mark)| mark.index)
                .collect()
        };
        for name in names {
            let Some(file) = File::parse(&name) else {
                let complete = name
                    .strip_suffix(TEMPORARY)
                    .and_then(|name| name.rsplit_once('.'));
                let end = complete.and_then(|(name, _)| mark_of(name));
                drafts.extend(end.map(|end| (name, end)));
                continue;
            };
            let series = all.entry(file.series()).or_insert_with(|| Series {
                id: file.series(),
                bases: Vec::new(),
                parts: Vec::new(),
                end: file.end(),
                contained: Vec::new(),
                branches: branches(file.series().history),
            });
            series.end = series.end.max(file.end());
            match file {
                File::Base(base) => series.bases.push(base),
                File::Part(part) => series.parts.push(part),
            }
        }
        let mut all: Vec<Series> = all.into_values().collect();
        all.iter_mut().for_each(Series::order);
        let history = all.last().map_or(1, |series| series.id.history);
        let lineage = Vec::new();
        Self {
            location,
            history,
            all,
            lineage,
            notes,
            index,
            drafts,
        }
        .of_history(history)
    }

    /// Returns the history that readers use. By default this is the newest one.
    pub const fn history(&self) -> u64 {
        self.history
    }

    /// Makes readers use another history.
    #[must_use]
    pub fn of_history(mut self, history: u64) -> Self {
        self.history = history;
        let mut lineage: Vec<Series> = Vec::new();
        for (history, last) in self.shared().into_iter().rev() {
            let all = self.all.iter().filter(|series| series.id.history == history);
            for mut series in all.filter_map(|series| series.upto(last.unwrap_or(series.end).index, &[])) {
                let origin = series.id.origin;
                if let Some(parent) =
                    lineage.pop_if(|last| last.id.history < history && last.end.index == origin)
                {
                    series.bases.extend(parent.bases);
                    series.parts.extend(parent.parts);
                    series.order();
                }
                lineage.push(series);
            }
        }
        Self { lineage, ..self }
    }

    /// Makes readers use one side of a fork. Later bases and notes may be of the other side.
    pub(super) fn of_side(mut self, id: SeriesId, fork: LogIndex, side: &[Part]) -> Self {
        if let Some(series) = self.all.iter_mut().find(|series| series.id == id)
            && let Some(side) = series.upto(fork, side)
        {
            *series = side;
        }
        self.notes
            .retain(|note| note.series != id || note.mark.index <= fork);
        self.of_history(id.history)
    }

    /// Returns the series that readers use, oldest first. They include files of earlier histories.
    pub fn lineage(&self) -> &[Series] {
        &self.lineage
    }

    /// Returns the series with the entries after a base.
    pub(super) fn series_of(&self, base: &Base) -> Option<&Series> {
        let own = self.lineage.iter().find(|series| series.bases.contains(base));
        own.or_else(|| self.all.iter().find(|series| series.id == base.series))
    }

    /// Returns the history and its ancestors, each with the last revision that readers take from it.
    pub fn ancestry(&self) -> Vec<(u64, Revision)> {
        let revision = |last: Option<Mark>| last.map_or(Revision::new(u64::MAX), |last| last.revision);
        self.shared()
            .into_iter()
            .map(|(history, last)| (history, revision(last)))
            .collect()
    }

    fn shared(&self) -> Vec<(u64, Option<Mark>)> {
        let parent = |(history, last): &(u64, Option<Mark>)| {
            let mut notes = self.notes.iter().filter(|note| note.series.history == *history);
            let (parent, mark) = notes.find_map(Note::parent)?;
            Some((parent, Some(last.map_or(mark, |last| last.min(mark)))))
        };
        std::iter::successors(Some((self.history, None)), parent).collect()
    }

    /// Returns the recorded states of the history, oldest first.
    pub fn witnesses(&self) -> Vec<Witness> {
        let mut all = Vec::new();
        for (history, last) in self.shared() {
            let notes = self.notes.iter().filter(|note| note.series.history == history);
            let shared = notes.filter(|note| last.is_none_or(|last| note.mark.index <= last.index));
            all.extend(shared.filter_map(Note::witness));
        }
        all.sort_unstable_by_key(|witness| witness.mark);
        all
    }

    /// Returns the last series of each history.
    pub fn tips(&self) -> impl Iterator<Item = &Series> {
        let histories = self.all.chunk_by(|one, next| one.id.history == next.id.history);
        histories.filter_map(<[Series]>::last)
    }

    /// Returns the highest number of a history, or 0 if there is none.
    pub fn last_history(&self) -> u64 {
        self.all.last().map_or(0, |series| series.id.history)
    }

    /// Returns all series of all histories, oldest first.
    pub fn series(&self) -> &[Series] {
        &self.all
    }

    /// Returns the last series of the last history, and its last entry.
    pub(crate) fn end(&self) -> Option<(SeriesId, Mark)> {
        self.all.last().map(|series| (series.id, series.end))
    }

    /// Returns the number of bases and parts.
    pub fn files(&self) -> usize {
        let files = |series: &Series| series.bases.len() + series.parts.len() + series.contained.len();
        self.all.iter().map(files).sum()
    }

    /// Returns the entries that are missing in any history.
    pub(super) fn holes(&self) -> Vec<(Mark, LogIndex)> {
        let holes = self
            .all
            .iter()
            .filter_map(|series| Some(series.holes_after(series.bases.first()?)));
        holes.flatten().collect()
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
        let all = self.lineage.iter();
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
