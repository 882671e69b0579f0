//! A disk in memory that behaves as badly as a real one may. Data that was not synced can be lost in any combination
//! of sectors, files can lose their names, and calls can fail.
//!
//! Not here: time. Calls take none. A stalled or slow disk only tells the log to wait.
//!
//! The model: a write changes 512-byte sectors. Until the file is synced, a power cut keeps a random subset of them,
//! and may keep a part of one. The length of a file is synced with it. [`Disk::sync_dir`] makes creations, renames
//! and removals durable. Before that, a power cut keeps a random subset of them, each as a whole. After a failed
//! sync, some sectors still read as written, but are never written back and are lost in a power cut, as on Linux. One
//! seed determines every choice.
//!
//! ```text
//!   SimDisk ── clone: the same disk      kill(): the process dies, all written data stays
//!      │                                 power_cut(): the same, but a part of the unsynced data is lost
//!      └── fork(seed): a copy            fail/stop_after/set_capacity: which calls fail, and when
//! ```

mod inode;
mod world;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::ports::{Disk, DiskFile, DiskLock, OpenMode};
use world::{Failure, World};

/// The unit that a power cut keeps or loses, in bytes.
pub const SECTOR_BYTES: usize = 512;

/// The kind of calls that a fault affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// [`DiskFile::write_all_at`]. A part of the bytes may be written.
    Write,
    /// [`DiskFile::sync_data`]. A part of the unsynced sectors is lost for good.
    Sync,
    /// [`Disk::open`] with [`OpenMode::Create`].
    Create,
    /// [`DiskFile::read_at`].
    Read,
}

/// The calls that the disk has received so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Calls that change something: writes, syncs, and changes of lengths or names.
    pub changes: u64,
    /// Calls of [`DiskFile::write_all_at`].
    pub writes: u64,
    /// Calls of [`DiskFile::sync_data`].
    pub syncs: u64,
    /// Bytes passed to writes.
    pub written_bytes: u64,
}

/// A callback that receives copies of a disk.
#[derive(Clone)]
struct Observer(Arc<Mutex<dyn FnMut(SimDisk) + Send>>);

impl std::fmt::Debug for Observer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Observer")
    }
}

/// A simulated disk; a clone is the same disk.
#[derive(Clone, Debug)]
pub struct SimDisk(Arc<Mutex<World>>);

impl SimDisk {
    /// Returns an empty disk. All of its random choices come from `seed`.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(World::new(seed))))
    }

    /// Returns an independent copy of the disk, including its page cache, without faults, locks or open files. Its
    /// random choices come from another seed.
    #[must_use]
    pub fn fork(&self, seed: u64) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().fork(seed))))
    }

    /// Simulates a power cut: a random subset of the unsynced data stays. Open files and locks are lost, and calls on
    /// them fail. All faults are cleared.
    pub fn power_cut(&self) {
        self.0.lock().power_cut();
    }

    /// Simulates the death of the process: all written data stays. Open files and locks are lost, and calls on them
    /// fail. All faults are cleared.
    pub fn kill(&self) {
        self.0.lock().kill();
    }

    /// Lets `changes` more calls change something. Then every call fails, as if the machine had stopped, until
    /// [`SimDisk::power_cut`] or [`SimDisk::kill`].
    pub fn stop_after(&self, changes: u64) {
        self.0.lock().stop_after(changes);
    }

    /// Makes calls of one kind fail: the next `after` calls succeed, then `times` calls fail.
    pub fn fail(&self, operation: Operation, after: u64, times: u64, error: io::ErrorKind) {
        self.0.lock().fail(operation, after, times, Failure::Of(error));
    }

    /// Makes the creation of files fail because the process has too many open: the next `after` creations succeed,
    /// then `times` fail.
    pub fn run_out_of_descriptors(&self, after: u64, times: u64) {
        let failure = Failure::NoDescriptor;
        self.0.lock().fail(Operation::Create, after, times, failure);
    }

    /// Calls `observer` after every call that changed something, with a copy of the disk at that moment. The observer
    /// must not use this disk.
    pub fn observe(&self, observer: impl FnMut(Self) + Send + 'static) {
        self.0.lock().observe(Observer(Arc::new(Mutex::new(observer))));
    }

    /// Makes the log wait before its next write, until [`SimDisk::heal`]. See [`Disk::is_stalled`].
    pub fn stall(&self) {
        self.0.lock().is_stalled = true;
    }

    /// Makes the log wait this long for each of its syncs. [`SimDisk::heal`] does not change that.
    #[doc(hidden)]
    pub fn delay_syncs(&self, delay: std::time::Duration) {
        self.0.lock().sync_delay = delay;
    }

    /// Clears all faults.
    pub fn heal(&self) {
        self.0.lock().heal();
    }

    /// Makes the disk state ample free space whatever its capacity, as under a quota.
    #[doc(hidden)]
    pub fn hide_capacity(&self) {
        self.0.lock().hides_capacity = true;
    }

    /// Sets the capacity in bytes. Writes that would exceed it fail with `StorageFull`. `None`: unlimited.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.0.lock().set_capacity(bytes);
    }

    /// Returns the calls that the disk has received so far.
    pub fn counts(&self) -> Counts {
        self.0.lock().counts()
    }

    /// Returns how many bytes were read from files.
    #[doc(hidden)]
    pub fn read_bytes(&self) -> u64 {
        self.0.lock().read_bytes
    }

    /// Returns the paths of all files, sorted.
    pub fn paths(&self) -> Vec<PathBuf> {
        self.0.lock().paths()
    }

    /// Returns the content of a file, as a process reads it.
    pub fn contents(&self, path: &Path) -> Option<Vec<u8>> {
        self.0.lock().contents(path)
    }

    /// Replaces the content of a file directly and durably, to simulate damage.
    pub fn set_contents(&self, path: &Path, bytes: &[u8]) {
        self.0.lock().set_contents(path, bytes);
    }

    /// Flips the bits of `mask` in one byte of a file, permanently. Returns whether the file has that byte.
    pub fn flip(&self, path: &Path, offset: u64, mask: u8) -> bool {
        self.0.lock().flip(path, offset, mask)
    }

    /// Returns the numbers of the sectors of a file that contain data and were written before its last sync. The log
    /// can show that such a sector is damaged, because a later frame says that it was synced.
    pub fn settled_sectors(&self, path: &Path) -> Vec<usize> {
        self.0.lock().settled_sectors(path)
    }

    /// Removes a file permanently. Returns whether it existed.
    pub fn lose(&self, path: &Path) -> bool {
        self.0.lock().lose(path)
    }
}

