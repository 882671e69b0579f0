//! Snapshot files: the chunks of a machine, compressed and checksummed block by block.
//!
//! Not here: when a snapshot is taken, the meaning of a chunk, and sending a snapshot to a peer. Calls block; the
//! engine makes them on the blocking pool.
//!
//! ```text
//!   header: cluster, last log id, membership │ block 0 │ block 1 │ … │ footer: counts, checksum of all
//! ```
//!
//! A file is written under a temporary name, synced and renamed. Then the directory is synced. So a file with a
//! snapshot's name is complete, and any error in it is damage: reading stops and reports the file and the offset
//! (I18). A block's checksum covers its number and the header, so a block from another snapshot or position is
//! detected. When the store opens, it removes the files that interrupted writes left behind, and syncs the directory: a
//! process may have ended between the two steps. File format: `docs/internals/log-format.md`.

mod format;
#[cfg(test)]
mod fuzz;
mod read;
mod write;

use std::any::Any;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use concord_core::memory::MemoryPlan;
use parking_lot::Mutex;

pub use format::SnapshotHeader;
pub use read::SnapshotReader;
pub use write::{SnapshotReceiver, SnapshotWriter};

use crate::os::usable_memory_bytes;
use crate::ports::{Disk, OpenMode};
use crate::storage::block_file::{Draft, Head};
use crate::storage::small_file::{TEMPORARY, sync_directory, sync_parent};
use crate::storage_error::StorageError;
use crate::types::LogId;

const EXTENSION: &str = ".snap";
/// A smaller state always stays. Simulations therefore do not depend on the memory of their machine.
const STATE_SMALL_BYTES: u64 = 16 << 20;
/// A smaller entry is large for no node.
const ENTRY_SMALL_BYTES: u64 = 2 << 20;

/// The snapshot files of one node.
#[derive(Clone, Debug)]
pub struct SnapshotStore {
    directory: PathBuf,
    disk: Arc<dyn Disk>,
    /// Numbers the temporary files, so that a snapshot being built and one being received use different names.
    started: Arc<AtomicU64>,
    damaged: Arc<AtomicBool>,
    /// The size at which the last snapshot found no space, plus one. 0 after a complete one.
    space_bytes: Arc<AtomicU64>,
    /// The free space of the disk after that failure.
    free_bytes_after_failure: Arc<AtomicU64>,
    /// See [`SnapshotStore::lock_files`].
    changing_files: Arc<tokio::sync::Mutex<()>>,
    /// The memory that the node's current state needs.
    state_bytes: Arc<AtomicU64>,
    /// The memory of the node, if its owner has announced it.
    memory_bytes: Arc<Mutex<Option<u64>>>,
}

/// A complete snapshot on this node's disk. Cheap to clone.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    header: Arc<SnapshotHeader>,
    file_bytes: u64,
    damaged: Arc<AtomicBool>,
    /// The machine that was restored from the file ahead of time.
    machine: Arc<Mutex<Option<Box<dyn Any + Send>>>>,
}

impl SnapshotStore {
    /// Opens the store and removes the files that interrupted writes left behind.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`].
    pub fn open(directory: &Path, disk: Arc<dyn Disk>) -> Result<Self, StorageError> {
        disk.create_dir_all(directory)
            .map_err(|e| StorageError::io("create directory", directory, 0, e))?;
        let store = Self::as_is(directory, disk);
        for name in store.names()?.iter().filter(|name| name.ends_with(TEMPORARY)) {
            let path = store.directory.join(name);
            store
                .disk
                .remove(&path)
                .map_err(|e| StorageError::io("remove", &path, 0, e))?;
        }
        sync_directory(&*store.disk, directory)?;
        Ok(store)
    }

    /// Opens the store without removing anything.
    pub(crate) fn as_is(directory: &Path, disk: Arc<dyn Disk>) -> Self {
        Self {
            directory: directory.to_path_buf(),
            disk,
            started: Arc::default(),
            damaged: Arc::default(),
            space_bytes: Arc::default(),
            free_bytes_after_failure: Arc::default(),
            changing_files: Arc::default(),
            state_bytes: Arc::default(),
            memory_bytes: Arc::default(),
        }
    }

    /// Records the memory that the node's current state needs.
    pub(crate) fn note_state_bytes(&self, bytes: Option<u64>) {
        self.state_bytes.store(bytes.unwrap_or(0), Ordering::Relaxed);
    }

    /// Records the memory of the node. `None`: it has all that the system gives the process.
    pub(crate) fn note_memory_bytes(&self, bytes: Option<u64>) {
        *self.memory_bytes.lock() = bytes;
    }

    fn plan(&self) -> Option<MemoryPlan> {
        let announced = *self.memory_bytes.lock();
        announced.or_else(usable_memory_bytes).map(MemoryPlan::of)
    }

