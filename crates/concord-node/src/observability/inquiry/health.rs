//! The health of the cluster: collects the figures of all members. The module `checks` evaluates them.

mod checks;
mod encryption;
mod epoch;
mod recovery;
#[cfg(test)]
mod tests;
mod topology;

use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_core::ids::{NodeId, Timestamp};
use concord_core::wire_structs;
use concord_raft::os::{OsClock, usable_memory_bytes};
use concord_raft::ports::Clock as _;

pub(super) use self::encryption::encryption;
use self::recovery::Recovery;
pub(super) use self::recovery::recovery;
use self::topology::Sighting;
pub(super) use self::topology::sightings;
use super::{Question, ask_each, comparison, with_own};
use crate::backups::archive::Past;
use crate::error::Error;
use crate::lifecycle::local::LocalNode;
use crate::observability::metrics::Process;

/// How long a member may take to answer.
const PATIENCE: Duration = Duration::from_secs(4);
/// How long a member waits for the list of its backups.
const LIST_PATIENCE: Duration = Duration::from_secs(2);

/// How serious a finding is, in rising order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum HealthLevel {
    /// Nothing needs attention.
    Ok,
    /// Something needs attention, but the cluster works and is as safe as it is set up to be.
    Warning,
    /// The cluster works, but has lost a part of its safety or of its service.
    Degraded,
    /// The cluster accepts no writes through this node.
    Unavailable,
}

impl HealthLevel {
    /// Returns the name that interfaces show.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Degraded => "degraded",
            Self::Unavailable => "unavailable",
        }
    }
}

/// One result of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HealthFinding {
    /// The name of the check, such as `quorum` or `disk`.
    pub check: &'static str,
    /// How serious it is.
    pub level: HealthLevel,
    /// The member that it concerns. `None`: the whole cluster.
    pub node_id: Option<NodeId>,
    /// What was found.
    pub message: String,
    /// What to do. `None` if the level is [`HealthLevel::Ok`].
    pub advice: Option<String>,
}

/// The health of a cluster, as one of its nodes sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The highest level of the findings.
    pub level: HealthLevel,
    /// The node that has asked the others.
    pub node_id: NodeId,
    /// Its cluster. `None`: it belongs to none yet.
    pub cluster_id: Option<u128>,
    /// The problems of each check, or one finding that says that it has none.
    pub findings: Vec<HealthFinding>,
    /// The figures of the members that have answered.
    pub members: Vec<MemberFigures>,
}

/// The figures of a member in a [`Health`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemberFigures {
    /// The member.
    pub node_id: NodeId,
    /// How many log entries it is behind, if the leader has answered.
    pub lag_entries: Option<u64>,
    /// The memory that it uses, if it can measure that.
    pub memory_bytes: Option<u64>,
}

/// The figures of one member.
#[derive(Clone, Debug, Default)]
pub(super) struct Vitals {
    unready: Option<String>,
    /// How many log entries each member is behind. Only the leader knows it.
    lags: Vec<(NodeId, u64)>,
    /// The used bytes, and their limit.
    memory: Option<(u64, u64)>,
    is_disk_full: bool,
    disk_free_bytes: Option<u64>,
    snapshot_bytes: u64,
    /// The days until the first certificate expires; 0 also if it has expired.
    certificate_days: Option<u64>,
    has_expired_certificate: bool,
    certificate_warnings: Vec<String>,
    backup_age_ms: Option<u64>,
    backup_interval_ms: Option<u64>,
    backups_failed: u64,
    /// The lag of the continuous archive, if the node has one.
    archive_lag_ms: Option<u64>,
    archive_warning: Option<String>,
    audit_failure: Option<String>,
    /// See [`concord_net::ClusterSecret::marks`].
    secret_marks: Vec<u64>,
}

wire_structs! {
    Vitals {
        unready, lags, memory, is_disk_full, disk_free_bytes, snapshot_bytes, certificate_days, has_expired_certificate,
        certificate_warnings, backup_age_ms, backup_interval_ms, backups_failed, archive_lag_ms, archive_warning,
        audit_failure, secret_marks,
    }
}

