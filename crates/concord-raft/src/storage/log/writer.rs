//! The only writer of the log. It writes the queue as frames, syncs once, and acknowledges in order.
//!
//! ```text
//!   queue ──> put: frames in a buffer ──> write ──> sync ──> done(Ok) for each request
//!                                                     │
//!                  any failure: the log is poisoned ──┴───> done(Err), now and for good (I12)
//! ```
//!
//! If the segment has left its directory, the answers wait until it is back.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::preallocator::Preallocator;
use super::record::{self, Carried, FRAME_HEADER_BYTES, FrameHeader, RECORD_HEADER_BYTES, Record};
use super::recover::Recovered;
use super::segment::{END_BYTES, HEADER_BYTES, Segment};
use super::state::{Kept, Mark, Position, Shared, Sparseness};
use crate::limits;
use crate::mutants::mutant;
use crate::storage_error::StorageError;
use crate::types::{Entry, LogId, Vote};

/// Called once with the result of a request: whether it is durable.
pub(super) type Done = Box<dyn FnOnce(Result<(), io::Error>) + Send>;

/// A request to the writer. Requests are handled in order.
pub(super) enum Request {
    /// Durable before `done` is called.
    Append {
        entries: Vec<Entry>,
        ticket: u64,
        done: Done,
    },
    /// Durable before `done` is called.
    Vote { vote: Vote, done: Done },
    /// The commit index has changed while the writer rested. Not synced: it saves time after a restart, and correctness
    /// does not depend on it.
    Committed,
    /// Durable before the next append.
    Truncate { last: Option<LogId>, ticket: u64 },
    /// Durable before a segment is deleted.
    Purge { upto: LogId, ticket: u64 },
    /// Continues in the next segment, if this is the current one. `done` is dropped afterwards.
    EndSegment { number: u64, done: oneshot::Sender<()> },
    /// Takes the next step to replace the current and the next segment, if they are far larger than new ones.
    Shrink,
}

/// The space for any record except an entry, including its header.
const SMALL_RECORD_BYTES: usize = RECORD_HEADER_BYTES + 96;
/// The buffer is written, without a sync, when it reaches this size.
const BUFFER_BYTES: usize = 2 * limits::LOG_FRAME_BYTES;
/// A sync up to this time is short. With longer ones, switches between threads are a small part of a write.
const SHORT_SYNC: Duration = Duration::from_millis(1);
/// How many syncs in a row must have been short, before the next one is expected to be.
const SHORT_SYNCS_IN_A_ROW: u8 = 4;

/// The frame that is being built.
#[derive(Clone, Copy, Debug)]
struct OpenFrame {
    /// The start of the frame in the buffer.
    start: usize,
    records: u32,
    /// The first mark that still lacks the end of this frame.
    marks: usize,
}

/// Owns the segment that is being written.
pub(super) struct Writer {
    shared: Arc<Shared>,
    preallocator: Preallocator,
    segment: Segment,
    /// The offset at which the buffer will be written.
    offset: u64,
    buffer: Vec<u8>,
    frame: Option<OpenFrame>,
    /// The number of the last completed frame.
    sequence: u64,
    /// The number of the last synced frame.
    durable: u64,
    /// The last frame for which a written frame proves that it was synced.
    vouched: u64,
    carried: Carried,
    sparseness: Sparseness,
    marks: Vec<Mark>,
    ticket: u64,
    /// The highest log index written to the segment since it was opened.
    segment_last_index: Option<u64>,
    /// How many of the last syncs were short.
    short_syncs: u8,
    /// The requests that are stored, but not answered. Between two rounds, there are some only after the loss of the segment.
    unanswered: Vec<Done>,
}

impl Writer {
    /// Continues a recovered log, which is completely durable.
    pub(super) fn start(
        recovered: Recovered,
        shared: Arc<Shared>,
        preallocator: Preallocator,
    ) -> Result<Self, StorageError> {
        let Recovered {
            segment,
            offset,
            sequence,
            ..
        } = recovered;
        let carried = shared.state.lock().carried.clone();
        let mut writer = Self {
            shared,
            preallocator,
            segment,
            offset,
            buffer: Vec::new(),
            frame: None,
            sequence,
            durable: sequence,
            vouched: 0,
            carried,
            sparseness: Sparseness::default(),
            marks: Vec::new(),
            ticket: 0,
            segment_last_index: None,
            short_syncs: 0,
            unanswered: Vec::new(),
        };
        writer.preallocator.prepare(&writer.segment, 0);
        if writer.offset == HEADER_BYTES {
            writer.put_small(&Record::Carried(writer.carried.clone()))?;
            writer.write()?;
            writer.sync()?;
        }
        writer.put_seal()?;
        // The last process may have ended between a purge and the removal of its segments.
        writer.remove_purged();
        Ok(writer)
    }

