//! Reads the log when it is opened. Intact records are replayed, a torn tail is cut off, and any other defect is an
//! error (I18).
//!
//! How a torn tail is distinguished from damage: in each round, the writer writes its queue as one or more frames,
//! then syncs, then acknowledges. Frames are numbered. The field `durable` of each frame names the last frame that
//! was synced when it was written. Let frame `k` be the first that is not intact.
//!
//! - If any frame header has `durable >= k`, frame `k` had been synced. A crash does not undo that, so this is
//!   damage. Nothing is changed, and the node must be restored.
//! - Otherwise `k` may never have been synced. Syncs happen in order, so nothing after `k` was synced either, and
//!   nothing from `k` on was acknowledged. The log is cut before `k`. This holds in whatever order the disk wrote the
//!   sectors.
//!
//! The last synced frame also needs such a proof if no write follows. When no request arrives for some milliseconds, the
//! writer therefore adds an empty frame, the *seal*, and syncs it when the log is closed.
//!
//! One case remains: the power fails before the seal or any later frame reaches the disk, and at the same time the
//! synced frame is damaged. It is then treated as torn. This log cannot detect that, but the other replicas have the
//! data.
//!
//! A segment is used only after the previous one ended with a synced `End` record. A frame in a later segment is
//! therefore a proof for all earlier segments, and a missing segment is detected.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use super::LogOptions;
use super::handover::Handover;
use super::record::{Carried, FRAME_HEADER_BYTES, RawRecord, Record, Unreadable, entry_bytes};
use super::scan::{Frame, Scanner};
use super::segment::{self, HEADER_BYTES, Segment};
use super::state::{Kept, Mark, Position, Sparseness, State};
use crate::limits;
use crate::mutants::mutant;
use crate::ports::Disk;
use crate::storage::small_file::{TEMPORARY, sync_directory};
use crate::storage_error::StorageError;

/// A log that was read and can be continued.
#[derive(Debug)]
pub(super) struct Recovered {
    pub(super) state: State,
    /// The segment to continue in, and the offset.
    pub(super) segment: Segment,
    pub(super) offset: u64,
    /// The number of the last frame.
    pub(super) sequence: u64,
    /// The segment after it, if it already exists.
    pub(super) ready: Option<Segment>,
    /// The frames without proof that they were synced.
    unvouched: VecDeque<Place>,
    /// The end of the remains of torn frames.
    pub(super) torn: Option<u64>,
}

/// The position of a frame.
#[derive(Clone, Copy, Debug)]
struct Place {
    sequence: u64,
    segment: u64,
    start: u64,
    end: u64,
}

/// Reads the log in `directory`. It changes nothing except that it creates the first segment of a new log. [`repair`]
/// does the rest.
pub(super) fn recover(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    options: &LogOptions,
) -> Result<Recovered, StorageError> {
    recover_with(disk, directory, options, Handover::new(None, None))
}

/// Does the same as [`recover`], and shows each record to `handover`.
pub(super) fn recover_with(
    disk: &Arc<dyn Disk>,
    directory: &Path,
    options: &LogOptions,
    mut handover: Handover<'_>,
) -> Result<Recovered, StorageError> {
    let names = disk
        .list(directory)
        .map_err(|e| StorageError::io("list", directory, 0, e))?;
    let numbers: Vec<u64> = names.iter().filter_map(|name| segment::number(name)).collect();
    let Some(first) = numbers.first().copied() else {
        if options.expect_existing {
            let path = segment::path(directory, 1);
            return Err(StorageError::corrupt(
                &path,
                0,
                "the log is missing, but the node belongs to a cluster",
            ));
        }
        let (store_id, bytes) = (options.store_id, options.segment_bytes);
        let segment = segment::create(&**disk, directory, store_id, 1, bytes, &mut |_| Ok(bytes))?;
        return Ok(Replay::new(options).ended_at(segment, HEADER_BYTES));
    };
    let mut segments = Vec::new();
    for (expected, number) in (first..).zip(numbers) {
        if number != expected {
            return Err(missing(directory, expected));
        }
        segments.push(segment::open(&**disk, directory, options.store_id, number)?);
    }
    let recovered = replay(directory, options, &segments, &mut handover)?;
    handover.end();
    Ok(recovered)
}

