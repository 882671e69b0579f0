//! The error of an adoption or a conversion.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use concord_raft::StorageError;

use crate::snapshot::SnapshotError;

/// Why the data of etcd was not taken over.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AdoptError {
    /// A file of etcd cannot be read, or its content cannot be used. Nothing was changed.
    #[error("cannot take over {}: {reason}", file.display())]
    Refused {
        /// The file or directory.
        file: PathBuf,
        /// What is wrong with it and, if there is one, the way out.
        reason: String,
    },
    /// The files of Concord cannot be written. The adoption can be repeated.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

impl AdoptError {
    pub(super) fn new(file: &Path, reason: impl Display) -> Self {
        Self::Refused {
            file: file.to_path_buf(),
            reason: reason.to_string(),
        }
    }

    pub(super) fn io(file: &Path, error: &io::Error) -> Self {
        if error.kind() == io::ErrorKind::NotFound {
            return Self::new(file, "it is missing, so the data of etcd is incomplete");
        }
        Self::new(file, error)
    }

    pub(super) fn database(file: &Path, error: SnapshotError) -> Self {
        match error {
            SnapshotError::Io(error) => Self::io(file, &error),
            error @ SnapshotError::Damaged { .. } => Self::new(file, error),
        }
    }
}
