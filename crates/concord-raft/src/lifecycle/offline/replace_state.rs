//! Replaces the state in a data directory, so that an interruption at any point can be resumed.
//!
//! ```text
//!   1. recovering/        receives the new snapshots and log, then the new identity
//!   2. before-recovery/   receives the old files, and the new snapshots and log take their places
//!   3. before-<ms>/       is the new name of before-recovery/
//!   4. identity           is moved out of recovering/
//! ```
//!
//! Until `recovering/identity` exists, the old state is in force. While it exists, no node starts in the directory.

use std::path::{Path, PathBuf};

use concord_core::ids::Timestamp;

use crate::ports::{Disk, PeerIdentity};
use crate::storage::identity::{self, IDENTITY, LOG, PROMISE, RECOVERING, SNAPSHOTS, TERMS};
use crate::storage::removed_ids;
use crate::storage_error::StorageError;

/// The name of a directory with old files begins with this.
pub(super) const SAVED_PREFIX: &str = "before-";
/// Its name until all old files are in it. It is outside `recovering/`, which an operator may take for temporary data.
const SAVING: &str = "before-recovery";

/// A locked data directory whose state is replaced.
pub(super) struct Exchange<'a> {
    pub(super) root: &'a Path,
    pub(super) disk: &'a dyn Disk,
}

/// Creates a directory, or removes its files.
pub(super) fn empty_directory(disk: &dyn Disk, directory: &Path) -> Result<(), StorageError> {
    let files = Exchange {
        root: directory,
        disk,
    };
    files.make_directory(directory)?;
    for path in files.list(directory)?.iter().map(|name| directory.join(name)) {
        let removed = disk.remove(&path);
        removed.map_err(|e| StorageError::io("remove", &path, 0, e))?;
    }
    files.sync(directory)
}

impl Exchange<'_> {
    /// Returns the directory for the new state. Removes the files that an interrupted attempt has left in it.
    pub(super) fn prepare(&self) -> Result<PathBuf, StorageError> {
        let new = self.root.join(RECOVERING);
        for directory in [new.join(LOG), new.join(SNAPSHOTS)] {
            empty_directory(self.disk, &directory)?;
        }
        Ok(new)
    }

    /// Declares that the new state is complete. From now on, only [`Exchange::finish`] makes the directory usable.
    pub(super) fn commit(&self, identity: &PeerIdentity) -> Result<(), StorageError> {
        let new = self.root.join(RECOVERING);
        self.sync(&new)?;
        self.sync(self.root)?;
        identity::write_identity(self.disk, &new, identity)
    }

    /// Does the steps that are left. Returns the directory with the old files.
    pub(super) fn finish(&self, now: Timestamp) -> Result<PathBuf, StorageError> {
        let new = self.root.join(RECOVERING);
        let old = self.root.join(SAVING);
        // The terms can name entries that were lost. The new cluster uses their log indexes again.
        let with_snapshots = [IDENTITY, PROMISE, removed_ids::FILE, TERMS, SNAPSHOTS];
        for (name, replaced) in [(SNAPSHOTS, &with_snapshots[..]), (LOG, &[LOG])] {
            if self.exists(&new.join(name))? {
                self.make_directory(&old)?;
                self.sync(self.root)?;
                for name in replaced {
                    self.rename(&self.root.join(name), &old.join(name))?;
                }
                self.rename(&new.join(name), &self.root.join(name))?;
            }
        }
        let mut saved = self.root.join(format!("{SAVED_PREFIX}{:013}", now.get()));
        if self.exists(&old)? {
            self.rename(&old, &saved)?;
        } else if let Some(name) = self.newest_saved()? {
            saved = self.root.join(name);
        }
        self.rename(&new.join(IDENTITY), &self.root.join(IDENTITY))?;
        Ok(saved)
    }

    fn newest_saved(&self) -> Result<Option<String>, StorageError> {
        let mut names = self.list(self.root)?.into_iter();
        Ok(names.rfind(|name| name.starts_with(SAVED_PREFIX)))
    }

    /// Moves a file or directory durably, if it exists.
    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        if !self.exists(from)? {
            return Ok(());
        }
        let renamed = self.disk.rename(from, to);
        renamed.map_err(|e| StorageError::io("rename", from, 0, e))?;
        let mut directories = [to, from].into_iter().filter_map(Path::parent);
        directories.try_for_each(|directory| self.sync(directory))
    }

    fn make_directory(&self, path: &Path) -> Result<(), StorageError> {
        let made = self.disk.create_dir_all(path);
        made.map_err(|e| StorageError::io("create directory", path, 0, e))
    }

    fn list(&self, path: &Path) -> Result<Vec<String>, StorageError> {
        let names = self.disk.list(path);
        names.map_err(|e| StorageError::io("list", path, 0, e))
    }

    fn exists(&self, path: &Path) -> Result<bool, StorageError> {
        let exists = self.disk.exists(path);
        exists.map_err(|e| StorageError::io("look for", path, 0, e))
    }

    fn sync(&self, directory: &Path) -> Result<(), StorageError> {
        let synced = self.disk.sync_dir(directory);
        synced.map_err(|e| StorageError::io("sync directory", directory, 0, e))
    }
}
