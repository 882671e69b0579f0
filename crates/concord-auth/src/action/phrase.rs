//! Actions in words, for messages such as `joe may not delete a key`.

use super::{AdminAction, ReadAction};

impl ReadAction {
    pub(super) const fn phrase(self) -> &'static str {
        match self {
            Self::Get => "read a key",
            Self::Scan => "scan keys",
            Self::Lookup => "look up keys in an index",
            Self::Query => "query keys",
            Self::Explain => "explain a query",
            Self::ListIndexes => "list the indexes",
            Self::History => "read the history of a key",
            Self::Lease => "read leases",
            Self::Watch => "watch keys",
            Self::Subscriptions => "read a subscription",
            Self::ListSubscriptions => "list the subscriptions",
            Self::ListWatches => "list the watches",
            Self::Status => "read the status of the cluster",
            Self::Settings => "read the settings of the cluster",
            Self::Audit => "read the audit log",
            Self::Policy => "read tokens, roles, acls or tenants",
            Self::Usage => "read the usage of a namespace",
            Self::Hold => "use this lock, service or other recipe",
            Self::Whoami => "read its own identity",
        }
    }
}

impl AdminAction {
    pub(super) const fn phrase(self) -> &'static str {
        match self {
            Self::ChangeMembers => "change the members of the cluster",
            Self::TransferLeadership => "transfer leadership",
            Self::Snapshot => "write a snapshot",
            Self::Backup => "use backups",
            Self::Restore => "restore a backup",
        }
    }
}
