//! Why a node did not start.

use std::error::Error as _;
use std::{fmt, io};

use concord_raft::{StartError, StorageError};

use crate::configuration::settings::ConfigError;
use concord_audit::AuditOpenError;

/// Why a node did not start. Nothing is running, and data stored before is unchanged.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directory is unusable: in use, of another node, damaged, of a newer version, read-only or full.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The node could not recover its data, or its peers rejected it.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The audit log cannot be opened. If one is configured, a node does not run without it.
    #[error(transparent)]
    Audit(#[from] AuditOpenError),
    /// The node cannot listen on an address.
    #[error("cannot listen for {purpose} on {address}")]
    Listen {
        /// The purpose of the listener.
        purpose: &'static str,
        /// The address.
        address: String,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The data belongs to a cluster of several nodes, but no peer listener is configured.
    #[error("the data directory belongs to a cluster of {members} members: set peers.listen to reach them")]
    PeersMissing {
        /// The number of members of the cluster.
        members: usize,
    },
    /// This program was built without a feature that the configuration requires.
    #[error("this build has no {what}")]
    Unsupported {
        /// The missing feature.
        what: &'static str,
    },
    /// The caller does not run in a Tokio runtime.
    #[error(
        "`Concord::open` needs a Tokio runtime: in a program without one, use `concord_kv::blocking::Concord::open`"
    )]
    NoRuntime,
    /// This process can be neither the owner nor a guest of a shared data directory.
    #[error("cannot use the data directory {}: {reason}", directory.display())]
    Shared {
        /// The directory.
        directory: std::path::PathBuf,
        /// The kind of the error.
        kind: OpenErrorKind,
        /// The cause, and what to do.
        reason: String,
    },
}

/// The kind of a start error. Stable, unlike the message text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OpenErrorKind {
    /// The configuration is invalid.
    Config,
    /// Another process uses the data directory.
    InUse,
    /// The data directory belongs to another node or cluster, or is half restored, or the peers reject this node.
    Refused,
    /// Stored data is damaged.
    Corrupt,
    /// Stored data has a newer version.
    NewerVersion,
    /// The file system is full, read-only or has failed.
    StorageFailed,
    /// An address is in use or does not belong to this machine.
    Address,
}

impl OpenError {
    /// Returns the kind of this error.
    pub fn kind(&self) -> OpenErrorKind {
        match self {
            Self::Config(_) | Self::Unsupported { .. } | Self::PeersMissing { .. } | Self::NoRuntime => {
                OpenErrorKind::Config
            }
            Self::Shared { kind, .. } => *kind,
            Self::Listen { .. } => OpenErrorKind::Address,
            Self::Audit(_) => OpenErrorKind::StorageFailed,
            Self::Storage(error) => storage_kind(error),
            Self::Start(StartError::TooOld { .. }) => OpenErrorKind::NewerVersion,
            Self::Start(error) => match error.kind() {
                concord_raft::ErrorKind::Invalid => OpenErrorKind::Config,
                concord_raft::ErrorKind::Corrupt => OpenErrorKind::Corrupt,
                concord_raft::ErrorKind::Fatal => OpenErrorKind::StorageFailed,
                concord_raft::ErrorKind::Retry
                | concord_raft::ErrorKind::Timeout
                | concord_raft::ErrorKind::OutcomeUnknown
                | concord_raft::ErrorKind::NotFound
                | concord_raft::ErrorKind::Conflict
                | concord_raft::ErrorKind::Refused
                | concord_raft::ErrorKind::ShuttingDown
                | _ => OpenErrorKind::Refused,
            },
        }
    }
}

/// Prints the message with its causes, because a program shows this text if its `main` returns the error.
impl fmt::Debug for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")?;
        let mut cause = self.source();
        while let Some(error) = cause {
            write!(f, ": {error}")?;
            cause = error.source();
        }
        Ok(())
    }
}

fn storage_kind(error: &StorageError) -> OpenErrorKind {
    match error {
        StorageError::Locked { .. } => OpenErrorKind::InUse,
        StorageError::Version { .. }
        | StorageError::NewerMachine { .. }
        | StorageError::Unreadable { .. } => OpenErrorKind::NewerVersion,
        StorageError::Corrupt { .. } => OpenErrorKind::Corrupt,
        StorageError::Foreign { .. }
        | StorageError::OtherNode { .. }
        | StorageError::NoReplica { .. }
        | StorageError::OtherCluster { .. }
        | StorageError::HalfRecovered { .. }
        | StorageError::OfEtcd { .. }
        | StorageError::HalfRestored { .. } => OpenErrorKind::Refused,
        StorageError::Full { .. }
        | StorageError::Io { .. }
        | StorageError::TooLarge { .. }
        | StorageError::Misuse { .. }
        | StorageError::MissingKey { .. }
        | StorageError::Closed
        | _ => OpenErrorKind::StorageFailed,
    }
}
