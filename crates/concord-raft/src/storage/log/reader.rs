//! Reads entries: the newest from memory, the others from their segments.

use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Host;
use super::record::{FRAME_HEADER_BYTES, RECORD_HEADER_BYTES, RawRecord, Record, Unreadable};
use super::scan::Scanner;
use super::segment::{HEADER_BYTES, Segment};
use super::state::{Budget, Position, Shared};
use crate::storage_error::StorageError;
use crate::types::{Entry, LogId, Vote};

/// A reader of the log, which implements openraft's `RaftLogReader`. Clones are independent.
#[derive(Debug)]
pub struct LogReader {
    pub(super) shared: Arc<Shared>,
    host: Host,
    /// The window of the last disk read. The next read often continues in it.
    scanner: Option<Scanner>,
}

impl Clone for LogReader {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.shared), self.host)
    }
}

impl LogReader {
    pub(super) const fn new(shared: Arc<Shared>, host: Host) -> Self {
        Self {
            shared,
            host,
            scanner: None,
        }
    }

    /// Returns the entries in a range, as far as they exist.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Corrupt`] or [`StorageError::Io`].
    pub async fn entries(&mut self, range: impl RangeBounds<u64>) -> Result<Vec<Entry>, StorageError> {
        self.read(bounds(range), Budget::unlimited()).await
    }

    /// Returns the first entries of a range: at least one if there is any, and more as long as they fit into
    /// [`crate::limits::LOG_READ_ENTRIES_BYTES`].
    ///
    /// # Errors
    ///
    /// Returns the errors of [`LogReader::entries`].
    pub(crate) async fn some_entries(
        &mut self,
        range: impl RangeBounds<u64>,
    ) -> Result<Vec<Entry>, StorageError> {
        self.read(bounds(range), Budget::of_one_read()).await
    }

    /// Returns the vote that was saved last.
    pub fn vote(&self) -> Option<Vote> {
        self.shared.state.lock().carried.vote
    }

    /// Returns the last purged entry and the last entry. They are equal if no other entry is left.
    pub fn ends(&self) -> (Option<LogId>, Option<LogId>) {
        let state = self.shared.state.lock();
        (state.carried.purged, state.carried.last)
    }

    /// Returns the range of log indexes that can be read.
    pub(crate) fn readable(&self) -> Range<u64> {
        self.shared.state.lock().readable()
    }

    /// Returns the id of an entry, if the log has it. Reads no file.
    pub(crate) fn log_id(&self, index: u64) -> Option<LogId> {
        self.shared.state.lock().log_id(index)
    }

    /// Returns the last entry of each term, from entry `first` to entry `last`. Reads no file.
    pub(crate) fn term_ends(&self, first: u64, last: u64) -> Vec<LogId> {
        self.shared.state.lock().term_ends(first, last)
    }

    /// Returns the entries of a range in pieces. Each piece is read on the caller's thread.
    pub(crate) fn pieces_blocking(&self, range: Range<u64>) -> LogPieces {
        LogPieces {
            read: DiskRead {
                shared: Arc::clone(&self.shared),
                scanner: None,
                wanted: range,
                budget: Budget::of_one_read(),
            },
        }
    }

    async fn read(&mut self, wanted: Range<u64>, budget: Budget) -> Result<Vec<Entry>, StorageError> {
        let in_memory = {
            let state = self.shared.state.lock();
            let readable = state.readable();
            let wanted = wanted.start.max(readable.start)..wanted.end.min(readable.end);
            (wanted.start >= state.tail_start()).then(|| {
                let (mut budget, mut entries) = (budget, Vec::new());
                state.read_tail(wanted.start, wanted.end, &mut budget, &mut entries);
                entries
            })
        };
        if let Some(entries) = in_memory {
            return Ok(entries);
        }
        let mut read = DiskRead {
            shared: Arc::clone(&self.shared),
            scanner: self.scanner.take(),
            wanted,
            budget,
        };
        let entries = match self.host {
            Host::Task => {
                let entries = read.run();
                self.scanner = read.scanner;
                entries
            }
            Host::Thread => {
                let job = tokio::task::spawn_blocking(move || (read.run(), read.scanner));
                let (entries, scanner) = job.await.map_err(|_| StorageError::Closed)?;
                self.scanner = scanner;
                entries
            }
        };
        if matches!(entries, Err(StorageError::Corrupt { .. })) {
            self.shared.has_damage.store(true, Ordering::Release);
        }
        entries
    }
}

pub(super) fn bounds(range: impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

/// A read that begins before the entries in memory.
struct DiskRead {
    shared: Arc<Shared>,
    scanner: Option<Scanner>,
    wanted: Range<u64>,
    budget: Budget,
}

/// Consecutive pieces of the log, each of limited size. Blocks.
pub(crate) struct LogPieces {
    read: DiskRead,
}

impl Iterator for LogPieces {
    type Item = Result<Vec<Entry>, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read.budget = Budget::of_one_read();
        let piece = self.read.run();
        match &piece {
            Ok(entries) => self.read.wanted.start = entries.last()?.log_id.index.saturating_add(1),
            Err(_) => self.read.wanted.start = self.read.wanted.end,
        }
        Some(piece)
    }
}