impl Disk for SimDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.0.lock().create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.0.lock().list(path)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        let (inode, incarnation) = self.0.lock().open(path, mode)?;
        let writable = mode != OpenMode::Read;
        Ok(Box::new(SimFile {
            world: Arc::clone(&self.0),
            inode,
            incarnation,
            writable,
        }))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.0.lock().exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.lock().rename(from, to)
    }

    fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut world = self.0.lock();
        match world.exists(to)? {
            true => Err(io::ErrorKind::AlreadyExists.into()),
            false => world.rename(from, to),
        }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0.lock().remove(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.lock().sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        let incarnation = self.0.lock().take_lock(path)?;
        Ok(Box::new(SimLock {
            world: Arc::clone(&self.0),
            path: path.to_path_buf(),
            incarnation,
        }))
    }

    fn free_bytes(&self, _path: &Path) -> Option<u64> {
        self.0.lock().free_bytes()
    }

    fn is_stalled(&self) -> bool {
        self.0.lock().is_stalled
    }

    fn sync_delay(&self) -> std::time::Duration {
        self.0.lock().sync_delay
    }
}

#[derive(Debug)]
struct SimFile {
    world: Arc<Mutex<World>>,
    inode: u64,
    incarnation: u64,
    writable: bool,
}

impl SimFile {
    fn check_writable(&self) -> io::Result<()> {
        if self.writable {
            Ok(())
        } else {
            Err(io::ErrorKind::PermissionDenied.into())
        }
    }
}

