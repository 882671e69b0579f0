//! The health of the cluster: each member runs its trials and gives its figures. The module `checks` evaluates them.

mod backups;
mod checks;
mod choice;
mod clock;
mod directory;
mod encryption;
mod epoch;
mod queues;
mod recovery;
mod replication;
mod resources;
mod routine;
mod security;
mod syncs;
#[cfg(test)]
mod tests;
mod topology;
mod trials;

use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_auth::Read;
use concord_core::Store;
use concord_core::ids::NodeId;
use concord_core::machine::Machine as _;
use concord_core::wire_structs;
use concord_raft::MemberStatus;
use concord_raft::inquiry::InquiryError;
use concord_raft::os::OsClock;
use concord_raft::ports::Clock as _;
use futures::FutureExt as _;
use futures::future::join_all;
use tokio::time::Instant;

use self::choice::Choice;
pub(super) use self::choice::choice;
use self::recovery::Recovery;
pub(super) use self::recovery::recovery;
pub(super) use self::routine::spawn;
pub(super) use self::syncs::slow_syncs_ms;
use self::topology::OtherCluster;
pub(super) use self::topology::other_clusters;
pub(super) use self::trials::{Occasion, trials};
use self::trials::{TRIALS_TIMEOUT, Trials};
use super::clock::Clocks;
use super::{Question, ask, comparison, with_own};
use crate::backups::archive::Past;
use crate::error::Error;
use crate::lifecycle::local::LocalNode;
use crate::observability::metrics::Process;
use crate::requests::disks;

/// How long a member may take for all its answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the question for trials and its answer may travel.
const TRAVEL_TIMEOUT: Duration = Duration::from_millis(500);

/// How serious a finding is, in rising order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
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
    /// Whether it only follows from a member that gives no result, or from a lost quorum.
    pub is_secondary: bool,
    /// Whether it reports that its member does not answer.
    pub is_silent_member: bool,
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
    /// The clusters among which an operator must choose. Empty if the node has found only its own.
    pub clusters: Vec<concord_core::clusters::ClusterSummary>,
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
    /// Makes all members try what they would need after a failure, and checks the results. It works without a quorum,
    /// and changes no revision.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller may not read the status.
    pub async fn health(&self) -> Result<Health, Error> {
        self.service().view_now(self.caller(), &Read::Status)?;
        let names_indexes = self.service().permits(self.caller(), &Read::ListIndexes);
        Ok(examine(self, Occasion::Request, names_indexes).boxed().await)
    }
}

/// The answers of one member.
struct Answers {
    trials: Result<Trials, InquiryError>,
    vitals: Result<Vitals, InquiryError>,
    recovery: Option<Recovery>,
    other_clusters: Option<Vec<OtherCluster>>,
    choice: Option<Choice>,
    clocks: Option<Clocks>,
    slow_syncs_ms: Option<u64>,
    requires_tokens: Option<bool>,
    skipped_backup: Option<String>,
}

/// Asks for the trials first, so that the figures include what they have found.
async fn ask_member(node: &LocalNode, member: &MemberStatus, occasion: Occasion) -> Answers {
    let began = Instant::now();
    let trials = ask(
        node,
        member,
        &Question::Trials(occasion),
        TRIALS_TIMEOUT + TRAVEL_TIMEOUT,
    )
    .await;
    let left = ANSWER_TIMEOUT.saturating_sub(began.elapsed()).max(TRAVEL_TIMEOUT);
    let (vitals, recovery, other_clusters, choice, clocks, slow_syncs_ms, requires_tokens, skipped_backup) = futures::join!(
        ask(node, member, &Question::Vitals, left),
        ask(node, member, &Question::Recovery, left),
        ask(node, member, &Question::OtherClusters, left),
        ask(node, member, &Question::Choice, left),
        ask(node, member, &Question::Clocks, left),
        ask(node, member, &Question::SlowSyncs, left),
        ask(node, member, &Question::RequiresTokens, left),
        ask(node, member, &Question::SkippedBackup, left),
    );
    Answers {
        vitals: match (vitals, &trials) {
            // The first question has waited longer.
            (Err(InquiryError::Silent(_)), Err(first @ InquiryError::Silent(_))) => Err(first.clone()),
            (vitals, _) => vitals,
        },
        trials,
        recovery: recovery.ok(),
        other_clusters: other_clusters.ok(),
        choice: choice.ok(),
        clocks: clocks.ok(),
        slow_syncs_ms: slow_syncs_ms.unwrap_or(None),
        requires_tokens: requires_tokens.ok(),
        skipped_backup: skipped_backup.unwrap_or(None),
    }
}

