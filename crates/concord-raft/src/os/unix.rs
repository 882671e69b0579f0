//! Files, limits and the clock on Linux and macOS.
//!
//! On macOS, the syncs of the standard library use `F_FULLFSYNC`. A plain `fsync` would leave data in the drive's cache.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};

/// The highest limit of open files that `setrlimit(2)` of macOS promises to accept.
const MACOS_OPEN_MAX: u64 = 10_240;

pub(super) fn create_private_dirs(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

pub(super) fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.mode(0o600);
    options
}

pub(super) fn open_dir(path: &Path) -> io::Result<File> {
    File::open(path)
}

/// Replaces a sync that the file system does not support. Any other error stays: after it, an `fsync` can succeed although
/// the data is lost.
pub(super) fn or_fsync(synced: io::Result<()>, file: &File) -> io::Result<()> {
    // These are two codes on macOS, and one on Linux.
    let unsupported = [Errno::NOTSUP, Errno::OPNOTSUPP];
    match synced.as_ref().err().and_then(Errno::from_io_error) {
        Some(code) if unsupported.contains(&code) => {
            Ok(rustix::io::retry_on_intr(|| rustix::fs::fsync(file))?)
        }
        Some(_) | None => synced,
    }
}

pub(super) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buffer, offset)
}

pub(super) fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)
}

pub(super) fn free_bytes(path: &Path) -> Option<u64> {
    let found = rustix::fs::statvfs(path).ok()?;
    Some(found.f_bavail.saturating_mul(found.f_frsize))
}

pub(super) fn open_files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

pub(super) fn raise_open_files_max() -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    let current = match cfg!(target_os = "macos") {
        true => Some(limit.maximum.unwrap_or(u64::MAX).min(MACOS_OPEN_MAX)),
        false => limit.maximum,
    };
    if current.unwrap_or(u64::MAX) > limit.current.unwrap_or(u64::MAX) {
        setrlimit(Resource::Nofile, Rlimit { current, ..limit })?;
    }
    Ok(())
}

pub(super) fn uptime() -> Option<Duration> {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let clock = ClockId::Boottime;
    // On macOS this clock counts sleep, and that of `Instant` does not.
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let clock = ClockId::Monotonic;
    clock_gettime(clock).try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unsupported_sync_is_replaced_by_fsync() {
        let file = tempfile::tempfile().unwrap();
        or_fsync(Err(Errno::NOTSUP.into()), &file).unwrap();
        let failed = or_fsync(Err(Errno::IO.into()), &file).unwrap_err();
        assert_eq!(Errno::from_io_error(&failed), Some(Errno::IO));
        // A socket has no `fsync`.
        let (socket, _) = std::os::unix::net::UnixStream::pair().unwrap();
        let socket = File::from(std::os::fd::OwnedFd::from(socket));
        or_fsync(Err(Errno::NOTSUP.into()), &socket).unwrap_err();
    }
}