/// Entries from one stored position up to the next, or up to the entries in memory.
struct Stretch {
    position: Position,
    /// The log indexes to return.
    wanted: Range<u64>,
}

impl DiskRead {
    fn run(&mut self) -> Result<Vec<Entry>, StorageError> {
        let entries = self.read_stretches();
        self.scanner.take_if(|scanner| scanner.is_enlarged());
        entries
    }

    fn read_stretches(&mut self) -> Result<Vec<Entry>, StorageError> {
        let mut entries = Vec::new();
        let mut next = self.wanted.start;
        loop {
            let stretch = {
                let state = self.shared.state.lock();
                let readable = state.readable();
                next = next.max(readable.start);
                let end = self.wanted.end.min(readable.end);
                let tail_start = state.tail_start();
                if next >= tail_start || next >= end {
                    state.read_tail(next, end, &mut self.budget, &mut entries);
                    return Ok(entries);
                }
                let (position, until) = state.locate(next).ok_or_else(|| lost(next))?;
                let until = until.unwrap_or(tail_start).min(tail_start).min(end);
                Stretch {
                    position,
                    wanted: next..until,
                }
            };
            let end = stretch.wanted.end;
            if !self.read_stretch(stretch, &mut entries)? || self.budget.is_used_up() {
                return Ok(entries);
            }
            next = end;
        }
    }

    /// Moves the scanner to a segment. It keeps its window if it is already there. Returns `None` if the segment was
    /// purged during the read, in which case the reader does not need it.
    fn enter(&mut self, number: u64) -> Option<Segment> {
        let kept = self.shared.state.lock().segments.get(&number).cloned()?;
        match &mut self.scanner {
            Some(scanner) if scanner.segment.number == number => scanner.limit = kept.written,
            _ => self.scanner = Some(Scanner::new(kept.segment.clone(), kept.written)),
        }
        Some(kept.segment)
    }

    /// Reads a stretch. Returns `false` if the budget is used up before its end.
    fn read_stretch(&mut self, stretch: Stretch, entries: &mut Vec<Entry>) -> Result<bool, StorageError> {
        let Stretch { position, wanted } = stretch;
        let (mut number, mut offset, mut frame_end) = (position.segment, position.offset, position.frame_end);
        let mut next = wanted.start;
        loop {
            let segment = self.enter(number).ok_or_else(|| lost(next))?;
            let Some(scanner) = &mut self.scanner else {
                return Err(lost(next));
            };
            // The records of one frame.
            while offset + RECORD_HEADER_BYTES as u64 <= frame_end {
                let left = usize::try_from(frame_end - offset).unwrap_or(usize::MAX);
                let bytes = record_bytes(scanner, offset, left)?;
                let skipped = RawRecord::unchecked(bytes).map_err(|what| segment.corrupt(offset, what))?;
                if skipped.entry_index() == Some(next) {
                    if !self.budget.take(skipped.bytes) {
                        return Ok(false);
                    }
                    let record = RawRecord::check(bytes, segment.seed, offset);
                    let entry = entry(
                        record.map_err(|what| segment.corrupt(offset, what))?,
                        &segment,
                        offset,
                    )?;
                    entries.push(entry);
                    next += 1;
                    if next >= wanted.end {
                        return Ok(true);
                    }
                }
                offset += skipped.bytes as u64;
            }
            // The next frame, in this segment or the next one.
            offset = frame_end;
            match scanner.frame_header(offset)? {
                Ok(header) => {
                    offset += FRAME_HEADER_BYTES as u64;
                    frame_end = offset + u64::from(header.payload_bytes);
                }
                Err(_) if number < self.newest_segment() => {
                    (number, offset, frame_end) = (number + 1, HEADER_BYTES, HEADER_BYTES);
                }
                Err(what) => return Err(segment.corrupt(offset, what)),
            }
        }
    }

    fn newest_segment(&self) -> u64 {
        self.shared
            .state
            .lock()
            .segments
            .last_key_value()
            .map_or(0, |(number, _)| *number)
    }
}

/// Returns the bytes of the record at `offset`, which may use at most the `left` bytes that remain in its frame.
fn record_bytes(scanner: &mut Scanner, offset: u64, left: usize) -> Result<&[u8], StorageError> {
    let head = scanner.bytes(offset, RECORD_HEADER_BYTES)?;
    let len = head.first_chunk().map_or(0, |len| u32::from_le_bytes(*len));
    let len = usize::try_from(len)
        .unwrap_or(usize::MAX)
        .saturating_add(RECORD_HEADER_BYTES);
    scanner.bytes(offset, len.min(left))
}

fn entry(record: RawRecord<'_>, segment: &Segment, offset: u64) -> Result<Entry, StorageError> {
    match record.decode() {
        Ok(Record::Entry(entry)) => Ok(entry),
        Ok(_) => Err(segment.corrupt(offset, "the record is not an entry")),
        Err(Unreadable::Version(found)) => Err(StorageError::Version {
            file: segment.path.clone(),
            found: u32::from(found),
            supported: u32::from(super::record::RECORD_VERSION),
        }),
        Err(Unreadable::Malformed(what)) => Err(segment.corrupt(offset, what)),
    }
}

fn lost(index: u64) -> StorageError {
    StorageError::Misuse {
        what: format!("entry {index} is not in the log"),
    }
}
