//! Hints that only Linux takes. A node is correct without them.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{Advice, IFlags, fadvise};

/// The `nice` value of low-priority threads. If processors are scarce, other threads get about three times as much
/// time.
const STANDS_BACK: i32 = 5;

pub(super) fn lower_thread_priority() {
    let own = Some(rustix::thread::gettid());
    if let Err(error) = rustix::process::setpriority_process(own, STANDS_BACK) {
        tracing::debug!(%error, "cannot lower the priority of a thread");
    }
}

pub(super) fn drop_cached(path: &Path) {
    // Opening another kind of file, such as a pipe, could block.
    if path.is_file()
        && let Err(error) = File::open(path).and_then(|file| Ok(fadvise(&file, 0, None, Advice::DontNeed)?))
    {
        tracing::debug!(file = %path.display(), %error, "cannot drop the cached pages of a file");
    }
}

pub(super) fn overwrite_in_place(directory: &Path) {
    let set = || {
        let directory = File::open(directory)?;
        let flags = rustix::fs::ioctl_getflags(&directory)?;
        if !flags.contains(IFlags::NOCOW) {
            rustix::fs::ioctl_setflags(&directory, flags | IFlags::NOCOW)?;
        }
        io::Result::Ok(())
    };
    if let Err(error) = set() {
        // File systems that always write in place refuse the flag, which does no harm.
        tracing::debug!(directory = %directory.display(), %error, "cannot switch copy-on-write off");
    }
}

/// Returns whether the path names this file. `false` proves nothing.
///
/// It asks only for the inode. Once a program has read the times of a file, Linux 6.13 and later journal a new time for the next
/// write, which adds tens of microseconds to it.
#[cfg(target_os = "linux")]
pub(super) fn is_surely_at(file: &File, path: &Path) -> bool {
    use rustix::fs::{AtFlags, CWD, Statx, StatxFlags, statx};

    let id = |found: rustix::io::Result<Statx>| {
        let found = found
            .ok()
            .filter(|found| found.stx_mask & StatxFlags::INO.bits() != 0)?;
        Some((found.stx_dev_major, found.stx_dev_minor, found.stx_ino))
    };
    let named = id(statx(CWD, path, AtFlags::empty(), StatxFlags::INO));
    named.is_some() && named == id(statx(file, c"", AtFlags::EMPTY_PATH, StatxFlags::INO))
}

#[cfg(test)]
mod tests {
    use rustix::fs::{ioctl_getflags, ioctl_setflags};

    use super::*;
    use crate::os::OsDisk;
    use crate::ports::Disk as _;

    /// On a file system that always or never writes in place there is nothing to set, and the call does not fail.
    #[test]
    fn new_files_are_written_in_place_if_the_file_system_can_do_that() {
        let is_set = |directory: &Path| {
            let file = File::create(directory.join("new")).unwrap();
            ioctl_getflags(&file).is_ok_and(|flags| flags.contains(IFlags::NOCOW))
        };
        let (by_disk, by_hand) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        OsDisk.overwrite_in_place(by_disk.path());
        let directory = File::open(by_hand.path()).unwrap();
        let _ =
            ioctl_getflags(&directory).and_then(|flags| ioctl_setflags(&directory, flags | IFlags::NOCOW));
        assert_eq!(is_set(by_disk.path()), is_set(by_hand.path()));
    }
}
