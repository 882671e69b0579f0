//! The status of a node, the members and voters of its cluster, and the size of its store.

use concord_core::ids::NodeId;
use concord_core::version::MachineVersion;
use concord_core::view::StoreSize;
use concord_node::LocalNode;
use concord_raft::{MemberStatus, NodeStatus};
use serde::Serialize;

use crate::error::Error;

/// A node and its view of the cluster.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct StatusAnswer {
    /// The version of the software.
    version: &'static str,
    /// The id of this node.
    node_id: u64,
    /// The id of the cluster, 32 hexadecimal digits. Null: the node has not joined a cluster.
    cluster_id: Option<String>,
    /// The Raft role: `leader`, `follower`, `learner`, `replica`, `candidate`, `outside` or `stopped`.
    role: &'static str,
    /// The current term.
    term: u64,
    /// The id of the current leader. Null: no leader is known.
    leader: Option<u64>,
    /// Whether this node is ready to serve requests.
    ready: bool,
    /// Why the node is not ready. Null if it is ready.
    reason: Option<String>,
    /// The revision that this node has applied.
    pub(super) revision: u64,
    /// The oldest readable revision. 0: the history was never compacted.
    compact_revision: u64,
    /// The time of the cluster's clock, in milliseconds since 1970.
    now: u64,
    /// The Raft log of this node.
    log: LogBody,
    /// The stored data.
    storage: StorageBody,
    /// The machine version of the cluster.
    machine: MachineBody,
    /// Whether a change of the voters is in progress.
    changing_members: bool,
    /// The voters, and how many failures the cluster survives.
    voters: VotersAnswer,
    /// All members, in the order of their ids.
    members: Vec<MemberBody>,
    /// Whether this node has found no quorum for over a minute.
    quorum_lost: bool,
    /// The ids of the other clusters that this node has found under its seeds.
    other_clusters: Vec<String>,
    /// The epoch in the cluster record. Null without `cluster.from_archive`.
    epoch: Option<u64>,
    /// The id of the key with which this node encrypts backups. Null if it has none.
    backup_key_id: Option<String>,
    /// Warnings for the operator.
    warnings: Vec<String>,
}

/// The machine version, by whose rules the cluster applies log entries. The cluster upgrades to a newer version
/// automatically when all members support it.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
struct MachineBody {
    /// The machine version of the cluster.
    version: u8,
    /// The first release that supports this version.
    release: String,
    /// The newest version that this node supports.
    known: u8,
    /// The members that prevent the upgrade to this newer version, because they do not support it or do not respond.
    held_back_by: Vec<u64>,
}

/// Positions in the Raft log, where 0 means none, and the sizes of its files.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
struct LogBody {
    /// The last entry in the log.
    last: u64,
    /// The last entry that is known to be committed.
    commit: u64,
    /// The last applied entry.
    applied: u64,
    /// The last entry in the newest snapshot.
    snapshot: u64,
    /// The last purged entry.
    purged: u64,
    /// The size of the log's files in bytes, including their unused parts.
    bytes: u64,
    /// The size of the newest snapshot in bytes.
    snapshot_bytes: u64,
}

/// The stored data.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
struct StorageBody {
    /// The number of keys.
    keys: u64,
    /// The size of keys and values as they are stored, in bytes.
    bytes: u64,
    /// The size of keys and values before compression, in bytes.
    raw_bytes: u64,
    /// The number of compressed values.
    compressed_values: u64,
    /// The size of the compressed values as they are stored, in bytes.
    compressed_bytes: u64,
    /// The size of the compressed values before compression, in bytes.
    compressed_raw_bytes: u64,
    /// The number of replaced versions in the history.
    history_entries: usize,
    /// The size of these versions in bytes.
    history_bytes: u64,
    /// The size that counts towards the limit of the store, and this limit.
    size: SizeBody,
}

/// A member of the cluster.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub(crate) struct MemberBody {
    /// The id of the node.
    node_id: u64,
    /// The peer address of the node.
    address: String,
    /// Whether the member is a voter.
    voter: bool,
    /// Whether the member is a read replica, which never votes.
    replica: bool,
    /// Whether the member has no vote, and could take one now.
    standby: bool,
    /// The zone of the member. Null: it names none, or does not respond.
    zone: Option<String>,
    /// Whether the member is the leader.
    leader: bool,
    /// The number of log entries that the member is behind. Only the leader knows it, for members that have
    /// responded. Null otherwise.
    lag_entries: Option<u64>,
    /// Milliseconds since the member last responded to the leader, or since the leader was elected. Only the leader
    /// knows it, for the other members. Null otherwise.
    silent_ms: Option<u64>,
    /// Whether the member responds to the node that received the request. Null: not known yet.
    answers: Option<bool>,
    /// The newest machine version that the member supports. Null: not known.
    machine: Option<u8>,
    /// The software release of the member. Null: not known.
    release: Option<String>,
}

