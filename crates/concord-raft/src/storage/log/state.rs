//! The state shared by readers and the writer: the newest entries, and the positions of the older ones.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::LogHealth;
use super::record::Carried;
use super::segment::{Segment, Share};
use crate::limits;
use crate::os::WorkingDirectory;
use crate::ports::DiskLock;
use crate::stats::LogStats;
use crate::storage_error::StorageError;
use crate::types::{Entry, LogId};

/// An open log.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) state: Mutex<State>,
    /// The first failure. Nothing is written or acknowledged after it (I12).
    failure: OnceLock<StorageError>,
    health: watch::Sender<LogHealth>,
    /// Whether the disk is full, as in `health`. Checked for every write.
    is_full: AtomicBool,
    /// The free space that was too little for a segment for which the writer waits. Purges wait behind it, so no snapshot
    /// frees the log.
    pub(super) blocked_at_free_bytes: Mutex<Option<u64>>,
    /// Locked while a segment is created or removed. The names in the directory do not explain the used space then.
    pub(super) changing_files: Mutex<()>,
    closing: AtomicBool,
    /// Whether the node stops. The writer then waits for no lost segment, even if it notices the loss only afterwards.
    is_stopping: AtomicBool,
    /// A segment that is no longer in the directory. Nothing is acknowledged meanwhile (I12).
    lost: Mutex<Option<PathBuf>>,
    /// Whether there is one. Checked for every write.
    is_lost: AtomicBool,
    /// Locked during a search for the segments, so that an older result does not replace a newer one.
    searching: Mutex<()>,
    /// The working directory at the start, if the log has a relative path.
    pub(super) working_directory: Option<WorkingDirectory>,
    /// Whether a read has found damage.
    pub(super) has_damage: AtomicBool,
    opened: Instant,
    /// When the current write began: the microseconds since `opened`, plus one. 0 while nothing is written.
    busy_since: AtomicU64,
    /// How long the last two writes with a sync took, in microseconds.
    last_syncs: [AtomicU64; 2],
    /// The space that must stay free on the disk when a segment is created in advance.
    kept_free_bytes: AtomicU64,
    /// The size of the next segments, if the options allow it.
    aim_bytes: AtomicU64,
    /// The size of the segment that was created in advance. 0 while there is none.
    ready_bytes: AtomicU64,
    /// The lock of the data directory, until the writer has ended.
    pub(super) lock: Mutex<Option<Arc<dyn DiskLock>>>,
    pub(super) stats: LogStats,
}

impl Shared {
    pub(super) fn new(state: State) -> Self {
        let (health, _) = watch::channel(LogHealth::Healthy);
        Self {
            state: Mutex::new(state),
            failure: OnceLock::new(),
            health,
            is_full: AtomicBool::new(false),
            blocked_at_free_bytes: Mutex::default(),
            changing_files: Mutex::default(),
            closing: AtomicBool::new(false),
            is_stopping: AtomicBool::new(false),
            lost: Mutex::default(),
            is_lost: AtomicBool::new(false),
            searching: Mutex::default(),
            working_directory: None,
            has_damage: AtomicBool::new(false),
            opened: Instant::now(),
            busy_since: AtomicU64::new(0),
            last_syncs: Default::default(),
            kept_free_bytes: AtomicU64::new(0),
            aim_bytes: AtomicU64::new(limits::LOG_SEGMENT_BYTES_MAX),
            ready_bytes: AtomicU64::new(0),
            lock: Mutex::default(),
            stats: LogStats::default(),
        }
    }

    pub(super) fn health(&self) -> watch::Receiver<LogHealth> {
        self.health.subscribe()
    }

    pub(super) fn check(&self) -> Result<(), StorageError> {
        self.failure.get().map_or(Ok(()), |failure| Err(failure.clone()))
    }

    pub(super) fn fail(&self, error: StorageError) {
        if self.failure.set(error.clone()).is_ok() {
            // A node that stops has ended a wait for space.
            if !matches!(error, StorageError::Closed) {
                tracing::error!(%error, "the log failed: it acknowledges no more writes");
            }
            self.health.send_replace(LogHealth::Failed(error));
        }
    }

    /// Records whether the next segment can be created.
    pub(super) fn note_space(&self, full: Option<&StorageError>) {
        self.is_full.store(full.is_some(), Ordering::Release);
        self.health.send_if_modified(|health| match (&*health, full) {
            (LogHealth::Healthy, Some(error)) => {
                tracing::warn!(%error, "no space for the next log segment");
                *health = LogHealth::DiskFull(error.clone());
                true
            }
            (LogHealth::DiskFull(_), None) => {
                *health = LogHealth::Healthy;
                true
            }
            (LogHealth::Healthy | LogHealth::DiskFull(_) | LogHealth::Failed(_), _) => false,
        });
    }

