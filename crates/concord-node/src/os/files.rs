//! Users, inodes and mounts. Windows reports none of them, and shares its locks over the network.

use std::fs::File;
use std::io;
use std::path::Path;

pub(crate) use self::system::*;

/// Returns what tells this run of the kernel from other machines. All its containers have the same. Only on Linux.
pub fn boot_id() -> Option<String> {
    let id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    Some(id.trim().to_owned())
}

/// Creates a file without secrets, which all who may enter its folder can read. Fails if it exists.
pub(crate) fn create_readable(path: &Path) -> io::Result<File> {
    let file = File::options().write(true).create_new(true).open(path)?;
    // Some mounts have fixed permissions.
    drop(make_readable(&file));
    Ok(file)
}

#[cfg(unix)]
mod system {
    use std::fs::{File, Permissions};
    use std::io;
    use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
    use std::path::Path;

    pub(crate) fn user() -> Option<u32> {
        Some(rustix::process::geteuid().as_raw())
    }

    pub(crate) fn user_of(path: &Path) -> Option<u32> {
        Some(path.metadata().ok()?.uid())
    }

    pub(crate) fn inode_of(path: &Path) -> Option<u64> {
        Some(path.metadata().ok()?.ino())
    }

    pub(crate) fn device_number(path: &Path) -> Option<u64> {
        Some(path.metadata().ok()?.dev())
    }

    /// Returns the size of the file system of a path, which need not exist. `None` also if it has no limit.
    pub(crate) fn file_system_bytes(path: &Path) -> Option<u64> {
        let path = std::path::absolute(path).ok()?;
        let system = path.ancestors().find_map(|path| rustix::fs::statvfs(path).ok())?;
        Some(system.f_blocks.saturating_mul(system.f_frsize)).filter(|bytes| *bytes > 0)
    }

    pub(super) fn make_readable(file: &File) -> io::Result<()> {
        file.set_permissions(Permissions::from_mode(0o644))
    }
}

#[cfg(not(unix))]
mod system {
    use std::fs::File;
    use std::io;
    use std::path::Path;

    pub(crate) const fn user() -> Option<u32> {
        None
    }

    pub(crate) const fn user_of(_: &Path) -> Option<u32> {
        None
    }

    pub(crate) const fn inode_of(_: &Path) -> Option<u64> {
        None
    }

    pub(crate) const fn device_number(_: &Path) -> Option<u64> {
        None
    }

    pub(crate) const fn file_system_bytes(_: &Path) -> Option<u64> {
        None
    }

    pub(super) const fn make_readable(_: &File) -> io::Result<()> {
        Ok(())
    }
}
