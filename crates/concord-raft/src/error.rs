//! Errors of a node as a whole, and the classes of all errors.
//!
//! Each operation has its own error type. Those of proposals and reads are next to their code; those of starting and
//! membership are here. A rejection *by* the state machine is not an error but a reply.

use concord_core::ids::NodeId;

/// The class of an operational error, which says what the caller can do. Stable, unlike message texts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Nothing was written, and the same call may succeed later: overload, no quorum or no leader yet.
    Retry,
    /// The deadline passed and nothing was written.
    Timeout,
    /// The write may have been applied, or may still be.
    OutcomeUnknown,
    /// The request can never succeed unchanged. Nothing was written.
    Invalid,
    /// Not all members of the cluster support the request yet. Nothing was written.
    Unsupported,
    /// The request names something that does not exist. Nothing was written.
    NotFound,
    /// The request conflicts with the current state. Nothing was written.
    Conflict,
    /// This node or directory may not take part, and an operator must act. Nothing was written.
    Refused,
    /// Stored data is damaged, and an operator must act.
    Corrupt,
    /// The node is shutting down. Nothing was written by this call.
    ShuttingDown,
    /// The storage of this node failed. The node must be restarted.
    Fatal,
}

/// Why a node has stopped. It must be restarted, and in some cases repaired first.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// [`crate::node::Node::shutdown`] was called.
    #[error("the node is shutting down")]
    Shutdown,
    /// The log device failed. Acknowledged writes are safe; no further write was acknowledged (I12).
    #[error("storage failed: {reason}")]
    Storage {
        /// The first failure, with the file.
        reason: String,
    },
    /// A committed entry or a snapshot cannot be read. The replica stops, because its state would differ from the
    /// others.
    #[error("stored data is damaged: {reason}")]
    Corrupt {
        /// The damage and its place.
        reason: String,
    },
    /// An entry or a snapshot needs a newer machine version than this binary supports. The node stops, because it
    /// would apply later entries differently from the others (I24). An operator must start it with a newer release.
    ///
    /// A node also stops with this reason if another member runs a release before 0.8.0, or if the state machine of the
    /// application refuses a snapshot.
    #[error("{reason}")]
    TooOld {
        /// What the node found and where, and which release supports it.
        reason: String,
    },
    /// The cluster removed this node. Its id is never used again.
    #[error(
        "this node was removed from the cluster, and ids are never used again. To bring it back, clear its data \
         directory and start it with --join and without that node id"
    )]
    Removed,
    /// Another process uses a copy of the same data directory.
    #[error("{reason}")]
    Copied {
        /// The address of the other node, and what to do.
        reason: String,
    },
    /// The data of this node and of the cluster contradict each other: the directory of this node or of another
    /// member is an older copy. An operator must decide which data to keep. Nothing was changed.
    #[error("{reason}")]
    Diverged {
        /// Which directory is the older copy, what is missing, and what to do.
        reason: String,
    },
    /// Consensus stopped by itself, which is a defect.
    #[error("consensus stopped: {reason}")]
    Defect {
        /// The error of consensus.
        reason: String,
    },
    /// The node belongs in another cluster or under another id, or it recovers its cluster. It continues at its next start,
    /// after [`crate::node::Node::shutdown`]. No write that this node has is lost.
    #[error("{reason}: the node starts again")]
    Restart {
        /// What the node has found.
        reason: String,
    },
    /// The server with the cluster record ignores the conditions of writes, so it cannot keep two clusters apart.
    #[error("{reason}")]
    Unfenced {
        /// The place, and what it must do.
        reason: String,
    },
    /// The Tokio runtime in which the node was started has ended, and with it all tasks of the node.
    #[error("the runtime that started this node has ended: keep it running, or give the node its own thread")]
    RuntimeEnded,
}

impl StopReason {
    /// Returns what the caller can do about it.
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Shutdown | Self::Restart { .. } | Self::RuntimeEnded => ErrorKind::ShuttingDown,
            Self::Storage { .. } | Self::Defect { .. } => ErrorKind::Fatal,
            Self::Corrupt { .. } | Self::Diverged { .. } => ErrorKind::Corrupt,
            Self::Removed | Self::Copied { .. } | Self::TooOld { .. } | Self::Unfenced { .. } => {
                ErrorKind::Refused
            }
        }
    }
}

