//! Converts the failures of consensus and storage to errors of operations.

use concord_core::error::{Error, ErrorKind};

use crate::backups::backup::InvalidBackupName;
use crate::node::SnapshotError;
use crate::{MembershipError, ProposeError, ReadError, StopReason, StorageError};

impl From<MembershipError> for Error {
    fn from(error: MembershipError) -> Self {
        let message = error.to_string();
        match error {
            MembershipError::NoCluster | MembershipError::InProgress => {
                Self::new(ErrorKind::NotReady, message)
            }
            MembershipError::NoLeader => Self::new(ErrorKind::NoQuorum, message),
            MembershipError::Invalid { .. } => Self::new(ErrorKind::InvalidRequest, message),
            MembershipError::UnknownNode { node } => {
                Self::new(ErrorKind::NotFound, message).with("node_id", node.get())
            }
            MembershipError::Conflict { .. } => Self::new(ErrorKind::AlreadyExists, message),
            MembershipError::Silent { node } => {
                Self::new(ErrorKind::NotReady, message).with("node_id", node.get())
            }
            MembershipError::NotCaughtUp {
                node,
                lag_entries,
                limit_entries,
            } => Self::new(ErrorKind::NotReady, message)
                .with("node_id", node.get())
                .with("lag_entries", lag_entries)
                .with("limit_entries", limit_entries),
            MembershipError::Stopped(reason) => reason.into(),
            MembershipError::OutcomeUnknown { .. } => Self::new(ErrorKind::OutcomeUnknown, message),
        }
    }
}

impl From<StopReason> for Error {
    fn from(reason: StopReason) -> Self {
        let kind = match &reason {
            StopReason::Storage { .. } => ErrorKind::StorageFailed,
            StopReason::Corrupt { .. } | StopReason::Diverged { .. } => ErrorKind::Corrupt,
            StopReason::TooOld { .. } | StopReason::Unfenced { .. } => ErrorKind::Unsupported,
            // The node in a handle starts again by itself.
            StopReason::Restart { .. } => ErrorKind::NotReady,
            StopReason::Shutdown
            | StopReason::RuntimeEnded
            | StopReason::Removed
            | StopReason::Copied { .. }
            | StopReason::Defect { .. } => ErrorKind::ShuttingDown,
        };
        Self::new(kind, reason.to_string())
    }
}

impl From<SnapshotError> for Error {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Stopped(reason) => reason.into(),
            SnapshotError::NoRoom { .. } => Self::new(ErrorKind::Overloaded, error.to_string()),
        }
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        let kind = match &error {
            ReadError::NoQuorum { .. } => ErrorKind::NoQuorum,
            ReadError::NotReady { .. } | ReadError::Stale { .. } | ReadError::NotServing { .. } => {
                ErrorKind::NotReady
            }
            ReadError::Overloaded { .. } => ErrorKind::Overloaded,
            ReadError::ShuttingDown => ErrorKind::ShuttingDown,
            ReadError::Timeout { .. } => ErrorKind::Timeout,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<ProposeError> for Error {
    fn from(error: ProposeError) -> Self {
        let kind = match &error {
            ProposeError::TooLarge { .. } => ErrorKind::ValueTooLarge,
            ProposeError::NotServing { .. } => ErrorKind::NotReady,
            ProposeError::Overloaded => ErrorKind::Overloaded,
            ProposeError::NoQuorum { .. } => ErrorKind::NoQuorum,
            ProposeError::Timeout { .. } => ErrorKind::Timeout,
            ProposeError::ShuttingDown => ErrorKind::ShuttingDown,
            ProposeError::NotYet { needs, cluster, .. } => {
                return Self::new(ErrorKind::Unsupported, error.to_string())
                    .with("machine_needed", u64::from(needs.get()))
                    .with("machine", u64::from(cluster.get()));
            }
            ProposeError::OutcomeUnknown { .. } => ErrorKind::OutcomeUnknown,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<InvalidBackupName> for Error {
    fn from(invalid: InvalidBackupName) -> Self {
        Self::invalid_request(invalid.to_string())
    }
}

impl From<StorageError> for Error {
    fn from(error: StorageError) -> Self {
        let kind = match &error {
            StorageError::Corrupt { .. } => ErrorKind::Corrupt,
            StorageError::Version { .. }
            | StorageError::NewerMachine { .. }
            | StorageError::Unreadable { .. } => ErrorKind::Unsupported,
            StorageError::TooLarge { .. } => ErrorKind::ValueTooLarge,
            StorageError::MissingKey { key_id, .. } => {
                let failed = Self::new(ErrorKind::BackupFailed, error.to_string());
                return failed.with(StorageError::MISSING_KEY, key_id.to_string());
            }
            // Only files of backups cause these errors here: a failure of the log stops the node.
            StorageError::Io { .. } | StorageError::Full { .. } => ErrorKind::BackupFailed,
            StorageError::Foreign { .. }
            | StorageError::Locked { .. }
            | StorageError::OtherNode { .. }
            | StorageError::OtherCluster { .. }
            | StorageError::NoReplica { .. }
            | StorageError::Misuse { .. }
            | StorageError::Closed
            | StorageError::OfEtcd { .. }
            | StorageError::HalfRestored { .. }
            | StorageError::HalfRecovered { .. } => ErrorKind::StorageFailed,
        };
        Self::new(kind, error.with_cause())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_without_disk_space_can_be_retried_and_its_error_has_the_reason() {
        let reason = "no space left to write /d/snapshots/1.tmp at byte 109".to_owned();
        let error = Error::from(SnapshotError::NoRoom {
            reason: reason.clone(),
        });
        assert!(error.message().ends_with(&reason), "{error}");
        assert!(error.kind().is_retryable() && !error.may_have_written());
        let stopped = Error::from(SnapshotError::Stopped(StopReason::Shutdown));
        assert_eq!(stopped.kind(), ErrorKind::ShuttingDown);
    }
}
