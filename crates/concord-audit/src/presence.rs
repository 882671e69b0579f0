//! Notices files of the log that another program has deleted, moved, replaced or truncated.
//!
//! A write to a deleted file succeeds, so the writer must look at the directory. Not here: changes inside a file, which
//! `verify` finds.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io;
use std::path::{Path, PathBuf};

use concord_input::path::FileId;

use super::files;

/// The identity of a file that this process keeps open. On Windows, only the length reveals a replaced file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Identity(FileId);

impl Identity {
    pub(super) fn of(path: &Path) -> io::Result<Self> {
        Ok(Self(FileId::of(&fs::metadata(path)?)))
    }

    /// Returns the length of the file. `None` if the path no longer leads to it.
    pub(super) fn len_at(self, path: &Path) -> io::Result<Option<u64>> {
        let same = metadata(path)?.filter(|found| FileId::of(found) == self.0);
        Ok(same.map(|found| found.len()))
    }
}

/// The lock that keeps other processes from writing to the directory.
#[derive(Debug)]
pub(super) struct DirLock {
    _file: File,
    identity: Identity,
}

impl DirLock {
    /// Creates the directory for this user only, and locks it for this process.
    pub(super) fn take(dir: &Path) -> io::Result<Self> {
        Ok(Self {
            _file: files::take(dir)?,
            identity: Identity::of(&dir.join(files::LOCK))?,
        })
    }

    /// Takes the lock again if its file or the whole directory is gone. It creates no parent, which may be a data directory
    /// that was moved.
    pub(super) fn renew(&mut self, dir: &Path) -> io::Result<()> {
        if self.identity.len_at(&dir.join(files::LOCK))?.is_none() {
            if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
                fs::metadata(parent)?;
            }
            *self = Self::take(dir)?;
        }
        Ok(())
    }
}

/// The data directory that contains the log.
#[derive(Debug)]
pub(super) struct DataDir {
    path: PathBuf,
    identity: Identity,
}

impl DataDir {
    pub(super) fn at(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            identity: Identity::of(path)?,
        })
    }

    /// Checks that the path still leads to this directory. Another store may have taken it.
    pub(super) fn check(&self) -> io::Result<()> {
        if self.identity.len_at(&self.path)?.is_none() {
            let reason = "the data directory was deleted, moved or replaced";
            return Err(io::Error::new(io::ErrorKind::NotFound, reason));
        }
        Ok(())
    }
}

/// The finished files that the directory must have, with their lengths.
#[derive(Debug)]
pub(super) struct Finished(BTreeMap<u64, u64>);

impl Finished {
    /// Returns the files that the directory has now.
    pub(super) fn found_in(dir: &Path) -> io::Result<Self> {
        let mut lengths = BTreeMap::new();
        for (number, path) in files::list(dir)? {
            lengths.extend(metadata(&path)?.map(|found| (number, found.len())));
        }
        Ok(Self(lengths))
    }

    pub(super) fn add(&mut self, number: u64, len: u64) {
        self.0.insert(number, len);
    }

    /// Forgets the files that the retention limits remove.
    pub(super) fn forget_upto(&mut self, number: u64) {
        self.0.retain(|kept, _| *kept > number);
    }

    /// Returns the numbers of the files that are gone, unreadable or shorter than they were.
    pub(super) fn missing_in(&self, dir: &Path) -> impl Iterator<Item = u64> {
        self.0.iter().filter_map(move |(&number, &len)| {
            let is_whole = fs::metadata(files::path_of(dir, number)).is_ok_and(|found| found.len() >= len);
            (!is_whole).then_some(number)
        })
    }
}

fn metadata(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::metadata(path) {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
