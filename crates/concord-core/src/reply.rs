//! Replies to commands. A rejection is a reply too: it is replicated, remembered and compared like any other.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::fmt;

use crate::error::ErrorKind;
use crate::ids::{LeaseId, Millis, Revision, Timestamp};
use crate::index::IndexName;
use crate::key::InvalidKey;
use crate::record::StoredRecord;
use crate::txn::TxnOutcome;
use crate::value::InvalidValue;

/// The reply to one [`crate::Command`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The value was stored.
    Written {
        /// The revision of the write.
        revision: Revision,
        /// The replaced record, if the request asked for it and the key existed.
        previous: Option<StoredRecord>,
    },
    /// The key is absent now.
    Deleted {
        /// The revision of the delete, or the current one if the key did not exist.
        revision: Revision,
        /// Whether the key existed.
        existed: bool,
        /// The deleted record, if the request asked for it and the key existed.
        previous: Option<StoredRecord>,
    },
    /// The key has the requested lifetime.
    Touched {
        /// The revision of the write, or the current one if the lifetime was the same already.
        revision: Revision,
        /// When the key expires; `None`: never, or with its lease.
        expires_at: Option<Timestamp>,
    },
    /// The number was changed.
    Incremented {
        /// The revision of the write.
        revision: Revision,
        /// The number after the change.
        value: i64,
    },
    /// The history up to and including this revision was compacted.
    Compacted {
        /// The oldest revision that is still readable.
        revision: Revision,
    },
    /// The new settings are in force.
    Configured {
        /// The current revision.
        revision: Revision,
    },
    /// The index was created or dropped, or will be filled again.
    IndexChanged {
        /// The current revision.
        revision: Revision,
    },
    /// The subscription was created, acknowledged, moved or deleted.
    SubscriptionChanged {
        /// The current revision.
        revision: Revision,
        /// The acknowledged revision; of a deleted subscription, its last one.
        acked: Revision,
    },
    /// All items were stored.
    WrittenMany {
        /// The revision of the writes, or the current one if there were no items.
        revision: Revision,
    },
    /// All keys are absent now.
    DeletedMany {
        /// The revision of the deletes, or the current one if no key existed.
        revision: Revision,
        /// For each key of the request, in order: whether it existed.
        existed: Vec<bool>,
    },
    /// All existing keys have their requested lifetimes.
    TouchedMany {
        /// The revision of the writes, or the current one if nothing changed.
        revision: Revision,
        /// The outcome of each item, in order.
        outcomes: Vec<TouchOutcome>,
    },
    /// The transaction was performed.
    Txn {
        /// The revision of its writes, or the current one if it changed nothing.
        revision: Revision,
        /// The branch that was performed and its results.
        outcome: TxnOutcome,
    },
    /// The lease was created.
    LeaseGranted {
        /// The current revision: granting a lease creates none.
        revision: Revision,
        /// The id of the lease.
        lease: LeaseId,
        /// How long the lease lasts after each renewal.
        ttl: Millis,
        /// When the lease expires unless it is renewed.
        expires_at: Timestamp,
    },
    /// The lease was renewed.
    LeaseKept {
        /// The current revision.
        revision: Revision,
        /// The id of the lease.
        lease: LeaseId,
        /// How long the lease lasts after each renewal.
        ttl: Millis,
        /// When the lease expires unless it is renewed again.
        expires_at: Timestamp,
    },
    /// The keys that match a filter were deleted.
    DeletedWhere {
        /// The revision of the deletes, or the current one if no key matched.
        revision: Revision,
        /// The number of deleted keys.
        count: u64,
        /// Whether more keys match, beyond the limit of the request.
        more: bool,
    },
    /// A rollback or a revert was applied.
    Undone {
        /// The revision of the writes, or the current one if no key had to change.
        revision: Revision,
        /// The numbers of written keys.
        counts: crate::undo::Counts,
    },
    /// The lease and its keys were deleted.
    LeaseRevoked {
        /// The revision at which its keys were deleted, or the current one if it had none.
        revision: Revision,
        /// The number of deleted keys.
        keys: u64,
    },
    /// The policy was changed.
    PolicyEdited {
        /// The current revision of the keys.
        revision: Revision,
        /// The policy revision. Only a change that names an expected revision increases it.
        policy_revision: u64,
    },
    /// The restore is in progress, or was aborted as requested.
    Restoring {
        /// The current revision.
        revision: Revision,
        /// The number of pieces received so far, which is also the number of the next piece.
        pieces: u64,
        /// Whether all pieces have arrived.
        is_complete: bool,
    },
    /// The pieces are not a valid backup. The restore was abandoned, and the data is unchanged.
    RestoreFailed {
        /// The current revision.
        revision: Revision,
    },
    /// The restored data has replaced the previous data.
    Restored {
        /// The revision at which that happened. All earlier revisions are compacted.
        revision: Revision,
    },
    /// The request was rejected and changed nothing (I3).
    Rejected(Rejection),
}