impl DiskFile for SimFile {
    fn len(&self) -> io::Result<u64> {
        self.world.lock().len(self.inode, self.incarnation)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut world = self.world.lock();
        let read = world.read_at(self.inode, self.incarnation, buffer, offset)?;
        world.read_bytes += read as u64;
        Ok(read)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.check_writable()?;
        self.world
            .lock()
            .write_at(self.inode, self.incarnation, bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.world.lock().sync_data(self.inode, self.incarnation)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.check_writable()?;
        self.world.lock().set_len(self.inode, self.incarnation, len)
    }
}

#[derive(Debug)]
struct SimLock {
    world: Arc<Mutex<World>>,
    path: PathBuf,
    incarnation: u64,
}

impl DiskLock for SimLock {}

impl Drop for SimLock {
    fn drop(&mut self) {
        self.world.lock().release_lock(&self.path, self.incarnation);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(disk: &SimDisk, path: &str) -> Box<dyn DiskFile> {
        disk.open(Path::new(path), OpenMode::Create).unwrap()
    }

    #[test]
    fn synced_bytes_and_names_survive_every_power_cut() {
        for seed in 0..200 {
            let disk = SimDisk::new(seed);
            let a = file(&disk, "a");
            a.write_all_at(&[7; 3000], 0).unwrap();
            a.sync_data().unwrap();
            disk.sync_dir(Path::new("")).unwrap();
            a.write_all_at(&[8; 1000], 3000).unwrap();
            disk.power_cut();
            let contents = disk.contents(Path::new("a")).unwrap();
            assert!(contents.starts_with(&[7; 3000]), "seed {seed}");
            assert!(a.len().is_err(), "open files are gone");
        }
    }

    #[test]
    fn unsynced_sectors_are_kept_in_every_combination() {
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..300 {
            let disk = SimDisk::new(seed);
            let a = file(&disk, "a");
            a.set_len(3 * 512).unwrap();
            a.sync_data().unwrap();
            disk.sync_dir(Path::new("")).unwrap();
            a.write_all_at(&[1; 3 * 512], 0).unwrap();
            disk.power_cut();
            let contents = disk.contents(Path::new("a")).unwrap();
            seen.insert(
                contents
                    .chunks(512)
                    .map(|sector| sector == [1; 512])
                    .collect::<Vec<_>>(),
            );
        }
        assert_eq!(seen.len(), 8);
    }

    #[test]
    fn unsynced_names_can_be_lost_and_can_be_kept() {
        let mut kept = 0;
        for seed in 0..100 {
            let disk = SimDisk::new(seed);
            let a = file(&disk, "a");
            a.sync_data().unwrap();
            disk.power_cut();
            kept += usize::from(disk.contents(Path::new("a")).is_some());
        }
        assert!((1..100).contains(&kept), "kept {kept} of 100");
    }

    /// After a power cut, all files of a renamed directory have either the new or the old name.
    #[test]
    fn a_directory_is_renamed_with_all_of_its_files() {
        let mut moved = 0;
        for seed in 0..100 {
            let disk = SimDisk::new(seed);
            let [log, saved] = ["/d/log", "/d/damaged"].map(Path::new);
            disk.create_dir_all(log).unwrap();
            disk.create_dir_all(saved).unwrap();
            for name in ["/d/log/1", "/d/log/2"] {
                file(&disk, name).sync_data().unwrap();
            }
            disk.sync_dir(log).unwrap();
            disk.rename(log, &saved.join("log")).unwrap();
            assert!(!disk.exists(log).unwrap());
            assert_eq!(disk.list(&saved.join("log")).unwrap(), ["1", "2"]);
            disk.power_cut();
            let is_moved = disk.exists(&saved.join("log/1")).unwrap();
            assert_eq!(disk.exists(log).unwrap(), !is_moved);
            assert_eq!(disk.exists(&saved.join("log/2")).unwrap(), is_moved);
            moved += usize::from(is_moved);
        }
        assert!((1..100).contains(&moved), "moved {moved} of 100 times");
    }

    #[test]
    fn sectors_are_settled_once_others_were_synced_after_them() {
        let disk = SimDisk::new(1);
        let a = file(&disk, "a");
        a.set_len(4 * 512).unwrap();
        let mut settled = Vec::new();
        for sector in 0..3 {
            a.write_all_at(&[7; 512], sector * 512).unwrap();
            settled.push(disk.settled_sectors(Path::new("a")));
            a.sync_data().unwrap();
        }
        assert_eq!(settled, [vec![], vec![], vec![0]]);
        assert_eq!(disk.settled_sectors(Path::new("a")), [0, 1]);
    }

    #[test]
    fn a_failed_sync_is_not_repaired_by_the_next() {
        let mut lost = 0;
        for seed in 0..50 {
            let disk = SimDisk::new(seed);
            let a = file(&disk, "a");
            disk.sync_dir(Path::new("")).unwrap();
            a.set_len(512).unwrap();
            a.sync_data().unwrap();
            a.write_all_at(&[1; 512], 0).unwrap();
            disk.fail(Operation::Sync, 0, 1, io::ErrorKind::Other);
            assert!(a.sync_data().is_err());
            assert!(a.sync_data().is_ok());
            let mut read = [0; 512];
            a.read_at(&mut read, 0).unwrap();
            assert_eq!(read, [1; 512], "the page cache still shows it");
            disk.power_cut();
            lost += usize::from(disk.contents(Path::new("a")).unwrap() == [0; 512]);
        }
        assert!(lost > 0);
    }

    #[test]
    fn a_lock_has_one_holder_and_dies_with_the_process() {
        let disk = SimDisk::new(1);
        let path = Path::new("LOCK");
        let held = disk.lock(path).unwrap();
        assert_eq!(disk.lock(path).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(held);
        let held = disk.lock(path).unwrap();
        disk.kill();
        let next = disk.lock(path).unwrap();
        drop(held);
        assert!(
            disk.lock(path).is_err(),
            "a dead holder does not release the next one's lock"
        );
        drop(next);
    }

    #[test]
    fn equal_seeds_give_equal_disks() {
        let run = |seed| {
            let disk = SimDisk::new(seed);
            for name in ["a", "b", "c"] {
                let a = file(&disk, name);
                a.write_all_at(&[3; 5000], 0).unwrap();
                disk.rename(Path::new(name), &Path::new(name).with_extension("x"))
                    .unwrap();
            }
            disk.power_cut();
            disk.paths()
                .into_iter()
                .map(|path| (disk.contents(&path), path))
                .collect::<Vec<_>>()
        };
        for seed in 0..50 {
            assert_eq!(run(seed), run(seed));
        }
    }
}
