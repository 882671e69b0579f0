//! The health of a cluster.

use concord_core::ids::NodeId;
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
}

pub(super) fn answer(health: Health) -> ClusterHealth {
    let findings = health.findings.into_iter().map(|found| HealthFinding {
        check: found.check,
        level: found.level.name(),
        node_id: found.node_id.map(NodeId::get),
        message: found.message,
        advice: found.advice,
        secondary: found.is_secondary,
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
    }
}