/// The outcome of one item of [`crate::Command::TouchMany`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TouchOutcome {
    /// The key does not exist.
    NotFound,
    /// The key has the requested lifetime.
    Touched {
        /// When the key expires; `None`: never, or with its lease.
        expires_at: Option<Timestamp>,
    },
}

impl Reply {
    /// Returns the revision that the reply states. A rejection has none.
    #[must_use]
    pub const fn revision(&self) -> Option<Revision> {
        match self {
            Self::Written { revision, .. }
            | Self::Deleted { revision, .. }
            | Self::Touched { revision, .. }
            | Self::Incremented { revision, .. }
            | Self::Compacted { revision }
            | Self::Configured { revision }
            | Self::IndexChanged { revision }
            | Self::SubscriptionChanged { revision, .. }
            | Self::WrittenMany { revision, .. }
            | Self::DeletedMany { revision, .. }
            | Self::TouchedMany { revision, .. }
            | Self::Txn { revision, .. }
            | Self::LeaseGranted { revision, .. }
            | Self::LeaseKept { revision, .. }
            | Self::DeletedWhere { revision, .. }
            | Self::Undone { revision, .. }
            | Self::LeaseRevoked { revision, .. }
            | Self::PolicyEdited { revision, .. }
            | Self::Restoring { revision, .. }
            | Self::RestoreFailed { revision }
            | Self::Restored { revision } => Some(*revision),
            Self::Rejected(_) => None,
        }
    }

    /// Separates rejections from all other replies.
    ///
    /// # Errors
    ///
    /// If the request was rejected.
    pub fn into_result(self) -> Result<Self, Rejection> {
        if let Self::Rejected(rejection) = self {
            return Err(rejection);
        }
        Ok(self)
    }
}