    /// Returns whether a small entry would be stored soon. It must not wait for the next segment, or for a lost one (I12).
    pub(super) fn expects_short_write(&self) -> bool {
        self.short_syncs >= SHORT_SYNCS_IN_A_ROW
            && self.has_room(limits::LONE_WRITE_BYTES_MAX + 2 * SMALL_RECORD_BYTES)
            && self.shared.loss().is_none()
    }

    /// Returns whether a round would get the segments that it needs. A writer in a task cannot wait for them during the round.
    pub(super) fn has_space_for(&self, requests: &[Request]) -> bool {
        let entries = requests.iter().flat_map(|request| match request {
            Request::Append { entries, .. } => entries.as_slice(),
            Request::Vote { .. }
            | Request::Committed
            | Request::Truncate { .. }
            | Request::Purge { .. }
            | Request::EndSegment { .. }
            | Request::Shrink => &[],
        });
        let entries_bytes: usize = entries
            .map(|entry| record::entry_bytes(entry) + FRAME_HEADER_BYTES)
            .sum();
        let bytes = entries_bytes + (requests.len() + 1) * SMALL_RECORD_BYTES;
        self.has_room(bytes) || self.preallocator.has_space_for(self.segment.number + 1, bytes)
    }

    /// Tries again to create the next segment, if the disk had no space for it.
    pub(super) fn retry_segment(&mut self) {
        self.preallocator.tick();
    }

    /// Handles one round: stores all requests and answers them in order.
    pub(super) fn drain(&mut self, requests: &mut Vec<Request>) {
        self.shared.note_busy(true);
        let durable_before = self.durable;
        let stored = self.shared.check().and_then(|()| {
            let stored = self.store(requests);
            stored.inspect_err(|error| self.shared.fail(error.clone()))
        });
        if self.durable != durable_before {
            self.shared.note_synced();
        }
        for request in requests.drain(..) {
            match request {
                Request::Append { done, .. } | Request::Vote { done, .. } => self.unanswered.push(done),
                Request::EndSegment { done, .. } => drop(done),
                Request::Committed | Request::Truncate { .. } | Request::Purge { .. } | Request::Shrink => {}
            }
        }
        // I12: an open file accepts writes after its name is gone, but the next start does not find them.
        let is_lost = stored.is_ok() && self.owes_answers() && self.shared.has_lost(&self.segment);
        self.shared.note_busy(false);
        if !is_lost {
            for done in self.unanswered.drain(..) {
                done(stored.clone().map_err(io::Error::from));
            }
        }
        self.preallocator.tick();
    }

    /// Returns whether requests wait for the return of the segment. The next round answers them, if it is back.
    pub(super) fn owes_answers(&self) -> bool {
        !self.unanswered.is_empty()
    }

    fn store(&mut self, requests: &[Request]) -> Result<(), StorageError> {
        let (mut sync, mut frees, mut appended) = (false, false, 0_usize);
        for request in requests {
            match request {
                Request::Append { entries, ticket, .. } => {
                    for entry in entries {
                        self.put_entry(entry)?;
                    }
                    appended += entries.len();
                    self.ticket = *ticket;
                    sync |= !mutant!("log-acknowledges-before-sync");
                }
                Request::Vote { vote, .. } => {
                    self.put_small(&Record::Vote(*vote))?;
                    self.carried.vote = Some(*vote);
                    sync |= !mutant!("vote-is-not-synced");
                }
                Request::Committed => {}
                Request::Truncate { last, ticket } => {
                    if !mutant!("truncation-is-not-written") {
                        self.put_small(&Record::Truncate(*last))?;
                    }
                    self.carried.truncate_after(*last);
                    self.marks.push(Mark::Truncate(last.map(|last| last.index)));
                    self.sparseness.force();
                    self.ticket = *ticket;
                }
                Request::Purge { upto, ticket } => {
                    self.put_small(&Record::Purge(*upto))?;
                    self.carried.purge(*upto);
                    self.sparseness.force();
                    self.ticket = *ticket;
                    frees = true;
                }
                Request::EndSegment { number, .. } => {
                    if *number == self.segment.number {
                        self.rotate(0)?;
                    }
                }
                Request::Shrink => frees |= self.shrink()?,
            }
        }
        self.put_committed(false)?;
        self.write()?;
        self.publish();
        if sync || frees {
            self.sync()?;
        }
        if appended > 0 {
            self.shared.stats.entries_a_sync.record(appended as u64);
        }
        if frees {
            self.remove_purged();
        }
        Ok(())
    }

