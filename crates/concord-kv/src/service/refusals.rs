//! Converts rejections by policy, store and consensus, and the reasons for which a node stops, to errors of requests.

use concord_auth::{Denied, PolicyError};
use concord_core::key::InvalidKey;
use concord_core::limits as core_limits;
use concord_core::reply::{Quota, Rejection};
use concord_core::view::ViewError;
use concord_query::InvalidCursor;
use concord_raft::node::SnapshotError;
use concord_raft::{MembershipError, ProposeError, ReadError, StopReason};

use super::number;
use crate::error::{COMPACT_REVISION, CURRENT_REVISION, Error, ErrorKind, RETRY_AFTER_MS};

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
            MembershipError::OutcomeUnknown { .. } | _ => Self::new(ErrorKind::OutcomeUnknown, message),
        }
    }
}

impl From<StopReason> for Error {
    fn from(reason: StopReason) -> Self {
        let kind = match &reason {
            StopReason::Storage { .. } => ErrorKind::StorageFailed,
            StopReason::Corrupt { .. } | StopReason::Diverged { .. } => ErrorKind::Corrupt,
            StopReason::TooOld { .. } => ErrorKind::Unsupported,
            StopReason::Shutdown | StopReason::Removed | StopReason::Defect { .. } | _ => {
                ErrorKind::ShuttingDown
            }
        };
        Self::new(kind, reason.to_string())
    }
}

impl From<SnapshotError> for Error {
    fn from(error: SnapshotError) -> Self {
        match error {
            SnapshotError::Stopped(reason) => reason.into(),
            SnapshotError::NoRoom { .. } | _ => Self::new(ErrorKind::Overloaded, error.to_string()),
        }
    }
}

impl From<Denied> for Error {
    fn from(denied: Denied) -> Self {
        let error = Self::new(ErrorKind::Forbidden, denied.to_string());
        let part = denied.missing.part.into_iter().rev();
        part.fold(error, |error, (part, place)| {
            error.with(part.name(), number(place))
        })
    }
}

impl From<PolicyError> for Error {
    fn from(error: PolicyError) -> Self {
        let message = error.to_string();
        let kind = match &error {
            PolicyError::NotFound { .. } => ErrorKind::NotFound,
            PolicyError::Exists { .. } => ErrorKind::AlreadyExists,
            PolicyError::Name(_) | PolicyError::Expired { .. } => ErrorKind::InvalidRequest,
            PolicyError::Protected { .. } => ErrorKind::Forbidden,
            PolicyError::Limit { what, limit } => {
                return Self::new(ErrorKind::QuotaExceeded, message)
                    .with("quota", (*what).to_owned())
                    .with("limit", *limit);
            }
            PolicyError::Unreadable(_) => ErrorKind::Unsupported,
        };
        Self::new(kind, message)
    }
}

impl From<InvalidKey> for Error {
    fn from(invalid: InvalidKey) -> Self {
        Self::new(ErrorKind::InvalidKey, invalid.to_string())
    }
}

impl From<InvalidCursor> for Error {
    fn from(invalid: InvalidCursor) -> Self {
        Self::invalid_request(invalid.to_string())
    }
}

impl From<Rejection> for Error {
    fn from(rejection: Rejection) -> Self {
        let error = Self::new(rejection.kind(), rejection.to_string());
        match rejection {
            Rejection::InvalidTtl { ttl_ms } => error
                .with("ttl_ms", ttl_ms)
                .with("ttl_ms_max", core_limits::TTL_MS_MAX),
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
            Rejection::BatchTooLarge { count, limit, .. } => error.with("count", count).with("limit", limit),
            Rejection::LeaseNotFound { lease } | Rejection::LeaseExists { lease } => {
                error.with("lease", lease.get())
            }
            Rejection::QuotaExceeded { quota, limit } => {
                let error = if quota == Quota::StoreBytes {
                    error.with_message(format!(
                        "the store has no room for this data: its limit is {limit} bytes; delete data, give the \
                         voters more memory, or see `concord cluster limit`"
                    ))
                } else {
                    error
                };
                error.with("quota", quota.to_string()).with("limit", limit)
            }
            Rejection::RateLimited { retry_after_ms } => error.with(RETRY_AFTER_MS, retry_after_ms),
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

impl From<ViewError> for Error {
    fn from(failure: ViewError) -> Self {
        let error = Self::new(failure.kind(), failure.to_string());
        match failure {
            ViewError::Compacted { compact_revision } => error.with(COMPACT_REVISION, compact_revision.get()),
            ViewError::FutureRevision { revision } => error.with(CURRENT_REVISION, revision.get()),
            ViewError::PageLimit { limit_max, .. } => error.with("limit_max", number(limit_max)),
            ViewError::TooManyChanges { .. } => {
                error.with("limit", number(core_limits::INDEX_PAST_CHANGES_MAX))
            }
            // Also covers errors that a later version of the core may add.
            ViewError::InvalidPosition | _ => error,
        }
    }
}

impl From<ReadError> for Error {
    fn from(error: ReadError) -> Self {
        let kind = match &error {
            ReadError::NoQuorum { .. } => ErrorKind::NoQuorum,
            ReadError::NotReady { .. } => ErrorKind::NotReady,
            ReadError::Overloaded { .. } => ErrorKind::Overloaded,
            ReadError::ShuttingDown => ErrorKind::ShuttingDown,
            // A read never writes, so every other error means that the wait has failed.
            ReadError::Timeout { .. } | _ => ErrorKind::Timeout,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<ProposeError> for Error {
    fn from(error: ProposeError) -> Self {
        let kind = match &error {
            ProposeError::TooLarge { .. } => ErrorKind::ValueTooLarge,
            ProposeError::Overloaded => ErrorKind::Overloaded,
            ProposeError::NoQuorum { .. } => ErrorKind::NoQuorum,
            ProposeError::Timeout { .. } => ErrorKind::Timeout,
            ProposeError::ShuttingDown => ErrorKind::ShuttingDown,
            ProposeError::NotYet { needs, cluster, .. } => {
                return Self::new(ErrorKind::Unsupported, error.to_string())
                    .with("machine_needed", u64::from(needs.get()))
                    .with("machine", u64::from(cluster.get()));
            }
            // `outcome_unknown` is the safe answer for every other error.
            ProposeError::OutcomeUnknown { .. } | _ => ErrorKind::OutcomeUnknown,
        };
        Self::new(kind, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `docs/http-api.md` lists the names.
    #[test]
    fn each_exceeded_quota_has_a_name() {
        let limited = PolicyError::Limit {
            what: "tokens",
            limit: 7,
        };
        let full = Rejection::QuotaExceeded {
            quota: Quota::LeaseKeys,
            limit: 7,
        };
        for (error, quota) in [
            (Error::from(limited), "tokens"),
            (Error::from(full), "keys on one lease"),
        ] {
            let mut details = error.details();
            assert_eq!(details.next(), Some(("quota", &quota.to_owned().into())));
            assert_eq!(error.number("limit"), Some(7));
        }
    }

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