/// Why the state machine rejected a request. All replicas reject it alike.
///
/// This attempt wrote nothing. Only after a rejection of the kind `outcome_unknown` is it unknown whether an earlier
/// attempt of the same request was applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The key is not valid. Nothing was written.
    #[error("{0}")]
    InvalidKey(#[from] InvalidKey),
    /// The TTL is zero or more than [`crate::limits::TTL_MS_MAX`]. Nothing was written.
    #[error("ttl is {ttl_ms} ms, must be 1 to {}", crate::limits::TTL_MS_MAX)]
    InvalidTtl {
        /// The requested TTL.
        ttl_ms: u64,
    },
    /// The operation cannot use the given or the stored value. Nothing was written.
    #[error("{reason}")]
    InvalidValue {
        /// What is wrong with the value.
        reason: InvalidValueReason,
    },
    /// The value is larger than [`crate::Settings::value_bytes_max`]. Nothing was written.
    #[error("value is {size_bytes} bytes, limit is {limit_bytes}")]
    ValueTooLarge {
        /// The size of the value.
        size_bytes: u64,
        /// The limit.
        limit_bytes: u64,
    },
    /// The request is malformed, or a setting in it is out of range. Nothing was written.
    #[error("request is invalid: {reason}")]
    InvalidRequest {
        /// What is wrong with the request.
        reason: InvalidRequestReason,
    },
    /// The key does not exist. Nothing was written.
    #[error("key not found")]
    NotFound,
    /// The requested revision is compacted. Nothing was written.
    #[error("history before revision {compact_revision} is compacted")]
    Compacted {
        /// The oldest revision that is still readable.
        compact_revision: Revision,
    },
    /// The requested revision does not exist yet. Nothing was written.
    #[error("requested revision does not exist yet, latest revision is {revision}")]
    FutureRevision {
        /// The current revision.
        revision: Revision,
    },
    /// The state machine does not support this kind or version of request. Nothing was written.
    #[error("request kind {code} of version {version} is not supported")]
    Unsupported {
        /// The version byte of the request.
        version: u8,
        /// The kind of the request; 0 if the version itself is unknown.
        code: u8,
    },
    /// The condition of the request does not hold. Nothing was written.
    #[error("condition does not hold")]
    ConditionFailed {
        /// The record that the condition was evaluated on; `None` if the key does not exist.
        current: Option<Box<StoredRecord>>,
    },
    /// The request exceeds a limit. Nothing was written.
    #[error("request has {count} {unit}, limit is {limit}")]
    BatchTooLarge {
        /// What the limit counts.
        unit: BatchUnit,
        /// The number in the request.
        count: u64,
        /// The limit.
        limit: u64,
    },
    /// One part of the request was rejected, and with it the whole request. Nothing was written.
    #[error("{part} {index}: {cause}")]
    InPart {
        /// The list that contains the rejected part.
        part: RequestPart,
        /// The position of the part in its list, from 0.
        index: u64,
        /// Why the part was rejected.
        cause: Box<Self>,
    },
    /// The lease does not exist or has expired. Nothing was written.
    #[error("lease {lease} not found")]
    LeaseNotFound {
        /// The requested lease.
        lease: LeaseId,
    },
    /// A lease with this id exists already. Nothing was written.
    #[error("lease {lease} already exists")]
    LeaseExists {
        /// The requested id.
        lease: LeaseId,
    },
    /// The store or a namespace has reached a limit. Nothing was written.
    #[error("{quota} are limited to {limit}")]
    QuotaExceeded {
        /// What the limit counts.
        quota: Quota,
        /// The limit.
        limit: u64,
    },
    /// A unique index already has this value for another record. Nothing was written.
    #[error(
        "another key has this value in index `{index}` (of a long string, only the first 512 bytes count)"
    )]
    UniqueViolation {
        /// The unique index.
        index: IndexName,
    },
    /// An index with this name exists already. Nothing was written.
    #[error("index already exists")]
    IndexExists,
    /// No index has this name. Nothing was written.
    #[error("index not found")]
    IndexNotFound,
    /// A subscription with this name exists already. Nothing was written.
    #[error("subscription already exists")]
    SubscriptionExists,
    /// No subscription has this name. Nothing was written.
    #[error("subscription not found")]
    SubscriptionNotFound,
    /// The idempotency key was used for a different request. Nothing was written.
    #[error("idempotency key was used for another request")]
    IdempotencyConflict,
    /// The policy is no longer the one by which the request was authorized or created, or the principal has
    /// expired. The request has to be authorized again. Nothing was written.
    #[error("policy has changed, its current revision is {policy_revision}")]
    PolicyChanged {
        /// The current revision of the policy.
        policy_revision: u64,
    },
    /// The tenant has used up its rate limit for now. Nothing was written.
    #[error("tenant has exceeded its rate limit, retry in {retry_after_ms} ms")]
    RateLimited {
        /// When the next request can be accepted.
        retry_after_ms: u64,
    },
    /// The keys of the namespace are being deleted. Until that is done, it accepts no writes. Nothing was
    /// written.
    #[error("namespace accepts no writes while its keys are being deleted")]
    NamespaceEmptying,
    /// The restore is not in progress: another restore has begun since, or this one was idle for too long.
    /// Nothing was written.
    #[error("restore is no longer in progress: another one has started, or this one was idle for too long")]
    RestoreNotFound,
    /// The session or its reply is no longer remembered. This attempt wrote nothing, but an earlier attempt
    /// may have. The caller must read the data before it retries under a new session.
    #[error("outcome unknown: the session or its reply is no longer stored")]
    SessionExpired,
    /// The store no longer knows whether it has applied the request with this [`WriteId`](crate::WriteId), or what it
    /// replied.
    #[error(
        "outcome unknown: the write arrived too late, and the cluster no longer remembers its earlier attempts"
    )]
    WriteForgotten,
}

/// What a limit on one request counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BatchUnit {
    /// The items of a put, delete or touch of many keys.
    Items,
    /// The compares of a transaction.
    Compares,
    /// The operations in one branch of a transaction.
    Operations,
    /// The nesting depth of transactions.
    Levels,
    /// The compares and operations of a transaction, including nested ones.
    Parts,
    /// The keys in the ranges of a transaction.
    Keys,
    /// The bytes in the reply to a transaction.
    Bytes,
    /// The expressions that a transaction evaluates.
    Evaluations,
    /// The keys that match the filter of a delete.
    MatchingKeys,
    /// The steps of work to find the keys of a delete by filter.
    Steps,
    /// The edits in a policy change.
    PolicyEdits,
    /// The bytes of the edits in a policy change.
    PolicyBytes,
}

