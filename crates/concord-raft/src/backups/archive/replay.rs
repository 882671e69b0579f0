//! Rebuilds an earlier state: loads a base, and applies the entries after it. Holds one state and one part in memory, and a few small parts.

use concord_core::calendar::text_ms;
use std::cmp::Ordering;
use std::fmt;

use concord_core::batch::Batch;
use concord_core::error::{Error, ErrorKind};
use concord_core::ids::{LogIndex, Revision, Term, Timestamp};
use concord_core::machine::{Machine, Meta};

use super::part::Content;
use super::read_ahead::ReadAhead;
use super::{ATTEMPTS, Archive, Base, Catalog, Link, Mark, Part, is_gone};
use crate::consensus::committed_entry::CommittedEntry;
use crate::consensus::versions;
use crate::storage_error::StorageError;

/// A point in the history of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// Directly after the request that made this revision.
    Revision(Revision),
    /// After the last entry up to this replicated time.
    Time(Timestamp),
    /// After the last entry of the archive.
    End,
}

impl Point {
    pub(super) fn compare(self, mark: Mark) -> Ordering {
        match self {
            Self::Revision(revision) => revision.cmp(&mark.revision),
            Self::Time(at) => at.cmp(&mark.at),
            Self::End => Ordering::Greater,
        }
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Revision(revision) => write!(f, "revision {revision}"),
            Self::Time(at) => write!(f, "the state at {}", text_ms(*at)),
            Self::End => f.write_str("the newest state"),
        }
    }
}

/// A state that is rebuilt from an archive.
pub struct Replay<'a, M> {
    archive: &'a Archive,
    base: Base,
    machine: M,
    /// The position of the machine.
    reached: Mark,
    term: Term,
    /// The last entry with a batch that the state includes, if a part has named it.
    last: Option<Link>,
    room: Room,
}

/// Learns how much memory a state needs, and may refuse it.
type Room = Box<dyn FnMut(u64) -> Result<(), Error> + Send + Sync>;

impl<M> fmt::Debug for Replay<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replay")
            .field("reached", &self.reached)
            .finish_non_exhaustive()
    }
}

impl<'a, M: Machine> Replay<'a, M> {
    /// The name under which the header of a base counts the size of its state.
    pub const STATE_BYTES: &'static str = "state_bytes";

    /// Loads a base. The state must never need more than `bytes_max` bytes of memory.
    ///
    /// # Errors
    ///
    /// `corrupt`, `unsupported` or `backup_failed` with the file; `overloaded` if the state is too large.
    pub fn of(archive: &'a Archive, base: Base, bytes_max: u64) -> Result<Self, Error> {
        Self::within(archive, base, Box::new(move |bytes| check_size(bytes, bytes_max)))
    }

    /// Loads a base. `room` gets the size of the state before that, and while it changes.
    ///
    /// # Errors
    ///
    /// Those of [`Replay::of`], and those of `room`.
    pub fn within(archive: &'a Archive, base: Base, mut room: Room) -> Result<Self, Error> {
        archive.check_open()?;
        let file = archive.open_base(&base)?;
        let size = file
            .header()
            .counts
            .iter()
            .find(|(name, _)| name == Self::STATE_BYTES);
        room(size.map_or(0, |(_, bytes)| *bytes))?;
        Ok(Self {
            archive,
            base,
            machine: file.machine(|_| {})?,
            reached: base.mark,
            term: file.header().term,
            last: None,
            room,
        })
    }

    /// Returns the state at a point.
    ///
    /// # Errors
    ///
    /// Those of [`Catalog::start_for`] and [`Replay::run_to`].
    pub fn to(archive: &'a Archive, catalog: &Catalog, point: Point, bytes_max: u64) -> Result<Self, Error> {
        let mut replay = Self::of(archive, catalog.start_for(point)?.1, bytes_max)?;
        replay.run_to(catalog, point)?;
        Ok(replay)
    }

    /// Returns the state.
    pub fn view(&self) -> M::View {
        self.machine.view()
    }

    pub(crate) fn into_machine(self) -> M {
        self.machine
    }

    /// Returns the position of the state, and a term that is at least that of its entries.
    pub const fn reached(&self) -> (Mark, Term) {
        (self.reached, self.term)
    }

    /// Applies entries up to a point. No entry can be applied afterwards.
    ///
    /// # Errors
    ///
    /// Those of [`Replay::run`]; `invalid_request` for a revision that the cluster has skipped.
    pub fn run_to(&mut self, catalog: &Catalog, point: Point) -> Result<(), Error> {
        let wanted = match point {
            Point::Revision(wanted) => wanted,
            Point::Time(at) => return self.run(catalog, Some(at), &mut |_, _| true),
            Point::End => return self.run(catalog, None, &mut |_, _| true),
        };
        let mut before = self.reached.revision;
        if before < wanted {
            self.run(catalog, None, &mut |_, revision| {
                before = if revision < wanted { revision } else { before };
                revision < wanted
            })?;
        }
        match self.reached.revision {
            reached if reached == wanted => Ok(()),
            reached => Err(Error::invalid_request(format!(
                "revision {wanted} never existed: a restore continued after revision {before} with revision {reached}"
            ))),
        }
    }