    /// Removes the segments whose entries are all purged. The purge and the start of the current segment are durable.
    fn remove_purged(&mut self) {
        if let Some(purged) = self.carried.purged {
            let gone = self.shared.state.lock().take_purged_segments(purged.index);
            self.preallocator.remove(gone);
        }
    }

    /// Ends a large segment early, if a small one is ready. Returns whether it has. It never waits for disk space.
    fn shrink(&mut self) -> Result<bool, StorageError> {
        let ends = self.preallocator.shrink(&self.segment) && self.shared.is_large(self.segment.bytes);
        if ends {
            self.rotate(0)?;
        }
        Ok(ends)
    }

    /// Writes what no caller waits for, when no request has arrived for a while: the commit index, and a proof that the
    /// last frame was synced, see `recover.rs`.
    pub(super) fn rest(&mut self) {
        if self.shared.check().is_err() {
            return;
        }
        // Requests may arrive meanwhile, and wait for this write if the disk stalls.
        self.shared.note_busy(true);
        let recorded = self.put_committed(true).and_then(|()| self.write());
        let sealed = recorded.and_then(|()| {
            if self.vouched < self.durable {
                self.put_seal()
            } else {
                Ok(())
            }
        });
        self.shared.note_busy(false);
        match sealed {
            Ok(()) => self.publish(),
            Err(error) => self.shared.fail(error),
        }
    }

    fn put_committed(&mut self, is_resting: bool) -> Result<(), StorageError> {
        let unrecorded = self.shared.state.lock().take_unrecorded(self.ticket, is_resting);
        if let Some(committed) = unrecorded
            && committed != self.carried.committed
        {
            self.put_small(&Record::Committed(committed))?;
            self.carried.committed = committed;
        }
        Ok(())
    }

    fn put_seal(&mut self) -> Result<(), StorageError> {
        // A segment without room for the seal is about to end, and its end is a proof too.
        if self.has_room(0) {
            self.open_frame();
            self.write()?;
        }
        Ok(())
    }

    /// Closes the log properly: the seal is durable as well.
    pub(super) fn finish(mut self) {
        self.rest();
        if self.shared.check().is_ok() {
            let synced = self.sync();
            if let Err(error) = synced {
                self.shared.fail(error);
            }
        }
        for done in self.unanswered {
            done(Err(StorageError::Closed.into()));
        }
    }

    fn put_entry(&mut self, entry: &Entry) -> Result<(), StorageError> {
        let bytes = record::entry_bytes(entry);
        let offset = self.make_room(bytes)?;
        if bytes >= limits::LOG_FRAME_BYTES {
            // Otherwise the few bytes after the entry would double the buffer.
            self.buffer.reserve_exact(bytes + 4 * SMALL_RECORD_BYTES);
        }
        record::put_entry_record(&mut self.buffer, self.segment.seed, offset, entry);
        let index = entry.log_id.index;
        if self.sparseness.wants(self.segment.number, offset) {
            let segment = self.segment.number;
            // The frame's end is filled in when the frame is complete.
            self.marks.push(Mark::Position(Position {
                first_index: index,
                segment,
                offset,
                frame_end: 0,
            }));
        }
        self.carried.last = Some(entry.log_id);
        self.segment_last_index = self.segment_last_index.max(Some(index));
        self.end_record()
    }

    fn put_small(&mut self, record: &Record) -> Result<(), StorageError> {
        let offset = self.make_room(SMALL_RECORD_BYTES)?;
        record::put_record(&mut self.buffer, self.segment.seed, offset, record);
        self.end_record()
    }

    /// Allows readers to read the written bytes from disk.
    fn publish(&mut self) {
        let mut state = self.shared.state.lock();
        if let Some(kept) = state.segments.get_mut(&self.segment.number) {
            kept.last_index = kept.last_index.max(self.segment_last_index);
            kept.written = self.offset;
        }
        state.note_written(self.ticket, self.marks.drain(..));
    }