impl fmt::Display for BatchUnit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Items => "items",
            Self::Compares => "compares in a transaction",
            Self::Operations => "operations in a branch",
            Self::Levels => "levels of nested transactions",
            Self::Parts => "compares and operations",
            Self::Keys => "keys in its ranges",
            Self::Bytes => "bytes in its reply",
            Self::Evaluations => "expressions to evaluate",
            Self::MatchingKeys => "matching keys",
            Self::Steps => "steps to find the matching keys",
            Self::PolicyEdits => "policy edits",
            Self::PolicyBytes => "bytes of policy edits",
        })
    }
}

/// What a limit on the store counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quota {
    /// The leases.
    Leases,
    /// The keys attached to one lease.
    LeaseKeys,
    /// The subscriptions.
    Subscriptions,
    /// The records of the policy.
    PolicyRecords,
    /// The bytes of the policy's records.
    PolicyBytes,
    /// The keys of one namespace.
    NamespaceKeys,
    /// The bytes of keys and values of one namespace.
    NamespaceBytes,
    /// The namespaces that have a quota.
    Namespaces,
    /// The counted size of all data: see [`crate::view::StoreSize`].
    StoreBytes,
}

/// Writes the name that errors report in their `quota` field. Programs compare it, so it must not change.
impl fmt::Display for Quota {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Leases => "leases",
            Self::LeaseKeys => "keys on one lease",
            Self::Subscriptions => "subscriptions",
            Self::PolicyRecords => "records of the policy",
            Self::PolicyBytes => "bytes of the policy",
            Self::NamespaceKeys => "keys of this namespace",
            Self::NamespaceBytes => "bytes of keys and values of this namespace",
            Self::Namespaces => "namespaces with a quota",
            Self::StoreBytes => "bytes of the store",
        })
    }
}

/// A list in a request, of which one part was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestPart {
    /// The items of a put, delete or touch of many keys.
    Item,
    /// The compares of a transaction.
    Compare,
    /// The operations that run if all compares hold.
    Success,
    /// The operations that run if a compare does not hold.
    Failure,
}

impl RequestPart {
    /// Returns the name that all interfaces use.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Item => "item",
            Self::Compare => "compare",
            Self::Success => "success",
            Self::Failure => "failure",
        }
    }
}

impl fmt::Display for RequestPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Why an operation cannot use a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidValueReason {
    /// A text value is not UTF-8.
    #[error("text is not valid utf-8")]
    NotUtf8,
    /// A document value is not in canonical form.
    #[error("document is not canonical messagepack")]
    NotCanonical,
    /// The value to increment is not a 64-bit integer.
    #[error("value is not a 64-bit integer")]
    NotAnInteger,
    /// The sum does not fit into 64 bits.
    #[error("sum overflows 64 bits")]
    Overflow,
}

/// Why a request is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRequestReason {
    /// The bytes are not an encoded request.
    #[error("malformed bytes")]
    Malformed,
    /// The request compares the order of documents, which have none.
    #[error("documents cannot be compared by order")]
    DocumentOrder,
    /// The idempotency key is empty or too long.
    #[error(
        "idempotency key must be 1 to {} bytes",
        crate::limits::IDEMPOTENCY_KEY_BYTES_MAX
    )]
    IdempotencyKey,
    /// The requested lease id is greater than [`crate::limits::LEASE_ID_MAX`].
    #[error("lease id out of range")]
    LeaseIdOutOfRange,
    /// The filter of the subscription is too long.
    #[error(
        "filter must be at most {} bytes",
        crate::limits::SUBSCRIPTION_FILTER_BYTES_MAX
    )]
    SubscriptionFilter,
    /// A key or a record of the policy is empty or too long.
    #[error(
        "key of a policy record must be 1 to {} bytes, the record at most {} bytes",
        crate::limits::POLICY_KEY_BYTES_MAX,
        crate::limits::POLICY_RECORD_BYTES_MAX
    )]
    PolicyRecord,
    /// The namespace for a quota is empty or too long, or contains a `:`.
    #[error("namespace must be 1 to {} bytes without a `:`", crate::limits::KEY_BYTES_MAX - 1)]
    Namespace,
    /// The namespace for a new tenant has keys, or a running restore may bring some.
    #[error(
        "the namespace of the new tenant has keys, or a restore is running: choose another id, or adopt the keys"
    )]
    NamespaceInUse,
    /// A setting is zero or beyond the limit of the state machine.
    #[error(
        "a setting is out of range: each must be at least 1, and value_bytes_max at most {}",
        crate::limits::VALUE_BYTES_MAX
    )]
    SettingOutOfRange,
    /// A restore received bytes that are not a piece of a backup, received a piece out of order, or was
    /// committed before all pieces had arrived.
    #[error("backup is malformed, incomplete, or its pieces are out of order")]
    BackupPiece,
    /// The store already has the maximum number of indexes.
    #[error("limit of {} indexes is reached", crate::limits::INDEXES_MAX)]
    TooManyIndexes,
    /// A reindex would empty a complete unique index that has the rules of an earlier machine version.
    #[error(
        "this unique index would accept duplicates while it is rebuilt: create one with another name, and drop this one when \
         that is ready"
    )]
    OutdatedUniqueIndex,
}

