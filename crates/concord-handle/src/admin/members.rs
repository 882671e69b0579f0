//! Changes of the members and the leadership, snapshots and compactions.

use serde::{Deserialize, Serialize};

/// A node to add.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = AddBody))]
pub struct AddMember {
    /// The `host:port` of the node's peer listener. The node must be running and must not belong to a cluster.
    pub address: String,
}

/// A learner that becomes a voter.
#[derive(Clone, Copy, Debug)]
pub struct PromoteMember {
    /// The id of the member.
    pub node_id: u64,
}

/// A member to remove.
#[derive(Clone, Copy, Debug)]
pub struct RemoveMember {
    /// The id of the member.
    pub node_id: u64,
}

/// The replacement of a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = ReplaceBody))]
pub struct ReplaceMember {
    /// The id of the member to replace. A route has it in its path.
    #[serde(skip)]
    pub leaving: u64,
    /// The id of the learner that becomes a voter.
    pub with: u64,
}

/// A member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MemberAnswer {
    /// The id of the member.
    pub node_id: u64,
}

/// The number of voters that the leader keeps.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = VotersBody))]
pub struct SetVoters {
    /// 3, 5 or 7. Null: every member votes.
    #[serde(deserialize_with = "Option::deserialize")]
    #[cfg_attr(feature = "schema", schema(required))]
    pub wanted: Option<u8>,
}

/// The target of a leadership transfer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = TransferBody))]
pub struct TransferLeadership {
    /// The id of a voter. If it is missing or null, the voter that has caught up most becomes the leader.
    #[serde(default)]
    pub to: Option<u64>,
}

/// The result of a leadership transfer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TransferAnswer {
    /// The id of the leader. Null: not known yet.
    pub leader: Option<u64>,
}

/// Makes a node write a snapshot.
#[derive(Clone, Copy, Debug)]
pub struct WriteSnapshot;

/// A snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SnapshotAnswer {
    /// The log index of the last entry in the snapshot.
    pub log_index: u64,
}

/// The history to compact.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = CompactBody))]
pub struct CompactHistory {
    /// The oldest revision that stays readable. If it is missing or null, this is the current revision.
    #[serde(default)]
    pub revision: Option<u64>,
}

/// The result of a compaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct CompactAnswer {
    /// The oldest revision that is still readable.
    pub compact_revision: u64,
}