    /// Returns whether the log has a relative path that leads elsewhere by now. Its paths then say nothing about its files.
    pub(super) fn has_left_working_directory(&self) -> bool {
        (self.working_directory.as_ref()).is_some_and(WorkingDirectory::was_left)
    }

    /// Records whether all segments are still in the directory, and logs a change. Blocks.
    pub(super) fn find_segments(&self) -> Result<(), StorageError> {
        let _searching = self.searching.lock();
        let segments: Vec<Kept> = self.state.lock().segments.values().cloned().collect();
        let mut lost = None;
        for Kept { segment, .. } in segments {
            let is_there = segment.file.is_at(&segment.path);
            // A purge may have removed it meanwhile.
            if !is_there.map_err(segment.io("look for", 0))?
                && self.state.lock().segments.contains_key(&segment.number)
            {
                lost = Some(segment.path);
                break;
            }
        }
        if lost.is_some() && self.has_left_working_directory() {
            return Ok(());
        }
        let before = std::mem::replace(&mut *self.lost.lock(), lost.clone());
        self.is_lost.store(lost.is_some(), Ordering::Release);
        match (before, lost) {
            (None, Some(file)) => tracing::error!(
                file = %file.display(),
                "a file of the log was deleted, moved or replaced: this node acknowledges no more writes. Its memory may \
                 have the only copy of the data, so run `concord health` before you stop it"
            ),
            (Some(_), None) => {
                tracing::info!("the files of the log are back: this node accepts writes again")
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        Ok(())
    }

    /// Returns whether this segment has left the directory, and records that. Blocks.
    pub(super) fn has_lost(&self, segment: &Segment) -> bool {
        segment.is_gone() && self.find_segments().is_ok() && self.loss().is_some()
    }

    /// Returns the error for a segment that was missing at the last search.
    pub(super) fn check_segments(&self) -> Result<(), StorageError> {
        let missing = |file: PathBuf| StorageError::io("find", &file, 0, std::io::ErrorKind::NotFound.into());
        self.loss().map(missing).map_or(Ok(()), Err)
    }

    #[inline]
    pub(super) fn loss(&self) -> Option<PathBuf> {
        let is_lost = self.is_lost.load(Ordering::Acquire);
        is_lost.then(|| self.lost.lock().clone())?
    }

    /// Records that a write begins or has ended. A write that has waited for the disk began with that wait.
    pub(super) fn note_busy(&self, is_busy: bool) {
        if !is_busy {
            self.busy_since.store(0, Ordering::Relaxed);
        } else if self.busy_since.load(Ordering::Relaxed) == 0 {
            self.busy_since.store(self.micros_open() + 1, Ordering::Relaxed);
        }
    }

    /// Records that the current write has completed a sync.
    pub(super) fn note_synced(&self) {
        let [last, before] = &self.last_syncs;
        let took = (self.micros_open() + 1).saturating_sub(self.busy_since.load(Ordering::Relaxed));
        before.store(last.load(Ordering::Relaxed), Ordering::Relaxed);
        last.store(took, Ordering::Relaxed);
    }

    /// Returns the shorter time of the last two writes with a sync, so that a single stall does not count.
    pub(super) fn sync_time(&self) -> Duration {
        let [last, before] = self
            .last_syncs
            .each_ref()
            .map(|took| took.load(Ordering::Relaxed));
        Duration::from_micros(last.min(before))
    }

    /// Returns how long the current write has taken so far.
    pub(super) fn busy_for(&self) -> Duration {
        match self.busy_since.load(Ordering::Relaxed) {
            0 => Duration::ZERO,
            since => Duration::from_micros((self.micros_open() + 1).saturating_sub(since)),
        }
    }

    fn micros_open(&self) -> u64 {
        u64::try_from(self.opened.elapsed().as_micros()).unwrap_or(u64::MAX - 1)
    }

    pub(super) fn keep_free(&self, bytes: u64) {
        self.kept_free_bytes.store(bytes, Ordering::Release);
    }

    pub(super) fn kept_free_bytes(&self) -> u64 {
        self.kept_free_bytes.load(Ordering::Acquire)
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Acquire)
    }

    pub(super) fn aim_at(&self, bytes: u64) {
        self.aim_bytes.store(bytes, Ordering::Relaxed);
    }

    #[inline]
    pub(super) fn aim_bytes(&self) -> u64 {
        self.aim_bytes.load(Ordering::Relaxed)
    }

    /// Returns whether a segment of this size is far larger than new ones.
    pub(super) fn is_large(&self, segment_bytes: u64) -> bool {
        segment_bytes / 2 > self.aim_bytes()
    }

    pub(super) fn note_ready(&self, bytes: u64) {
        self.ready_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn ready_bytes(&self) -> u64 {
        self.ready_bytes.load(Ordering::Relaxed)
    }

    /// Marks the log as closed: no more requests arrive, so waiting for space is pointless.
    pub(super) fn close(&self) {
        self.closing.store(true, Ordering::Release);
    }

    /// Returns how much of the current segment is written.
    pub(super) fn used(&self) -> Share {
        let state = self.state.lock();
        let current = state.segments.last_key_value();
        current.map_or(Share { part: 0, of: 1 }, |(_, kept)| Share {
            part: kept.written,
            of: kept.segment.bytes,
        })
    }

    pub(super) fn note_stopping(&self) {
        self.is_stopping.store(true, Ordering::Release);
    }

    /// Returns whether the writer must end its waits.
    pub(super) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Acquire)
            || (self.is_stopping.load(Ordering::Acquire) && self.is_lost.load(Ordering::Acquire))
    }
}