/// Why a membership change failed, or may have failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum MembershipError {
    /// The node belongs to no cluster yet. Nothing was written.
    #[error("this node belongs to no cluster yet")]
    NoCluster,
    /// No leader is known, or leadership was lost before the leader accepted the change. Nothing was written.
    #[error("there is no leader with a majority of the voters: nothing was changed")]
    NoLeader,
    /// The change is not valid. Nothing was written.
    #[error("{reason}")]
    Invalid {
        /// The reason, and what to do instead.
        reason: String,
    },
    /// The node is not a member. Nothing was written.
    #[error("node {node} is not a member")]
    UnknownNode {
        /// The node named in the request.
        node: NodeId,
    },
    /// The node id, address or data directory is in use, or the id was used before: ids are never used again. Nothing
    /// was written.
    #[error("{reason}")]
    Conflict {
        /// What is in use, and by which node.
        reason: String,
    },
    /// The learner is too far behind to become a voter. Nothing was written; retry later.
    #[error("node {node} is {lag_entries} entries behind, limit for a voter is {limit_entries}")]
    NotCaughtUp {
        /// The learner.
        node: NodeId,
        /// How many entries the learner is behind.
        lag_entries: u64,
        /// How many entries it may be behind.
        limit_entries: u64,
    },
    /// The member has not answered the leader recently, so it cannot vote or lead. Nothing was written; retry when it
    /// is back.
    #[error("node {node} does not answer the leader")]
    Silent {
        /// The member.
        node: NodeId,
    },
    /// Another change is in progress. Nothing was written; retry later.
    #[error("another membership change is in progress")]
    InProgress,
    /// The outcome is unknown: the change may have been applied, or may still be. Check the status and then retry;
    /// every change can be repeated safely.
    #[error("no answer within {waited_ms} ms, outcome unknown")]
    OutcomeUnknown {
        /// How long the call waited, in milliseconds.
        waited_ms: u64,
    },
    /// The node has stopped. Nothing was written by this call.
    #[error(transparent)]
    Stopped(#[from] StopReason),
}

impl MembershipError {
    /// Returns what the caller can do about the error.
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::NoCluster
            | Self::NotCaughtUp { .. }
            | Self::Silent { .. }
            | Self::InProgress
            | Self::NoLeader => ErrorKind::Retry,
            Self::Invalid { .. } => ErrorKind::Invalid,
            Self::UnknownNode { .. } => ErrorKind::NotFound,
            Self::Conflict { .. } => ErrorKind::Conflict,
            Self::OutcomeUnknown { .. } => ErrorKind::OutcomeUnknown,
            Self::Stopped(reason) => reason.kind(),
        }
    }
}

/// Why a node did not start, or did not become part of a cluster.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// A setting is invalid. Nothing was written.
    #[error("{reason}")]
    InvalidConfig {
        /// The setting and the reason.
        reason: String,
    },
    /// The data directory cannot be used: another process has locked it, or it belongs to another node. Nothing was
    /// written.
    #[error("{reason}")]
    Directory {
        /// The problem, and what to do.
        reason: String,
    },
    /// The stored data was written by a newer release, or the state machine of the application refuses its snapshot.
    /// Nothing was written.
    #[error("{reason}")]
    TooOld {
        /// What the node found and where, and what to do.
        reason: String,
    },
    /// Stored data is damaged. Nothing was written.
    #[error("stored data is damaged: {reason}")]
    Corrupt {
        /// The file, the offset and the damage.
        reason: String,
    },
    /// Reading or writing the data directory failed. Acknowledged writes are safe.
    #[error("storage failed: {reason}")]
    Storage {
        /// The failed operation, with the file.
        reason: String,
    },
    /// A peer rejected this node, or the seeds contradict each other. This node has neither formed nor joined a
    /// cluster.
    #[error("{reason}")]
    Refused {
        /// Which node refused, why, and what to do.
        reason: String,
    },
    /// The node was stopped while it waited for peers.
    #[error(transparent)]
    Stopped(#[from] StopReason),
}

impl StartError {
    /// Returns what the caller can do about the error.
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::InvalidConfig { .. } => ErrorKind::Invalid,
            Self::Directory { .. } | Self::Refused { .. } | Self::TooOld { .. } => ErrorKind::Refused,
            Self::Corrupt { .. } => ErrorKind::Corrupt,
            Self::Storage { .. } => ErrorKind::Fatal,
            Self::Stopped(reason) => reason.kind(),
        }
    }
}

impl From<crate::storage_error::StorageError> for StartError {
    fn from(error: crate::storage_error::StorageError) -> Self {
        use crate::storage_error::StorageError as E;
        let reason = match std::error::Error::source(&error) {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        };
        match error {
            E::Version { .. } | E::NewerMachine { .. } | E::Unreadable { .. } => Self::TooOld { reason },
            E::Corrupt { .. } | E::Foreign { .. } => Self::Corrupt { reason },
            E::Locked { .. }
            | E::OtherNode { .. }
            | E::NoReplica { .. }
            | E::OtherCluster { .. }
            | E::HalfRecovered { .. }
            | E::OfEtcd { .. }
            | E::HalfRestored { .. } => Self::Directory { reason },
            E::Full { .. }
            | E::Io { .. }
            | E::TooLarge { .. }
            | E::Misuse { .. }
            | E::MissingKey { .. }
            | E::Closed => Self::Storage { reason },
        }
    }
}
