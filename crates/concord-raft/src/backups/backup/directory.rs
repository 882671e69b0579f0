//! Stores backups in a directory.
//!
//! Each file is written under a temporary name, synced and renamed. The directory is synced afterwards.
//!
//! Several processes may write the same name at once, even with the same node id and cluster id. So each temporary name
//! has a random part: no writer can rename the file of another one. The name also has its owner, by which a node finds
//! the files that it left in a crash.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use concord_core::ids::NodeId;

use super::{BackupDraft, BackupName, BackupSource, BackupTarget};
use crate::os::OsEntropy;
use crate::ports::{Disk, Entropy as _, OpenMode, ReadAt};
use crate::storage::block_file::Draft;
use crate::storage::small_file::{TEMPORARY, sync_parent};
use crate::storage_error::StorageError;

/// Backups in a directory. It is created when it is needed.
#[derive(Debug)]
pub(super) struct Directory {
    directory: PathBuf,
    disk: Arc<dyn Disk>,
    /// The folder of the cluster record, once this process has written there. Without it, the directory is another one,
    /// such as an empty mount point.
    record_folder: OnceLock<PathBuf>,
    /// The data directory that contains it. A node would start empty in one that was created again.
    pub(super) data_dir: Option<PathBuf>,
}

impl Directory {
    pub(super) const fn new(directory: PathBuf, disk: Arc<dyn Disk>) -> Self {
        Self {
            directory,
            disk,
            record_folder: OnceLock::new(),
            data_dir: None,
        }
    }

    fn list(&self) -> Result<Vec<String>, StorageError> {
        self.disk
            .list(&self.directory)
            .map_err(|e| StorageError::io("list", &self.directory, 0, e))
    }

    fn path(&self, name: &BackupName) -> PathBuf {
        self.directory.join(name.as_str())
    }

    fn has(&self, path: &Path) -> Result<bool, StorageError> {
        self.disk
            .exists(path)
            .map_err(|e| StorageError::io("look for", path, 0, e))
    }

    fn create(&self, folder: &Path) -> Result<(), StorageError> {
        let created = match &self.data_dir {
            Some(data_dir) if !self.has(data_dir)? => Err(std::io::Error::new(
                std::io::ErrorKind::NotFound,
                "the data directory is gone",
            )),
            Some(_) | None => self.disk.create_dir_all(folder),
        };
        created.map_err(|e| StorageError::io("create directory", folder, 0, e))
    }

    /// Creates the folder of a file, if it is missing.
    fn make_folder(&self, path: &Path) -> Result<(), StorageError> {
        let folder = path.parent().unwrap_or(&self.directory);
        if !self.has(folder)? {
            let needs_record = match self.record_folder.get().filter(|record| *record != folder) {
                Some(record) => !self.has(record)?,
                None => is_later_record(path),
            };
            if needs_record {
                let cause = "the folder of the cluster record is gone. Check that the directory is mounted";
                let error = std::io::Error::new(std::io::ErrorKind::NotFound, cause);
                return Err(StorageError::io("write to", &self.directory, 0, error));
            }
            self.create(folder)?;
            sync_parent(&*self.disk, folder)?;
            sync_parent(&*self.disk, &self.directory)?;
        }
        Ok(())
    }

    /// Creates the temporary file `NAME.RANDOM-OWNER.tmp`.
    fn temporary(&self, name: &BackupName, owner: &str) -> Result<Draft, StorageError> {
        // The name decides nothing, so a simulation need not repeat it.
        let mut random = [0; 8];
        OsEntropy.fill(&mut random);
        let name = format!("{name}.{:016x}-{owner}{TEMPORARY}", u64::from_le_bytes(random));
        Draft::new(Arc::clone(&self.disk), self.directory.join(name))
    }

    fn discard(&self, path: &Path) -> Result<(), StorageError> {
        self.disk
            .remove(path)
            .map_err(|e| StorageError::io("remove", path, 0, e))
    }
}

/// Returns whether a file is a version of the cluster record that follows another one.
fn is_later_record(path: &Path) -> bool {
    let number = path
        .file_name()
        .and_then(|name| name.to_str()?.strip_suffix(".record")?.parse::<u64>().ok());
    number.is_some_and(|number| number > 1)
}

impl BackupTarget for Directory {
    fn location(&self) -> &Path {
        &self.directory
    }

    fn names(&self) -> Result<Vec<String>, StorageError> {
        match self.has(&self.directory)? {
            true => self.list(),
            false => Ok(Vec::new()),
        }
    }

    fn contains(&self, name: &BackupName) -> Result<bool, StorageError> {
        self.has(&self.path(name))
    }

    fn source(&self, name: &BackupName) -> Arc<dyn BackupSource> {
        Arc::new(FileSource::new(Arc::clone(&self.disk), &self.path(name)))
    }

    fn draft(&self, name: &BackupName, node_id: NodeId) -> Result<Box<dyn BackupDraft>, StorageError> {
        self.draft_of(0, name, node_id)
    }

