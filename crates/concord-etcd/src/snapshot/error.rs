//! Errors of reading a snapshot file.

use std::io;

/// Why a snapshot file cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The file is damaged or is not a snapshot of etcd.
    #[error("damaged at byte {offset}: {what}")]
    Damaged {
        /// The position of the damage in the file.
        offset: u64,
        /// What is wrong there.
        what: String,
    },
    /// The file cannot be read.
    #[error("cannot read the file")]
    Io(#[from] io::Error),
}

impl SnapshotError {
    pub(crate) fn damaged(offset: u64, what: impl Into<String>) -> Self {
        Self::Damaged {
            offset,
            what: what.into(),
        }
    }
}
