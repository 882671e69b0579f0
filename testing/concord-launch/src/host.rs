//! The files and ports that nodes need on this machine.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

/// Opens a file for the output of a process.
///
/// # Errors
///
/// Returns an error that names the file.
pub fn open_log(path: &Path) -> io::Result<File> {
    let file = File::options().create(true).append(true).open(path);
    file.map_err(|error| named(path.as_os_str(), &error))
}

/// Returns the last lines of such a file. A missing file has none.
pub fn end_of_log(path: &Path, lines: usize) -> String {
    let log = fs::read(path).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let skipped = log.lines().count().saturating_sub(lines);
    log.lines().skip(skipped).collect::<Vec<_>>().join("\n")
}

/// Writes a file that only its owner can read.
///
/// # Errors
///
/// Returns an error that names the file.
pub fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    let file = File::options()
        .create(true)
        .write(true)
        .truncate(true)
        .mode(0o600)
        .open(path);
    let written = file.and_then(|mut file| file.write_all(content).and_then(|()| file.sync_all()));
    written.map_err(|error| named(path.as_os_str(), &error))
}

/// Returns a loopback address for the caller until this process ends. It has no listener, and no other caller gets it.
///
/// Its port is below those that the system assigns to outgoing connections, so that none of them uses it while a node is
/// stopped. A listener on the same port of another loopback address claims it, also against callers in other processes.
///
/// # Errors
///
/// Returns an error if no port is free.
pub fn free_address() -> io::Result<SocketAddr> {
    const PORTS: std::ops::Range<u16> = 16_384..32_768;
    static CLAIMED: Mutex<Vec<Option<TcpListener>>> = Mutex::new(Vec::new());
    let claimed = &mut *CLAIMED.lock().unwrap_or_else(PoisonError::into_inner);
    let first = usize::try_from(std::process::id()).unwrap_or_default() * 101 + claimed.len();
    for port in PORTS.cycle().skip(first % PORTS.len()).take(PORTS.len()) {
        let claim = match TcpListener::bind(SocketAddr::from(([127, 77, 0, 1], port))) {
            Err(error) if error.kind() == ErrorKind::AddrInUse => continue,
            // Systems that have only one loopback address go without.
            claim => claim.ok(),
        };
        let address = SocketAddr::from(([127, 0, 0, 1], port));
        if TcpListener::bind(address).is_ok() {
            claimed.push(claim);
            return Ok(address);
        }
    }
    Err(io::Error::other("no port is free"))
}

pub(crate) fn named(name: &OsStr, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", name.display()))
}
