//! The state of the node, of its cluster, and of the stored data.

pub use concord_core::clusters::{ClusterChoice, ClusterSummary};
use concord_core::ids::Revision;
pub use concord_core::ids::{LogIndex, NodeId, Term, Timestamp};
pub use concord_core::settings::{Compaction, Settings};
pub use concord_core::view::{PackedUsage, Statistics, StoreSize, Usage};
#[cfg(feature = "embedded")]
pub use concord_node::Readiness;
#[cfg(feature = "embedded")]
pub use concord_node::certificates::CertificateStatus;
#[cfg(feature = "embedded")]
pub use concord_raft::{
    EpochStatus, MemberStatus, NodeStatus, OtherCluster, Role, StopReason, TakeoverStatus,
};

pub use crate::admin::health::{Health, HealthFinding, HealthLevel, MemberFigures};
pub use crate::admin::status::{
    ClusterStatus, LogStatus, MachineStatus, MemberDetails, SizeStatus, StorageStatus, Voters,
};

/// A member of the cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The id of its node.
    pub node_id: NodeId,
    /// `host:port` of its peer listener. Empty for a node without peers.
    pub address: String,
    /// The zone that it names. `None`: it names none, or does not answer.
    pub zone: Option<String>,
    /// Whether it leads.
    pub leader: bool,
    /// Whether it has a vote.
    pub voter: bool,
    /// Whether it has no vote, and could take one now.
    pub standby: bool,
    /// Whether it is a read replica, which never votes.
    pub replica: bool,
    /// Whether it has recently answered the node.
    pub answers: bool,
}

/// How a cluster without a quorum is recovered, and what that may lose.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterRecovery {
    /// Whether the cluster was recovered. Otherwise nothing has changed.
    pub done: bool,
    /// The node with the newest log. The recovered cluster has all of its entries.
    pub survivor: NodeId,
    /// The nodes that have answered, in the order of their ids.
    pub nodes: Vec<SurvivingNode>,
    /// The voters that have not answered, with their peer addresses. Writes that reached only them are lost.
    pub missing_voters: Vec<(NodeId, String)>,
    /// The number of log entries that are known to be committed, and that the survivor lacks. They are lost.
    pub lost_entries: u64,
    /// What to know before the recovery: writes that the survivor lacks, an archive that cannot be read, and other clusters that answer.
    pub warnings: Vec<String>,
}

/// A node that takes part in a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SurvivingNode {
    /// Its id.
    pub node_id: NodeId,
    /// `host:port` of its peer listener.
    pub address: String,
    /// Whether it was a voter.
    pub voter: bool,
    /// The term of the last entry in its log; 0 if it has none.
    pub last_term: u64,
    /// The log index of that entry; 0 if it has none.
    pub last_index: LogIndex,
    /// The revision that it had applied. Its log may have later writes.
    pub revision: Revision,
}

concord_core::wire_structs! {
    Member { node_id, address, zone, leader, voter, standby, replica, answers }
    SurvivingNode { node_id, address, voter, last_term, last_index, revision }
    ClusterRecovery { warnings, done, survivor, nodes, missing_voters, lost_entries }
}

#[cfg(feature = "embedded")]
impl ClusterRecovery {
    pub(crate) fn of(plan: concord_raft::RecoveryPlan, done: bool) -> Self {
        let node = |node: concord_raft::RecoveryNode| SurvivingNode {
            node_id: node.node_id,
            address: node.address,
            voter: node.voter,
            last_term: node.last_term.get(),
            last_index: node.last_index,
            revision: node.revision,
        };
        Self {
            done,
            survivor: plan.survivor,
            nodes: plan.nodes.into_iter().map(node).collect(),
            missing_voters: plan.missing_voters,
            lost_entries: plan.lost_entries,
            warnings: plan.warnings,
        }
    }
}

#[cfg(feature = "embedded")]
impl Member {
    pub(crate) fn all_of(status: NodeStatus) -> Vec<Self> {
        let leader = status.leader;
        let member = |member: MemberStatus| Self {
            node_id: member.node_id,
            address: member.address,
            zone: member.zone,
            leader: leader == Some(member.node_id),
            voter: member.voter,
            standby: member.standby,
            replica: member.replica,
            answers: member.answers == Some(true),
        };
        status.members.into_iter().map(member).collect()
    }
}
