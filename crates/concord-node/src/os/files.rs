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

/// Returns when a file was created, in nanoseconds since 1970, if its file system records that. No copy can keep this time.
#[cfg(target_os = "linux")]
pub(crate) fn created_ns(path: &Path) -> Option<u64> {
    use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
    let found = statx(CWD, path, AtFlags::empty(), StatxFlags::BTIME).ok()?;
    if found.stx_mask & StatxFlags::BTIME.bits() == 0 || found.stx_btime.tv_sec == 0 {
        return None;
    }
    let seconds = u64::try_from(found.stx_btime.tv_sec).ok()?;
    seconds
        .checked_mul(1_000_000_000)?
        .checked_add(found.stx_btime.tv_nsec.into())
}

#[cfg(not(target_os = "linux"))]
pub(crate) const fn created_ns(_: &Path) -> Option<u64> {
    None
}

/// Returns the id of an ext4 volume. Other file systems may derive theirs from the device, which can change at a boot.
#[cfg(target_os = "linux")]
pub(crate) fn volume_id(path: &Path) -> Option<u64> {
    const EXT4: i128 = 0xef53;
    if i128::from(rustix::fs::statfs(path).ok()?.f_type) != EXT4 {
        return None;
    }
    Some(rustix::fs::statvfs(path).ok()?.f_fsid)
}

#[cfg(not(target_os = "linux"))]
pub(crate) const fn volume_id(_: &Path) -> Option<u64> {
    None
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

    /// Runs `replace`. If this process is root, it gives the new file the user and the group of the former one.
    pub(crate) fn keeping_owner(path: &Path, replace: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let former = path.symlink_metadata()?;
        replace()?;
        if !rustix::process::geteuid().is_root() || former.uid() == 0 {
            return Ok(());
        }
        std::os::unix::fs::lchown(path, Some(former.uid()), Some(former.gid()))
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

    pub(crate) fn keeping_owner(_: &Path, replace: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        replace()
    }

    pub(super) const fn make_readable(_: &File) -> io::Result<()> {
        Ok(())
    }
}
