//! Finds the entries that a damaged log still has.
//!
//! Recovery stops at the first damage. This scan continues at the next frame header, and checks each record of a damaged
//! frame by its own checksum. It changes nothing.

mod doubts;
mod rewrite;
mod unreadable;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use self::doubts::Doubts;
use self::unreadable::Holed;
use super::record::{self, FRAME_HEADER_BYTES, RawRecord, Record, Seed};
use super::recover::decode;
use super::scan::Scanner;
use super::segment::{self, HEADER_BYTES, Segment};
use crate::limits;
use crate::ports::{Disk, OpenMode};
use crate::storage_error::StorageError;
use crate::types::{Entry, LogId, Membership, Payload, Vote};

/// The largest frame whose records are read without its header.
const HEADLESS_BYTES_MAX: usize = 32 * limits::LOG_FRAME_BYTES;

/// The position of an intact entry.
#[derive(Clone, Copy, Debug)]
struct Place {
    log_id: LogId,
    /// The position in [`Inventory::segments`].
    segment: usize,
    offset: u64,
    bytes: usize,
    is_membership: bool,
}

/// What a log still has.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    segments: Vec<Segment>,
    entries: BTreeMap<u64, Place>,
    /// The last vote that is readable.
    pub(crate) vote: Option<Vote>,
    /// The last commit index that is readable.
    pub(crate) committed: Option<LogId>,
    /// The log index of the last entry that any readable record names.
    pub(crate) last: Option<u64>,
    /// Whether damage follows the last record that shows the end of the log. The log may then have had later entries.
    pub(crate) is_end_lost: bool,
    /// Whether the last record that was read says that the log continues in another segment.
    continues: bool,
    doubts: Doubts,
    /// Whether the disk could not read a block.
    has_holes: bool,
}

/// Returns the store id in the first intact segment header.
pub(crate) fn owner(directory: &Path, disk: &dyn Disk) -> Option<u128> {
    let mut numbers = numbers(directory, disk).ok()?.into_iter();
    numbers.find_map(|number| match segment::open(disk, directory, 0, number) {
        Ok(_) => Some(0),
        Err(StorageError::Foreign { found, .. }) => Some(found),
        Err(_) => None,
    })
}

fn numbers(directory: &Path, disk: &dyn Disk) -> Result<Vec<u64>, StorageError> {
    let failed = |error| StorageError::io("list", directory, 0, error);
    if !disk.exists(directory).map_err(failed)? {
        return Ok(Vec::new());
    }
    let names = disk.list(directory).map_err(failed)?;
    Ok(names.iter().filter_map(|name| segment::number(name)).collect())
}

impl Inventory {
    /// Reads all segments of a log.
    pub(crate) fn take(directory: &Path, store_id: u128, disk: &dyn Disk) -> Result<Self, StorageError> {
        let mut inventory = Self {
            continues: true,
            ..Self::default()
        };
        let mut is_skipped = false;
        for number in numbers(directory, disk)? {
            // The checksums of the records do not depend on the header of the segment, which may be damaged.
            let path = segment::path(directory, number);
            let failed = |error| StorageError::io("open", &path, 0, error);
            let file = disk.open(&path, OpenMode::Read).map_err(failed)?;
            let bytes = file.len().map_err(failed)?;
            let is_cut = matches!(
                segment::open(disk, directory, store_id, number),
                Err(StorageError::Corrupt { offset, .. }) if offset > 0 || bytes < HEADER_BYTES
            );
            let (file, at) = (Arc::new(Holed::new(file)), inventory.segments.len());
            let is_next = inventory
                .segments
                .last()
                .is_none_or(|last| last.number + 1 == number);
            inventory.segments.push(Segment {
                number,
                file: Arc::<Holed>::clone(&file),
                seed: Seed::new(store_id, number),
                bytes,
                path,
            });
            let tail = inventory.scan(at, is_next && !is_skipped && inventory.continues)?;
            is_skipped = tail.is_none();
            // What looks like the end of the log may be a block that the disk cannot read.
            let is_hidden = tail.is_some_and(|tail| !inventory.continues && file.has_hole(&tail));
            if is_cut || is_hidden {
                inventory.lose_end((at, bytes));
            }
            inventory.has_holes |= file.has_hole(&(0..bytes));
        }
        if inventory.continues {
            inventory.lose_end((inventory.segments.len(), 0));
        }
        Ok(inventory)
    }

