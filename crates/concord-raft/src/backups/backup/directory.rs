//! Stores backups in a directory.
//!
//! Each file is written under a temporary name, synced and renamed. The directory is synced afterwards. The temporary
//! name contains the cluster, because nodes of several clusters may have the same id and use the same directory.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use concord_core::ids::NodeId;

use super::{BackupDraft, BackupName, BackupSource, BackupTarget};
use crate::ports::{Disk, OpenMode, ReadAt};
use crate::storage::block_file::Draft;
use crate::storage::small_file::{TEMPORARY, sync_parent};
use crate::storage::storage_error::StorageError;

/// Backups in a directory. It is created when it is needed.
#[derive(Debug)]
pub(super) struct Directory {
    directory: PathBuf,
    disk: Arc<dyn Disk>,
    /// The folder of the cluster record, once this process has written there. Without it, the directory is another one,
    /// such as an empty mount point.
    record_folder: OnceLock<PathBuf>,
}

impl Directory {
    pub(super) const fn new(directory: PathBuf, disk: Arc<dyn Disk>) -> Self {
        Self {
            directory,
            disk,
            record_folder: OnceLock::new(),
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

    /// Creates the folder of a file, if it is missing.
    fn make_folder(&self, path: &Path) -> Result<(), StorageError> {
        let folder = path.parent().unwrap_or(&self.directory);
        if !self.has(folder)? {
            if let Some(record) = self.record_folder.get().filter(|record| *record != folder)
                && !self.has(record)?
            {
                let cause = "the folder of the cluster record is gone. Check that the directory is mounted";
                let error = std::io::Error::new(std::io::ErrorKind::NotFound, cause);
                return Err(StorageError::io("write to", &self.directory, 0, error));
            }
            self.disk
                .create_dir_all(folder)
                .map_err(|e| StorageError::io("create directory", folder, 0, e))?;
            sync_parent(&*self.disk, folder)?;
            sync_parent(&*self.disk, &self.directory)?;
        }
        Ok(())
    }

    fn discard(&self, path: &Path) -> Result<(), StorageError> {
        self.disk
            .remove(path)
            .map_err(|e| StorageError::io("remove", path, 0, e))
    }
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
        self.disk
            .create_dir_all(&self.directory)
            .map_err(|e| StorageError::io("create directory", &self.directory, 0, e))?;
        let (node, cluster) = (format!("-n{node_id}.backup"), format!(".{cluster_id:032x}"));
        let is_leftover = |name: &&String| {
            let name = name.strip_suffix(TEMPORARY).unwrap_or_default();
            // Release 0.1 wrote no cluster.
            name.strip_suffix(&cluster).unwrap_or(name).ends_with(&node)
        };
        for name in self.list()?.iter().filter(is_leftover) {
            self.discard(&self.directory.join(name))?;
        }
        let temporary = self.directory.join(format!("{name}{cluster}{TEMPORARY}"));
        let draft = Draft::new(Arc::clone(&self.disk), temporary)?;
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
        let temporary = self.directory.join(format!("{name}.n{node_id}{TEMPORARY}"));
        if self.has(&temporary)? {
            self.discard(&temporary)?;
        }
        let draft = Draft::new(Arc::clone(&self.disk), temporary)?;
        Ok(Box::new(FileDraft { draft, path }))
    }

    fn create_in_folder(&self, name: &BackupName, bytes: &[u8]) -> Result<bool, StorageError> {
        let path = self.path(name);
        self.make_folder(&path)?;
        self.record_folder
            .get_or_init(|| path.parent().unwrap_or(&self.directory).to_owned());
        // Each writer has other bytes.
        let writer = crate::consensus::checksum::checksum(std::iter::once(bytes.to_vec().into()));
        let temporary = self.directory.join(format!("{name}.{writer:016x}{TEMPORARY}"));
        let created = self.disk.open(&temporary, OpenMode::Create).and_then(|file| {
            file.write_all_at(bytes, 0)?;
            file.sync_data()?;
            self.disk.rename_new(&temporary, &path)
        });
        let Err(error) = created else {
            return sync_parent(&*self.disk, &path).map(|()| true);
        };
        drop(self.discard(&temporary));
        match error.kind() == std::io::ErrorKind::AlreadyExists {
            true => Ok(false),
            false => Err(StorageError::io("create", &path, 0, error)),
        }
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

    fn open(&self) -> Result<Box<dyn ReadAt>, StorageError> {
        let file = self
            .disk
            .open(&self.path, OpenMode::Read)
            .map_err(|e| StorageError::io("open", &self.path, 0, e))?;
        Ok(Box::new(file))
    }
}
