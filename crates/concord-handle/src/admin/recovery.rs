//! The recovery of a cluster without a quorum, and the choice between two clusters.

use concord_core::clusters::ClusterSummary;
use serde::{Deserialize, Serialize};

/// Whether to recover the cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = RecoverBody))]
pub struct Recover {
    /// Recovers the cluster. Without it, the answer only shows what a recovery would do.
    #[serde(default)]
    pub confirm: bool,
    /// The survivor of the plan that was shown. The recovery is refused if another node has the newest log by then. Without
    /// it, the recovery is refused if a silent node is known to have a newer log.
    pub survivor: Option<u64>,
    /// Gives up the client writes that the archive or a read replica has, and the survivor lacks. Without it, such writes make
    /// the recovery fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub discard_newer: bool,
}

/// How the cluster is recovered, and what that may lose.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct RecoveryAnswer {
    /// Whether the cluster was recovered.
    pub done: bool,
    /// The id of the node with the newest log. The recovered cluster has all of its entries.
    pub survivor: u64,
    /// The nodes that have answered.
    pub nodes: Vec<SurvivorAnswer>,
    /// The voters that have not answered. Writes that reached only them are lost.
    pub missing_voters: Vec<MissingVoter>,
    /// The number of log entries that are known to be committed, and that no node has. They are lost.
    pub lost_entries: u64,
    /// What to know before the recovery: writes that the survivor lacks, an archive that cannot be read, and other clusters that answer.
    pub warnings: Vec<String>,
}

/// A node that takes part in a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct SurvivorAnswer {
    /// The id of the node.
    pub node_id: u64,
    /// Its peer address.
    pub address: String,
    /// Whether it was a voter.
    pub voter: bool,
    /// The term of the last entry in its log.
    pub last_term: u64,
    /// The log index of that entry.
    pub last_index: u64,
    /// The revision that it had applied. Its log may have later writes.
    pub revision: u64,
}

/// A voter that has not answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct MissingVoter {
    /// The id of its node.
    pub node_id: u64,
    /// Its peer address.
    pub address: String,
}

/// Which cluster to keep.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = ChooseBody))]
pub struct Choose {
    /// The id of the cluster that continues. The writes of the others are given up. Without it, the answer only compares the
    /// clusters.
    pub keep: Option<String>,
    /// The `plan` that was shown for that cluster. The choice is refused if its facts have changed.
    pub plan: Option<String>,
}

/// The clusters among which an operator chooses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ChoiceAnswer {
    /// Whether the chosen cluster serves.
    pub done: bool,
    /// The id under which it continues. Null if nothing has changed.
    pub continued_as: Option<String>,
    /// The clusters before the choice. With one cluster, there is nothing to choose.
    #[serde(with = "super::health::clusters")]
    #[cfg_attr(feature = "schema", schema(value_type = Vec<super::health::ComparedCluster>))]
    pub clusters: Vec<ClusterSummary>,
    /// What to know before the choice, such as voters that do not answer. After it, also the nodes that have no vote.
    pub warnings: Vec<String>,
}