/// The position of an entry's record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) first_index: u64,
    pub(super) segment: u64,
    pub(super) offset: u64,
    /// The end of the frame that contains the record.
    pub(super) frame_end: u64,
}

/// A change that the writer made to the positions, in order.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mark {
    Position(Position),
    /// Positions of entries after this index are invalid; with `None`, all are.
    Truncate(Option<u64>),
}

/// A commit index, with the number of the last request to the writer before it.
#[derive(Clone, Copy, Debug)]
struct Committed {
    log_id: Option<LogId>,
    ticket: u64,
}

#[derive(Debug)]
struct Slot {
    entry: Entry,
    bytes: usize,
    ticket: u64,
}

/// A segment that is in use.
#[derive(Clone, Debug)]
pub(super) struct Kept {
    pub(super) segment: Segment,
    /// The highest log index in the segment, including invalid entries.
    pub(super) last_index: Option<u64>,
    /// Bytes before this offset no longer change.
    pub(super) written: u64,
}

impl Kept {
    pub(super) const fn new(segment: Segment, written: u64) -> Self {
        Self {
            segment,
            last_index: None,
            written,
        }
    }
}

/// The log as callers see it. Appended entries are visible immediately and are written to disk slightly later.
///
/// ```text
///   purged │ first ....... read through `positions` ....... │ tail, in memory │ last
/// ```
#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) carried: Carried,
    /// The log index of the first readable entry, if there is one.
    first: u64,
    tail: VecDeque<Slot>,
    tail_bytes: usize,
    tail_bytes_max: usize,
    /// Sorted by first log index. The entries up to the next position follow in order.
    positions: Vec<Position>,
    /// The first entry of each term, as far as the term has readable entries. The entry itself may be purged.
    term_starts: Vec<LogId>,
    pub(super) segments: BTreeMap<u64, Kept>,
    /// Requests to the writer are numbered. Appends up to this number have been written and can be read from their
    /// segments.
    written: u64,
    /// The commit index that the writer records next. It does not change until then: under load, the writer never reaches
    /// the requests before the newest one.
    unrecorded: Option<Committed>,
    /// The newest commit index, if it is a later one.
    unrecorded_newest: Option<Committed>,
    /// Whether the writer has recorded everything, and must be woken for a new commit index.
    is_writer_resting: bool,
}

impl State {
    pub(super) fn new(tail_bytes_max: usize) -> Self {
        Self {
            tail_bytes_max,
            ..Self::default()
        }
    }

    /// Starts a recovery from the state stored in the first remaining segment.
    pub(super) fn start(&mut self, carried: Carried) {
        self.first = carried.next_index().unwrap_or_default();
        self.carried = carried;
    }

    /// Returns the range of log indexes that can be read.
    pub(super) fn readable(&self) -> std::ops::Range<u64> {
        let end = self.carried.next_index().unwrap_or_default();
        self.first.min(end)..end
    }

    /// Returns the first log index in memory.
    pub(super) fn tail_start(&self) -> u64 {
        self.readable().end.saturating_sub(self.tail.len() as u64)
    }