impl MemberBody {
    fn new(member: &MemberStatus, leader: Option<NodeId>) -> Self {
        Self {
            node_id: member.node_id.get(),
            address: member.address.clone(),
            voter: member.voter,
            replica: member.replica,
            standby: member.standby,
            zone: member.zone.clone(),
            leader: leader == Some(member.node_id),
            lag_entries: member.lag_entries,
            silent_ms: member.silent_ms,
            answers: member.answers,
            machine: member.machine.map(MachineVersion::get),
            release: member.product.clone(),
        }
    }
}

pub(super) fn status(node: &LocalNode) -> Result<StatusAnswer, Error> {
    let (mut status, seen) = node.service().status(node.caller())?;
    let certificates = node.running().certificates();
    status.warnings.extend(certificates.warnings());
    let reason = node.readiness_of(&status).reason();
    let view = seen.view();
    let statistics = view.statistics();
    Ok(StatusAnswer {
        version: env!("CARGO_PKG_VERSION"),
        node_id: status.node_id.get(),
        cluster_id: status.cluster_id.map(|id| format!("{id:032x}")),
        role: status.role_name(),
        term: status.term.get(),
        leader: status.leader.map(NodeId::get),
        ready: reason.is_none(),
        reason,
        revision: view.revision().get(),
        compact_revision: view.compact_revision().get(),
        now: view.now().get(),
        log: LogBody {
            last: status.last_index.get(),
            commit: status.commit_index.get(),
            applied: status.applied_index.get(),
            snapshot: status.snapshot_index.get(),
            purged: status.purged_index.get(),
            bytes: node.service().node().log_files_bytes(),
            snapshot_bytes: node.service().node().snapshot_bytes().0,
        },
        storage: StorageBody {
            keys: statistics.usage.keys,
            bytes: statistics.usage.bytes,
            raw_bytes: statistics.raw_bytes(),
            compressed_values: statistics.packed.values,
            compressed_bytes: statistics.packed.stored_bytes,
            compressed_raw_bytes: statistics.packed.raw_bytes,
            history_entries: statistics.history_entries,
            history_bytes: statistics.history_bytes,
            size: statistics.size.into(),
        },
        machine: MachineBody {
            version: status.machine.version.get(),
            release: status.machine.release.to_string(),
            known: status.machine_known.get(),
            held_back_by: status.held_back_by.iter().map(|node| node.get()).collect(),
        },
        voters: VotersAnswer::of(&status),
        changing_members: status.changing_members,
        members: status
            .members
            .iter()
            .map(|member| MemberBody::new(member, status.leader))
            .collect(),
        quorum_lost: status.quorum_lost,
        other_clusters: status
            .other_clusters
            .iter()
            .map(|other| format!("{:032x}", other.cluster_id))
            .collect(),
        epoch: status.epoch.map(|epoch| epoch.epoch),
        backup_key_id: node.service().backups().key_id(),
        warnings: status.warnings,
    })
}

/// The members of the cluster.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MembersAnswer {
    /// The members, in the order of their ids.
    members: Vec<MemberBody>,
}

impl MembersAnswer {
    pub(super) fn of(status: &NodeStatus) -> Self {
        let members = status
            .members
            .iter()
            .map(|member| MemberBody::new(member, status.leader));
        Self {
            members: members.collect(),
        }
    }
}

/// The voters, as one node sees them.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct VotersAnswer {
    /// The number of voters that the leader keeps. Null: every member votes.
    wanted: Option<u8>,
    /// The number of members that have a vote.
    count: usize,
    /// The number of members that could take a vote now.
    standbys: usize,
    /// How many more voters may fail at once before the cluster has no quorum.
    failures_tolerated: usize,
}

impl VotersAnswer {
    pub(super) fn of(status: &NodeStatus) -> Self {
        Self {
            wanted: status.voters_wanted,
            count: status.voters().count(),
            standbys: status.learners().filter(|member| member.standby).count(),
            failures_tolerated: status.failures_tolerated(),
        }
    }
}

/// The counted size of the store, which estimates its memory, and the limit of this size.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "schema", schema(as = StoreSize))]
pub struct SizeBody {
    /// The size of keys, values, indexes, leases, subscriptions and the policy, in bytes.
    data_bytes: u64,
    /// The part of `data_bytes` that indexes take.
    index_bytes: u64,
    /// The size of the history in bytes. It is compacted to make room for data.
    history_bytes: u64,
    /// The limit in bytes. Null: there is none.
    limit_bytes: Option<u64>,
    /// The voter whose memory decides the limit. Null: an operator has set the limit, or there is none.
    limited_by: Option<u64>,
    /// Whether the data has reached the limit, so that new data is rejected.
    full: bool,
}

impl From<StoreSize> for SizeBody {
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
