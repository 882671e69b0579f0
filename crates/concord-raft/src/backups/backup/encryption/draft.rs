//! Writes a file through the layer: encrypted, or plain in a place that has no encrypted files.

use std::fmt;

use super::format::{CHUNK_BYTES, Encryptor};
use super::marker::Marker;
use crate::backups::backup::BackupDraft;
use crate::storage_error::StorageError;

/// The most bytes that are encrypted before they go to the target.
const PIECE_BYTES: usize = 16 * CHUNK_BYTES;
/// A larger plain file may take so long that another node begins to encrypt meanwhile.
const QUICK_BYTES_MAX: usize = 1 << 20;

/// A file that is encrypted while it is written, so that no temporary file has plain bytes.
pub(super) struct Encrypting {
    pub(super) stored: Box<dyn BackupDraft>,
    pub(super) encryptor: Encryptor,
}

/// Omits the content.
impl fmt::Debug for Encrypting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encrypting").finish_non_exhaustive()
    }
}

impl BackupDraft for Encrypting {
    fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        for piece in bytes.chunks(PIECE_BYTES) {
            self.encryptor.push(piece);
            if self.encryptor.out.len() >= CHUNK_BYTES {
                self.stored.append(&self.encryptor.out)?;
                self.encryptor.out.clear();
            }
        }
        Ok(())
    }

    fn land(self: Box<Self>) -> Result<(), StorageError> {
        let Self {
            mut stored,
            encryptor,
        } = *self;
        stored.append(&encryptor.finish())?;
        stored.land()
    }
}

/// A plain file.
#[derive(Debug)]
pub(super) struct Plain {
    pub(super) stored: Box<dyn BackupDraft>,
    pub(super) marker: Marker,
    pub(super) written_bytes: usize,
}

impl BackupDraft for Plain {
    fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.written_bytes = self.written_bytes.saturating_add(bytes.len());
        self.stored.append(bytes)
    }

    fn land(self: Box<Self>) -> Result<(), StorageError> {
        if self.written_bytes > QUICK_BYTES_MAX && self.marker.is_listed()? {
            self.marker.check()?;
        }
        self.stored.land()
    }
}