    fn lose_end(&mut self, at: doubts::At) {
        self.is_end_lost = true;
        self.doubts.note_gap(at);
    }

    /// Returns whether the log shows no sign of an entry.
    pub(crate) fn is_blank(&self) -> bool {
        self.last.is_none() && !self.has_holes
    }

    /// Returns the last intact membership among the entries after one.
    pub(crate) fn membership_after(&self, after: Option<LogId>) -> Result<Option<Membership>, StorageError> {
        let first = after.map_or(0, |after| after.index.saturating_add(1));
        let last = self
            .entries
            .range(first..)
            .rfind(|(_, place)| place.is_membership);
        let entry = last.map(|(index, _)| self.entry(*index)).transpose()?.flatten();
        Ok(entry.and_then(|entry| match entry.payload {
            Payload::Membership(membership) => Some(membership),
            Payload::Blank | Payload::Normal(_) => None,
        }))
    }

    /// Returns the log indexes of the intact entries from `first` on.
    pub(crate) fn indexes(&self, first: u64) -> impl Iterator<Item = u64> {
        self.entries.range(first..).map(|(index, _)| *index)
    }

    /// Returns the id of an entry, if the entry is intact.
    pub(crate) fn log_id(&self, index: u64) -> Option<LogId> {
        self.entries.get(&index).map(|place| place.log_id)
    }

    /// Reads an entry. `None`: it is not intact.
    pub(crate) fn entry(&self, index: u64) -> Result<Option<Entry>, StorageError> {
        let place = self.entries.get(&index);
        let Some((place, segment)) = place.and_then(|place| Some((place, self.segments.get(place.segment)?)))
        else {
            return Ok(None);
        };
        let mut bytes = vec![0; place.bytes];
        let read = segment.file.read_at(&mut bytes, place.offset);
        read.map_err(segment.io("read", place.offset))?;
        let record = RawRecord::check(&bytes, segment.seed, place.offset)
            .map_err(|what| segment.corrupt(place.offset, what))?;
        let Record::Entry(entry) = decode(segment, place.offset, &record)? else {
            return Err(segment.corrupt(place.offset, "the record has changed"));
        };
        Ok(Some(entry))
    }

    /// Reads a segment. If it has frames, returns the bytes that show where they end: a damaged last frame, and the place of
    /// the next header. `follows` is whether the previous segment is there, and has its end.
    fn scan(&mut self, at: usize, follows: bool) -> Result<Option<std::ops::Range<u64>>, StorageError> {
        let Some(segment) = self.segments.get(at).cloned() else {
            return Ok(None);
        };
        let mut scanner = Scanner::new(segment.clone(), segment.bytes);
        let (mut offset, mut tail) = (HEADER_BYTES, None);
        // Whether the last frame was damaged. If no frame follows, it is a torn tail, which was never acknowledged.
        let mut is_damaged = false;
        while let Some(start) = scanner.vouches(offset..u64::MAX, 0)? {
            let Ok(header) = scanner.frame_header(start)? else {
                break;
            };
            if tail.is_none() && !follows {
                self.doubts.note_gap((at, 0));
            }
            self.is_end_lost |= is_damaged;
            if start != offset && !self.read_headless(&mut scanner, at, offset..start)? {
                self.lose_end((at, offset));
            }
            let payload = start + FRAME_HEADER_BYTES as u64;
            let len = usize::try_from(header.payload_bytes).unwrap_or(usize::MAX);
            let bytes = scanner.bytes(payload, len)?;
            is_damaged = !self.read_frame(&segment, (at, payload), header.records, bytes)?;
            offset = payload + u64::from(header.payload_bytes);
            tail = Some(if is_damaged { start } else { offset }..offset + FRAME_HEADER_BYTES as u64);
        }
        Ok(tail)
    }

