//! What differs between operating systems, apart from the ports in `concord_raft::os`.

mod files;
pub(crate) mod process;

use std::io;
use std::path::Path;

pub use self::files::boot_id;
pub(crate) use self::files::{
    create_readable, created_ns, device_number, file_system_bytes, inode_of, keeping_owner, user, user_of,
    volume_id,
};

/// Checks that this process may create files in a directory.
#[cfg(unix)]
pub(crate) fn check_writable(directory: &Path) -> io::Result<()> {
    Ok(rustix::fs::access(directory, rustix::fs::Access::WRITE_OK)?)
}

/// Checks only that the directory can be read. Its access list decides at the first write.
#[cfg(windows)]
pub(crate) fn check_writable(directory: &Path) -> io::Result<()> {
    directory.read_dir().map(drop)
}

/// Empties an existing file. It follows no link, and does not wait for the reader of a pipe.
#[cfg(unix)]
pub(crate) fn truncate(path: &Path) -> io::Result<()> {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::WRONLY | OFlags::TRUNC | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty()).map(drop)?)
}

/// Only a shared directory needs this, and this system has none.
#[cfg(not(unix))]
pub(crate) fn truncate(_: &Path) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Identifies the file system of a path, which need not exist.
#[cfg(unix)]
pub(crate) fn device_of(path: &Path) -> Option<u64> {
    use std::os::unix::fs::MetadataExt as _;
    path.ancestors()
        .find_map(|path| Some(path.metadata().ok()?.dev()))
}

#[cfg(not(unix))]
pub(crate) fn device_of(path: &Path) -> Option<std::path::Component<'_>> {
    path.components().next()
}

/// Returns whether files at a path, which need not exist, count against this memory of the process. They do on `tmpfs` and
/// `ramfs`, unless the memory is a limit on addresses.
#[cfg(target_os = "linux")]
pub(crate) fn files_take_memory(path: &Path, memory_bytes: u64) -> bool {
    use rustix::process::{Resource, getrlimit};
    const IN_MEMORY: [i128; 2] = [0x0102_1994, 0x8584_58f6];
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let system = path.ancestors().find_map(|path| rustix::fs::statfs(path).ok());
    let limits = [Resource::Data, Resource::As].map(|resource| getrlimit(resource).current);
    system.is_some_and(|system| IN_MEMORY.contains(&(i128::from(system.f_type) & 0xffff_ffff)))
        && !limits.contains(&Some(memory_bytes))
}

#[cfg(not(target_os = "linux"))]
pub(crate) const fn files_take_memory(_: &Path, _: u64) -> bool {
    false
}