    /// Returns the plan that bounds an old view of this size. `None`: the view needs no bound.
    pub(crate) fn plan_for(&self, view_bytes: Option<u64>) -> Option<MemoryPlan> {
        view_bytes.filter(|bytes| *bytes >= STATE_SMALL_BYTES)?;
        self.plan()
    }

    /// Returns whether a snapshot can be loaded while the current state is still in memory.
    pub(crate) fn has_memory_for_two(&self) -> bool {
        let bytes = self.state_bytes.load(Ordering::Relaxed);
        bytes < STATE_SMALL_BYTES || self.plan().is_none_or(|plan| bytes < plan.state_kept_bytes)
    }

    /// Returns whether a few copies of an entry of this size matter beside the state.
    pub(crate) fn is_large_for_memory(&self, entry_bytes: usize) -> bool {
        let bytes = entry_bytes as u64;
        bytes >= ENTRY_SMALL_BYTES
            && self.state_bytes.load(Ordering::Relaxed) >= STATE_SMALL_BYTES
            && self.plan().is_some_and(|plan| bytes >= plan.large_entry_bytes)
    }

    /// Returns the snapshots, oldest first. Reads only their headers.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`] or [`StorageError::Version`] for the first file that is not readable.
    pub fn list(&self) -> Result<Vec<SnapshotFile>, StorageError> {
        self.snapshot_paths()?
            .iter()
            .map(|path| self.open_file(path))
            .collect()
    }

    /// Returns the newest snapshot.
    ///
    /// # Errors
    ///
    /// As [`SnapshotStore::list`], for that file only.
    pub fn newest(&self) -> Result<Option<SnapshotFile>, StorageError> {
        self.snapshot_paths()?
            .last()
            .map(|path| self.open_file(path))
            .transpose()
    }

    /// Whether a snapshot was found damaged, and no other one was completed since.
    pub(crate) fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Acquire)
    }

    /// Records why a snapshot could not be written or received.
    pub(crate) fn note_failure(&self, error: &StorageError) {
        if let StorageError::Full { offset, .. } = error {
            // Some file systems show the space of the removed file only later.
            let free_bytes = self.disk.free_bytes(&self.directory).unwrap_or(0).max(*offset);
            self.free_bytes_after_failure.store(free_bytes, Ordering::Release);
            self.space_bytes
                .store(offset.saturating_add(1), Ordering::Release);
        }
    }

    /// Returns the space that a snapshot has found, if that was too little and no other one was completed since. The free
    /// space of the disk does not show a quota.
    #[inline]
    pub(crate) fn space_found_bytes(&self) -> Option<u64> {
        self.space_bytes.load(Ordering::Acquire).checked_sub(1)
    }

    /// Forgets that a snapshot has found no space, if the disk then had less than `free_bytes`. Returns whether it did.
    pub(crate) fn forget_failure_below(&self, free_bytes: u64) -> bool {
        self.free_bytes_after_failure.load(Ordering::Acquire) < free_bytes
            && self.space_bytes.swap(0, Ordering::AcqRel) != 0
    }

    /// Keeps the building of a snapshot and a measurement of the disk apart. The lock is fair, so snapshots that follow
    /// each other leave time for a measurement.
    pub(crate) async fn lock_files(&self) -> tokio::sync::OwnedMutexGuard<()> {
        Arc::clone(&self.changing_files).lock_owned().await
    }

    /// Starts to write a snapshot of this node's own state.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`] or [`StorageError::Full`].
    pub fn create(&self, header: SnapshotHeader) -> Result<SnapshotWriter, StorageError> {
        SnapshotWriter::new(self.clone(), header)
    }

    /// Starts to receive the bytes of a peer's snapshot file.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`] or [`StorageError::Full`].
    pub fn receive(&self) -> Result<SnapshotReceiver, StorageError> {
        SnapshotReceiver::new(self.clone())
    }

    /// Removes all but the newest `count` snapshots. A reader that has a removed file open can still read it.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`]. Some snapshots may then be removed already.
    pub fn keep_newest(&self, count: usize) -> Result<(), StorageError> {
        let paths = self.snapshot_paths()?;
        let (old, _) = paths.split_at(paths.len().saturating_sub(count));
        for path in old {
            self.disk
                .remove(path)
                .map_err(|e| StorageError::io("remove", path, 0, e))?;
        }
        if let Some(path) = old.last() {
            sync_parent(&*self.disk, path)?;
        }
        Ok(())
    }

    /// Returns whether the directory is gone, for example because a parent was renamed. Blocks.
    pub(crate) fn is_missing(&self) -> bool {
        self.names().is_err_and(|error| error.is_missing())
    }

    fn names(&self) -> Result<Vec<String>, StorageError> {
        self.disk
            .list(&self.directory)
            .map_err(|e| StorageError::io("list", &self.directory, 0, e))
    }

    /// Returns the paths of the snapshots, oldest first: their names sort like their log ids.
    pub(crate) fn snapshot_paths(&self) -> Result<Vec<PathBuf>, StorageError> {
        let names = self.names()?;
        Ok(names
            .iter()
            .filter(|name| name.ends_with(EXTENSION))
            .map(|name| self.directory.join(name))
            .collect())
    }

    pub(crate) fn open_file(&self, path: &Path) -> Result<SnapshotFile, StorageError> {
        let file = self
            .disk
            .open(path, OpenMode::Read)
            .map_err(|e| StorageError::io("open", path, 0, e))?;
        let header = format::decode_header(&Head::read(format::KIND, &file, path)?, path)?;
        let file_bytes = file.len().map_err(|e| StorageError::io("measure", path, 0, e))?;
        Ok(SnapshotFile {
            path: path.to_path_buf(),
            disk: Arc::clone(&self.disk),
            header: Arc::new(header),
            file_bytes,
            damaged: Arc::clone(&self.damaged),
            machine: Arc::default(),
        })
    }

    fn path_of(&self, last_log_id: Option<LogId>) -> PathBuf {
        let (term, index) = last_log_id.map_or((0, 0), |id| (id.leader_id.term, id.index));
        self.directory
            .join(format!("{term:016x}-{index:016x}{EXTENSION}"))
    }

    /// Creates a file under a temporary name.
    fn draft(&self) -> Result<Draft, StorageError> {
        let number = self.started.fetch_add(1, Ordering::Relaxed);
        let path = self.directory.join(format!("{number:016x}{TEMPORARY}"));
        Draft::new(Arc::clone(&self.disk), path)
    }

    /// Renames a complete file to its final name, durably.
    fn land(&self, draft: Draft, header: &SnapshotHeader) -> Result<SnapshotFile, StorageError> {
        let path = self.path_of(header.last_log_id);
        draft.land(&path)?;
        self.damaged.store(false, Ordering::Release);
        self.space_bytes.store(0, Ordering::Release);
        self.open_file(&path)
    }
}

