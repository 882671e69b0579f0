//! Reads a snapshot and verifies every byte.

use std::path::Path;

use bytes::Bytes;

use super::format::{self, SnapshotHeader};
use crate::ports::Disk;
use crate::storage::block_file::BlockReader;
use crate::storage_error::StorageError;

/// The chunks of a snapshot, in order. The iterator ends after it has verified the footer. It also ends after an
/// error; discard the chunks that came before it.
#[derive(Debug)]
pub struct SnapshotReader {
    header: SnapshotHeader,
    blocks: BlockReader,
}

impl SnapshotReader {
    pub(super) fn open(disk: &dyn Disk, path: &Path) -> Result<Self, StorageError> {
        let (head, blocks) = BlockReader::open(disk, path, format::KIND)?;
        Ok(Self {
            header: format::decode_header(&head, path)?,
            blocks,
        })
    }

    /// Returns the header of the snapshot.
    pub(crate) const fn header(&self) -> &SnapshotHeader {
        &self.header
    }
}

impl Iterator for SnapshotReader {
    type Item = Result<Bytes, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.blocks.next()
    }
}
