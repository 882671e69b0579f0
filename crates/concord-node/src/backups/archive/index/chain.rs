//! Finds the runs and files that lead back from the present without a hole, and reads rows from them.

use std::io::ErrorKind::NotFound;
use std::ops::Range;
use std::sync::Arc;

use concord_core::ids::{Revision, Timestamp};
use concord_core::view::rewind::{Position, Row};
use concord_core::view::{Direction, ReadView};
use concord_raft::StorageError;
use concord_raft::archive::index::{IndexFile, Opened, Wanted};
use concord_raft::archive::{Archive, Catalog, Point};

use super::runs::Run;
use crate::backups::archive::Past;
use crate::error::{Error, ErrorKind};

/// Why a query has no answer.
pub(super) enum Failure {
    /// The index lacks changes. A replay may have them.
    Incomplete,
    Other(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

enum Source {
    Store,
    Run(Arc<Run>),
    File(IndexFile),
}

/// The changes that are read from one source.
pub(super) struct Link {
    source: Source,
    pub(super) positions: Range<Position>,
    /// The time of the first one.
    pub(super) time: Option<Timestamp>,
}

/// What a reader gets.
pub(super) enum Step<'a> {
    /// The rows of one link come in any order, except that those of one key come oldest first.
    Row(&'a Row<'a>),
    /// All rows of the link that begins at this position have come.
    End(Position),
}

/// All changes after `begins`, up to `ends`.
pub(super) struct Chain<'a> {
    pub(super) past: &'a Past,
    archive: &'a Archive,
    pub(super) present: &'a ReadView,
    /// `None` if memory has all that is needed.
    pub(super) catalog: Option<Catalog>,
    /// Oldest first.
    pub(super) links: Vec<Link>,
    pub(super) begins: Revision,
    pub(super) ends: Revision,
}

/// Returns the files that belong to the history of this node, as far as it has compared that history with its log.
/// Later changes may be those of a copy of the node.
pub(super) fn files(past: &Past, catalog: &Catalog) -> Vec<Link> {
    let confirmed = past.read(|progress| {
        progress
            .confirmed
            .filter(|_| progress.history == Some(catalog.history()))
    });
    let ancestry = catalog.ancestry();
    let link = |file: IndexFile| {
        let (_, shared) = ancestry.iter().find(|(history, _)| *history == file.history)?;
        let positions = file.from..file.to.min(Position::after(confirmed?.min(*shared)));
        (!positions.is_empty()).then_some(Link {
            source: Source::File(file),
            positions,
            time: file.time,
        })
    };
    let mut links: Vec<Link> = catalog.index_files().filter_map(link).collect();
    links.sort_by_key(|link| (link.positions.end, std::cmp::Reverse(link.positions.start)));
    links
}

/// Returns the links that lead back from a position, oldest first, and cuts off their overlaps.
pub(super) fn connect(mut all: Vec<Link>, mut reached: Position) -> Vec<Link> {
    all.sort_by_key(|link| link.positions.end);
    let mut links = Vec::new();
    while let Some(mut link) = all.pop().filter(|link| link.positions.end >= reached) {
        if link.positions.start < reached {
            link.positions.end = std::mem::replace(&mut reached, link.positions.start);
            links.push(link);
        }
    }
    links.reverse();
    links
}

impl<'a> Chain<'a> {
    /// Lists the archive, unless memory has the changes after `oldest`.
    pub(super) fn new(
        past: &'a Past,
        archive: &'a Archive,
        present: &'a ReadView,
        oldest: Revision,
        newest: Revision,
    ) -> Result<Self, Error> {
        let ends = newest.max(present.oldest_revision()).min(present.revision());
        let end = Position::after(ends);
        let mut stored = Link {
            source: Source::Store,
            positions: present.first_row()..end,
            time: None,
        };
        present.rows(stored.positions.start, &mut |row| {
            stored.time = row.time;
            false
        });
        let in_memory = || {
            let runs = past.0.index.runs.lock();
            let needed = runs
                .sealed
                .iter()
                .chain([&runs.open])
                .filter(|run| run.name.from < end);
            let link = |run: &Arc<Run>| Link {
                source: Source::Run(Arc::clone(run)),
                positions: run.name.from..run.name.to,
                time: run.name.time,
            };
            needed.map(link).collect::<Vec<_>>()
        };
        // A run leaves memory after its file has landed, so the listing comes second.
        let mut all = in_memory();
        all.push(stored);
        let mut reached = (end, None);
        for link in all.iter().rev() {
            if link.positions.start < reached.0 && reached.0 <= link.positions.end {
                reached = (link.positions.start, link.time);
            }
        }
        let suffices =
            reached.0 <= Position::after(oldest) && !past.0.index.is_too_old(reached.1, present.now());
        let catalog = (!suffices).then(|| past.list(archive)).transpose()?;
        all.extend(catalog.iter().flat_map(|catalog| files(past, catalog)));
        let links = connect(all, end);
        let begins = links
            .first()
            .map_or(ends, |link| link.positions.start.begun_revision());
        Ok(Self {
            past,
            archive,
            present,
            catalog,
            links,
            begins,
            ends,
        })
    }

