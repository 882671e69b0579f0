//! What a member tries for a health check (ADR 93).
//!
//! No trial changes a revision. Each result is `None` if its trial has not ended in time.

use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::{wire_enums, wire_structs};
use concord_raft::MemberStatus;
use futures::FutureExt as _;
use futures::future::join_all;

use super::encryption::{Encryption, KeyFile};
use crate::backups::archive::Past;
use crate::lifecycle::local::LocalNode;

/// How long the leader may commit nothing, and a member store nothing.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How long a new connection, or the writer of the audit log, may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a member waits for its trials.
pub(super) const TRIALS_TIMEOUT: Duration = Duration::from_millis(2_750);
/// The time between two regular trials of a bucket on the leader, in intervals of the archive. An idle archive sends over
/// 240 requests in that time, so the trials stay below a tenth.
const BUCKET_TICKS: u32 = 900;
/// That interval without an archive.
const TICK_DEFAULT: Duration = Duration::from_secs(1);
pub(super) const ALWAYS: (Duration, Duration) = (Duration::ZERO, TRIALS_TIMEOUT);

/// Why the cluster is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// A caller has asked.
    Request,
    /// The regular check for metrics and the log. It appends no entry, and repeats a passed trial of a bucket only
    /// after [`bucket_interval`].
    Routine,
}

pub(super) type Tried<T> = Option<Result<T, String>>;

/// The answer of one member.
#[derive(Clone, Debug, Default)]
pub(in crate::observability::inquiry) struct Trials {
    /// On the leader: the members that store no entries.
    pub(super) commit: Tried<Option<Vec<NodeId>>>,
    /// The members to which a new connection fails, each with the reason.
    pub(super) connections: Tried<Vec<(NodeId, String)>>,
    pub(super) files: Tried<()>,
    pub(super) has_lost_log: bool,
    /// Whether the files of its certificates are usable.
    pub(super) certificates: Tried<()>,
    /// The damage of a file that is newer than its newest intact backup.
    pub(super) backups: Tried<Option<String>>,
    /// Whether its backups are inside its data directory.
    pub(super) has_backups_inside: bool,
    pub(super) encryption: Encryption,
    pub(super) archive: Tried<()>,
    pub(super) has_archive_error: bool,
    pub(super) record: Tried<()>,
    /// `None`: it has no audit log.
    pub(super) audit: Option<Audit>,
    /// The raised alarms of its etcd port. `None`: it has no such port.
    pub(super) alarms: Option<Vec<String>>,
    pub(super) key_file: KeyFile,
}

/// The state of an audit log after its trial.
#[derive(Clone, Debug, Default)]
pub(super) struct Audit {
    pub(super) missing: Option<String>,
    pub(super) lost_lines: u64,
    /// Why the trial has not succeeded.
    pub(super) failure: Option<String>,
}

wire_enums! {
    Occasion { 0 Request, 1 Routine }
}

wire_structs! {
    Trials {
        commit, connections, files, has_lost_log, certificates, backups, has_backups_inside, encryption, archive,
        has_archive_error, record, audit, alarms, key_file,
    }
    Audit { missing, lost_lines, failure }
}

/// Runs the trials of this node, all at the same time.
pub(in crate::observability::inquiry) async fn trials(node: &LocalNode, occasion: Occasion) -> Trials {
    let (service, runs) = (node.service(), &node.running().trials);
    let place = service.backups();
    let of_place = match occasion == Occasion::Routine && place.is_bucket {
        true => {
            let (status, tick) = (service.node().status(), place.archive().map(Past::tick));
            let leads = status.leader == Some(status.node_id);
            (bucket_interval(tick, leads, status.members.len()), TRIALS_TIMEOUT)
        }
        false => ALWAYS,
    };
    let (commit, connections, files, certificates, backups, keys, key_file, archive, record, audit) = futures::join!(
        runs.commit.run(ALWAYS, commit(node, occasion)).boxed(),
        runs.connections.run(ALWAYS, connections(node)).boxed(),
        runs.files.run(ALWAYS, files(node)).boxed(),
        runs.certificates.run(ALWAYS, certificates(node)).boxed(),
        runs.backups.run(of_place, backups(node)).boxed(),
        runs.keys.run(of_place, super::encryption::examine(node)).boxed(),
        KeyFile::of(node, &runs.key_file).boxed(),
        runs.archive.run(of_place, archive(node)).boxed(),
        runs.record.run(of_place, record(node)).boxed(),
        audit(node).boxed(),
    );
    let epoch_error = service.node().status().epoch.and_then(|epoch| epoch.error);
    Trials {
        commit,
        connections,
        files,
        has_lost_log: service.node().has_lost_log(),
        certificates,
        backups,
        has_backups_inside: place.is_inside,
        encryption: Encryption::of(node, keys),
        archive,
        has_archive_error: place.archive().is_some_and(|archive| archive.has_error()),
        // The task that keeps the record may have failed since the trial.
        record: record.map(|tried| tried.and(epoch_error.map_or(Ok(()), Err))),
        audit,
        alarms: node.running().alarms(),
        key_file,
    }
}