async fn examine(node: &LocalNode, occasion: Occasion, names_indexes: bool) -> Health {
    let archive = directory::catch_up(node, occasion).boxed().await;
    let (service, status) = (node.service(), node.service().node().status());
    let description = status.describe_cluster();
    let members = with_own(status.members, status.node_id);
    let mut asked = Vec::new();
    for member in &members {
        asked.push(ask_member(node, member, occasion).boxed());
    }
    let comparison = async {
        match occasion {
            Occasion::Request => comparison::fresh(node, ANSWER_TIMEOUT).await,
            Occasion::Routine => node.running().comparisons.latest.borrow().clone(),
        }
    };
    let clusters = choice::clusters(node, occasion, status.clusters);
    let (answers, comparison, clusters) = futures::join!(join_all(asked), comparison, clusters);
    let state = service.node().published();
    let size = state.view.size();
    let mut cluster = checks::Cluster {
        comparison,
        description,
        found_clusters: status.other_clusters,
        is_held: status.yields_to_other_cluster,
        quorum_lost: status.quorum_lost,
        epoch: status.epoch.map(|epoch| (epoch, service.backups().clock.now())),
        own: status.node_id,
        leader: status.leader,
        voters_wanted: status.voters_wanted,
        store: size.limit_bytes.map(|limit| (size.data_bytes, limit)),
        disk_needed_bytes: disks::needed_bytes(&size),
        disk_shortage: service.disks().shortage(),
        compacted_ms_ago: disks::compacted_ms_ago(&state.view, service.backups().clock.now()),
        log_bytes: service.node().log_files_bytes(),
        indexes: Store::has_data(&state.view).then(|| state.view.indexes().collect()),
        outdated_indexes: state.view.outdated_indexes().cloned().collect(),
        names_indexes,
        members: Vec::new(),
        trials: Vec::new(),
        recoveries: Vec::new(),
        other_clusters: Vec::new(),
        choices: Vec::new(),
        clocks: Vec::new(),
        slow_syncs_ms: Vec::new(),
        requires_tokens: Vec::new(),
        has_administrator: security::has_administrator(service, &state.view),
        skipped_backups: Vec::new(),
        queues: None,
    };
    for (member, answers) in members.into_iter().zip(answers) {
        cluster.add_answers(member, answers);
    }
    cluster.queues = queues::look(node, &cluster).await;
    let findings = directory::complete(node, cluster.findings(), archive).await;
    let level = findings.iter().map(|found| found.level).max();
    let health = Health {
        level: level.unwrap_or(HealthLevel::Ok),
        node_id: status.node_id,
        cluster_id: status.cluster_id,
        findings,
        members: figures(&cluster),
        clusters,
    };
    routine::record(node, &health);
    health
}

impl checks::Cluster {
    fn add_answers(&mut self, member: MemberStatus, answers: Answers) {
        self.other_clusters
            .extend(answers.other_clusters.map(|others| (member.node_id, others)));
        self.choices
            .extend(answers.choice.map(|choice| (member.clone(), choice)));
        self.recoveries
            .extend(answers.recovery.map(|recovery| (member.clone(), recovery)));
        self.clocks
            .extend(answers.clocks.map(|clocks| (member.clone(), clocks)));
        self.slow_syncs_ms
            .extend(answers.slow_syncs_ms.map(|took| (member.clone(), took)));
        self.requires_tokens
            .extend(answers.requires_tokens.map(|requires| (member.clone(), requires)));
        self.skipped_backups
            .extend(answers.skipped_backup.map(|reason| (member.clone(), reason)));
        self.trials.push((member.clone(), answers.trials));
        self.members.push((member, answers.vitals));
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
    let look = move || Process::look(&data_dir);
    let process = running.blocking(look).await.unwrap_or_default();
    let memory_limit = service.budget().memory_bytes();
    let certificates = running.certificates();
    let days = certificates.status().iter().map(|one| one.days_left).min();
    let lags = status.members.iter();
    let lags = lags.filter_map(|member| Some((member.node_id, member.lag_entries?)));
    let (backups, newest) = (service.backups(), service.backups().counts().newest());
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
