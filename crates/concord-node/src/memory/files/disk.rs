//! A disk on which the files of one directory have a limit together. Beyond it, writes fail as on a full disk.
//!
//! Only the largest snapshot counts, because the log keeps the space of a second one free. No snapshot is refused, because
//! only it lets the log be purged.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use concord_core::ids::Timestamp;
use concord_raft::ports::{Disk, DiskFile, DiskLock, OpenMode};
use parking_lot::Mutex;

/// A file up to this size is never refused, so that a node without space can still vote.
const SMALL_FILE_BYTES: u64 = 64 << 10;

/// The space of a directory.
#[derive(Debug)]
pub(super) struct Space {
    directory: PathBuf,
    /// The last measured size, plus all growth since. Removals count only at the next measurement.
    used_bytes: Mutex<u64>,
}

impl Space {
    pub(super) fn new(directory: &Path) -> Self {
        Self {
            directory: absolute(directory),
            // The first write measures.
            used_bytes: Mutex::new(u64::MAX),
        }
    }

    fn contains(&self, path: &Path) -> bool {
        absolute(path).starts_with(&self.directory)
    }

    fn free_bytes(&self, bytes_max: u64) -> u64 {
        let mut used = self.used_bytes.lock();
        *used = size_of_files(&self.directory);
        bytes_max.saturating_sub(*used)
    }

    /// Takes the space for a file that grows from one length to another.
    fn grow(&self, from: u64, to: u64, bytes_max: u64) -> io::Result<()> {
        let (mut used, bytes) = (self.used_bytes.lock(), to.saturating_sub(from));
        if to > SMALL_FILE_BYTES && used.saturating_add(bytes) > bytes_max {
            *used = size_of_files(&self.directory);
            if used.saturating_add(bytes) > bytes_max {
                return Err(io::ErrorKind::StorageFull.into());
            }
        }
        *used = used.saturating_add(bytes);
        Ok(())
    }
}

fn absolute(path: &Path) -> PathBuf {
    std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
}

/// Follows no link, because its target may be on a disk. A file that is removed meanwhile counts nothing.
fn size_of_files(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() && !is_mounted(&entry.path(), directory) => size_of_files(&entry.path()),
        Ok(found) if found.is_file() => found.len(),
        Ok(_) | Err(_) => 0,
    };
    match has_snapshots(directory) {
        true => entries.map(size).max().unwrap_or(0),
        false => entries.map(size).fold(0, u64::saturating_add),
    }
}

fn has_snapshots(directory: &Path) -> bool {
    directory.ends_with("snapshots")
}

fn is_mounted(path: &Path, parent: &Path) -> bool {
    crate::os::device_of(path) != crate::os::device_of(parent)
}

#[derive(Debug)]
pub(super) struct LimitedDisk {
    disk: Arc<dyn Disk>,
    space: Arc<Space>,
    /// The size of the directory up to which this disk writes.
    bytes_max: u64,
}

impl LimitedDisk {
    pub(super) fn new(disk: Arc<dyn Disk>, space: &Arc<Space>, bytes_max: u64) -> Self {
        let space = Arc::clone(space);
        Self {
            disk,
            space,
            bytes_max,
        }
    }

    fn limits(&self, path: &Path) -> bool {
        self.space.contains(path) && !is_mounted(path, &self.space.directory)
    }
}

impl Disk for LimitedDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.disk.list(path)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let file = self.disk.open(path, mode)?;
        if matches!(mode, OpenMode::Read) || path.parent().is_some_and(has_snapshots) || !self.limits(path) {
            return Ok(file);
        }
        let (len, space) = (AtomicU64::new(file.len()?), Arc::clone(&self.space));
        Ok(Box::new(LimitedFile {
            file,
            len,
            space,
            bytes_max: self.bytes_max,
        }))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.disk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename_new(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        self.disk.lock(path)
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        let own = self.limits(path).then(|| self.space.free_bytes(self.bytes_max));
        self.disk.free_bytes(path).into_iter().chain(own).min()
    }

    fn drop_cached(&self, path: &Path) {
        self.disk.drop_cached(path);
    }

    fn overwrite_in_place(&self, directory: &Path) {
        self.disk.overwrite_in_place(directory);
    }

    fn is_stalled(&self) -> bool {
        self.disk.is_stalled()
    }

    fn sync_delay(&self) -> std::time::Duration {
        self.disk.sync_delay()
    }
}

#[derive(Debug)]
struct LimitedFile {
    file: Box<dyn DiskFile>,
    /// The length for which the file has taken space.
    len: AtomicU64,
    space: Arc<Space>,
    bytes_max: u64,
}

impl LimitedFile {
    fn grow(&self, to: u64) -> io::Result<()> {
        let from = self.len.load(Relaxed);
        if to > from {
            self.space.grow(from, to, self.bytes_max)?;
            self.len.fetch_max(to, Relaxed);
        }
        Ok(())
    }
}

impl DiskFile for LimitedFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.grow(offset.saturating_add(bytes.len() as u64))?;
        self.file.write_all_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.grow(len)?;
        self.file.set_len(len)?;
        self.len.store(len, Relaxed);
        Ok(())
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.file.is_at(path)
    }

    fn is_deleted(&self) -> bool {
        self.file.is_deleted()
    }

    fn written_at(&self) -> Option<Timestamp> {
        self.file.written_at()
    }
}

#[cfg(test)]
mod tests {
    use concord_raft::os::OsDisk;

    use super::*;

    #[test]
    fn the_files_of_the_directory_share_the_limit_until_one_is_removed() {
        let root = tempfile::tempdir().unwrap();
        let data = root.path().join("data");
        let disk = LimitedDisk::new(Arc::new(OsDisk), &Arc::new(Space::new(&data)), 1 << 20);
        disk.create_dir_all(&data.join("log")).unwrap();
        let write = |path: &Path, len: usize| {
            let file = disk.open(path, OpenMode::Create).unwrap();
            file.write_all_at(&vec![1; len], 0).map_err(|error| error.kind())
        };
        assert_eq!(write(&data.join("log/first"), 1_000 << 10), Ok(()));
        assert_eq!(disk.free_bytes(&data), Some(24 << 10));
        assert_eq!(
            write(&data.join("second"), 100 << 10),
            Err(io::ErrorKind::StorageFull)
        );
        assert_eq!(write(&data.join("small"), 50 << 10), Ok(()));
        assert_eq!(write(&root.path().join("outside"), 2 << 20), Ok(()));
        disk.create_dir_all(&data.join("snapshots")).unwrap();
        for name in ["snapshots/old", "snapshots/new"] {
            assert_eq!(write(&data.join(name), 70 << 10), Ok(()));
        }
        disk.remove(&data.join("log/first")).unwrap();
        assert_eq!(write(&data.join("third"), 900 << 10), Ok(()));
    }
}
