//! The health of a cluster.

use concord_core::options::ReadPlan;
use concord_node::LocalNode;
use concord_node::inquiry::health::HealthLevel as NodeLevel;

use crate::admin::health::{CheckHealth, Health, HealthFinding, HealthLevel, MemberFigures};
use crate::concord::admin::{Outcome, Reported};

pub(in crate::concord) async fn check(node: &LocalNode, _: CheckHealth, _: ReadPlan) -> Reported<Health> {
    let health = node.health().await?;
    let findings = health.findings.into_iter().map(|found| HealthFinding {
        check: found.check.to_owned(),
        level: level(found.level),
        node_id: found.node_id,
        message: found.message,
        advice: found.advice,
        is_secondary: found.is_secondary,
        is_silent_member: found.is_silent_member,
    });
    let members = health.members.iter().map(|member| MemberFigures {
        node_id: member.node_id,
        lag_entries: member.lag_entries,
        memory_bytes: member.memory_bytes,
    });
    let answer = Health {
        level: level(health.level),
        node_id: health.node_id,
        cluster_id: health.cluster_id,
        findings: findings.collect(),
        members: members.collect(),
        clusters: health.clusters,
    };
    Ok(Outcome::at(answer, node.service().revision()))
}

const fn level(level: NodeLevel) -> HealthLevel {
    match level {
        NodeLevel::Ok => HealthLevel::Ok,
        NodeLevel::Warning => HealthLevel::Warning,
        NodeLevel::Degraded => HealthLevel::Degraded,
        NodeLevel::Unavailable => HealthLevel::Unavailable,
    }
}
