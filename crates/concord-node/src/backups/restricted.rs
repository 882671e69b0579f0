//! A location of backups that a process may only read, or cannot reach at all.

use std::io;
use std::path::Path;
use std::sync::Arc;

use concord_core::ids::NodeId;
use concord_raft::StorageError;
use concord_raft::backup::{BackupDraft, BackupName, BackupSource, BackupTarget};

/// Refuses every change of a location.
#[derive(Debug)]
pub(super) struct Restricted {
    pub(super) target: Arc<dyn BackupTarget>,
    /// Why `target` is not the location of the program, or lacks its key. Listings then fail too.
    pub(super) gap: Option<String>,
}

impl Restricted {
    fn refusal(&self) -> StorageError {
        let reason = self
            .gap
            .as_deref()
            .unwrap_or("this process only reads: start the program");
        let program = Path::new("the backups of the program");
        StorageError::io("use", program, 0, io::Error::other(reason.to_owned()))
    }

    fn readable(&self) -> Result<&dyn BackupTarget, StorageError> {
        match self.gap {
            Some(_) => Err(self.refusal()),
            None => Ok(&*self.target),
        }
    }
}

impl BackupTarget for Restricted {
    fn location(&self) -> &Path {
        self.target.location()
    }

    fn names(&self) -> Result<Vec<String>, StorageError> {
        self.readable()?.names()
    }

    fn contains(&self, name: &BackupName) -> Result<bool, StorageError> {
        self.readable()?.contains(name)
    }

    fn source(&self, name: &BackupName) -> Arc<dyn BackupSource> {
        self.target.source(name)
    }

    fn folders(&self) -> Result<Vec<String>, StorageError> {
        self.readable()?.folders()
    }

    fn names_in_folder(&self, folder: &str, after: &str) -> Result<Vec<String>, StorageError> {
        self.readable()?.names_in_folder(folder, after)
    }

    fn sizes_in_folder(&self, folder: &str) -> Result<Vec<(String, u64)>, StorageError> {
        self.readable()?.sizes_in_folder(folder)
    }

    fn opened_at_once(&self) -> usize {
        self.target.opened_at_once()
    }

    fn close(&self) {
        self.target.close();
    }

    // tidy-allow(name): a method of the trait
    fn draft(&self, _: &BackupName, _: NodeId) -> Result<Box<dyn BackupDraft>, StorageError> {
        Err(self.refusal())
    }

    // tidy-allow(name): a method of the trait
    fn draft_in_folder(&self, _: &BackupName, _: NodeId) -> Result<Box<dyn BackupDraft>, StorageError> {
        Err(self.refusal())
    }

    fn create_in_folder(&self, _: &BackupName, _: &[u8]) -> Result<bool, StorageError> {
        Err(self.refusal())
    }

    fn remove(&self, _: &BackupName) -> Result<(), StorageError> {
        Err(self.refusal())
    }
}
