//! Requests for the status of the cluster and for its administration.

use concord_core::ids::{NodeId, Revision};
use concord_core::version::MachineVersion;
use concord_raft::MemberStatus;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::extract::app::{App, PathMember};
use crate::extract::body::{Json, MaybeJson};
use crate::extract::idempotency::Bare;
use crate::extract::params::NoQuery;
use crate::respond::answer::{ok, unversioned};
use crate::respond::error::ApiResult;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::settings::SizeBody;
use crate::routes::voters::VotersAnswer;

/// A node and its view of the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct StatusAnswer {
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
    revision: u64,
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
    /// Warnings for the operator.
    warnings: Vec<String>,
}

/// The machine version, by whose rules the cluster applies log entries. The cluster upgrades to a newer version
/// automatically when all members support it.
#[derive(Debug, Serialize, ToSchema)]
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

/// Positions in the Raft log. 0: none.
#[derive(Debug, Serialize, ToSchema)]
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
}

/// The stored data.
#[derive(Debug, Serialize, ToSchema)]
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
#[derive(Debug, Serialize, ToSchema)]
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

/// Returns the status of this node and its view of the cluster.
#[utoipa::path(
    get, path = "/api/v1/status", tag = "cluster",
    responses(
        (status = 200, description = "The status, also of a node that is not ready", body = crate::respond::answer::Ok<StatusAnswer>),
        ReadRefusals))]
pub(crate) async fn status(app: App, _: NoQuery) -> ApiResult {
    let answer = status_answer(&app)?;
    let revision = Revision::new(answer.revision);
    ok(answer, revision)
}

fn status_answer(app: &App) -> ApiResult<StatusAnswer> {
    let (mut status, seen) = app.concord.service().status(app.concord.caller())?;
    let certificates = app.concord.running().certificates();
    status.warnings.extend(certificates.warnings());
    let reason = app.concord.readiness_of(&status).reason();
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
        warnings: status.warnings,
    })
}

/// The members of the cluster.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MembersAnswer {
    /// The members, in the order of their ids.
    members: Vec<MemberBody>,
}

/// Lists the members that this node knows.
#[utoipa::path(
    get, path = "/api/v1/cluster/members", tag = "cluster",
    responses(
        (status = 200, description = "The members", body = crate::respond::answer::Ok<MembersAnswer>),
        ReadRefusals))]
pub(crate) async fn members(app: App, _: NoQuery) -> ApiResult {
    let status = app.concord.status()?;
    let members = status
        .members
        .iter()
        .map(|member| MemberBody::new(member, status.leader))
        .collect();
    unversioned(MembersAnswer { members })
}

/// A node to add.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AddBody {
    /// The `host:port` of the node's peer listener. The node must be running and must not belong to a cluster.
    address: String,
}

/// A member.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MemberAnswer {
    /// The id of the member.
    node_id: u64,
}

/// Adds a node as a learner, which receives the log but does not vote.
#[utoipa::path(
    post, path = "/api/v1/cluster/members", tag = "cluster",
    request_body = AddBody,
    responses(
        (status = 200, description = "The node is a learner", body = crate::respond::answer::Ok<MemberAnswer>),
        WriteRefusals))]
pub(crate) async fn add(app: App, _: NoQuery, _: Bare, Json(body): Json<AddBody>) -> ApiResult {
    let node_id = app.concord.add_learner(body.address).await?.get();
    unversioned(MemberAnswer { node_id })
}

/// Promotes a learner to a voter, once it has caught up.
#[utoipa::path(
    post, path = "/api/v1/cluster/members/{id}/promote", tag = "cluster",
    params(("id" = u64, Path, description = "The member's node id")),
    responses(
        (status = 200, description = "The member is a voter", body = crate::respond::answer::Ok<MemberAnswer>),
        WriteRefusals))]
pub(crate) async fn promote(app: App, PathMember(node_id): PathMember, _: NoQuery, _: Bare) -> ApiResult {
    app.concord.promote(node_id).await?;
    unversioned(MemberAnswer { node_id })
}

/// Removes a member, running or not. Its id is never used again.
#[utoipa::path(
    delete, path = "/api/v1/cluster/members/{id}", tag = "cluster",
    params(("id" = u64, Path, description = "The member's node id")),
    responses(
        (status = 200, description = "The member was removed", body = crate::respond::answer::Ok<MemberAnswer>),
        WriteRefusals))]
pub(crate) async fn remove(app: App, PathMember(node_id): PathMember, _: NoQuery, _: Bare) -> ApiResult {
    app.concord.remove_member(node_id).await?;
    unversioned(MemberAnswer { node_id })
}

