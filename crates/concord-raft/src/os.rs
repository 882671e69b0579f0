//! The ports for production: disk, clock and entropy of the operating system.
//!
//! Every call uses the standard library and blocks. The callers choose the thread.

mod memory;

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use concord_core::ids::Timestamp;
use rustix::fs::IFlags;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

pub use self::memory::usable_memory_bytes;
use crate::ports::{Clock, Disk, DiskFile, DiskLock, Entropy, OpenMode};

/// The file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

impl Disk for OsDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            // Concord writes no name that is not UTF-8. The lossy form keeps a foreign name visible.
            names.push(entry?.file_name().to_string_lossy().into_owned());
        }
        names.sort_unstable();
        Ok(names)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let mut options = OpenOptions::new();
        options.read(true).mode(0o600);
        match mode {
            OpenMode::Read => {}
            OpenMode::Write => {
                options.write(true);
            }
            OpenMode::Create => {
                options.write(true).create_new(true);
            }
        }
        Ok(Box::new(OsFile(options.open(path)?)))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        fs::exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(0o600)
            .open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Box::new(OsLock { _file: file })),
            Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        let found = rustix::fs::statvfs(path).ok()?;
        Some(found.f_bavail.saturating_mul(found.f_frsize))
    }

    #[cfg(any(target_os = "linux", target_os = "android"))]
    fn drop_cached(&self, path: &Path) {
        use rustix::fs::{Advice, fadvise};

        // Opening another kind of file, such as a pipe, could block.
        if path.is_file()
            && let Err(error) =
                File::open(path).and_then(|file| Ok(fadvise(&file, 0, None, Advice::DontNeed)?))
        {
            tracing::debug!(file = %path.display(), %error, "cannot drop the cached pages of a file");
        }
    }

    fn overwrite_in_place(&self, directory: &Path) {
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
}

/// Returns how many files and connections this process may have open at once. `None`: unlimited.
pub fn open_files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// Raises that limit to the maximum that the system allows for this process, and returns it. Only for programs that
/// do nothing but run a node: child processes inherit the limit, and old code cannot handle descriptors of 1,024 and
/// more.
///
/// # Errors
///
/// The error of the system. The limit is then unchanged.
pub fn raise_open_files_max() -> io::Result<Option<u64>> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let raised = Rlimit {
            current: limit.maximum,
            ..limit
        };
        setrlimit(Resource::Nofile, raised)?;
    }
    Ok(open_files_max())
}

#[derive(Debug)]
struct OsFile(File);

impl DiskFile for OsFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            // `filled` fits: a buffer is at most isize::MAX bytes.
            match self.0.read_at(rest, offset.saturating_add(filled as u64)) {
                Ok(0) => break,
                Ok(n) => filled += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn written_at(&self) -> Option<Timestamp> {
        Some(timestamp(self.0.metadata().ok()?.modified().ok()?))
    }
}

/// The lock is the file's `flock`. The system releases it when the process ends, in whatever way.
#[derive(Debug)]
struct OsLock {
    _file: File,
}

impl DiskLock for OsLock {}

/// The wall clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsClock;

impl Clock for OsClock {
    fn now(&self) -> Timestamp {
        // A clock before 1970 reads as 0. The replicated clock then does not move.
        timestamp(SystemTime::now())
    }

    #[cfg(any(target_os = "linux", target_os = "android"))]
    fn uptime(&self) -> Option<Duration> {
        use rustix::time::{ClockId, clock_gettime};

        clock_gettime(ClockId::Boottime).try_into().ok()
    }
}

fn timestamp(time: SystemTime) -> Timestamp {
    let since_epoch = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::new(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
}

/// The kernel's random generator.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsEntropy;

impl Entropy for OsEntropy {
    /// # Panics
    ///
    /// If the kernel provides no random bytes. Identities drawn in another way could collide.
    fn fill(&self, bytes: &mut [u8]) {
        getrandom::fill(bytes).expect("the kernel gives randomness");
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{ioctl_getflags, ioctl_setflags};

    use super::*;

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

    #[test]
    fn the_limit_of_open_files_is_raised_and_never_lowered() {
        let before = open_files_max();
        let raised = raise_open_files_max().unwrap();
        assert!(raised.is_none() || raised >= before, "{before:?} {raised:?}");
        assert_eq!(raised, open_files_max());
    }
}
