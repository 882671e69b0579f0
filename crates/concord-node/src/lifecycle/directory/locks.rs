//! The lock by which living guests show themselves, and a look at a lock that does not keep it.

use std::fs::{File, TryLockError};
use std::io;
use std::path::Path;

use crate::os;

/// Each guest that can have a lease holds a shared lock on this file. The system releases it when the process ends.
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
