//! The interface of a place that stores backups, such as a directory or a bucket.
//!
//! ```text
//!   draft: bytes, bytes, bytes, land ──> the backup has its name   (dropped earlier: nothing remains)
//!   names ──> source: the bytes of a backup, with random access
//! ```
//!
//! The content of backups and their retention are not part of this module.

use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use concord_core::ids::NodeId;

use super::BackupName;
use crate::ports::ReadAt;
use crate::storage_error::StorageError;

/// A place that stores backups. Several nodes may share it; the names say which node made each backup.
pub trait BackupTarget: Debug + Send + Sync + 'static {
    /// Returns the location, for messages.
    fn location(&self) -> &Path;
    /// Returns the names of all files, in any order. A place that does not exist yet has none.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    fn names(&self) -> Result<Vec<String>, StorageError>;
    /// Returns whether a file with this name exists.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    fn contains(&self, name: &BackupName) -> Result<bool, StorageError>;
    /// Returns the source with this name. The file need not exist.
    fn source(&self, name: &BackupName) -> Arc<dyn BackupSource>;
    /// Starts a new backup with this name.
    ///
    /// It first removes what an interrupted backup of the same node left, so a node must make only one backup at a
    /// time.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Full`] or [`StorageError::Io`].
    fn draft(&self, name: &BackupName, node_id: NodeId) -> Result<Box<dyn BackupDraft>, StorageError>;
    /// Does the same for a node of this cluster. A node of another cluster may have the same id and use the same place.
    /// A place that can tell the two apart does not remove the unfinished backup of the other one.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupTarget::draft`].
    fn draft_of(
        &self,
        cluster_id: u128,
        name: &BackupName,
        node_id: NodeId,
    ) -> Result<Box<dyn BackupDraft>, StorageError> {
        let _ = cluster_id;
        self.draft(name, node_id)
    }
    /// Removes a backup permanently.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    fn remove(&self, name: &BackupName) -> Result<(), StorageError>;
    /// Returns the names of the folders, which hold archives. It may return other names too.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`].
    fn folders(&self) -> Result<Vec<String>, StorageError> {
        self.names()
    }
    /// Returns the names of the files in a folder, in any order. It may omit those that sort before `after`.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`], also if the place has no folders.
    fn names_in_folder(&self, folder: &str, after: &str) -> Result<Vec<String>, StorageError> {
        let _ = (folder, after);
        Err(no_folders(self.location()))
    }
    /// Returns the names of the files in a folder with their sizes, in any order.
    ///
    /// # Errors
    ///
    /// Returns the errors of [`BackupTarget::names_in_folder`].
    fn sizes_in_folder(&self, folder: &str) -> Result<Vec<(String, u64)>, StorageError> {
        let names = self.names_in_folder(folder, "")?.into_iter();
        // A file can be removed meanwhile.
        let sizes = names.filter_map(|name| {
            let file = self.source(&BackupName::in_folder(folder, &name)).open().ok()?;
            Some((name, file.size_bytes().ok()?))
        });
        Ok(sizes.collect())
    }
    /// Returns how many bytes can still be written, if that is known.
    fn free_bytes(&self) -> Option<u64> {
        None
    }
    /// Starts a file whose name is a folder, `/` and a file name. It replaces a file with this name when it lands.
    /// Unlike [`BackupTarget::draft`], this removes no other draft.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Full`] or [`StorageError::Io`], also if the place has no folders.
    fn draft_in_folder(
        &self,
        name: &BackupName,
        node_id: NodeId,
    ) -> Result<Box<dyn BackupDraft>, StorageError> {
        let _ = (name, node_id);
        Err(no_folders(self.location()))
    }
    /// Writes a small file in a folder, completely or not at all, unless its name exists. Returns whether it has. Of
    /// concurrent calls for one name, at most one returns `true`.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`], also if the place has no such writes. The file may then appear, also later.
    fn create_in_folder(&self, name: &BackupName, bytes: &[u8]) -> Result<bool, StorageError> {
        let _ = (name, bytes);
        Err(no_folders(self.location()))
    }
    /// Returns how many backups to open at once. A local disk answers at once, another machine only after a while.
    fn opened_at_once(&self) -> usize {
        1
    }
    /// Cancels all current and future calls that wait for another machine. A local disk needs no action.
    fn close(&self) {}
}

/// Makes a request for each item, several at once if the target answers slowly. Returns the results in their order.
pub(crate) fn concurrently<T: Sync, R: Send>(
    target: &dyn BackupTarget,
    items: &[T],
    request: impl Fn(&T) -> R + Sync,
) -> Vec<R> {
    let all = |items: &[T]| items.iter().map(&request).collect::<Vec<_>>();
    let share = items.len().div_ceil(target.opened_at_once().max(1));
    if share == items.len() {
        return all(items);
    }
    std::thread::scope(|scope| {
        let threads: Vec<_> = items
            .chunks(share)
            .map(|items| scope.spawn(move || all(items)))
            .collect();
        let results = threads.into_iter().map(|thread| thread.join());
        results
            .flat_map(|results| results.unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    })
}

fn no_folders(location: &Path) -> StorageError {
    StorageError::io(
        "keep an archive in",
        location,
        0,
        std::io::ErrorKind::Unsupported.into(),
    )
}

/// A backup that is being written. It gets its name when it lands. If it is dropped earlier, it is removed.
pub trait BackupDraft: Debug + Send {
    /// Appends bytes.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Full`], [`StorageError::TooLarge`] or [`StorageError::Io`]. The draft is then
    /// unusable.
    fn append(&mut self, bytes: &[u8]) -> Result<(), StorageError>;
    /// Gives the backup its name. The backup is durable when this returns.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Full`] or [`StorageError::Io`].
    fn land(self: Box<Self>) -> Result<(), StorageError>;
}

/// The stored bytes of one backup.
pub trait BackupSource: Debug + Send + Sync + 'static {
    /// Returns the location, for messages.
    fn location(&self) -> &Path;
    /// Opens the backup for reading.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`], also if the file does not exist.
    fn open(&self) -> Result<Box<dyn ReadAt>, StorageError>;
    /// Opens the backup without decrypting it.
    ///
    /// # Errors
    ///
    /// Returns [`StorageError::Io`], also if the file does not exist.
    fn open_stored(&self) -> Result<Box<dyn ReadAt>, StorageError> {
        self.open()
    }
    /// Forgets cached bytes, so that the next read reaches the storage. It is a hint.
    fn drop_cached(&self) {}
}
