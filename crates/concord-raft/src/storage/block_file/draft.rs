//! A file that keeps a temporary name until it is complete.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::mutants::mutant;
use crate::ports::{Disk, DiskFile, OpenMode};
use crate::storage::small_file::sync_parent;
use crate::storage_error::StorageError;

/// Dirty pages are flushed after this many bytes. The final sync, and the log's syncs meanwhile, are then short.
const SYNC_EVERY_BYTES: u64 = 8 << 20;
/// How exactly the space on a full disk is measured.
const MEASURED_BYTES: usize = 32 << 10;

/// A file with a temporary name. It is removed if it is dropped before it is complete.
#[derive(Debug)]
pub(crate) struct Draft {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    file: Box<dyn DiskFile>,
    offset: u64,
    synced: u64,
    landed: bool,
}

impl Draft {
    /// Creates the file. No file with this name may exist.
    pub(crate) fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Result<Self, StorageError> {
        let file = disk
            .open(&path, OpenMode::Create)
            .map_err(|e| StorageError::io("create", &path, 0, e))?;
        Ok(Self {
            disk,
            path,
            file,
            offset: 0,
            synced: 0,
            landed: false,
        })
    }

    /// Returns the temporary path.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the disk that holds the file.
    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    /// Returns the present length.
    pub(crate) const fn len(&self) -> u64 {
        self.offset
    }

    pub(crate) fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.file
            .write_all_at(bytes, self.offset)
            .map_err(|e| StorageError::io("write", &self.path, self.offset, e))?;
        self.offset += bytes.len() as u64;
        if self.offset - self.synced >= SYNC_EVERY_BYTES {
            self.sync()
        } else {
            Ok(())
        }
    }

    /// Does the same. If the disk is full, the offset in the error is the space that the file has found.
    pub(crate) fn append_or_measure(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let begin = self.offset;
        let mut appended = self.append(bytes);
        if let Err(StorageError::Full { offset, .. }) = &mut appended {
            *offset = begin;
            for piece in bytes.chunks(MEASURED_BYTES) {
                if self.file.write_all_at(piece, *offset).is_err() {
                    break;
                }
                *offset += piece.len() as u64;
            }
        }
        appended
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.file
            .sync_data()
            .map_err(|e| StorageError::io("sync", &self.path, self.offset, e))?;
        self.synced = self.offset;
        Ok(())
    }

    /// Checks that the temporary path does not lead to a copy of only a part of this file, as it does if a copy of the directory
    /// has replaced the original.
    pub(crate) fn check_path(&self) -> Result<(), StorageError> {
        let failed = |error| StorageError::io("find", &self.path, 0, error);
        // Some network file systems have no stable ids of files, so the length decides.
        if self.file.is_at(&self.path).is_ok_and(|is_there| !is_there) {
            let found = self.disk.open(&self.path, OpenMode::Read);
            if found.and_then(|found| found.len()).map_err(failed)? != self.offset {
                return Err(failed(std::io::ErrorKind::NotFound.into()));
            }
        }
        Ok(())
    }

    /// Syncs the file and gives it its final name. Both are durable when this returns.
    pub(crate) fn land(mut self, path: &Path) -> Result<(), StorageError> {
        if !mutant!("file-gets-its-name-before-sync") {
            self.sync()?;
        }
        self.check_path()?;
        self.disk
            .rename(&self.path, path)
            .map_err(|e| StorageError::io("rename to", path, 0, e))?;
        self.landed = true;
        if mutant!("name-of-a-file-is-not-synced") {
            return Ok(());
        }
        sync_parent(&*self.disk, path)
    }

    /// Does the same, unless a file has that name. Returns whether this file has got the name.
    pub(crate) fn commit_if_absent(mut self, path: &Path) -> Result<bool, StorageError> {
        self.sync()?;
        self.check_path()?;
        match self.disk.rename_new(&self.path, path) {
            Ok(()) => self.landed = true,
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => return Ok(false),
            Err(error) => return Err(StorageError::io("create", path, 0, error)),
        }
        sync_parent(&*self.disk, path).map(|()| true)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.landed {
            // If the removal fails, the file remains until a later clean-up.
            let _ = self.disk.remove(&self.path);
        }
    }
}
