//! The locks by which living processes show themselves, and a look at a lock that does not keep it.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::manifest::read_small;
use crate::os;

/// Each guest or client that can have a lease holds a shared lock on this file. The system releases it when the process ends.
const GUESTS: &str = "GUESTS";
/// How often a guest tries the lock. Only a look holds it exclusively, for a moment.
const ATTEMPTS: usize = 1_000;

/// The sign that a guest is alive. While one exists, a start of the node extends all leases.
#[derive(Debug)]
pub struct GuestLock {
    _file: File,
}

impl GuestLock {
    /// Creates the file, for guests of all users. Only the owner of the directory calls this.
    pub fn prepare(data_dir: &Path) {
        // It exists after the first start. Without it, the time without an owner counts against the leases of guests.
        drop(os::create_readable(&data_dir.join(GUESTS)));
    }

    /// Takes the lock. `None` if the directory lacks the file: its owner has an earlier release.
    pub fn take(data_dir: &Path) -> Option<Self> {
        let file = File::open(data_dir.join(GUESTS)).ok()?;
        for _ in 0..ATTEMPTS {
            match file.try_lock_shared() {
                Ok(()) => return Some(Self { _file: file }),
                Err(TryLockError::WouldBlock) => std::thread::yield_now(),
                Err(TryLockError::Error(_)) => break,
            }
        }
        None
    }

    /// Returns whether a guest may be alive.
    pub(super) fn is_held(data_dir: &Path) -> bool {
        let path = data_dir.join(GUESTS);
        // A network file system locks only a writable file exclusively.
        match File::options()
            .write(true)
            .open(&path)
            .or_else(|_| File::open(&path))
        {
            Ok(file) => file
                .try_lock()
                .and_then(|()| file.unlock().map_err(TryLockError::Error))
                .is_err(),
            Err(error) => error.kind() != io::ErrorKind::NotFound,
        }
    }
}

/// A JSON file that counts only while the process that has written it is alive. Dropping it removes the file.
#[derive(Debug)]
pub struct HeldFile {
    path: PathBuf,
    locked: File,
}

impl HeldFile {
    pub(super) fn create(path: PathBuf, content: &impl Serialize) -> io::Result<Self> {
        let locked = write_locked(&path, content)?;
        Ok(Self { path, locked })
    }

    pub(super) fn replace(&mut self, content: &impl Serialize) -> io::Result<()> {
        self.locked = write_locked(&self.path, content)?;
        Ok(())
    }

    /// Returns the content of a file whose process is alive.
    pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
        // A file that is being replaced can lose its lock between the opening and the look.
        (0..2).find(|_| is_locked(path) == Some(true))?;
        serde_json::from_slice(&read_small(path).ok()?).ok()
    }
}

impl Drop for HeldFile {
    fn drop(&mut self) {
        // Without its lock, a file that stays means nothing.
        drop(fs::remove_file(&self.path));
    }
}

fn write_locked(path: &Path, content: &impl Serialize) -> io::Result<File> {
    let temporary = path.with_extension("tmp");
    // An interrupted write may have left it.
    drop(fs::remove_file(&temporary));
    let written = os::create_readable(&temporary).and_then(|mut file| {
        file.write_all(&serde_json::to_vec(content)?)?;
        file.lock()?;
        fs::rename(&temporary, path).map(|()| file)
    });
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// Returns whether a process holds the exclusive lock of a file. `None` if this process cannot find that out. It works
/// on a read-only mount, and delays a start by a moment at most.
pub fn is_locked(path: &Path) -> Option<bool> {
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) => return (error.kind() == io::ErrorKind::NotFound).then_some(false),
    };
    match file.try_lock_shared() {
        // A child process that is being started would keep the lock of a closed file.
        Ok(()) => file.unlock().ok().map(|()| false),
        Err(TryLockError::WouldBlock) => Some(true),
        Err(TryLockError::Error(_)) => None,
    }
}
