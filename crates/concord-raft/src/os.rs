//! The ports for production: disk, clock and entropy of the operating system.
//!
//! Every call blocks. The callers choose the thread. `docs/reference/systems.md` lists how the systems differ.

mod backup_disk;
pub(crate) mod codes;
#[cfg(any(target_os = "linux", target_os = "android"))]
mod linux;
mod memory;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use concord_core::ids::Timestamp;
use concord_input::path::FileId;

pub use self::backup_disk::BackupDisk;
pub use self::memory::usable_memory_bytes;
#[cfg(unix)]
use self::unix as system;
#[cfg(windows)]
use self::windows as system;
use crate::ports::{Clock, Disk, DiskFile, DiskLock, Entropy, OpenMode};

/// A working directory of this process.
#[derive(Debug)]
pub(crate) struct WorkingDirectory {
    path: Option<PathBuf>,
    id: Option<FileId>,
}

impl WorkingDirectory {
    pub(crate) fn current() -> Self {
        Self {
            path: std::env::current_dir().ok(),
            id: Self::current_id(),
        }
    }

    /// Windows has no ids of files, but it also renames no working directory.
    fn current_id() -> Option<FileId> {
        let found = fs::metadata(".").ok().filter(|_| cfg!(unix));
        found.as_ref().map(FileId::of)
    }

    /// Returns whether the process now works in another directory. A new name of the same one changes no relative path.
    pub(crate) fn was_left(&self) -> bool {
        std::env::current_dir().ok() != self.path && (self.id.is_none() || Self::current_id() != self.id)
    }
}

/// The file system.
#[derive(Clone, Copy, Debug, Default)]
pub struct OsDisk;

impl Disk for OsDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        system::create_private_dirs(path)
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
        Ok(Box::new(OsFile(open_file(path, mode)?, File::sync_data)))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        fs::exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
        // A link is atomic on network file systems too.
        fs::hard_link(from, to)?;
        fs::remove_file(from)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        system::open_dir(path)?.sync_all()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        let file = system::private_file()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        match file.try_lock() {
            Ok(()) => Ok(Box::new(OsLock { _file: file })),
            Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        system::free_bytes(path)
    }

    #[cfg(any(target_os = "linux", target_os = "android"))]
    fn drop_cached(&self, path: &Path) {
        linux::drop_cached(path);
    }

    #[cfg(any(target_os = "linux", target_os = "android"))]
    fn overwrite_in_place(&self, directory: &Path) {
        linux::overwrite_in_place(directory);
    }
}

fn open_file(path: &Path, mode: OpenMode) -> io::Result<File> {
    let mut options = system::private_file();
    options.read(true);
    match mode {
        OpenMode::Read => {}
        OpenMode::Write => {
            options.write(true);
        }
        OpenMode::Create => {
            options.write(true).create_new(true);
        }
    }
    options.open(path)
}

/// Returns how many files and connections this process may have open at once. `None`: unlimited.
pub fn open_files_max() -> Option<u64> {
    system::open_files_max()
}

/// Raises that limit to the maximum that the system allows for this process, and returns it. Only for programs that
/// do nothing but run a node: child processes inherit the limit, and old code cannot handle descriptors of 1,024 and
/// more.
///
/// # Errors
///
/// The error of the system. The limit is then unchanged.
pub fn raise_open_files_max() -> io::Result<Option<u64>> {
    #[cfg(unix)]
    unix::raise_open_files_max()?;
    Ok(open_files_max())
}

/// Lowers the priority of this thread for good. Only on Linux: elsewhere the same call would affect the whole process.
pub(crate) fn lower_thread_priority() {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    linux::lower_thread_priority();
}

/// A file, and the call that makes it durable.
#[derive(Debug)]
struct OsFile(File, fn(&File) -> io::Result<()>);

impl DiskFile for OsFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut filled = 0;
        while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            // `filled` fits: a buffer is at most isize::MAX bytes.
            match system::read_at(&self.0, rest, offset.saturating_add(filled as u64)) {
                Ok(0) => break,
                Ok(n) => filled += n,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(filled)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        system::write_all_at(&self.0, bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.1(&self.0)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        #[cfg(target_os = "linux")]
        if linux::is_surely_at(&self.0, path) {
            return Ok(true);
        }
        match fs::metadata(path) {
            Ok(named) => Ok(FileId::of(&named) == FileId::of(&self.0.metadata()?)),
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }

    #[cfg(unix)]
    fn is_deleted(&self) -> bool {
        use std::os::unix::fs::MetadataExt as _;

        self.0.metadata().is_ok_and(|found| found.nlink() == 0)
    }

    fn written_at(&self) -> Option<Timestamp> {
        Some(timestamp(self.0.metadata().ok()?.modified().ok()?))
    }
}

/// The lock is that of the open file. The system releases it when the process ends, in whatever way.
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

    fn uptime(&self) -> Option<Duration> {
        system::uptime()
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
    use super::*;

    #[test]
    fn an_open_file_can_be_renamed_and_removed() {
        let directory = tempfile::tempdir().unwrap();
        let [draft, path] = ["draft", "file"].map(|name| directory.path().join(name));
        fs::write(&path, "old").unwrap();
        let file = OsDisk.open(&draft, OpenMode::Create).unwrap();
        file.write_all_at(b"cd", 3).unwrap();
        OsDisk.rename(&draft, &path).unwrap();
        OsDisk.sync_dir(directory.path()).unwrap();
        file.write_all_at(b"ab", 0).unwrap();
        file.sync_data().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"ab\0cd");
        assert!(file.is_at(&path).unwrap() && !file.is_at(&draft).unwrap());
        fs::copy(&path, &draft).unwrap();
        assert_eq!(file.is_at(&draft).unwrap(), cfg!(windows));
        OsDisk.remove(&path).unwrap();
        assert_eq!(file.read_at(&mut [0; 8], 1).unwrap(), 4);
        assert_eq!(file.read_at(&mut [0; 8], 9).unwrap(), 0);
    }

    #[test]
    fn a_lock_has_one_holder_at_a_time() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("LOCK");
        let held = OsDisk.lock(&path).unwrap();
        assert_eq!(OsDisk.lock(&path).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(held);
        OsDisk.lock(&path).unwrap();
    }

    #[test]
    fn the_system_reports_its_memory_free_space_and_uptime() {
        assert!(usable_memory_bytes() > Some(1 << 20));
        assert!(OsDisk.free_bytes(Path::new(".")).is_some());
        assert!(OsClock.uptime().unwrap() <= OsClock.uptime().unwrap());
    }

    #[test]
    fn the_limit_of_open_files_is_raised_and_never_lowered() {
        let before = open_files_max();
        let raised = raise_open_files_max().unwrap();
        assert!(raised.is_none() || raised >= before, "{before:?} {raised:?}");
        assert_eq!(raised, open_files_max());
    }
}