/// Returns the time between two regular trials of a bucket, whose requests cost money. The followers together try as
/// often as the leader, so the number of requests does not grow with the cluster.
pub(super) fn bucket_interval(archive_tick: Option<Duration>, leads: bool, members: usize) -> Duration {
    let turns = if leads {
        1
    } else {
        members.saturating_sub(1).max(1)
    };
    let ticks = BUCKET_TICKS.saturating_mul(u32::try_from(turns).unwrap_or(u32::MAX));
    archive_tick.unwrap_or(TICK_DEFAULT).saturating_mul(ticks)
}

// A trial may outlast its caller. So each keeps only the parts that it needs, and not the node.

fn commit(
    node: &LocalNode,
    occasion: Occasion,
) -> impl Future<Output = Result<Option<Vec<NodeId>>, String>> + use<> {
    let raft = node.service().node().clone();
    async move {
        let tried = raft
            .try_commit(occasion == Occasion::Request, COMMIT_TIMEOUT)
            .boxed()
            .await;
        tried
            .map(|tried| tried.failure.map_or(Ok(tried.stuck), Err))
            .transpose()
    }
}

/// Two members without a vote need no connection.
fn connections(node: &LocalNode) -> impl Future<Output = Result<Vec<(NodeId, String)>, String>> + use<> {
    let raft = node.service().node().clone();
    async move {
        let status = raft.status();
        let votes = status.voters().any(|voter| voter.node_id == status.node_id);
        let is_needed = |member: &&MemberStatus| member.node_id != status.node_id && (votes || member.voter);
        let others: Vec<&MemberStatus> = status.members.iter().filter(is_needed).collect();
        let mut attempts = Vec::new();
        for member in &others {
            attempts.push(raft.try_connection(member, STEP_TIMEOUT).boxed());
        }
        let results = join_all(attempts).await.into_iter().zip(others);
        Ok(results
            .filter_map(|(result, member)| Some((member.node_id, result.err()?)))
            .collect())
    }
}

fn files(node: &LocalNode) -> impl Future<Output = Result<(), String>> + use<> {
    let raft = node.service().node().clone();
    async move { raft.find_files().boxed().await }
}

fn certificates(node: &LocalNode) -> impl Future<Output = Result<(), String>> + use<> {
    let certificates = std::sync::Arc::clone(node.running().certificates());
    blocking(move || certificates.check_files())
}

fn backups(node: &LocalNode) -> impl Future<Output = Result<Option<String>, String>> + use<> {
    let found = node.find_newest_backup();
    async move {
        let newest = found.await.map_err(|error| error.to_string())?;
        Ok(newest.damage.map(|damage| damage.with_cause()))
    }
}

fn archive(node: &LocalNode) -> impl Future<Output = Result<(), String>> + use<> {
    let archive = node.past();
    async move {
        if let Some(archive) = archive {
            archive.confirm_proof().await;
        }
        Ok(())
    }
}

fn record(node: &LocalNode) -> impl Future<Output = Result<(), String>> + use<> {
    let raft = node.service().node().clone();
    async move { raft.try_record().boxed().await }
}

async fn audit(node: &LocalNode) -> Option<Audit> {
    let status = node.service().audit().probe(STEP_TIMEOUT).await;
    status.enabled.then_some(Audit {
        missing: status.missing,
        lost_lines: status.lost,
        failure: status.failure,
    })
}

/// Runs a trial that blocks.
pub(super) async fn blocking<T: Send + 'static>(
    trial: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let done = crate::requests::compression::blocking(trial).await;
    done.map_err(|error| error.to_string())?
}