impl From<InvalidValue> for Rejection {
    fn from(invalid: InvalidValue) -> Self {
        let reason = match invalid {
            InvalidValue::NotUtf8 { .. } => InvalidValueReason::NotUtf8,
            InvalidValue::Document(_) => InvalidValueReason::NotCanonical,
        };
        Self::InvalidValue { reason }
    }
}

impl Rejection {
    /// The rejection of a record that an index cannot cover. The variants are released, so it has none of its own.
    pub(crate) const INDEX_RECORD_TOO_LARGE: Self = Self::BatchTooLarge {
        unit: BatchUnit::Items,
        count: crate::limits::INDEX_ENTRIES_PER_RECORD_MAX as u64 + 1,
        limit: crate::limits::INDEX_ENTRIES_PER_RECORD_MAX as u64,
    };

    /// Returns whether an index has rejected a record of the request.
    #[doc(hidden)]
    #[must_use]
    pub fn is_of_index(&self) -> bool {
        matches!(self, Self::UniqueViolation { .. }) || *self == Self::INDEX_RECORD_TOO_LARGE
    }

    /// Returns the error name that all interfaces use. The name is stable, unlike the message.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.kind().code()
    }

    /// Returns the kind of error that all interfaces report.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::InvalidKey(_) => ErrorKind::InvalidKey,
            Self::InvalidTtl { .. } => ErrorKind::InvalidTtl,
            Self::InvalidValue { .. } => ErrorKind::InvalidValue,
            Self::ValueTooLarge { .. } => ErrorKind::ValueTooLarge,
            Self::InvalidRequest { .. } => ErrorKind::InvalidRequest,
            Self::NotFound | Self::IndexNotFound | Self::SubscriptionNotFound | Self::RestoreNotFound => {
                ErrorKind::NotFound
            }
            Self::UniqueViolation { .. } => ErrorKind::UniqueViolation,
            Self::IndexExists | Self::SubscriptionExists => ErrorKind::AlreadyExists,
            Self::Compacted { .. } => ErrorKind::Compacted,
            Self::FutureRevision { .. } => ErrorKind::FutureRevision,
            Self::Unsupported { .. } => ErrorKind::Unsupported,
            Self::SessionExpired | Self::WriteForgotten => ErrorKind::OutcomeUnknown,
            Self::ConditionFailed { .. } => ErrorKind::ConditionFailed,
            Self::BatchTooLarge { .. } => ErrorKind::BatchTooLarge,
            Self::LeaseNotFound { .. } => ErrorKind::LeaseNotFound,
            Self::LeaseExists { .. } => ErrorKind::AlreadyExists,
            Self::IdempotencyConflict => ErrorKind::IdempotencyConflict,
            Self::QuotaExceeded { .. } => ErrorKind::QuotaExceeded,
            // The service authorizes the request again until its time runs out.
            Self::PolicyChanged { .. } => ErrorKind::Timeout,
            Self::RateLimited { .. } => ErrorKind::RateLimited,
            Self::NamespaceEmptying => ErrorKind::NotReady,
            Self::InPart { cause, .. } => cause.kind(),
        }
    }

    /// Returns the rejection of a request that exceeds a limit.
    pub(crate) fn too_large(unit: BatchUnit, count: usize, limit: usize) -> Self {
        let number = |count| u64::try_from(count).unwrap_or(u64::MAX);
        Self::BatchTooLarge {
            unit,
            count: number(count),
            limit: number(limit),
        }
    }

    /// Wraps the rejection of one part of a request.
    pub(crate) fn in_part(self, part: RequestPart, index: usize) -> Self {
        Self::InPart {
            part,
            index: u64::try_from(index).unwrap_or(u64::MAX),
            cause: Box::new(self),
        }
    }
}