    /// Adds an entry. Returns the expected log index as `Err` if the entry does not follow the last one.
    pub(super) fn push(&mut self, entry: Entry, bytes: usize, ticket: u64) -> Result<(), u64> {
        match self.carried.next_index() {
            Some(expected) if expected != entry.log_id.index => return Err(expected),
            Some(_) => {}
            None => self.first = entry.log_id.index,
        }
        let leader = entry.log_id.leader_id;
        if self
            .term_starts
            .last()
            .is_none_or(|start| start.leader_id != leader)
        {
            self.term_starts.push(entry.log_id);
        }
        self.carried.last = Some(entry.log_id);
        self.tail_bytes += bytes;
        self.tail.push_back(Slot { entry, bytes, ticket });
        Ok(())
    }

    /// Sets the commit index. Returns whether the writer must be woken to record it.
    pub(super) fn set_committed(&mut self, committed: Option<LogId>, ticket: u64) -> bool {
        self.carried.committed = committed;
        let place = match self.unrecorded {
            None => &mut self.unrecorded,
            Some(_) => &mut self.unrecorded_newest,
        };
        *place = Some(Committed {
            log_id: committed,
            ticket,
        });
        self.is_writer_resting
    }

    /// Returns the commit index that the writer must record after the requests up to `ticket`. An earlier record could
    /// name an entry that the log on disk does not have yet.
    pub(super) fn take_unrecorded(&mut self, ticket: u64, is_writer_resting: bool) -> Option<Option<LogId>> {
        self.is_writer_resting = is_writer_resting;
        let mut newest = None;
        while let Some(committed) = self.unrecorded.take_if(|committed| committed.ticket <= ticket) {
            newest = Some(committed.log_id);
            self.unrecorded = self.unrecorded_newest.take();
        }
        newest
    }

    pub(super) fn truncate_after(&mut self, last: Option<LogId>) {
        self.carried.truncate_after(last);
        let end = self.carried.next_index().unwrap_or_default();
        while self
            .tail
            .back()
            .is_some_and(|slot| slot.entry.log_id.index >= end)
        {
            self.tail_bytes -= self.tail.pop_back().map_or(0, |slot| slot.bytes);
        }
        self.first = self.first.min(end);
        self.term_starts.retain(|start| start.index < end);
    }

    pub(super) fn purge(&mut self, upto: LogId) {
        self.carried.purge(upto);
        while self
            .tail
            .front()
            .is_some_and(|slot| slot.entry.log_id.index <= upto.index)
        {
            self.tail_bytes -= self.tail.pop_front().map_or(0, |slot| slot.bytes);
        }
        self.first = self.first.max(upto.index + 1);
        let begun = self
            .term_starts
            .partition_point(|start| start.index <= self.first);
        self.term_starts.drain(..begun.saturating_sub(1));
    }

    /// Returns the id of an entry that can be read.
    pub(super) fn log_id(&self, index: u64) -> Option<LogId> {
        let begun = self.term_starts.partition_point(|start| start.index <= index);
        let start = self.term_starts.get(begun.checked_sub(1)?)?;
        self.readable()
            .contains(&index)
            .then(|| LogId::new(start.leader_id, index))
    }

    /// Returns the last entry of each term in a range of entries that can be read.
    pub(super) fn term_ends(&self, first: u64, last: u64) -> Vec<LogId> {
        let later = self
            .term_starts
            .iter()
            .filter(|start| first < start.index && start.index <= last);
        let ends = later.map(|start| start.index - 1).chain([last]);
        ends.filter_map(|index| self.log_id(index)).collect()
    }

    /// Records that the writer has written the appends up to `ticket`.
    pub(super) fn note_written(&mut self, ticket: u64, marks: impl IntoIterator<Item = Mark>) {
        for mark in marks {
            match mark {
                Mark::Position(position) => self.positions.push(position),
                Mark::Truncate(last) => {
                    self.positions
                        .retain(|position| last.is_some_and(|last| position.first_index <= last));
                }
            }
        }
        self.written = self.written.max(ticket);
        // An entry stays until the later ones fill the tail. Otherwise apply and each follower would read a copy of a
        // large one from the disk.
        while let Some(slot) = self.tail.pop_front_if(|slot| {
            slot.ticket <= self.written && self.tail_bytes - slot.bytes >= self.tail_bytes_max
        }) {
            self.tail_bytes -= slot.bytes;
        }
    }

    /// Removes and returns the leading segments whose entries are all purged, and removes their positions. The
    /// segment being written remains.
    pub(super) fn take_purged_segments(&mut self, purged: u64) -> Vec<Segment> {
        let mut taken = Vec::new();
        while self.segments.len() > 1
            && let Some(oldest) = self.segments.first_entry()
            && oldest.get().last_index.is_none_or(|last| last <= purged)
        {
            taken.push(oldest.remove().segment);
        }
        let first = self.segments.first_key_value().map_or(0, |(number, _)| *number);
        self.positions.retain(|position| position.segment >= first);
        taken
    }

