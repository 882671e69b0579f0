//! The requests in the log of etcd.

use bytes::Bytes;
use prost::{Message, Oneof};

use crate::pb::etcdserverpb as pb;

/// A request in the log.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Logged {
    #[prost(message, optional, tag = "100")]
    pub(super) caller: Option<Caller>,
    #[prost(
        oneof = "Request",
        tags = "4, 5, 6, 7, 8, 9, 10, 1000, 1011, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204"
    )]
    pub(super) request: Option<Request>,
}

/// The sender of a request in the log.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Caller {
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) name: Bytes,
    /// The revision of users and roles at which it was authenticated.
    #[prost(uint64, tag = "3")]
    pub(super) revision: u64,
}

/// The requests that change what Concord takes over.
#[derive(Clone, PartialEq, Oneof)]
pub(super) enum Request {
    #[prost(message, tag = "4")]
    Put(pb::PutRequest),
    #[prost(message, tag = "5")]
    Delete(pb::DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(pb::TxnRequest),
    #[prost(message, tag = "7")]
    Compact(pb::CompactionRequest),
    #[prost(message, tag = "8")]
    Grant(pb::LeaseGrantRequest),
    #[prost(message, tag = "9")]
    Revoke(pb::LeaseRevokeRequest),
    #[prost(message, tag = "10")]
    Alarm(pb::AlarmRequest),
    #[prost(message, tag = "1000")]
    Enable(pb::AuthEnableRequest),
    #[prost(message, tag = "1011")]
    Disable(pb::AuthDisableRequest),
    #[prost(message, tag = "1100")]
    AddUser(pb::AuthUserAddRequest),
    #[prost(message, tag = "1101")]
    DeleteUser(pb::AuthUserDeleteRequest),
    #[prost(message, tag = "1103")]
    SetPassword(pb::AuthUserChangePasswordRequest),
    #[prost(message, tag = "1104")]
    GrantRole(pb::AuthUserGrantRoleRequest),
    #[prost(message, tag = "1105")]
    RevokeRole(pb::AuthUserRevokeRoleRequest),
    #[prost(message, tag = "1200")]
    AddRole(pb::AuthRoleAddRequest),
    #[prost(message, tag = "1201")]
    DeleteRole(pb::AuthRoleDeleteRequest),
    #[prost(message, tag = "1203")]
    GrantPermission(pb::AuthRoleGrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RevokePermission(pb::AuthRoleRevokePermissionRequest),
}