    /// Ensures that a record of up to `bytes` fits into the segment and an open frame. Returns its offset.
    fn make_room(&mut self, bytes: usize) -> Result<u64, StorageError> {
        if !self.has_room(bytes) {
            self.rotate(bytes)?;
        }
        debug_assert!(
            self.has_room(bytes),
            "a segment is made for what is to go into it"
        );
        if self.frame.is_none() {
            self.open_frame();
        }
        Ok(self.offset + self.buffer.len() as u64)
    }

    fn has_room(&self, bytes: usize) -> bool {
        let header = if self.frame.is_some() {
            0
        } else {
            FRAME_HEADER_BYTES
        };
        let needed = self.buffer.len() + header + bytes + record::ALIGNMENT;
        self.offset + needed as u64 <= self.segment.limit()
    }

    fn open_frame(&mut self) {
        let (start, marks) = (self.buffer.len(), self.marks.len());
        self.frame = Some(OpenFrame {
            start,
            records: 0,
            marks,
        });
        self.buffer.extend_from_slice(&[0; FRAME_HEADER_BYTES]);
    }

    fn end_record(&mut self) -> Result<(), StorageError> {
        let Some(frame) = &mut self.frame else {
            return Ok(());
        };
        frame.records += 1;
        if self.buffer.len() - frame.start >= limits::LOG_FRAME_BYTES {
            self.close_frame();
        }
        if self.buffer.len() >= BUFFER_BYTES {
            self.write()
        } else {
            Ok(())
        }
    }

    fn close_frame(&mut self) {
        let Some(frame) = self.frame.take() else { return };
        let used = self.buffer.len() - frame.start;
        self.buffer.resize(self.buffer.len() + record::padding(used), 0);
        let payload = self.buffer.len() - frame.start - FRAME_HEADER_BYTES;
        self.sequence += 1;
        let header = FrameHeader {
            sequence: self.sequence,
            durable: self.durable,
            payload_bytes: u32::try_from(payload).expect("a frame is smaller than its segment"),
            records: frame.records,
        };
        let bytes = header.encode(self.segment.seed, self.offset + frame.start as u64);
        if let Some(place) = self.buffer.get_mut(frame.start..frame.start + FRAME_HEADER_BYTES) {
            place.copy_from_slice(&bytes);
        }
        let end = self.offset + self.buffer.len() as u64;
        for mark in self.marks.iter_mut().skip(frame.marks) {
            if let Mark::Position(position) = mark {
                position.frame_end = end;
            }
        }
    }

    /// Writes the buffer without a sync.
    fn write(&mut self) -> Result<(), StorageError> {
        self.close_frame();
        if self.buffer.is_empty() {
            return Ok(());
        }
        let written = self.segment.file.write_all_at(&self.buffer, self.offset);
        written.map_err(self.segment.io("write", self.offset))?;
        self.offset += self.buffer.len() as u64;
        self.shared.stats.written_bytes.add(self.buffer.len() as u64);
        self.buffer.clear();
        self.buffer.shrink_to(BUFFER_BYTES);
        self.vouched = self.durable;
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        let began = Instant::now();
        self.segment
            .file
            .sync_data()
            .map_err(self.segment.io("sync", self.offset))?;
        let took = began.elapsed();
        self.shared.stats.sync_micros.record_time(took);
        self.short_syncs = if took <= SHORT_SYNC {
            self.short_syncs.saturating_add(1)
        } else {
            0
        };
        self.durable = self.sequence;
        Ok(())
    }

    /// Ends the segment and starts the next one, which has room for `bytes`. The old segment, including its end, is
    /// synced before anything is written to the new one.
    fn rotate(&mut self, bytes: usize) -> Result<(), StorageError> {
        // This comes first because it can fail: a segment must not end without a successor.
        let next = self.preallocator.take(self.segment.number + 1, bytes)?;
        self.close_frame();
        debug_assert!(self.offset + self.buffer.len() as u64 + END_BYTES <= self.segment.bytes);
        self.open_frame();
        let offset = self.offset + self.buffer.len() as u64;
        record::put_record(&mut self.buffer, self.segment.seed, offset, &Record::End);
        self.end_record()?;
        self.write()?;
        self.sync()?;
        self.publish();
        let kept = Kept::new(next.clone(), HEADER_BYTES);
        self.shared.state.lock().segments.insert(next.number, kept);
        self.segment_last_index = None;
        self.segment = next;
        self.offset = HEADER_BYTES;
        self.sparseness.force();
        self.preallocator.prepare(&self.segment, bytes);
        self.put_small(&Record::Carried(self.carried.clone()))
    }
}