impl LocalNode {
    /// Asks all members for their figures, and checks them. It works without a quorum.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller may not read the status.
    pub async fn health(&self) -> Result<Health, Error> {
        let (status, size) = {
            let (status, seen) = self.service().status(self.caller())?;
            (status, seen.view().size())
        };
        let members = with_own(status.members, status.node_id).into_iter();
        let questions: Vec<_> = members.map(|member| (member, Question::Vitals)).collect();
        let to_each = |question: fn() -> Question| -> Vec<_> {
            questions
                .iter()
                .map(|(member, _)| (member.clone(), question()))
                .collect()
        };
        let (further, others) = (
            to_each(|| Question::Recovery),
            to_each(|| Question::OtherClusters),
        );
        let (sightings, recoveries, answers, comparison, of_encryption) = futures::join!(
            ask_each::<Vec<Sighting>>(self, &others, PATIENCE),
            ask_each::<Recovery>(self, &further, PATIENCE),
            ask_each(self, &questions, PATIENCE),
            comparison::fresh(self, PATIENCE),
            encryption::findings(self, to_each(|| Question::Encryption))
        );
        let members = questions.into_iter().map(|(member, _)| member);
        let recoveries = further.into_iter().zip(recoveries);
        let cluster = checks::Cluster {
            recoveries: recoveries
                .filter_map(|((member, _), answer)| Some((member, answer.ok()?)))
                .collect(),
            comparison,
            sightings: sightings.into_iter().flatten().flatten().collect(),
            cluster_id: status.cluster_id,
            is_held: status.yields_to_other_cluster,
            quorum_lost: status.quorum_lost,
            epoch: status
                .epoch
                .map(|epoch| (epoch, self.service().backups().clock.now())),
            own: status.node_id,
            leader: status.leader,
            voters_wanted: status.voters_wanted,
            store: size.limit_bytes.map(|limit| (size.data_bytes, limit)),
            members: members.zip(answers).collect(),
        };
        let findings = [cluster.findings(), of_encryption].concat();
        Ok(Health {
            level: findings
                .iter()
                .map(|found| found.level)
                .max()
                .unwrap_or(HealthLevel::Ok),
            node_id: status.node_id,
            cluster_id: status.cluster_id,
            findings,
            members: figures(&cluster),
        })
    }
}

fn figures(cluster: &checks::Cluster) -> Vec<MemberFigures> {
    let answered = cluster
        .members
        .iter()
        .filter_map(|(member, answer)| Some((member.node_id, answer.as_ref().ok()?)));
    let leader = answered.clone().find(|(id, _)| Some(*id) == cluster.leader);
    let lag_of = |member| Some(leader?.1.lags.iter().find(|(id, _)| *id == member)?.1);
    let figures = answered.map(|(node_id, vitals)| MemberFigures {
        node_id,
        lag_entries: lag_of(node_id),
        memory_bytes: vitals.memory.map(|(used, _)| used),
    });
    figures.collect()
}

/// Returns the figures of this node.
pub(super) async fn vitals(node: &LocalNode) -> Vitals {
    let (service, running) = (node.service(), node.running());
    let status = service.node().status();
    let data_dir = running.data_dir().to_owned();
    let look = move || (Process::look(&data_dir), usable_memory_bytes());
    let (process, memory_limit) = running.blocking(look).await.unwrap_or_default();
    let certificates = running.certificates();
    let days = certificates.status().iter().map(|one| one.days_left).min();
    let lags = status.members.iter();
    let lags = lags.filter_map(|member| Some((member.node_id, member.lag_entries?)));
    let (backups, newest) = (service.backups(), newest_backup(node, status.cluster_id).await);
    let millis = |length: Duration| u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    let secret = running.transport.as_ref().map(|transport| transport.secret());
    Vitals {
        unready: node.readiness_of(&status).reason(),
        lags: lags.collect(),
        memory: process.resident_bytes.zip(memory_limit),
        is_disk_full: status.disk_full,
        disk_free_bytes: process.disk_free_bytes,
        snapshot_bytes: service.node().snapshot_bytes().0,
        certificate_days: days.map(|days| u64::try_from(days).unwrap_or(0)),
        has_expired_certificate: days.is_some_and(|days| days < 0),
        certificate_warnings: certificates.warnings(),
        backup_age_ms: newest.map(|made_at| OsClock.now().since(made_at).get()),
        backup_interval_ms: backups.interval().map(millis),
        backups_failed: backups.counts().failed.load(Ordering::Relaxed),
        archive_lag_ms: backups.archive().map(|archive| millis(archive.lag())),
        archive_warning: backups.archive().and_then(Past::warning),
        audit_failure: service.audit().status().failure,
        secret_marks: secret.map(concord_net::ClusterSecret::marks).unwrap_or_default(),
    }
}

/// Returns the time of the newest backup of this cluster that this node knows.
async fn newest_backup(node: &LocalNode, cluster_id: Option<u128>) -> Option<Timestamp> {
    let backups = node.service().backups();
    let counted = backups.counts().made_at_ms.load(Ordering::Relaxed);
    let counted = (counted > 0).then(|| Timestamp::new(counted));
    // The schedule of the leader has listed the backups already.
    if backups.interval().is_some() {
        return counted;
    }
    let repository = backups.repository.clone().of_cluster(cluster_id?);
    let listed = node
        .running()
        .blocking(move || repository.newest_at(OsClock.now()));
    match tokio::time::timeout(LIST_PATIENCE, listed).await {
        Ok(Ok(Ok(listed))) => listed,
        Ok(_) | Err(_) => counted,
    }
}