    /// Notes the records of a frame whose header is damaged, if intact records fill the place up to the next frame.
    fn read_headless(
        &mut self,
        scanner: &mut Scanner,
        at: usize,
        place: std::ops::Range<u64>,
    ) -> Result<bool, StorageError> {
        let (segment, payload) = (scanner.segment.clone(), place.start + FRAME_HEADER_BYTES as u64);
        let len = place
            .end
            .checked_sub(payload)
            .and_then(|len| usize::try_from(len).ok());
        let Some(len) = len.filter(|len| *len <= HEADLESS_BYTES_MAX) else {
            return Ok(false);
        };
        let bytes = scanner.bytes(payload, len)?;
        let (mut used, mut records) = (0, 0);
        let rest = |used: usize| bytes.get(used..).unwrap_or_default();
        while let Ok(found) = RawRecord::check(rest(used), segment.seed, payload + used as u64) {
            (used, records) = (used + found.bytes, records + 1);
        }
        Ok(
            used + record::padding(used) == len
                && self.read_frame(&segment, (at, payload), records, bytes)?,
        )
    }

    /// Notes the intact records of a frame. Returns whether its last record is intact.
    fn read_frame(
        &mut self,
        segment: &Segment,
        (at, mut offset): doubts::At,
        records: u32,
        mut rest: &[u8],
    ) -> Result<bool, StorageError> {
        self.continues = false;
        let (mut is_intact, mut was_intact) = (true, true);
        for _ in 0..records {
            // If the length is damaged, the checksums of the following records do not match.
            let Ok(RawRecord { bytes, .. }) = RawRecord::unchecked(rest) else {
                self.doubts.note_gap((at, offset));
                return Ok(false);
            };
            self.is_end_lost |= !is_intact;
            let checked = RawRecord::check(rest, segment.seed, offset).ok();
            is_intact = match checked.map(|record| decode(segment, offset, &record)) {
                Some(Ok(record)) => {
                    self.doubts.note_intact(&record);
                    self.note(record, at, offset, bytes);
                    true
                }
                None if was_intact => {
                    let record = rest.get(..bytes).unwrap_or_default();
                    self.doubts.note_damaged(record, segment.seed, (at, offset));
                    false
                }
                None | Some(Err(StorageError::Corrupt { .. })) => {
                    self.doubts.note_gap((at, offset));
                    false
                }
                Some(Err(error)) => return Err(error),
            };
            was_intact &= is_intact;
            rest = rest.get(bytes..).unwrap_or_default();
            offset += bytes as u64;
        }
        Ok(is_intact)
    }

    fn note(&mut self, record: Record, segment: usize, offset: u64, bytes: usize) {
        match record {
            Record::Entry(Entry { log_id, payload }) => {
                self.end_at(Some(log_id));
                let place = Place {
                    log_id,
                    segment,
                    offset,
                    bytes,
                    is_membership: matches!(payload, Payload::Membership(_)),
                };
                self.entries.insert(log_id.index, place);
            }
            Record::Vote(vote) => self.vote = Some(vote),
            Record::Committed(committed) => {
                self.committed = committed;
                self.last = self.last.max(committed.map(|committed| committed.index));
            }
            Record::Truncate(last) => self.end_at(last),
            Record::Purge(upto) => {
                // A snapshot from the leader can replace entries that were never committed.
                if self.log_id(upto.index) != Some(upto) {
                    self.entries = self.entries.split_off(&upto.index.saturating_add(1));
                }
                self.last = self.last.max(Some(upto.index));
            }
            Record::Carried(carried) => {
                (self.vote, self.committed) = (carried.vote, carried.committed);
                self.end_at(carried.last);
            }
            Record::End => self.continues = true,
        }
    }

    /// Notes that the log ended with this entry when the current record was written.
    fn end_at(&mut self, last: Option<LogId>) {
        self.last = last.map(|last| last.index);
        let end = self.last.map_or(0, |last| last.saturating_add(1));
        while self
            .entries
            .last_key_value()
            .is_some_and(|(index, _)| *index >= end)
        {
            self.entries.pop_last();
        }
        self.is_end_lost = false;
    }
}