fn missing(directory: &Path, number: u64) -> StorageError {
    StorageError::corrupt(&segment::path(directory, number), 0, "the segment is missing")
}

fn replay(
    directory: &Path,
    options: &LogOptions,
    segments: &[Segment],
    handover: &mut Handover<'_>,
) -> Result<Recovered, StorageError> {
    let mut replay = Replay::new(options);
    for (at, segment) in segments.iter().enumerate() {
        let mut scanner = Scanner::new(segment.clone(), segment.bytes);
        let mut offset = HEADER_BYTES;
        replay.enter(segment);
        let what = loop {
            let frame = scanner.frame(offset)?;
            match frame.and_then(|frame| replay.check_sequence(&frame).map(|()| frame)) {
                Ok(frame) => {
                    replay.frame(segment, offset, &frame, handover)?;
                    offset = frame.end;
                }
                Err(what) => break what,
            }
            if replay.segment_ended {
                break "the log continues in the next segment";
            }
        };
        if !replay.segment_ended {
            let later = segments.get(at + 1..).unwrap_or_default();
            return replay.finish(options, scanner, offset, what, later);
        }
    }
    Err(missing(
        directory,
        segments.last().map_or(1, |segment| segment.number + 1),
    ))
}

/// The state of the log as far as it was read.
struct Replay {
    state: State,
    sequence: Option<u64>,
    /// Frames up to this number are known to have been synced.
    vouched: u64,
    /// The later frames.
    unvouched: VecDeque<Place>,
    /// Entries up to this index were in segments that have been deleted.
    gone: Option<u64>,
    segment_ended: bool,
    sparseness: Sparseness,
}

impl Replay {
    fn new(options: &LogOptions) -> Self {
        Self {
            state: State::new(options.tail_bytes),
            sequence: None,
            vouched: 0,
            unvouched: VecDeque::new(),
            gone: None,
            segment_ended: false,
            sparseness: Sparseness::default(),
        }
    }

    fn enter(&mut self, segment: &Segment) {
        self.segment_ended = false;
        let kept = Kept::new(segment.clone(), segment.bytes);
        self.state.segments.insert(segment.number, kept);
    }

