//! Requests for the status of the cluster and for its administration.

use concord_core::ids::Revision;
use concord_kv::interface::report::{MembersAnswer, Report, StatusAnswer};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::extract::app::{App, PathMember};
use crate::extract::body::{Json, MaybeJson};
use crate::extract::idempotency::Bare;
use crate::extract::params::NoQuery;
use crate::respond::answer::unversioned;
use crate::respond::error::ApiResult;
use crate::routes::docs::{ReadRefusals, WriteRefusals};

/// Returns the status of this node and its view of the cluster.
#[utoipa::path(
    get, path = "/api/v1/status", tag = "cluster",
    responses(
        (status = 200, description = "The status, also of a node that is not ready", body = crate::respond::answer::Ok<StatusAnswer>),
        ReadRefusals))]
pub(crate) async fn status(app: App, _: NoQuery) -> ApiResult {
    app.report(Report::Status, None).await
}

/// Lists the members that this node knows.
#[utoipa::path(
    get, path = "/api/v1/cluster/members", tag = "cluster",
    responses(
        (status = 200, description = "The members", body = crate::respond::answer::Ok<MembersAnswer>),
        ReadRefusals))]
pub(crate) async fn members(app: App, _: NoQuery) -> ApiResult {
    app.report(Report::Members, None).await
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
        None => {
            // The transfer is done, so a failed read is no refusal.
            let members = app.concord.members().await.unwrap_or_default();
            members
                .iter()
                .find(|member| member.leader)
                .map(|member| member.node_id.get())
        }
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
