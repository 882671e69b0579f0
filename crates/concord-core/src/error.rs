//! The error names that all interfaces share, and the facts that errors carry for programs.
//!
//! Each interface maps a name to its own form, such as an HTTP status or an exit code. That is not part of
//! this module.

mod conversions;
mod operation;

use alloc::string::String;
use core::fmt;

pub use self::operation::{COMPACT_REVISION, CURRENT_REVISION, Error, RETRY_AFTER_MS};

/// The name of an error. It is stable, unlike the message text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The key is empty or longer than 1,024 bytes. Nothing was written.
    InvalidKey,
    /// The TTL is malformed or out of range. Nothing was written.
    InvalidTtl,
    /// The operation cannot use the given or the stored value. Nothing was written.
    InvalidValue,
    /// A value or request exceeds its size limit. Nothing was written.
    ValueTooLarge,
    /// The request has too many items. Nothing was written.
    BatchTooLarge,
    /// The request is invalid. Nothing was written.
    InvalidRequest,
    /// The named object does not exist. Nothing was written.
    NotFound,
    /// The lease does not exist or has expired. Nothing was written.
    LeaseNotFound,
    /// A quota or a limit of the store is reached. Nothing was written.
    QuotaExceeded,
    /// The tenant has used up its rate limit for now. Nothing was written.
    RateLimited,
    /// The idempotency key was used for a different request. Nothing was written.
    IdempotencyConflict,
    /// A condition of the request does not hold. Nothing was written.
    ConditionFailed,
    /// The object to create exists already or conflicts with an existing one. Nothing was written.
    AlreadyExists,
    /// Another record has the same value in a unique index. Nothing was written.
    UniqueViolation,
    /// The requested revision is compacted. Nothing was written.
    Compacted,
    /// The requested revision does not exist yet. Nothing was written.
    FutureRevision,
    /// The request has no valid token. Nothing was written.
    Unauthorized,
    /// The caller lacks the permission. Nothing was written.
    Forbidden,
    /// The request timed out. Nothing was written.
    Timeout,
    /// The request timed out, or its reply was lost. The write may have been applied or may still be.
    OutcomeUnknown,
    /// No quorum of the cluster can be reached. Nothing was written.
    NoQuorum,
    /// The node has no leader yet or has not caught up. Nothing was written.
    NotReady,
    /// Too many requests are waiting. Nothing was written.
    Overloaded,
    /// This version or build does not support the request. Nothing was written.
    Unsupported,
    /// Stored data is corrupt. This operation wrote nothing.
    Corrupt,
    /// The disk failed, and this node must be restarted. Acknowledged writes are safe.
    StorageFailed,
    /// The backup directory or bucket, or a backup in it, could not be read or written. The data and the node
    /// are not affected.
    BackupFailed,
    /// The audit log could not be read. The data and the node are not affected.
    AuditFailed,
    /// The node is shutting down. Nothing was written.
    ShuttingDown,
}

impl ErrorKind {
    /// All error names.
    pub const ALL: [Self; 29] = [
        Self::InvalidKey,
        Self::InvalidTtl,
        Self::InvalidValue,
        Self::ValueTooLarge,
        Self::BatchTooLarge,
        Self::InvalidRequest,
        Self::NotFound,
        Self::LeaseNotFound,
        Self::QuotaExceeded,
        Self::RateLimited,
        Self::IdempotencyConflict,
        Self::ConditionFailed,
        Self::AlreadyExists,
        Self::UniqueViolation,
        Self::Compacted,
        Self::FutureRevision,
        Self::Unauthorized,
        Self::Forbidden,
        Self::Timeout,
        Self::OutcomeUnknown,
        Self::NoQuorum,
        Self::NotReady,
        Self::Overloaded,
        Self::Unsupported,
        Self::Corrupt,
        Self::StorageFailed,
        Self::BackupFailed,
        Self::AuditFailed,
        Self::ShuttingDown,
    ];

    /// Returns the error with this name; `None` if this release does not know it.
    pub fn from_code(code: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }

    /// Returns the name, such as `not_found`.
    pub const fn code(self) -> &'static str {
        match self {
            Self::InvalidKey => "invalid_key",
            Self::InvalidTtl => "invalid_ttl",
            Self::InvalidValue => "invalid_value",
            Self::ValueTooLarge => "value_too_large",
            Self::BatchTooLarge => "batch_too_large",
            Self::InvalidRequest => "invalid_request",
            Self::NotFound => "not_found",
            Self::LeaseNotFound => "lease_not_found",
            Self::QuotaExceeded => "quota_exceeded",
            Self::RateLimited => "rate_limited",
            Self::IdempotencyConflict => "idempotency_conflict",
            Self::ConditionFailed => "condition_failed",
            Self::AlreadyExists => "already_exists",
            Self::UniqueViolation => "unique_violation",
            Self::Compacted => "compacted",
            Self::FutureRevision => "future_revision",
            Self::Unauthorized => "unauthorized",
            Self::Forbidden => "forbidden",
            Self::Timeout => "timeout",
            Self::OutcomeUnknown => "outcome_unknown",
            Self::NoQuorum => "no_quorum",
            Self::NotReady => "not_ready",
            Self::Overloaded => "overloaded",
            Self::Unsupported => "unsupported",
            Self::Corrupt => "corrupt",
            Self::StorageFailed => "storage_failed",
            Self::BackupFailed => "backup_failed",
            Self::AuditFailed => "audit_failed",
            Self::ShuttingDown => "shutting_down",
        }
    }

    /// Returns whether the operation may have changed something. `false` is a promise.
    pub const fn may_have_written(self) -> bool {
        matches!(self, Self::OutcomeUnknown)
    }

    /// Returns whether the same request may succeed later. A retry is then always safe. After
    /// [`ErrorKind::ShuttingDown`] it can succeed only on another node.
    pub const fn is_retryable(self) -> bool {
        matches!(
            self,
            Self::Timeout
                | Self::NoQuorum
                | Self::NotReady
                | Self::Overloaded
                | Self::RateLimited
                | Self::ShuttingDown
        )
    }

    /// Returns what the caller can do about the error.
    pub const fn advice(self) -> &'static str {
        match self {
            Self::InvalidKey
            | Self::InvalidTtl
            | Self::InvalidValue
            | Self::ValueTooLarge
            | Self::BatchTooLarge
            | Self::InvalidRequest => "correct the request; without a change it will fail again",
            Self::NotFound => "check the name or path; a key may have been deleted or have expired",
            Self::LeaseNotFound => "grant a new lease and write the keys of the old one again",
            Self::QuotaExceeded => "delete unused data, or have the limit raised that the error names",
            Self::RateLimited => "try again after the time that the error states",
            Self::IdempotencyConflict => "use a different idempotency key for each request",
            Self::ConditionFailed => "read the current state and decide again",
            Self::AlreadyExists => "check the existing object; use another name or remove that object first",
            Self::UniqueViolation => "use another value, or remove it from the record that has it",
            Self::Compacted => "read at the oldest readable revision or a later one",
            Self::FutureRevision => "read at the current revision or an earlier one",
            Self::Unauthorized => "use a valid token",
            Self::Forbidden => "use a token with the required permission, or a node that allows this",
            Self::Timeout => "try again, or allow more time; nothing was written",
            Self::OutcomeUnknown => "before a retry, read the key to check whether the write was applied",
            Self::NoQuorum => "try again when a majority of the nodes can reach each other",
            Self::NotReady => "try again shortly, or ask another node",
            Self::Overloaded => "try again after a pause",
            Self::Unsupported => "avoid this feature, or use a version or build that supports it",
            Self::Corrupt => "restore the node from its peers or from a backup",
            Self::StorageFailed => "check the disk, then restart the node",
            Self::BackupFailed => {
                "check that the node can reach the directory or bucket of backups and has access to it"
            }
            Self::AuditFailed => {
                "check the disk of the audit log, and that the node's user has access to its directory"
            }
            Self::ShuttingDown => "use another node, or try again after this one has restarted",
        }
    }
}

/// A fact about an error, for programs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Detail {
    /// A number.
    Number(u64),
    /// A word or a sentence.
    Text(String),
}

impl From<u64> for Detail {
    fn from(number: u64) -> Self {
        Self::Number(number)
    }
}

impl From<String> for Detail {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl fmt::Display for Detail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Text(text) => f.write_str(text),
        }
    }
}
