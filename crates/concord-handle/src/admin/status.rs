//! The status of a node, the members and voters of its cluster, and the size of its store.

use concord_core::ids::{NodeId, Revision};
use concord_core::view::StoreSize;
use serde::{Deserialize, Serialize};

/// Asks a node for its status.
#[derive(Clone, Copy, Debug)]
pub struct GetStatus;

/// A node and its view of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = StatusAnswer))]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The version of the software.
    pub version: String,
    /// The id of this node.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    pub node_id: NodeId,
    /// The id of the cluster, 32 hexadecimal digits. Null: the node has not joined a cluster.
    pub cluster_id: Option<String>,
    /// The Raft role: `leader`, `follower`, `learner`, `replica`, `candidate`, `outside` or `stopped`.
    pub role: String,
    /// The current term.
    pub term: u64,
    /// The id of the current leader. Null: no leader is known.
    #[cfg_attr(feature = "schema", schema(value_type = Option<u64>))]
    pub leader: Option<NodeId>,
    /// Whether this node is ready to serve requests.
    pub ready: bool,
    /// Why the node is not ready. Null if it is ready.
    pub reason: Option<String>,
    /// The revision that this node has applied.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    pub revision: Revision,
    /// The oldest readable revision. 0: the history was never compacted.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    pub compact_revision: Revision,
    /// The time of the cluster's clock, in milliseconds since 1970.
    pub now: u64,
    /// The Raft log of this node.
    pub log: LogStatus,
    /// The stored data.
    pub storage: StorageStatus,
    /// The machine version of the cluster.
    pub machine: MachineStatus,
    /// Whether a change of the voters is in progress.
    pub changing_members: bool,
    /// The voters, and how many failures the cluster survives.
    pub voters: Voters,
    /// All members, in the order of their ids.
    pub members: Vec<MemberDetails>,
    /// Whether this node has found no quorum for over a minute.
    pub quorum_lost: bool,
    /// The ids of the other clusters that this node has found under its seeds.
    pub other_clusters: Vec<String>,
    /// The epoch in the cluster record. Null without `cluster.from_archive`.
    pub epoch: Option<u64>,
    /// The id of the key with which this node encrypts backups. Null if it has none.
    // Required, because a missing field must not let a command write a plain backup.
    #[serde(deserialize_with = "Option::deserialize")]
    pub backup_key_id: Option<String>,
    /// Warnings for the operator.
    pub warnings: Vec<String>,
}

/// The machine version, by whose rules the cluster applies log entries. The cluster upgrades to a newer version
/// automatically when all members support it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = MachineBody))]
#[non_exhaustive]
pub struct MachineStatus {
    /// The machine version of the cluster.
    pub version: u8,
    /// The first release that supports this version.
    pub release: String,
    /// The newest version that this node supports.
    pub known: u8,
    /// The members that prevent the upgrade to this newer version, because they do not support it or do not respond.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<u64>))]
    pub held_back_by: Vec<NodeId>,
}

/// Positions in the Raft log, where 0 means none, and the sizes of its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = LogBody))]
#[non_exhaustive]
pub struct LogStatus {
    /// The last entry in the log.
    pub last: u64,
    /// The last entry that is known to be committed.
    pub commit: u64,
    /// The last applied entry.
    pub applied: u64,
    /// The last entry in the newest snapshot.
    pub snapshot: u64,
    /// The last purged entry.
    pub purged: u64,
    /// The size of the log's files in bytes, including their unused parts.
    pub bytes: u64,
    /// The size of the newest snapshot in bytes.
    pub snapshot_bytes: u64,
}

/// The stored data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = StorageBody))]
#[non_exhaustive]
pub struct StorageStatus {
    /// The number of keys.
    pub keys: u64,
    /// The size of keys and values as they are stored, in bytes.
    pub bytes: u64,
    /// The size of keys and values before compression, in bytes.
    pub raw_bytes: u64,
    /// The number of compressed values.
    pub compressed_values: u64,
    /// The size of the compressed values as they are stored, in bytes.
    pub compressed_bytes: u64,
    /// The size of the compressed values before compression, in bytes.
    pub compressed_raw_bytes: u64,
    /// The number of replaced versions in the history.
    pub history_entries: usize,
    /// The size of these versions in bytes.
    pub history_bytes: u64,
    /// The size that counts towards the limit of the store, and this limit.
    pub size: SizeStatus,
}

/// Asks a node for the members that it knows.
#[derive(Clone, Copy, Debug)]
pub struct ListMembers;

/// The members of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MembersAnswer {
    /// The members, in the order of their ids.
    pub members: Vec<MemberDetails>,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = MemberBody))]
#[non_exhaustive]
pub struct MemberDetails {
    /// The id of the node.
    #[cfg_attr(feature = "schema", schema(value_type = u64))]
    pub node_id: NodeId,
    /// The peer address of the node.
    pub address: String,
    /// Whether the member is a voter.
    pub voter: bool,
    /// Whether the member is a read replica, which never votes.
    pub replica: bool,
    /// Whether the member has no vote, and could take one now.
    pub standby: bool,
    /// The zone of the member. Null: it names none, or does not respond.
    pub zone: Option<String>,
    /// Whether the member is the leader.
    pub leader: bool,
    /// The number of log entries that the member is behind. Only the leader knows it, for members that have
    /// responded. Null otherwise.
    pub lag_entries: Option<u64>,
    /// Milliseconds since the member last responded to the leader, or since the leader was elected. Only the leader
    /// knows it, for the other members. Null otherwise.
    pub silent_ms: Option<u64>,
    /// Whether the member responds to the node that received the request. Null: not known yet.
    pub answers: Option<bool>,
    /// The newest machine version that the member supports. Null: not known.
    pub machine: Option<u8>,
    /// The software release of the member. Null: not known.
    pub release: Option<String>,
}

/// Asks a node for the number of voters.
#[derive(Clone, Copy, Debug)]
pub struct GetVoters;

/// The voters, as one node sees them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = VotersAnswer))]
#[non_exhaustive]
pub struct Voters {
    /// The number of voters that the leader keeps. Null: every member votes.
    pub wanted: Option<u8>,
    /// The number of members that have a vote.
    pub count: usize,
    /// The number of members that could take a vote now.
    pub standbys: usize,
    /// How many more voters may fail at once before the cluster has no quorum.
    pub failures_tolerated: usize,
}

/// Asks a node for the size of its store.
#[derive(Clone, Copy, Debug)]
pub struct GetSize;

/// The counted size of the store, which estimates its memory, and the limit of this size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = StoreSize))]
#[non_exhaustive]
pub struct SizeStatus {
    /// The size of keys, values, indexes, leases, subscriptions and the policy, in bytes.
    pub data_bytes: u64,
    /// The part of `data_bytes` that indexes take.
    pub index_bytes: u64,
    /// The size of the history in bytes. It is compacted to make room for data.
    pub history_bytes: u64,
    /// The limit in bytes. Null: there is none.
    pub limit_bytes: Option<u64>,
    /// The voter whose memory decides the limit. Null: an operator has set the limit, or there is none.
    pub limited_by: Option<u64>,
    /// Whether the data has reached the limit, so that new data is rejected.
    pub full: bool,
}

impl From<StoreSize> for SizeStatus {
    fn from(size: StoreSize) -> Self {
        Self {
            data_bytes: size.data_bytes,
            index_bytes: size.index_bytes,
            history_bytes: size.history_bytes,
            limit_bytes: size.limit_bytes,
            limited_by: size.limited_by.map(NodeId::get),
            full: size.is_full(),
        }
    }
}
