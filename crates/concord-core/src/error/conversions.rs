//! Converts the rejections of the store to errors of operations.

use alloc::borrow::ToOwned as _;
use alloc::format;
use alloc::string::ToString as _;

use super::{COMPACT_REVISION, CURRENT_REVISION, Error, ErrorKind, RETRY_AFTER_MS};
use crate::ids::InvalidRevision;
use crate::index::{InvalidIndex, too_large};
use crate::key::InvalidKey;
use crate::limits;
use crate::reply::{BatchUnit, Quota, Rejection};
use crate::value::{CorruptValue, InvalidValue};
use crate::view::ViewError;

impl Error {
    /// Returns the error of a remote handle for an operation that concerns the node in the caller's own process.
    pub fn needs_node() -> Self {
        let message =
            "only an embedded node can do this, and this handle is remote: use the HTTP API of the node";
        Self::new(ErrorKind::Unsupported, message)
    }

    /// Returns the error that apply gives for a batch with too many items.
    pub fn batch_too_large(count: usize) -> Self {
        Self::from(Rejection::BatchTooLarge {
            unit: BatchUnit::Items,
            count: number(count),
            limit: number(limits::BATCH_ITEMS_MAX),
        })
    }
}

impl From<InvalidValue> for Error {
    fn from(error: InvalidValue) -> Self {
        let message = match &error {
            InvalidValue::NotUtf8 { .. } => error.to_string(),
            InvalidValue::Document(cause) => cause.to_string(),
        };
        Self::new(ErrorKind::InvalidValue, message)
    }
}

impl From<InvalidKey> for Error {
    fn from(invalid: InvalidKey) -> Self {
        Self::new(ErrorKind::InvalidKey, invalid.to_string())
    }
}

impl From<InvalidRevision> for Error {
    fn from(invalid: InvalidRevision) -> Self {
        Self::invalid_request(invalid.to_string())
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        let error = Self::new(rejection.kind(), rejection.to_string());
        match rejection {
            Rejection::InvalidTtl { ttl_ms } => error
                .with("ttl_ms", ttl_ms)
                .with("ttl_ms_max", limits::TTL_MS_MAX),
            Rejection::ValueTooLarge {
                size_bytes,
                limit_bytes,
            } => error
                .with("size_bytes", size_bytes)
                .with("limit_bytes", limit_bytes),
            Rejection::UniqueViolation { index } => error.with("index", index.to_string()),
            Rejection::Compacted { compact_revision } => error.with(COMPACT_REVISION, compact_revision.get()),
            Rejection::FutureRevision { revision } => error.with(CURRENT_REVISION, revision.get()),
            Rejection::ConditionFailed { current } => {
                error.with_current(current.and_then(|current| current.into_plain()))
            }
            Rejection::BatchTooLarge { limit, .. } if rejection.is_of_index() => error
                .with_message(format!(
                    "an index cannot cover a record of the request: it {}",
                    too_large()
                ))
                .with("limit", limit),
            Rejection::BatchTooLarge { count, limit, .. } => error.with("count", count).with("limit", limit),
            Rejection::LeaseNotFound { lease } | Rejection::LeaseExists { lease } => {
                error.with("lease", lease.get())
            }
            Rejection::QuotaExceeded { quota, limit } => {
                let error = if quota == Quota::StoreBytes {
                    error.with_message(format!(
                        "the store has no room for this data: its limit is {limit} bytes; delete data, give the \
                         voters more memory and state it in limits.memory_bytes, or see `concord cluster limit`"
                    ))
                } else {
                    error
                };
                error.with("quota", quota.to_string()).with("limit", limit)
            }
            Rejection::RateLimited { retry_after_ms } => error.with(RETRY_AFTER_MS, retry_after_ms),
            Rejection::WriteForgotten => error.with("reason", "forgotten".to_owned()),
            Rejection::InvalidRequest {
                reason: crate::reply::InvalidRequestReason::NamespaceInUse,
            } => error.with("reason", "has_keys".to_owned()),
            // The outer message names the part, the inner error the reason.
            Rejection::InPart { part, index, cause } => {
                let message = error.message().to_owned();
                Self::from(*cause).with(part.name(), index).with_message(message)
            }
            Rejection::InvalidKey(_)
            | Rejection::InvalidValue { .. }
            | Rejection::InvalidRequest { .. }
            | Rejection::SubscriptionExists
            | Rejection::IndexExists
            | Rejection::NotFound
            | Rejection::IndexNotFound
            | Rejection::SubscriptionNotFound
            | Rejection::RestoreNotFound
            | Rejection::Unsupported { .. }
            | Rejection::SessionExpired
            | Rejection::PolicyChanged { .. }
            | Rejection::NamespaceEmptying
            | Rejection::IdempotencyConflict => error,
        }
    }
}

impl Error {
    /// Returns the error for a transaction whose expressions exceed [`limits::TXN_EXPRESSION_BYTES_MAX`].
    #[doc(hidden)]
    #[must_use]
    pub fn expressions_too_large() -> Self {
        let limit = limits::TXN_EXPRESSION_BYTES_MAX;
        let message = alloc::format!(
            "the expressions of this transaction have over {limit} bytes with their parameters: split the transaction"
        );
        Self::new(ErrorKind::BatchTooLarge, message).with("limit_bytes", number(limit))
    }
}

impl From<ViewError> for Error {
    fn from(failure: ViewError) -> Self {
        let error = Self::new(failure.kind(), failure.to_string());
        match failure {
            ViewError::Compacted { compact_revision } => error.with(COMPACT_REVISION, compact_revision.get()),
            ViewError::FutureRevision { revision } => error.with(CURRENT_REVISION, revision.get()),
            ViewError::PageLimit { limit_max, .. } => error.with("limit_max", number(limit_max)),
            ViewError::TooManyChanges { .. } => error.with("limit", number(limits::INDEX_PAST_CHANGES_MAX)),
            ViewError::InvalidPosition | _ => error,
        }
    }
}

impl From<CorruptValue> for Error {
    fn from(damage: CorruptValue) -> Self {
        Self::new(ErrorKind::Corrupt, damage.to_string())
    }
}

impl From<InvalidIndex> for Error {
    fn from(invalid: InvalidIndex) -> Self {
        Self::invalid_request(invalid.to_string())
    }
}

fn number(count: usize) -> u64 {
    u64::try_from(count).unwrap_or(u64::MAX)
}
