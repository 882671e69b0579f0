//! The errors of the etcd v3 API. Clients compare both the code and the exact message.

use concord_kv::error::Detail;
use concord_kv::{Error, ErrorKind};
use tonic::{Code, Status};

use crate::limits::QUOTED_BYTES_MAX;

macro_rules! errors {
    ($($name:ident, $code:ident, $message:literal;)+) => {
        /// An error of the etcd v3 API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[cfg_attr(not(test), expect(dead_code, reason = "the table is complete, also where Concord has no use for it"))]
        pub(crate) enum EtcdError {
            $($name),+
        }

        impl EtcdError {
            /// All errors.
            #[cfg(test)]
            pub(crate) const ALL: &[Self] = &[$(Self::$name),+];

            pub(crate) const fn code(self) -> Code {
                match self {
                    $(Self::$name => Code::$code),+
                }
            }

            pub(crate) const fn message(self) -> &'static str {
                match self {
                    $(Self::$name => $message),+
                }
            }
        }
    };
}

errors! {
    EmptyKey, InvalidArgument, "etcdserver: key is not provided";
    KeyNotFound, InvalidArgument, "etcdserver: key not found";
    ValueProvided, InvalidArgument, "etcdserver: value is provided";
    LeaseProvided, InvalidArgument, "etcdserver: lease is provided";
    TooManyOperations, InvalidArgument, "etcdserver: too many operations in txn request";
    DuplicateKey, InvalidArgument, "etcdserver: duplicate key given in txn request";
    Compacted, OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    FutureRevision, OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    NoSpace, ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    LeaseNotFound, NotFound, "etcdserver: requested lease not found";
    LeaseExists, FailedPrecondition, "etcdserver: lease already exists";
    LeaseTtlTooLarge, OutOfRange, "etcdserver: too large lease TTL";
    WatchCanceled, Cancelled, "etcdserver: watch canceled";
    MemberExists, FailedPrecondition, "etcdserver: member ID already exist";
    PeerUrlExists, FailedPrecondition, "etcdserver: Peer URLs already exists";
    MemberNotEnoughStarted, FailedPrecondition, "etcdserver: re-configuration failed due to not enough started members";
    MemberBadUrls, InvalidArgument, "etcdserver: given member URLs are invalid";
    MemberNotFound, NotFound, "etcdserver: member not found";
    MemberNotLearner, FailedPrecondition, "etcdserver: can only promote a learner member";
    LearnerNotReady, FailedPrecondition, "etcdserver: can only promote a learner member which is in sync with leader";
    TooManyLearners, FailedPrecondition, "etcdserver: too many learner members in cluster";
    ClusterIdMismatch, FailedPrecondition, "etcdserver: cluster ID mismatch";
    RequestTooLarge, InvalidArgument, "etcdserver: request is too large";
    TooManyRequests, ResourceExhausted, "etcdserver: too many requests";
    RootUserNotFound, FailedPrecondition, "etcdserver: root user does not exist";
    RootRoleNotGranted, FailedPrecondition, "etcdserver: root user does not have root role";
    UserExists, FailedPrecondition, "etcdserver: user name already exists";
    UserEmpty, InvalidArgument, "etcdserver: user name is empty";
    UserNotFound, FailedPrecondition, "etcdserver: user name not found";
    RoleExists, FailedPrecondition, "etcdserver: role name already exists";
    RoleNotFound, FailedPrecondition, "etcdserver: role name not found";
    RoleEmpty, InvalidArgument, "etcdserver: role name is empty";
    AuthFailed, InvalidArgument, "etcdserver: authentication failed, invalid user ID or password";
    PermissionNotGiven, InvalidArgument, "etcdserver: permission not given";
    PermissionDenied, PermissionDenied, "etcdserver: permission denied";
    RoleNotGranted, FailedPrecondition, "etcdserver: role is not granted to the user";
    PermissionNotGranted, FailedPrecondition, "etcdserver: permission is not granted to the role";
    AuthNotEnabled, FailedPrecondition, "etcdserver: authentication is not enabled";
    InvalidAuthToken, Unauthenticated, "etcdserver: invalid auth token";
    InvalidAuthManagement, InvalidArgument, "etcdserver: invalid auth management";
    AuthRevisionOld, InvalidArgument, "etcdserver: revision of auth store is old";
    NoLeader, Unavailable, "etcdserver: no leader";
    NotLeader, FailedPrecondition, "etcdserver: not leader";
    LeaderChanged, Unavailable, "etcdserver: leader changed";
    NotCapable, Unavailable, "etcdserver: not capable";
    Stopped, Unavailable, "etcdserver: server stopped";
    Timeout, Unavailable, "etcdserver: request timed out";
    TimeoutLeaderFailed, Unavailable, "etcdserver: request timed out, possibly due to previous leader failure";
    TimeoutConnectionLost, Unavailable, "etcdserver: request timed out, possibly due to connection lost";
    TimeoutWaitForApplied, Unavailable, "etcdserver: request timed out, waiting for the applied index took too long";
    Unhealthy, Unavailable, "etcdserver: unhealthy cluster";
    Corrupt, DataLoss, "etcdserver: corrupt cluster";
    NotSupportedForLearner, Unavailable, "etcdserver: rpc not supported for learner";
    BadLeaderTransferee, FailedPrecondition, "etcdserver: bad leader transferee";
    ClusterVersionUnavailable, Unavailable, "etcdserver: cluster version not found during downgrade";
    WrongDowngradeVersion, InvalidArgument, "etcdserver: wrong downgrade target version format";
    InvalidDowngradeTarget, InvalidArgument, "etcdserver: invalid downgrade target version";
    DowngradeInProgress, FailedPrecondition, "etcdserver: cluster has a downgrade job in progress";
    NoDowngradeInProgress, FailedPrecondition, "etcdserver: no inflight downgrade job";
    Canceled, Cancelled, "etcdserver: request canceled";
    DeadlineExceeded, DeadlineExceeded, "etcdserver: context deadline exceeded";
    InvalidClientApiVersion, InvalidArgument, "etcdserver: invalid client api version";
    InvalidSortOption, InvalidArgument, "etcdserver: invalid sort option";
}

