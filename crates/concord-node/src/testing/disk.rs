//! The disk of a test: the file system, without waiting until data is durable.
//!
//! A killed node finds everything that it has written, because the system still has it. Only a power failure could lose
//! data, and it would also end the test. A start syncs dozens of times, which takes most of its time on a busy disk.
//!
//! A test can stall the disk: writes then wait until it releases them.

use std::io;
use std::path::Path;
use std::sync::Arc;

use concord_core::ids::Timestamp;
use concord_raft::os::OsDisk;
use concord_raft::ports::{Disk, DiskFile, DiskLock, OpenMode};
use parking_lot::{Condvar, Mutex};

/// The disk of a node of a test.
#[derive(Clone, Debug, Default)]
pub struct TestDisk(Arc<Stall>);

#[derive(Debug, Default)]
struct Stall {
    is_stalled: Mutex<bool>,
    released: Condvar,
}

impl Stall {
    fn wait(&self) {
        self.released
            .wait_while(&mut self.is_stalled.lock(), |is_stalled| *is_stalled);
    }
}

impl TestDisk {
    /// Holds back all writes, or releases them.
    pub fn stall(&self, is_stalled: bool) {
        *self.0.is_stalled.lock() = is_stalled;
        self.0.released.notify_all();
    }

    /// Returns whether the disk is stalled.
    pub fn is_stalled(&self) -> bool {
        *self.0.is_stalled.lock()
    }
}

#[derive(Debug)]
struct TestFile {
    file: Box<dyn DiskFile>,
    stall: Arc<Stall>,
}

impl Disk for TestDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        OsDisk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        OsDisk.list(path)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(TestFile {
            file: OsDisk.open(path, mode)?,
            stall: Arc::clone(&self.0),
        }))
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        OsDisk.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename(from, to)
    }

    fn rename_new(&self, from: &Path, to: &Path) -> io::Result<()> {
        OsDisk.rename_new(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        OsDisk.remove(path)
    }

    fn sync_dir(&self, _path: &Path) -> io::Result<()> {
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        OsDisk.lock(path)
    }

    fn free_bytes(&self, path: &Path) -> Option<u64> {
        OsDisk.free_bytes(path)
    }

    fn is_stalled(&self) -> bool {
        *self.0.is_stalled.lock()
    }
}

impl DiskFile for TestFile {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.stall.wait();
        self.file.write_all_at(bytes, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn written_at(&self) -> Option<Timestamp> {
        self.file.written_at()
    }
}