    /// Returns the last entry that can be purged. Only segments that end at or before entry `upto` are considered,
    /// and the newest `kept_bytes` of them are kept.
    pub(super) fn purgeable(&self, upto: u64, kept_bytes: u64) -> Option<u64> {
        let mut newer_bytes = 0_u64;
        for kept in self.segments.values().rev() {
            let Some(last) = kept.last_index.filter(|last| *last <= upto) else {
                continue;
            };
            if newer_bytes >= kept_bytes {
                return Some(last);
            }
            newer_bytes = newer_bytes.saturating_add(kept.written);
        }
        None
    }

    /// Does the same, but the files that are kept have at most `files_bytes`.
    pub(super) fn purgeable_beyond(&self, upto: u64, files_bytes: u64) -> Option<u64> {
        let mut kept_bytes = 0_u64;
        // A purge does not free the segment that is being written.
        self.segments.values().rev().skip(1).find_map(|kept| {
            let last = kept.last_index.filter(|last| *last <= upto)?;
            kept_bytes = kept_bytes.saturating_add(kept.segment.bytes);
            (kept_bytes > files_bytes).then_some(last)
        })
    }

    /// Returns the size of the files that would remain after a purge up to this entry.
    pub(super) fn uncovered_bytes(&self, upto: u64) -> u64 {
        let mut closed = self.segments.values();
        let current = closed.next_back();
        let uncovered = closed.skip_while(|kept| kept.last_index <= Some(upto));
        uncovered.chain(current).map(|kept| kept.segment.bytes).sum()
    }

    /// Returns the total size of the segments in use.
    pub(super) fn kept_bytes(&self) -> u64 {
        self.segments.values().map(|kept| kept.written).sum()
    }

    /// Returns the position from which to read `index`, and the first log index of the next position.
    pub(super) fn locate(&self, index: u64) -> Option<(Position, Option<u64>)> {
        let after = self
            .positions
            .partition_point(|position| position.first_index <= index);
        let position = after.checked_sub(1).and_then(|at| self.positions.get(at))?;
        Some((*position, self.positions.get(after).map(|next| next.first_index)))
    }

    /// Appends the in-memory entries in `start..end` to `entries` as long as they fit into `budget`. One entry always
    /// fits if `entries` is empty.
    pub(super) fn read_tail(&self, start: u64, end: u64, budget: &mut Budget, entries: &mut Vec<Entry>) {
        let skip = usize::try_from(start.saturating_sub(self.tail_start())).unwrap_or(usize::MAX);
        let count = usize::try_from(end.saturating_sub(start)).unwrap_or(usize::MAX);
        for slot in self.tail.iter().skip(skip).take(count) {
            if !budget.take(slot.bytes) {
                break;
            }
            entries.push(slot.entry.clone());
        }
    }
}

/// How many bytes of entries a read may still return.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    left: usize,
    started: bool,
}

impl Budget {
    pub(super) const fn unlimited() -> Self {
        Self {
            left: usize::MAX,
            started: false,
        }
    }

    pub(super) const fn of_one_read() -> Self {
        Self {
            left: limits::LOG_READ_ENTRIES_BYTES,
            started: false,
        }
    }

    /// Returns whether no further entry may be returned.
    pub(super) const fn is_used_up(&self) -> bool {
        self.left == 0
    }

    /// Returns whether an entry of `bytes` may also be returned. The first entry always may.
    pub(super) const fn take(&mut self, bytes: usize) -> bool {
        let fits = !self.started || bytes <= self.left;
        self.started = true;
        self.left = self.left.saturating_sub(bytes);
        fits
    }
}

/// Decides which entries get a position: about one in [`limits::LOG_POSITION_EVERY_BYTES`], and every entry that does
/// not directly follow the previous one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sparseness {
    next: Option<(u64, u64)>,
}

impl Sparseness {
    /// Gives the next entry a position.
    pub(super) const fn force(&mut self) {
        self.next = None;
    }

    /// Returns whether the entry at `offset` of `segment` gets a position.
    pub(super) fn wants(&mut self, segment: u64, offset: u64) -> bool {
        let wanted = self.next.is_none_or(|(of, next)| of != segment || offset >= next);
        if wanted {
            self.next = Some((segment, offset + limits::LOG_POSITION_EVERY_BYTES));
        }
        wanted
    }
}