/// Removes the node that receives the request, which then stops. A standby gets its vote, if there is one.
#[utoipa::path(
    post, path = "/api/v1/cluster/leave", tag = "cluster",
    responses(
        (status = 200, description = "The node was removed", body = crate::respond::answer::Ok<MemberAnswer>),
        WriteRefusals))]
pub(crate) async fn leave(app: App, _: NoQuery, _: Bare) -> ApiResult {
    app.concord.node()?.leave().await?;
    let node_id = app.concord.node_id().get();
    unversioned(MemberAnswer { node_id })
}

/// The replacement of a member.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReplaceBody {
    /// The id of the learner that becomes a voter.
    with: u64,
}

/// Replaces a member with a learner, which becomes a voter, in one change.
#[utoipa::path(
    post, path = "/api/v1/cluster/members/{id}/replace", tag = "cluster",
    params(("id" = u64, Path, description = "The node id of the member to replace")),
    request_body = ReplaceBody,
    responses(
        (status = 200, description = "The learner has replaced the member",
            body = crate::respond::answer::Ok<MemberAnswer>),
        WriteRefusals))]
pub(crate) async fn replace(
    app: App,
    PathMember(leaving): PathMember,
    _: NoQuery,
    _: Bare,
    Json(body): Json<ReplaceBody>,
) -> ApiResult {
    app.concord.replace_member(leaving, body.with).await?;
    unversioned(MemberAnswer { node_id: body.with })
}

/// The target of a leadership transfer.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct TransferBody {
    /// The id of a voter. If it is missing or null, the voter that has caught up most becomes the leader.
    #[serde(default)]
    to: Option<u64>,
}

/// The result of a leadership transfer.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TransferAnswer {
    /// The id of the leader. Null: not known yet.
    leader: Option<u64>,
}

/// Transfers the leadership to another voter.
#[utoipa::path(
    post, path = "/api/v1/cluster/transfer", tag = "cluster",
    request_body(content = TransferBody, description = "May be empty"),
    responses(
        (status = 200, description = "Another node is the leader", body = crate::respond::answer::Ok<TransferAnswer>),
        WriteRefusals))]
pub(crate) async fn transfer(
    app: App,
    _: NoQuery,
    _: Bare,
    MaybeJson(body): MaybeJson<TransferBody>,
) -> ApiResult {
    app.concord.transfer_leadership(body.to).await?;
    let leader = match body.to {
        Some(chosen) => Some(chosen),
        None => app.concord.status()?.leader.map(NodeId::get),
    };
    unversioned(TransferAnswer { leader })
}

/// A snapshot.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SnapshotAnswer {
    /// The log index of the last entry in the snapshot.
    log_index: u64,
}

/// Writes a snapshot of this node's current state.
#[utoipa::path(
    post, path = "/api/v1/cluster/snapshot", tag = "cluster",
    responses(
        (status = 200, description = "The snapshot is on disk", body = crate::respond::answer::Ok<SnapshotAnswer>),
        WriteRefusals))]
pub(crate) async fn snapshot(app: App, _: NoQuery, _: Bare) -> ApiResult {
    let log_index = app.concord.snapshot().await?.get();
    unversioned(SnapshotAnswer { log_index })
}

/// The history to compact.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CompactBody {
    /// The oldest revision that stays readable. If it is missing or null, this is the current revision.
    #[serde(default)]
    revision: Option<u64>,
}

/// The result of a compaction.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct CompactAnswer {
    /// The oldest revision that is still readable.
    compact_revision: u64,
}

/// Compacts the history.
#[utoipa::path(
    post, path = "/api/v1/cluster/compact", tag = "cluster",
    request_body(content = CompactBody, description = "May be empty"),
    responses(
        (status = 200, description = "The older history was deleted",
            body = crate::respond::answer::Ok<CompactAnswer>),
        WriteRefusals))]
pub(crate) async fn compact(
    app: App,
    _: NoQuery,
    _: Bare,
    MaybeJson(body): MaybeJson<CompactBody>,
) -> ApiResult {
    let revision = body
        .revision
        .map_or_else(|| app.concord.revision(), Revision::new);
    let compact_revision = match app.concord.compact(revision).await {
        // Nothing was written since the last compaction.
        Err(error) if body.revision.is_none() && error.kind() == concord_kv::ErrorKind::Compacted => revision,
        compacted => compacted?,
    };
    unversioned(CompactAnswer {
        compact_revision: compact_revision.get(),
    })
}
