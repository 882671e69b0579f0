//! The health of a cluster.

use concord_core::clusters::ClusterSummary;
use concord_core::ids::{NodeId, Revision, Timestamp};
use concord_node::inquiry::health::{Health, HealthLevel};
use serde::Serialize;

/// The health of the cluster, as one node sees it.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ClusterHealth {
    /// The highest level of the findings: `healthy`, `warning`, `degraded` or `unavailable`.
    state: &'static str,
    /// The id of the node that has asked the others.
    node_id: u64,
    /// The id of its cluster, 32 hexadecimal digits. Null: the node has not joined a cluster.
    cluster_id: Option<String>,
    /// The problems of each check, or one finding that says that it has none.
    findings: Vec<HealthFinding>,
    /// The figures of the members that have answered.
    members: Vec<MemberFigures>,
    /// The clusters among which an operator must choose. Empty if the node has found only its own.
    clusters: Vec<ComparedCluster>,
}

/// One of several clusters of a deployment.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct ComparedCluster {
    /// Its id, 32 hexadecimal digits.
    cluster_id: String,
    /// The peer address of one of its nodes. Empty if none answers.
    address: String,
    /// Whether it has a leader with a quorum, and accepts clients.
    serves: bool,
    /// The number of its members.
    members: u64,
    /// The number of its nodes that have answered.
    answering: u64,
    /// The number of its keys. Null if no node of release 0.7.0 or later has answered.
    keys: Option<u64>,
    /// The bytes of its keys and their values.
    bytes: Option<u64>,
    /// Its highest known revision.
    revision: Option<u64>,
    /// Whether clients may have written to it. The data of a restore or a recovery does not count.
    has_own_writes: bool,
    /// When a client last wrote a key, in milliseconds since 1970. Null: never, or the history no longer has that write.
    last_write_ms: Option<u64>,
    /// Identifies the facts on which a choice of this cluster rests.
    plan: String,
}

impl From<ClusterSummary> for ComparedCluster {
    fn from(summary: ClusterSummary) -> Self {
        Self {
            cluster_id: summary.cluster_id,
            address: summary.address,
            serves: summary.serves,
            members: summary.members,
            answering: summary.answering,
            keys: summary.keys,
            bytes: summary.bytes,
            revision: summary.revision.map(Revision::get),
            has_own_writes: summary.has_own_writes,
            last_write_ms: summary.last_write.map(Timestamp::get),
            plan: summary.plan,
        }
    }
}

/// The figures of a member.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
struct MemberFigures {
    /// The id of the member.
    node_id: u64,
    /// How many log entries it is behind. Null if the leader has not said that.
    lag_entries: Option<u64>,
    /// The memory that it uses. Null if it cannot measure that.
    memory_bytes: Option<u64>,
}

/// One result of a check.
#[derive(Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
struct HealthFinding {
    /// The name of the check, such as `quorum` or `disk`.
    check: &'static str,
    /// `ok`, `warning`, `degraded` or `unavailable`.
    level: &'static str,
    /// The member that it concerns. Null: the whole cluster.
    node_id: Option<u64>,
    /// What was found.
    message: String,
    /// What to do. Null if the level is `ok`.
    advice: Option<String>,
    /// Whether it only follows from a member that gives no result, or from a lost quorum.
    secondary: bool,
    /// Whether it reports that its member does not answer.
    silent_member: bool,
}

pub(super) fn answer(health: Health) -> ClusterHealth {
    let findings = health.findings.into_iter().map(|found| HealthFinding {
        check: found.check,
        level: found.level.name(),
        node_id: found.node_id.map(NodeId::get),
        message: found.message,
        advice: found.advice,
        secondary: found.is_secondary,
        silent_member: found.is_silent_member,
    });
    let members = health.members.iter().map(|member| MemberFigures {
        node_id: member.node_id.get(),
        lag_entries: member.lag_entries,
        memory_bytes: member.memory_bytes,
    });
    let is_healthy = health.level == HealthLevel::Ok;
    ClusterHealth {
        state: if is_healthy {
            "healthy"
        } else {
            health.level.name()
        },
        node_id: health.node_id.get(),
        cluster_id: health.cluster_id.map(|id| format!("{id:032x}")),
        findings: findings.collect(),
        members: members.collect(),
        clusters: health.clusters.into_iter().map(ComparedCluster::from).collect(),
    }
}