    fn check_sequence(&self, frame: &Frame<'_>) -> Result<(), &'static str> {
        let sequence = frame.header.sequence;
        match self.sequence {
            _ if sequence > limits::NUMBER_MAX => Err("the number of a frame is over the limit"),
            Some(last) if sequence != last + 1 => Err("a frame is out of order"),
            _ if frame.header.durable >= sequence => Err("a frame marks itself as synced"),
            _ => Ok(()),
        }
    }

    fn frame(
        &mut self,
        segment: &Segment,
        start: u64,
        frame: &Frame<'_>,
        handover: &mut Handover<'_>,
    ) -> Result<(), StorageError> {
        let first = self.sequence.is_none();
        self.sequence = Some(frame.header.sequence);
        self.vouched = self.vouched.max(frame.header.durable);
        let (sequence, segment_number) = (frame.header.sequence, segment.number);
        self.unvouched.push_back(Place {
            sequence,
            segment: segment_number,
            start,
            end: frame.end,
        });
        while self
            .unvouched
            .pop_front_if(|place| place.sequence <= self.vouched)
            .is_some()
        {}
        let mut marks = Vec::new();
        for (n, (offset, record)) in frame.records().enumerate() {
            let leads = start == HEADER_BYTES && n == 0;
            let decoded = decode(segment, offset, &record)?;
            if leads != matches!(decoded, Record::Carried(_)) {
                return Err(segment.corrupt(offset, "the carried state is not the segment's first record"));
            }
            let position = Position {
                first_index: 0,
                segment: segment.number,
                offset,
                frame_end: frame.end,
            };
            handover.note(&decoded);
            self.record(segment, position, decoded, first, &mut marks)?;
        }
        self.state.note_written(0, marks);
        Ok(())
    }

    fn record(
        &mut self,
        segment: &Segment,
        at: Position,
        record: Record,
        first: bool,
        marks: &mut Vec<Mark>,
    ) -> Result<(), StorageError> {
        match record {
            Record::Entry(entry) => {
                let index = entry.log_id.index;
                if self.sparseness.wants(at.segment, at.offset) {
                    marks.push(Mark::Position(Position {
                        first_index: index,
                        ..at
                    }));
                }
                if let Some(kept) = self.state.segments.get_mut(&at.segment) {
                    kept.last_index = kept.last_index.max(Some(index));
                }
                let bytes = entry_bytes(&entry);
                self.state.push(entry, bytes, 0).map_err(|expected| {
                    segment.corrupt(
                        at.offset,
                        format!("entry {index} is where entry {expected} should be"),
                    )
                })?;
            }
            Record::Vote(vote) => self.state.carried.vote = Some(vote),
            Record::Committed(committed) => self.state.carried.committed = committed,
            Record::Truncate(last) => {
                self.state.truncate_after(last);
                self.gone = self.gone.min(self.state.carried.last.map(|last| last.index));
                self.sparseness.force();
                marks.push(Mark::Truncate(last.map(|last| last.index)));
            }
            Record::Purge(upto) => {
                self.state.purge(upto);
                self.sparseness.force();
            }
            Record::Carried(carried) if first => self.start(segment, at.offset, carried)?,
            Record::Carried(carried) if carried == self.state.carried => {}
            Record::Carried(_) => {
                return Err(segment.corrupt(at.offset, "the segment does not continue the previous one"));
            }
            Record::End => self.segment_ended = true,
        }
        Ok(())
    }

    fn start(&mut self, segment: &Segment, offset: u64, carried: Carried) -> Result<(), StorageError> {
        if segment.number == 1 && carried != Carried::default() {
            return Err(segment.corrupt(offset, "the first segment continues an earlier one"));
        }
        self.gone = carried.last.map(|last| last.index);
        self.state.start(carried);
        Ok(())
    }

    /// Decides what the bytes at `offset` are, where no intact frame begins.
    fn finish(
        self,
        options: &LogOptions,
        mut scanner: Scanner,
        offset: u64,
        what: &str,
        later: &[Segment],
    ) -> Result<Recovered, StorageError> {
        let segment = scanner.segment.clone();
        let sequence = self.sequence.map_or(1, |last| last + 1);
        if self.sequence.is_none() && (segment.number > 1 || options.expect_existing) {
            return Err(segment.corrupt(
                offset,
                format!("the first segment's first frame is not intact: {what}"),
            ));
        }
        // I18: only the whole rest of the segment proves that no acknowledged frame follows a gap of zeros.
        let torn = scanner.last_nonzero(offset)?;
        let voucher = scanner.vouches(offset..torn.unwrap_or(offset), sequence)?;
        if let Some(voucher) = voucher.filter(|_| !mutant!("damage-counts-as-torn-tail")) {
            let what =
                format!("{what}, in frame {sequence}; the frame at byte {voucher} says that it was synced");
            return Err(segment.corrupt(offset, what));
        }
        for segment_later in later {
            if Scanner::new(segment_later.clone(), HEADER_BYTES + FRAME_HEADER_BYTES as u64)
                .frame_header(HEADER_BYTES)?
                .is_ok()
            {
                let what = format!(
                    "{what}, in frame {sequence}, but segment {} has data",
                    segment_later.number
                );
                return Err(segment.corrupt(offset, what));
            }
        }
        if let Some(extra) = later.get(1) {
            return Err(extra.corrupt(0, "the segment is not expected after the end of the log"));
        }
        let purged = self.state.carried.purged.map(|purged| purged.index);
        if self.gone > purged {
            return Err(segment.corrupt(offset, "segments with entries that were not purged are missing"));
        }
        let ready = later.first().cloned();
        Ok(Recovered {
            torn,
            ready,
            ..self.ended_at(segment, offset)
        })
    }

    fn ended_at(mut self, segment: Segment, offset: u64) -> Recovered {
        self.enter_if_new(&segment);
        if let Some(kept) = self.state.segments.get_mut(&segment.number) {
            kept.written = offset;
        }
        let sequence = self.sequence.unwrap_or_default();
        let Self { state, unvouched, .. } = self;
        Recovered {
            state,
            segment,
            offset,
            sequence,
            ready: None,
            unvouched,
            torn: None,
        }
    }

    fn enter_if_new(&mut self, segment: &Segment) {
        if !self.state.segments.contains_key(&segment.number) {
            self.enter(segment);
        }
    }
}

pub(super) fn decode(segment: &Segment, offset: u64, record: &RawRecord<'_>) -> Result<Record, StorageError> {
    record.decode().map_err(|error| match error {
        Unreadable::Version(found) => StorageError::Version {
            file: segment.path.clone(),
            found: u32::from(found),
            supported: u32::from(super::record::RECORD_VERSION),
        },
        Unreadable::Malformed(what) => segment.corrupt(offset, what),
    })
}

/// Makes the log found by [`recover`] durable, and everything else unreadable.
///
/// Torn frames are overwritten with zeros before anything is written after them. Otherwise an intact frame among them
/// could be accepted once the log has grown to its position. Frames without proof of a sync are written again: after
/// a failed sync, the page cache can show bytes that are not on disk and that it will not write again by itself.
pub(super) fn repair(disk: &dyn Disk, directory: &Path, recovered: &Recovered) -> Result<(), StorageError> {
    let names = disk
        .list(directory)
        .map_err(|e| StorageError::io("list", directory, 0, e))?;
    for name in names.iter().filter(|name| name.ends_with(TEMPORARY)) {
        let path = directory.join(name);
        disk.remove(&path)
            .map_err(|e| StorageError::io("remove", &path, 0, e))?;
    }
    // The last process may have ended before it synced the name of its newest segment.
    sync_directory(disk, directory)?;
    let segment = &recovered.segment;
    if let Some(end) = recovered.torn {
        tracing::warn!(
            file = %segment.path.display(), from = recovered.offset, to = end,
            "removed the torn tail of the log: its writes were never acknowledged"
        );
        rewrite(segment, recovered.offset, end, |_, bytes| {
            bytes.fill(0);
            Ok(())
        })?;
    }
    for place in &recovered.unvouched {
        // The segment still exists, because nothing was purged since.
        let Some(Kept { segment, .. }) = recovered.state.segments.get(&place.segment) else {
            continue;
        };
        rewrite(segment, place.start, place.end, |offset, bytes| {
            match segment.file.read_at(bytes, offset) {
                Ok(read) if read == bytes.len() => Ok(()),
                Ok(_) => Err(segment.corrupt(offset, "the file ends too early")),
                Err(error) => Err(segment.io("read", offset)(error)),
            }
        })?;
        if place.segment != recovered.segment.number {
            segment.file.sync_data().map_err(segment.io("sync", place.end))?;
        }
    }
    segment
        .file
        .sync_data()
        .map_err(segment.io("sync", recovered.offset))
}

fn rewrite(
    segment: &Segment,
    from: u64,
    to: u64,
    mut content: impl FnMut(u64, &mut [u8]) -> Result<(), StorageError>,
) -> Result<(), StorageError> {
    let mut offset = from;
    while offset < to {
        let len = usize::try_from(to - offset)
            .unwrap_or(usize::MAX)
            .min(limits::LOG_READ_BYTES);
        let mut bytes = vec![0; len];
        content(offset, &mut bytes)?;
        segment
            .file
            .write_all_at(&bytes, offset)
            .map_err(segment.io("write", offset))?;
        offset += len as u64;
    }
    Ok(())
}