impl SnapshotFile {
    /// Returns its header.
    pub fn header(&self) -> &SnapshotHeader {
        &self.header
    }

    /// Returns its path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Keeps a machine that was restored from the file, until [`SnapshotFile::take_machine`].
    pub(crate) fn keep_machine<M: Send + 'static>(&self, machine: M) {
        *self.machine.lock() = Some(Box::new(machine));
    }

    /// Returns the machine that was kept, if any.
    pub(crate) fn take_machine<M: Send + 'static>(&self) -> Option<M> {
        let machine = self.machine.lock().take()?;
        machine.downcast().ok().map(|machine| *machine)
    }

    /// Returns the size of the file.
    pub const fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Reads the chunks and verifies each of them.
    ///
    /// # Errors
    ///
    /// [`StorageError::Corrupt`], [`StorageError::Version`] or [`StorageError::Io`].
    pub fn read(&self) -> Result<SnapshotReader, StorageError> {
        SnapshotReader::open(&*self.disk, &self.path)
    }

    /// Reads the whole file and verifies every byte.
    ///
    /// # Errors
    ///
    /// As [`SnapshotFile::read`].
    pub(crate) fn verify(&self) -> Result<(), StorageError> {
        let verified = self
            .read()
            .and_then(|mut chunks| chunks.try_for_each(|chunk| chunk.map(drop)));
        if matches!(verified, Err(StorageError::Corrupt { .. })) {
            self.damaged.store(true, Ordering::Release);
        }
        verified
    }

    /// Opens the file to read its raw bytes, which a peer receives. They stay readable through this handle after the
    /// store has removed the snapshot.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`].
    pub fn open_raw(&self) -> Result<RawSnapshot, StorageError> {
        let file = self
            .disk
            .open(&self.path, OpenMode::Read)
            .map_err(|e| StorageError::io("open", &self.path, 0, e))?;
        Ok(RawSnapshot {
            file,
            path: self.path.clone(),
        })
    }
}

/// The bytes of a snapshot file.
#[derive(Debug)]
pub struct RawSnapshot {
    file: Box<dyn crate::ports::DiskFile>,
    path: PathBuf,
}

impl RawSnapshot {
    /// Returns up to `len` bytes from `offset`. The result is empty at the end of the file.
    ///
    /// # Errors
    ///
    /// [`StorageError::Io`].
    pub fn read_at(&self, offset: u64, len: usize) -> Result<Vec<u8>, StorageError> {
        let mut bytes = vec![0; len];
        let read = self.file.read_at(&mut bytes, offset);
        bytes.truncate(read.map_err(|e| StorageError::io("read", &self.path, offset, e))?);
        Ok(bytes)
    }
}
