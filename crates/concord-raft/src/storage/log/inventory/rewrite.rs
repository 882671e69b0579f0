//! Writes what is needed of a damaged log into one new segment, which replaces all others.
//!
//! The new segment leaves out one number. Until the last old segment is removed, a start therefore finds a missing segment,
//! and the repair begins again. The new segment states the vote and all needed entries, so the old ones no longer matter.

use std::ops::Range;
use std::path::Path;

use super::Inventory;
use crate::limits;
use crate::ports::{Disk, DiskFile, OpenMode};
use crate::storage::log::record::{self, Carried, FRAME_HEADER_BYTES, FrameHeader, Record, Seed};
use crate::storage::log::segment::{self, HEADER_BYTES};
use crate::storage::small_file::{sync_directory, temporary_name};
use crate::storage_error::StorageError;
use crate::types::{LogId, Vote};

/// The entries that continue a snapshot, all of them certain.
#[derive(Clone, Debug)]
pub(crate) struct Continuation {
    snapshot: Option<LogId>,
    entries: Range<u64>,
}

impl Inventory {
    /// Returns the entries after a snapshot, or from the beginning, if the damage has taken none of them.
    pub(crate) fn continuation(&self, snapshot: Option<LogId>) -> Option<Continuation> {
        let first = snapshot.map_or(0, |snapshot| snapshot.index.saturating_add(1));
        let end = self.doubts.end?.max(first);
        let is_certain = |index| {
            let place = self.entries.get(&index);
            place.is_some_and(|place| Some((place.segment, place.offset)) > self.doubts.upto)
        };
        let committed = self.committed.map(|committed| committed.index);
        // A snapshot from the leader can contradict the log, if the node stopped before it changed the log.
        let is_continued = snapshot.is_none_or(|snapshot| match self.log_id(snapshot.index) {
            _ if first == end => true,
            Some(there) => there == snapshot,
            None => committed >= Some(snapshot.index),
        });
        (is_continued && committed < Some(end) && (first..end).all(is_certain)).then_some(Continuation {
            snapshot,
            entries: first..end,
        })
    }

    /// Returns whether the damage may have taken the last vote.
    pub(crate) const fn is_vote_lost(&self) -> bool {
        self.doubts.is_vote_lost
    }

    /// Replaces the log by one with this vote and these entries.
    pub(crate) fn rewrite(
        &self,
        (directory, disk): (&Path, &dyn Disk),
        store_id: u128,
        vote: Option<Vote>,
        continuation: &Continuation,
    ) -> Result<(), StorageError> {
        let number = self.segments.last().map_or(0, |last| last.number) + 2;
        let path = segment::path(directory, number);
        let temporary = temporary_name(&path);
        let failed = |action, error| StorageError::io(action, &temporary, 0, error);
        if disk.exists(&temporary).map_err(|e| failed("look for", e))? {
            disk.remove(&temporary).map_err(|e| failed("remove", e))?;
        }
        let file = disk.open(&temporary, OpenMode::Create);
        let frames = Frames {
            file: file.map_err(|e| failed("create", e))?,
            path: &temporary,
            seed: Seed::new(store_id, number),
            sequence: 0,
            offset: HEADER_BYTES,
            buffer: Vec::new(),
        };
        if let Err(error) = self.write(frames, (store_id, number), vote, continuation) {
            // Frees the space. The next start removes the file if this fails.
            let _ = disk.remove(&temporary);
            return Err(error);
        }
        disk.rename(&temporary, &path).map_err(|e| failed("rename", e))?;
        sync_directory(disk, directory)?;
        for old in &self.segments {
            disk.remove(&old.path).map_err(old.io("remove", 0))?;
        }
        sync_directory(disk, directory)
    }

    fn write(
        &self,
        mut frames: Frames<'_>,
        (store_id, number): (u128, u64),
        vote: Option<Vote>,
        Continuation { snapshot, entries }: &Continuation,
    ) -> Result<(), StorageError> {
        frames.push(Some(&Record::Carried(Carried {
            vote,
            committed: *snapshot,
            purged: *snapshot,
            last: *snapshot,
        })))?;
        for index in entries.clone() {
            let entry = self.entry(index)?.ok_or_else(|| StorageError::Misuse {
                what: format!("entry {index} is not in the damaged log"),
            })?;
            frames.push(Some(&Record::Entry(entry)))?;
        }
        frames.push(Some(&Record::Committed(self.committed.max(*snapshot))))?;
        // The seal, which proves that the other frames were synced.
        frames.push(None)?;
        frames.finish(store_id, number)
    }
}

/// Writes the frames of a segment that gets its name only when it is complete.
struct Frames<'a> {
    file: Box<dyn DiskFile>,
    path: &'a Path,
    seed: Seed,
    sequence: u64,
    /// The offset of the buffer.
    offset: u64,
    buffer: Vec<u8>,
}

impl Frames<'_> {
    fn push(&mut self, content: Option<&Record>) -> Result<(), StorageError> {
        let start = self.offset + self.buffer.len() as u64;
        let mut payload = Vec::new();
        if let Some(content) = content {
            record::put_record(
                &mut payload,
                self.seed,
                start + FRAME_HEADER_BYTES as u64,
                content,
            );
        }
        payload.resize(payload.len() + record::padding(payload.len()), 0);
        let header = FrameHeader {
            sequence: self.sequence + 1,
            durable: self.sequence,
            payload_bytes: u32::try_from(payload.len()).expect("the record was in a frame before"),
            records: u32::from(content.is_some()),
        };
        self.sequence += 1;
        self.buffer.extend_from_slice(&header.encode(self.seed, start));
        self.buffer.append(&mut payload);
        if self.buffer.len() >= limits::LOG_FRAME_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), StorageError> {
        let written = self.file.write_all_at(&self.buffer, self.offset);
        written.map_err(|e| StorageError::io("write", self.path, self.offset, e))?;
        self.offset += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }

    /// Adds as much free space as the first segment of a log has, then the header, and syncs the file.
    fn finish(mut self, store_id: u128, number: u64) -> Result<(), StorageError> {
        let free = usize::try_from(segment::FIRST_BYTES).unwrap_or_default();
        self.buffer.resize(self.buffer.len() + free, 0);
        self.flush()?;
        let header = segment::encode_header(store_id, number, self.offset);
        let written = self.file.write_all_at(&header, 0);
        written.map_err(|e| StorageError::io("write", self.path, 0, e))?;
        let synced = self.file.sync_data();
        synced.map_err(|e| StorageError::io("sync", self.path, 0, e))
    }
}