impl From<EtcdError> for Status {
    fn from(error: EtcdError) -> Self {
        Self::new(error.code(), error.message())
    }
}

/// Returns the answer of etcd for an error of the node. `here` contains the kinds of errors for which this request has
/// another answer than [`status`].
pub(crate) fn status_here(error: &Error, here: &[(ErrorKind, EtcdError)]) -> Status {
    let known = here.iter().find(|(kind, _)| *kind == error.kind());
    known.map_or_else(|| status(error), |(_, known)| (*known).into())
}

/// Returns the answer of etcd for an error of the node. If etcd has none for it, the answer has the message of the
/// node.
pub(crate) fn status(error: &Error) -> Status {
    let code = match error.kind() {
        ErrorKind::LeaseNotFound => return EtcdError::LeaseNotFound.into(),
        ErrorKind::Compacted => return EtcdError::Compacted.into(),
        ErrorKind::FutureRevision => return EtcdError::FutureRevision.into(),
        ErrorKind::Unauthorized => return EtcdError::InvalidAuthToken.into(),
        ErrorKind::Forbidden => return EtcdError::PermissionDenied.into(),
        // Clients of etcd treat this error as an unknown outcome, which covers both kinds.
        ErrorKind::Timeout | ErrorKind::OutcomeUnknown => return EtcdError::Timeout.into(),
        ErrorKind::NoQuorum | ErrorKind::NotReady => return EtcdError::NoLeader.into(),
        ErrorKind::Overloaded if has_reason(error, "disk_full") => return EtcdError::NoSpace.into(),
        // Clients change their node only for this code.
        ErrorKind::Overloaded if has_reason(error, "disk_reserve") => Code::Unavailable,
        ErrorKind::Overloaded | ErrorKind::RateLimited => return EtcdError::TooManyRequests.into(),
        ErrorKind::QuotaExceeded if error.is_store_full() => return EtcdError::NoSpace.into(),
        ErrorKind::QuotaExceeded => Code::ResourceExhausted,
        ErrorKind::ValueTooLarge => return EtcdError::RequestTooLarge.into(),
        ErrorKind::ShuttingDown => return EtcdError::Stopped.into(),
        ErrorKind::InvalidKey
        | ErrorKind::InvalidTtl
        | ErrorKind::InvalidValue
        | ErrorKind::BatchTooLarge
        | ErrorKind::InvalidRequest => Code::InvalidArgument,
        ErrorKind::NotFound => Code::NotFound,
        ErrorKind::IdempotencyConflict
        | ErrorKind::ConditionFailed
        | ErrorKind::AlreadyExists
        | ErrorKind::UniqueViolation => Code::FailedPrecondition,
        ErrorKind::Unsupported => Code::Unimplemented,
        ErrorKind::Corrupt | ErrorKind::StorageFailed => Code::DataLoss,
        ErrorKind::BackupFailed | ErrorKind::AuditFailed | _ => Code::Internal,
    };
    Status::new(code, format!("etcdserver: {}", error.message()))
}