    fn draft_of(
        &self,
        cluster_id: u128,
        name: &BackupName,
        node_id: NodeId,
    ) -> Result<Box<dyn BackupDraft>, StorageError> {
        self.create(&self.directory)?;
        let (node, cluster) = (format!("-n{node_id}.backup"), format!("{cluster_id:032x}"));
        let is_leftover = |name: &&String| {
            let parts = name
                .strip_suffix(TEMPORARY)
                .and_then(|name| name.split_once(&node));
            // Release 0.1 wrote no cluster.
            parts.is_some_and(|(_, ending)| ending.is_empty() || ending.ends_with(&cluster))
        };
        for name in self.list()?.iter().filter(is_leftover) {
            self.discard(&self.directory.join(name))?;
        }
        let draft = self.temporary(name, &cluster)?;
        let path = self.path(name);
        Ok(Box::new(FileDraft { draft, path }))
    }

    fn names_in_folder(&self, folder: &str, _: &str) -> Result<Vec<String>, StorageError> {
        let (directory, disk) = (self.directory.join(folder), Arc::clone(&self.disk));
        Self::new(directory, disk).names()
    }

    fn free_bytes(&self) -> Option<u64> {
        // The directory need not exist yet.
        self.directory
            .ancestors()
            .find_map(|path| self.disk.free_bytes(path))
    }

    fn draft_in_folder(
        &self,
        name: &BackupName,
        node_id: NodeId,
    ) -> Result<Box<dyn BackupDraft>, StorageError> {
        let path = self.path(name);
        self.make_folder(&path)?;
        let draft = self.temporary(name, &format!("n{node_id}"))?;
        Ok(Box::new(FileDraft { draft, path }))
    }

    fn create_in_folder(&self, name: &BackupName, bytes: &[u8]) -> Result<bool, StorageError> {
        let path = self.path(name);
        self.make_folder(&path)?;
        self.record_folder
            .get_or_init(|| path.parent().unwrap_or(&self.directory).to_owned());
        let mut draft = self.temporary(name, "new")?;
        draft.append(bytes)?;
        draft.commit_if_absent(&path)
    }

    fn remove(&self, name: &BackupName) -> Result<(), StorageError> {
        let path = self.path(name);
        self.discard(&path)?;
        sync_parent(&*self.disk, &path)
    }
}

/// A file that still has its temporary name.
#[derive(Debug)]
struct FileDraft {
    draft: Draft,
    path: PathBuf,
}

impl BackupDraft for FileDraft {
    fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.draft.append(bytes)
    }

    fn land(self: Box<Self>) -> Result<(), StorageError> {
        self.draft.land(&self.path)
    }
}

/// A backup stored as a file.
#[derive(Debug)]
pub(super) struct FileSource {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl FileSource {
    pub(super) fn new(disk: Arc<dyn Disk>, path: &Path) -> Self {
        let path = path.to_path_buf();
        Self { disk, path }
    }
}

impl BackupSource for FileSource {
    fn location(&self) -> &Path {
        &self.path
    }

    fn drop_cached(&self) {
        self.disk.drop_cached(&self.path);
    }

    fn open(&self) -> Result<Box<dyn ReadAt>, StorageError> {
        let file = self
            .disk
            .open(&self.path, OpenMode::Read)
            .map_err(|e| StorageError::io("open", &self.path, 0, e))?;
        Ok(Box::new(file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::sim_disk::SimDisk;

    const NODE: NodeId = NodeId::new(1);

    fn writer(disk: &SimDisk) -> Directory {
        Directory::new("/shared".into(), Arc::new(disk.clone()))
    }

    #[test]
    fn a_conditional_write_leaves_the_unfinished_file_of_another_writer_alone() {
        let (disk, name) = (SimDisk::new(1), BackupName::in_folder("folder", &"record"));
        writer(&disk).make_folder(&writer(&disk).path(&name)).unwrap();
        // The first writer gets no further than its temporary file.
        disk.stop_after(1);
        writer(&disk).create_in_folder(&name, b"same").unwrap_err();
        disk.heal();
        let [unfinished] = disk.paths().try_into().unwrap();

        assert!(writer(&disk).create_in_folder(&name, b"same").unwrap());
        assert!(!writer(&disk).create_in_folder(&name, b"same").unwrap());
        assert_eq!(disk.paths(), [writer(&disk).path(&name), unfinished]);
    }

    #[test]
    fn writers_with_the_same_ids_never_publish_the_bytes_of_each_other() {
        let disk = SimDisk::new(1);
        let part = BackupName::in_folder("folder", &"part");
        let [mut first, mut second] = [(); 2].map(|()| writer(&disk).draft_in_folder(&part, NODE).unwrap());
        first.append(b"whole").unwrap();
        second.append(b"ha").unwrap();
        first.land().unwrap();
        drop(second);
        assert_eq!(disk.contents(&writer(&disk).path(&part)).unwrap(), b"whole");

        // The second backup takes the first for a leftover, so the first must fail.
        let backup = BackupName::unchecked("time-r2-n1.backup");
        let [first, mut second] = [(); 2].map(|()| writer(&disk).draft_of(9, &backup, NODE).unwrap());
        first.land().unwrap_err();
        second.append(b"whole").unwrap();
        second.land().unwrap();
        assert_eq!(disk.contents(&writer(&disk).path(&backup)).unwrap(), b"whole");
        assert_eq!(disk.paths().len(), 2);
    }
}
