//! Requests for the status of the cluster and for its administration.

use concord_kv::cluster::ClusterStatus;
use concord_kv::interface::admin::{
    AddMember, CompactAnswer, CompactHistory, GetStatus, ListMembers, MemberAnswer, MembersAnswer,
    PromoteMember, RemoveMember, ReplaceMember, SnapshotAnswer, TransferAnswer, TransferLeadership,
    WriteSnapshot,
};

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
        (status = 200, description = "The status, also of a node that is not ready", body = crate::respond::answer::Ok<ClusterStatus>),
        ReadRefusals))]
pub(crate) async fn status(app: App, _: NoQuery) -> ApiResult {
    app.administer(GetStatus).await
}

/// Lists the members that this node knows.
#[utoipa::path(
    get, path = "/api/v1/cluster/members", tag = "cluster",
    responses(
        (status = 200, description = "The members", body = crate::respond::answer::Ok<MembersAnswer>),
        ReadRefusals))]
pub(crate) async fn members(app: App, _: NoQuery) -> ApiResult {
    app.administer(ListMembers).await
}

/// Adds a node as a learner, which receives the log but does not vote.
#[utoipa::path(
    post, path = "/api/v1/cluster/members", tag = "cluster",
    request_body = AddMember,
    responses(
        (status = 200, description = "The node is a learner", body = crate::respond::answer::Ok<MemberAnswer>),
        WriteRefusals))]
pub(crate) async fn add(app: App, _: NoQuery, _: Bare, Json(body): Json<AddMember>) -> ApiResult {
    app.administer(body).await
}

/// Promotes a learner to a voter, once it has caught up.
#[utoipa::path(
    post, path = "/api/v1/cluster/members/{id}/promote", tag = "cluster",
    params(("id" = u64, Path, description = "The member's node id")),
    responses(
        (status = 200, description = "The member is a voter", body = crate::respond::answer::Ok<MemberAnswer>),
        WriteRefusals))]
pub(crate) async fn promote(app: App, PathMember(node_id): PathMember, _: NoQuery, _: Bare) -> ApiResult {
    app.administer(PromoteMember { node_id }).await
}

/// Removes a member, running or not. Its id is never used again.
#[utoipa::path(
    delete, path = "/api/v1/cluster/members/{id}", tag = "cluster",
    params(("id" = u64, Path, description = "The member's node id")),
    responses(
        (status = 200, description = "The member was removed", body = crate::respond::answer::Ok<MemberAnswer>),
        WriteRefusals))]
pub(crate) async fn remove(app: App, PathMember(node_id): PathMember, _: NoQuery, _: Bare) -> ApiResult {
    app.administer(RemoveMember { node_id }).await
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

/// Replaces a member with a learner, which becomes a voter, in one change.
#[utoipa::path(
    post, path = "/api/v1/cluster/members/{id}/replace", tag = "cluster",
    params(("id" = u64, Path, description = "The node id of the member to replace")),
    request_body = ReplaceMember,
    responses(
        (status = 200, description = "The learner has replaced the member",
            body = crate::respond::answer::Ok<MemberAnswer>),
        WriteRefusals))]
pub(crate) async fn replace(
    app: App,
    PathMember(leaving): PathMember,
    _: NoQuery,
    _: Bare,
    Json(body): Json<ReplaceMember>,
) -> ApiResult {
    app.administer(ReplaceMember { leaving, ..body }).await
}

/// Transfers the leadership to another voter.
#[utoipa::path(
    post, path = "/api/v1/cluster/transfer", tag = "cluster",
    request_body(content = TransferLeadership, description = "May be empty"),
    responses(
        (status = 200, description = "Another node is the leader", body = crate::respond::answer::Ok<TransferAnswer>),
        WriteRefusals))]
pub(crate) async fn transfer(
    app: App,
    _: NoQuery,
    _: Bare,
    MaybeJson(body): MaybeJson<TransferLeadership>,
) -> ApiResult {
    app.administer(body).await
}

/// Writes a snapshot of this node's current state.
#[utoipa::path(
    post, path = "/api/v1/cluster/snapshot", tag = "cluster",
    responses(
        (status = 200, description = "The snapshot is on disk", body = crate::respond::answer::Ok<SnapshotAnswer>),
        WriteRefusals))]
pub(crate) async fn snapshot(app: App, _: NoQuery, _: Bare) -> ApiResult {
    app.administer(WriteSnapshot).await
}

/// Compacts the history.
#[utoipa::path(
    post, path = "/api/v1/cluster/compact", tag = "cluster",
    request_body(content = CompactHistory, description = "May be empty"),
    responses(
        (status = 200, description = "The older history was deleted",
            body = crate::respond::answer::Ok<CompactAnswer>),
        WriteRefusals))]
pub(crate) async fn compact(
    app: App,
    _: NoQuery,
    _: Bare,
    MaybeJson(body): MaybeJson<CompactHistory>,
) -> ApiResult {
    app.administer(body).await
}
