//! Finds the entries that a damaged log still has.
//!
//! Recovery stops at the first damage. This scan continues at the next frame header, and checks each record of a damaged
//! frame by its own checksum. It changes nothing.

use std::collections::BTreeMap;
use std::path::Path;

use super::record::{FRAME_HEADER_BYTES, FrameHeader, RawRecord, Record, Seed};
use super::recover::decode;
use super::scan::Scanner;
use super::segment::{self, HEADER_BYTES, Segment};
use crate::ports::{Disk, OpenMode};
use crate::storage_error::StorageError;
use crate::types::{Entry, LogId, Vote};

/// The position of an intact entry.
#[derive(Clone, Copy, Debug)]
struct Place {
    log_id: LogId,
    /// The position in [`Inventory::segments`].
    segment: usize,
    offset: u64,
    bytes: usize,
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
            inventory.segments.push(Segment {
                number,
                file: file.into(),
                seed: Seed::new(store_id, number),
                bytes,
                path,
            });
            inventory.scan(inventory.segments.len() - 1)?;
            inventory.is_end_lost |= is_cut;
        }
        inventory.is_end_lost |= inventory.continues;
        Ok(inventory)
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

    fn scan(&mut self, at: usize) -> Result<(), StorageError> {
        let Some(segment) = self.segments.get(at).cloned() else {
            return Ok(());
        };
        let mut scanner = Scanner::new(segment.clone(), segment.bytes);
        let mut offset = HEADER_BYTES;
        // Whether the last frame was damaged. If no frame follows, it is a torn tail, which was never acknowledged.
        let mut is_damaged = false;
        while let Some(start) = scanner.vouches(offset, 0)? {
            let Ok(header) = scanner.frame_header(start)? else {
                break;
            };
            self.is_end_lost |= is_damaged || start != offset;
            let payload = start + FRAME_HEADER_BYTES as u64;
            let len = usize::try_from(header.payload_bytes).unwrap_or(usize::MAX);
            let bytes = scanner.bytes(payload, len)?;
            is_damaged = !self.read_frame(&segment, at, &header, payload, bytes)?;
            offset = payload + u64::from(header.payload_bytes);
        }
        Ok(())
    }

    /// Notes the intact records of a frame. Returns whether its last record is intact.
    fn read_frame(
        &mut self,
        segment: &Segment,
        at: usize,
        header: &FrameHeader,
        mut offset: u64,
        mut rest: &[u8],
    ) -> Result<bool, StorageError> {
        self.continues = false;
        let mut is_intact = true;
        for _ in 0..header.records {
            // If the length is damaged, the checksums of the following records do not match.
            let Ok(RawRecord { bytes, .. }) = RawRecord::unchecked(rest) else {
                return Ok(false);
            };
            self.is_end_lost |= !is_intact;
            let checked = RawRecord::check(rest, segment.seed, offset).ok();
            is_intact = match checked.map(|record| decode(segment, offset, &record)) {
                Some(Ok(record)) => {
                    self.note(record, at, offset, bytes);
                    true
                }
                None | Some(Err(StorageError::Corrupt { .. })) => false,
                Some(Err(error)) => return Err(error),
            };
            rest = rest.get(bytes..).unwrap_or_default();
            offset += bytes as u64;
        }
        Ok(is_intact)
    }

    fn note(&mut self, record: Record, segment: usize, offset: u64, bytes: usize) {
        match record {
            Record::Entry(Entry { log_id, .. }) => {
                self.end_at(Some(log_id));
                let place = Place {
                    log_id,
                    segment,
                    offset,
                    bytes,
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
