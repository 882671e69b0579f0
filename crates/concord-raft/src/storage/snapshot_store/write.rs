//! Writes a snapshot, or receives one from a peer.

use super::format::{self, SnapshotHeader};
use super::{SnapshotFile, SnapshotReader, SnapshotStore};
use crate::storage::block_file::{BlockWriter, Draft};
use crate::storage_error::StorageError;

/// Writes a snapshot chunk by chunk. If it is dropped before [`SnapshotWriter::finish`], no file remains.
#[derive(Debug)]
pub struct SnapshotWriter {
    store: SnapshotStore,
    draft: Draft,
    header: SnapshotHeader,
    blocks: BlockWriter,
}

impl SnapshotWriter {
    pub(super) fn new(store: SnapshotStore, header: SnapshotHeader) -> Result<Self, StorageError> {
        let head = format::encode_header(&header)?;
        let mut draft = store.draft()?;
        let mut buffer = Vec::new();
        let blocks = BlockWriter::start(format::KIND, &head, draft.path().to_path_buf(), &mut buffer);
        draft.append(&buffer)?;
        Ok(Self {
            store,
            draft,
            header,
            blocks,
        })
    }

    /// Adds the next chunk.
    ///
    /// # Errors
    ///
    /// [`StorageError::TooLarge`], [`StorageError::Full`] or [`StorageError::Io`]. The snapshot is then unusable.
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), StorageError> {
        // A buffer that is kept would keep the size of the largest value.
        let mut buffer = Vec::new();
        self.blocks.chunk(chunk, &mut buffer)?;
        self.draft.append_or_measure(&buffer)
    }

    /// Completes the snapshot: verifies every byte, syncs the file and gives it its final name. Durable when this returns.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`], [`StorageError::Full`] or [`StorageError::Io`]. There is then no snapshot, or one that a
    /// power cut can still remove.
    pub fn finish(mut self) -> Result<SnapshotFile, StorageError> {
        let mut buffer = Vec::new();
        self.blocks.finish(&mut buffer);
        self.draft.append(&buffer)?;
        // A start reads only the newest snapshot, so a damaged one would hide the intact one before it.
        self.draft.check_path()?;
        SnapshotReader::open(self.draft.disk(), self.draft.path())?.try_for_each(|chunk| chunk.map(drop))?;
        self.store.land(self.draft, &self.header)
    }
}

/// Receives the bytes of a snapshot file, in order. If it is dropped before [`SnapshotReceiver::finish`], no file
/// remains.
#[derive(Debug)]
pub struct SnapshotReceiver {
    store: SnapshotStore,
    draft: Draft,
}

impl SnapshotReceiver {
    pub(super) fn new(store: SnapshotStore) -> Result<Self, StorageError> {
        let draft = store.draft()?;
        Ok(Self { store, draft })
    }

    /// Adds the next bytes.
    ///
    /// # Errors
    ///
    /// [`StorageError::Full`] or [`StorageError::Io`].
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.draft.append_or_measure(bytes)
    }

    /// Returns how many bytes have arrived.
    pub(crate) const fn received_bytes(&self) -> u64 {
        self.draft.len()
    }

    /// Verifies every byte, syncs the file and gives it its final name. Durable when this returns.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] or [`StorageError::Version`] if the bytes are not a snapshot that this release can
    /// read, [`StorageError::Foreign`] if the snapshot belongs to a cluster other than `cluster_id`. No file remains.
    pub fn finish(self, cluster_id: u128) -> Result<SnapshotFile, StorageError> {
        let path = self.draft.path();
        let mut reader = SnapshotReader::open(self.draft.disk(), path)?;
        let header = reader.header().clone();
        if header.cluster_id != cluster_id {
            let (file, found) = (path.to_path_buf(), header.cluster_id);
            return Err(StorageError::Foreign {
                file,
                found,
                expected: cluster_id,
            });
        }
        reader.try_for_each(|chunk| chunk.map(drop))?;
        self.store.land(self.draft, &header)
    }
}
