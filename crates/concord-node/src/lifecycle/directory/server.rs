//! What `concord serve` shows to the other processes of its directory: itself, and whether its clients are visible.
//!
//! A client that holds the lock of `GUESTS` is visible to every owner. Any other client is known only by the socket that a
//! server leaves behind. So a server marks its socket for as long as no such client has written through it (I36).

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::locks::{HeldFile, is_locked};
use super::manifest::read_small;
use crate::os;

/// The socket of the server.
pub const SOCKET: &str = "http.sock";
/// The file with its process id.
pub const PROCESS_ID: &str = "http.pid";
/// While this file belongs to the directory, a service manager starts the server, and no client does.
pub const SERVICE: &str = "http.service";
const RECORD: &str = "http.json";
/// The mark of a socket whose clients all hold the lock. It names the write of [`PROCESS_ID`], which a server of release
/// 0.7 replaces too.
const VISIBLE: &str = "http.locks";

/// The running server. Later releases only add fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ServerRecord {
    /// A random number of this start.
    pub start: u64,
    /// Its process id, in its own container.
    pub process: u32,
    /// Its release.
    pub release: String,
    /// The path of its program.
    pub program: String,
    /// The size of that file, and the time of its last change in seconds since 1970.
    pub program_stamp: Option<(u64, u64)>,
    /// Whether another file has taken that path since.
    pub has_new_program: bool,
    /// Its memory.
    pub memory_bytes: Option<u64>,
    /// Whether the limit of the store needs more.
    pub lacks_memory: bool,
    /// Whether a client has started it. Only then may a client replace it.
    pub is_detached: bool,
    /// Whether a service manager has started it.
    pub is_service: bool,
    /// The machine version to which it raises the store, or 0 if it keeps the version. `None`: it has release 0.8.
    pub upgrades_to: Option<u8>,
    /// The machine version of the store before this server has raised it.
    pub raised_from: Option<u8>,
    /// Whether it runs the node, and is no guest. A server before release 0.11 does not say so.
    #[doc(hidden)]
    pub has_node: bool,
    /// Its setting `metrics.listen`.
    #[doc(hidden)]
    pub metrics_listen: Option<String>,
}

impl ServerRecord {
    /// Returns the record of the server that runs. On a full disk, a server may have none.
    pub fn running(data_dir: &Path) -> Option<Self> {
        HeldFile::read(&data_dir.join(RECORD))
    }

    /// Writes the record, or replaces the one that this server has written.
    ///
    /// # Errors
    ///
    /// The error of the disk.
    pub fn publish(&self, data_dir: &Path, file: &mut Option<HeldFile>) -> io::Result<()> {
        match file {
            Some(file) => file.replace(self),
            None => HeldFile::create(data_dir.join(RECORD), self).map(|created| *file = Some(created)),
        }
    }
}

/// Returns whether a server has the directory, but no record: it starts, or its process is about to end.
pub fn is_changing(data_dir: &Path) -> bool {
    ServerRecord::running(data_dir).is_none() && is_locked(data_dir) == Some(true)
}

/// Records that a service manager starts the server of this directory. That does not hold for a copy.
///
/// # Errors
///
/// The error of the disk.
pub fn mark_service(data_dir: &Path) -> io::Result<()> {
    match is_service(data_dir) {
        true => Ok(()),
        false => write_mark(&data_dir.join(SERVICE), &directory_mark(data_dir)),
    }
}

/// Returns whether a service manager starts the server of this directory.
pub fn is_service(data_dir: &Path) -> bool {
    read_small(&data_dir.join(SERVICE)).is_ok_and(|mark| mark == directory_mark(data_dir).as_bytes())
}

fn directory_mark(data_dir: &Path) -> String {
    format!("{}\n", os::inode_of(data_dir).unwrap_or_default())
}

/// Marks the socket that the server is about to bind. It has written its process id.
pub fn mark_clients_visible(data_dir: &Path) {
    if let Some(mark) = start_mark(data_dir) {
        // Without the mark, the next owner extends all leases.
        drop(write_mark(&data_dir.join(VISIBLE), &mark));
    }
}

/// Removes that mark, before a client without the lock can get a lease.
pub fn unmark_clients(data_dir: &Path) {
    // It may be missing already.
    drop(fs::remove_file(data_dir.join(VISIBLE)));
}

/// Returns whether a client that holds no lock may be alive.
pub fn has_invisible_clients(data_dir: &Path) -> bool {
    let is_marked = || {
        let found = read_small(&data_dir.join(VISIBLE)).ok();
        found.is_some() && found == start_mark(data_dir).map(String::into_bytes)
    };
    data_dir.join(SOCKET).exists() && !is_marked()
}

/// Removes the socket of a server that has ended, when no lease is left that its clients could hold.
pub(super) fn forget_clients(data_dir: &Path) {
    // A server locks the directory before it binds.
    if let Ok(directory) = File::open(data_dir)
        && directory.try_lock_shared().is_ok()
    {
        // If the file stays, the next owner tries again.
        drop((fs::remove_file(data_dir.join(SOCKET)), directory.unlock()));
    }
}

fn start_mark(data_dir: &Path) -> Option<String> {
    let written = fs::metadata(data_dir.join(PROCESS_ID)).ok()?.modified().ok()?;
    let since = written.duration_since(std::time::UNIX_EPOCH).ok()?;
    Some(format!("{}\n", since.as_nanos()))
}

fn write_mark(path: &Path, text: &str) -> io::Result<()> {
    // Creating the file reports one that stays.
    drop(fs::remove_file(path));
    os::create_readable(path)?.write_all(text.as_bytes())
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn i36_only_the_mark_of_the_last_server_says_that_its_clients_are_visible() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        let start = |seconds| {
            let file = File::create(dir.join(PROCESS_ID)).unwrap();
            file.set_modified(UNIX_EPOCH + Duration::from_secs(seconds))
                .unwrap();
            File::create(dir.join(SOCKET)).unwrap();
        };
        assert!(!has_invisible_clients(dir));
        start(1_000);
        mark_clients_visible(dir);
        assert!(!has_invisible_clients(dir));
        // A server of release 0.7 leaves the mark alone.
        start(2_000);
        assert!(has_invisible_clients(dir));
        mark_clients_visible(dir);
        unmark_clients(dir);
        assert!(has_invisible_clients(dir));
    }
}