    /// Returns the oldest revision that can be read. The index keeps no state longer than the archive does.
    pub(super) fn oldest(&self) -> Revision {
        let kept = self.catalog.as_ref().and_then(Catalog::oldest);
        kept.map_or(self.begins, |kept| kept.revision.max(self.begins))
    }

    /// Returns whether a replay would find no earlier change.
    pub(super) fn is_whole(&self) -> bool {
        let before = Point::Revision(Position::first(self.begins).complete_revision());
        let lacks = |catalog: &Catalog| {
            catalog
                .start_for(before)
                .is_err_and(|error| error.kind() == ErrorKind::Compacted)
        };
        self.begins <= Revision::EMPTY || self.catalog.as_ref().is_some_and(lacks)
    }

    /// Calls `visit` for the wanted rows, link by link, until it returns `false`.
    pub(super) fn read(
        &self,
        wanted: &Wanted<'_>,
        direction: Direction,
        visit: &mut dyn FnMut(Step<'_>) -> Result<bool, Error>,
    ) -> Result<(), Failure> {
        let mut parts = Vec::new();
        for link in &self.links {
            let positions = link.positions.start.max(wanted.positions.start)
                ..link.positions.end.min(wanted.positions.end);
            if !positions.is_empty() && !wanted.ranges.is_empty() {
                parts.push((&link.source, Wanted::new(wanted.ranges, positions)));
            }
        }
        if direction == Direction::Descending {
            parts.reverse();
        }
        // Many reads end in their first file. The others should not wait for a bucket once for each file.
        let (mut rest, mut at_once) = (parts.as_slice(), 1);
        while !rest.is_empty() {
            let (wave, later) = rest.split_at(rest.len().min(at_once));
            for ((source, wanted), opened) in wave.iter().zip(self.open(wave)) {
                let mut proceeds = Ok(true);
                self.read_one(source, opened, wanted, &mut |row| {
                    proceeds = visit(Step::Row(row));
                    matches!(proceeds, Ok(true))
                })?;
                if !proceeds? || !visit(Step::End(wanted.positions.start))? {
                    return Ok(());
                }
            }
            (rest, at_once) = (later, (at_once * 2).min(self.archive.opened_at_once()).max(1));
        }
        Ok(())
    }

    /// Opens the files of a wave at the same time. The reader opens those that remain.
    fn open(&self, wave: &[(&Source, Wanted<'_>)]) -> Vec<Option<Result<Opened, StorageError>>> {
        let archive = self.archive;
        std::thread::scope(|scope| {
            let mut threads = Vec::new();
            for (source, wanted) in wave {
                threads.push(match source {
                    Source::File(name) if wave.len() > 1 => std::thread::Builder::new()
                        .spawn_scoped(scope, move || archive.open_index(name, wanted))
                        .ok(),
                    Source::File(_) | Source::Run(_) | Source::Store => None,
                });
            }
            threads.into_iter().map(|thread| thread?.join().ok()).collect()
        })
    }

    fn read_one(
        &self,
        source: &Source,
        opened: Option<Result<Opened, StorageError>>,
        wanted: &Wanted<'_>,
        visit: &mut dyn FnMut(&Row<'_>) -> bool,
    ) -> Result<(), Failure> {
        match source {
            Source::Store => {
                let is_whole = self.present.rows(wanted.positions.start, &mut |row| {
                    row.at < wanted.positions.end && (!wanted.contains(row.key, row.at) || visit(row))
                });
                is_whole.then_some(()).ok_or(Failure::Incomplete)
            }
            Source::Run(run) => wanted
                .visit(&run.rows, visit)
                .map(drop)
                .map_err(|_| Failure::Incomplete),
            Source::File(name) => {
                let opened = opened.unwrap_or_else(|| self.archive.open_index(name, wanted));
                let opened = opened.map_err(|error| self.failure(name, error))?;
                let _memory = self
                    .past
                    .0
                    .budget
                    .try_reserve(super::queries::WORK, opened.bytes_needed())?;
                opened
                    .visit(wanted, visit)
                    .map_err(|error| self.failure(name, error))
            }
        }
    }

    /// Removes a damaged file, so that the repair writes it again.
    fn failure(&self, name: &IndexFile, error: StorageError) -> Failure {
        if let (StorageError::Corrupt { .. }, Some(catalog)) = (&error, &self.catalog) {
            tracing::warn!(%error, "a file of the archive's index is damaged, and will be rebuilt. No data is lost");
            drop(self.archive.remove_index(catalog, &|file| file == name));
            return Failure::Incomplete;
        }
        let is_gone = matches!(&error, StorageError::Io { source, .. } if source.kind() == NotFound);
        match is_gone || matches!(error, StorageError::Version { .. }) {
            true => Failure::Incomplete,
            false => Failure::Other(error.into()),
        }
    }
}
