//! Reads the intact blocks of a file in which the disk cannot read others.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use parking_lot::Mutex;

use crate::ports::DiskFile;
use crate::storage_error::is_unreadable;

/// The unit in which the system reads a file.
const BLOCK_BYTES: u64 = 4 << 10;
/// A disk may need seconds for each failure. After this number, a failed read is no longer tried block by block.
const BLOCKS_TRIED_MAX: usize = 64;

/// A file that cannot be changed, and whose unreadable blocks read as zeros.
#[derive(Debug)]
pub(super) struct Holed {
    file: Box<dyn DiskFile>,
    /// The numbers of the unreadable blocks that were met.
    holes: Mutex<BTreeSet<u64>>,
}

fn blocks(bytes: &Range<u64>) -> Range<u64> {
    bytes.start / BLOCK_BYTES..bytes.end.div_ceil(BLOCK_BYTES)
}

impl Holed {
    pub(super) fn new(file: Box<dyn DiskFile>) -> Self {
        let holes = Mutex::default();
        Self { file, holes }
    }

    /// Returns whether a read has met an unreadable block among these bytes.
    pub(super) fn has_hole(&self, bytes: &Range<u64>) -> bool {
        self.holes.lock().range(blocks(bytes)).next().is_some()
    }

    /// Returns `None` if the disk cannot read the bytes.
    fn try_read(&self, buffer: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        match self.file.read_at(buffer, offset) {
            Err(error) if is_unreadable(&error) => Ok(None),
            read => read.map(Some),
        }
    }
}

impl DiskFile for Holed {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let wanted = offset..offset.saturating_add(buffer.len() as u64);
        if !self.has_hole(&wanted)
            && let Some(read) = self.try_read(buffer, offset)?
        {
            return Ok(read);
        }
        let wanted = offset..wanted.end.min(self.len()?).max(offset);
        let within = |place: u64| usize::try_from(place - offset).unwrap_or(usize::MAX);
        let mut holes = self.holes.lock();
        for block in blocks(&wanted) {
            let start = (block * BLOCK_BYTES).max(offset);
            let end = ((block + 1) * BLOCK_BYTES).min(wanted.end);
            let part = buffer.get_mut(within(start)..within(end)).unwrap_or_default();
            let is_tried = holes.len() < BLOCKS_TRIED_MAX && !holes.contains(&block);
            if !is_tried || self.try_read(part, start)? != Some(part.len()) {
                part.fill(0);
                holes.insert(block);
            }
        }
        Ok(within(wanted.end))
    }

    fn write_all_at(&self, _bytes: &[u8], _offset: u64) -> io::Result<()> {
        Err(io::ErrorKind::PermissionDenied.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::PermissionDenied.into())
    }
}