/// Returns the start of a text that is too long to be valid, so that no error copies all of it.
pub(crate) fn quotable(text: &str) -> &str {
    text.get(..text.floor_char_boundary(QUOTED_BYTES_MAX))
        .unwrap_or_default()
}

fn has_reason(error: &Error, wanted: &str) -> bool {
    let is_reason = |detail: &Detail| matches!(detail, Detail::Text(reason) if reason == wanted);
    error
        .details()
        .any(|(name, detail)| name == "reason" && is_reason(detail))
}

#[cfg(test)]
mod tests {
    use concord_core::reply::{Quota, Rejection};

    use super::*;

    /// Clients compare codes and texts, so a change of any of them breaks clients.
    #[test]
    fn the_errors_are_those_of_etcd() {
        let facts = include_str!("../testdata/errors.txt").lines();
        let facts: Vec<_> = facts
            .filter(|line| !line.starts_with('#'))
            .map(|line| line.split_once(' ').unwrap().1.to_owned())
            .collect();
        let ours = EtcdError::ALL.iter();
        let ours: Vec<_> = ours
            .map(|error| format!("{error:?} {:?} {}", error.code(), error.message()))
            .collect();
        assert_eq!(ours, facts);
    }

    #[test]
    fn an_error_that_etcd_does_not_have_names_its_cause() {
        let found = status(&Error::new(
            ErrorKind::InvalidKey,
            "key is 1025 bytes, limit is 1024",
        ));
        assert_eq!(found.code(), Code::InvalidArgument);
        assert_eq!(found.message(), "etcdserver: key is 1025 bytes, limit is 1024");
        let full =
            Error::new(ErrorKind::Overloaded, "the disk is full").with("reason", "disk_full".to_owned());
        assert_eq!(status(&full).message(), EtcdError::NoSpace.message());
        let busy = Error::new(ErrorKind::Overloaded, "too many requests");
        assert_eq!(status(&busy).message(), EtcdError::TooManyRequests.message());
        let renewal = Error::new(ErrorKind::Overloaded, "used up").with("reason", "disk_reserve".to_owned());
        assert_eq!(status(&renewal).code(), Code::Unavailable);
    }

    #[test]
    fn only_the_limit_of_the_store_is_reported_as_exceeded_space() {
        let exceeded = |quota| status(&Rejection::QuotaExceeded { quota, limit: 7 }.into());
        assert_eq!(
            exceeded(Quota::StoreBytes).message(),
            EtcdError::NoSpace.message()
        );
        let lease = exceeded(Quota::LeaseKeys);
        assert_eq!(lease.code(), Code::ResourceExhausted);
        assert_eq!(lease.message(), "etcdserver: keys on one lease are limited to 7");
    }
}