    /// Applies the entries of the series up to the time `upto`. Calls `proceed` after each new revision, and ends if
    /// it returns `false`. No entry can be applied afterwards.
    ///
    /// # Errors
    ///
    /// Those of [`Replay::of`]; `corrupt` if a part is missing.
    pub fn run(
        &mut self,
        catalog: &Catalog,
        upto: Option<Timestamp>,
        proceed: &mut dyn FnMut(&M, Revision) -> bool,
    ) -> Result<(), Error> {
        self.advance(catalog, (None, upto), proceed)
    }

    /// Applies the entries up to this one. The replay can continue afterwards.
    ///
    /// # Errors
    ///
    /// Those of [`Replay::run`].
    pub(crate) fn run_upto(&mut self, catalog: &Catalog, last: LogIndex) -> Result<(), Error> {
        self.advance(catalog, (Some(last), None), &mut |_, _| true)
    }

    fn advance(
        &mut self,
        catalog: &Catalog,
        (last, upto): (Option<LogIndex>, Option<Timestamp>),
        proceed: &mut dyn FnMut(&M, Revision) -> bool,
    ) -> Result<(), Error> {
        let (mut relisted, mut attempts, mut ahead) = (None, 0, ReadAhead::default());
        // The end stays that of the first listing, although the archive grows.
        let series = catalog.series_of(&self.base);
        let end = last.unwrap_or(series.map_or(self.reached.index, |series| series.end.index));
        while self.reached.index < end {
            self.archive.check_open()?;
            let catalog = relisted.as_ref().unwrap_or(catalog);
            let series = catalog.series_of(&self.base);
            let mut parts = series
                .into_iter()
                .flat_map(|series| series.parts_after(self.reached.index));
            let next = parts.next().copied();
            let Some(part) = next.filter(|part| part.after <= self.reached.index) else {
                let hole = catalog.hole(self.reached, next.map_or(end, |part| part.after));
                return Err(Error::new(ErrorKind::Corrupt, hole));
            };
            let content = ahead.read(self.archive, &part, parts.take_while(|later| later.after < end));
            match content {
                Err(error) if is_gone(&error) && attempts < ATTEMPTS => {
                    attempts += 1;
                    relisted = Some(self.archive.catalog()?.of_history(catalog.history()));
                }
                content => {
                    attempts = 0;
                    if !self.apply_part(&part, &content?, (end.min(part.end.index), upto), proceed)? {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns whether the replay continues.
    fn apply_part(
        &mut self,
        part: &Part,
        content: &Content,
        (last, upto): (LogIndex, Option<Timestamp>),
        proceed: &mut dyn FnMut(&M, Revision) -> bool,
    ) -> Result<bool, Error> {
        let file = self.archive.location().join(part.to_string());
        let applied = self.reached.index;
        if Link::conflict(self.last, content.link_at(applied)) {
            return Err(self.archive.unlinked(part).into());
        }
        for entry in content
            .entries
            .iter()
            .filter(|entry| applied < entry.index && entry.index <= last)
        {
            let batch = Batch::decode(&entry.batch).map_err(|error| {
                StorageError::corrupt(&file, 0, format!("entry {} cannot be read: {error}", entry.index))
            })?;
            if upto.is_some_and(|upto| batch.proposed_at > upto) {
                return Ok(false);
            }
            let proceeds = self.apply_entry(entry, &batch, proceed);
            // I24: by other rules, the entries would give another state.
            if let Some(needs) = versions::newer(&self.machine, M::NEWEST) {
                let (what, known) = (format!("entry {}", entry.index), M::NEWEST);
                return Err(StorageError::NewerMachine {
                    file,
                    what,
                    needs,
                    known,
                }
                .into());
            }
            if !proceeds {
                return Ok(false);
            }
        }
        (self.reached.index, self.last) = (last, content.link_at(last).or(self.last));
        if content.is_exact && last == part.end.index && self.reached.revision != part.end.revision {
            let what = format!("its entries lead to revision {}", self.reached.revision);
            return Err(StorageError::corrupt(&file, 0, what).into());
        }
        let bytes = M::size_of(&self.view());
        (self.room)(bytes.unwrap_or_default())?;
        Ok(true)
    }

    fn apply_entry(
        &mut self,
        entry: &CommittedEntry,
        batch: &Batch,
        proceed: &mut dyn FnMut(&M, Revision) -> bool,
    ) -> bool {
        let (index, term) = (entry.index, entry.term);
        let (reached, mut proceeds) = (&mut self.reached, true);
        self.machine
            .apply_while(Meta { index, term }, batch, |machine, revision| {
                if revision > reached.revision {
                    reached.revision = revision;
                    proceeds = proceed(machine, revision);
                }
                proceeds
            });
        (reached.index, reached.at) = (index, reached.at.max(batch.proposed_at));
        self.term = self.term.max(term);
        proceeds
    }
}

fn check_size(bytes: u64, bytes_max: u64) -> Result<(), Error> {
    match bytes > bytes_max {
        false => Ok(()),
        true => Err(Error::new(
            ErrorKind::Overloaded,
            format!(
                "the state in the archive needs {} MiB of memory, and this node can spare {} MiB: restore the \
                 archive on another machine with `concord backup restore --data-dir`",
                bytes.div_ceil(1 << 20),
                bytes_max >> 20
            ),
        )),
    }
}
