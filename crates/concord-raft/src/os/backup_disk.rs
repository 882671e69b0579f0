//! The file system for backups, which may be a network share.
//!
//! On macOS, an SMB share rejects `F_FULLFSYNC`. A backup then gets a plain `fsync`. A data directory never does, because
//! an acknowledged write must survive a power failure.

use std::fs::File;
use std::io;
use std::path::Path;

use super::{OsDisk, OsFile, open_file, system};
use crate::ports::{Disk, DiskFile, DiskLock, OpenMode};

/// The same as [`OsDisk`], but it uses a plain `fsync` where the file system supports no stronger sync.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct BackupDisk;

impl BackupDisk {
    /// Makes a file or directory as durable as its file system can.
    ///
    /// # Errors
    ///
    /// The error of the system.
    pub fn sync(file: &File) -> io::Result<()> {
        let synced = file.sync_all();
        #[cfg(unix)]
        let synced = super::unix::or_fsync(synced, file);
        synced
    }
}

impl Disk for BackupDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(OsFile(open_file(path, mode)?, Self::sync)))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        Self::sync(&system::open_dir(path)?)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        OsDisk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        OsDisk.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        OsDisk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename(from, to)
    }

    fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename_new(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        OsDisk.lock(path)
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        OsDisk.free_bytes(path)
    }

    fn drop_cached(&self, path: &Path) {
        OsDisk.drop_cached(path);
    }
}
