//! Requests for elections.

use concord_remote::api::{DurationBody, Format, HeldBody};
use futures::{StreamExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::extract::app::{App, ReadParams};
use crate::extract::body::Json;
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{NoQuery, Nothing, Query};
use crate::respond::answer::ok;
use crate::respond::error::ApiResult;
use crate::respond::sse;
use crate::respond::value::value_of;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::hold::{
    self, HolderBody, LeaseOfBody, LeaseOfParams, NamesParams, PathName, StayParams, StaysQueued, Wish,
};
use concord_kv::interface::recipes::{Kind, LockRequest, Place};
use concord_kv::recipes::Holder;

/// The parameters for joining an election as a candidate.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CampaignBody {
    /// The value that the leader publishes. A string is text, any other JSON value is a document.
    #[schema(value_type = Value)]
    value: Box<RawValue>,
    /// The format of the value, if it differs from the rule for `value`.
    #[serde(default)]
    format: Option<Format>,
    /// The TTL of the lease that is created for the candidate: whole seconds, or a text such as "30s". Default: 10 s.
    #[serde(default)]
    #[schema(value_type = Option<DurationBody>)]
    ttl: Option<Box<RawValue>>,
    /// An existing lease of the caller, used instead of a new one. With the header `X-Concord-Stay-Queued`, the
    /// caller stays a candidate when `wait` is over, and keeps its place if it sends the request again.
    #[serde(default)]
    lease: Option<u64>,
    /// The maximum time to wait for the leadership, such as "30s", up to "10m". Without it, the request does not
    /// wait.
    #[serde(default)]
    wait: Option<String>,
}

/// Joins an election as a candidate, and returns when the candidate leads.
///
/// If another candidate leads, the request fails with 412 `condition_failed`. `holder` and `token` in the details are
/// its lease and its fencing token.
#[utoipa::path(
    post, path = "/api/v1/elections/{name}", tag = "elections",
    params(("name" = String, Path, description = "The name, percent-encoded"), IdempotencyParams, StayParams),
    request_body = CampaignBody,
    responses(
        (status = 200, description = "The caller is the leader", body = crate::respond::answer::Ok<HeldBody>),
        WriteRefusals))]
pub(crate) async fn campaign(
    app: App,
    PathName(name): PathName,
    _: NoQuery,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    stays: StaysQueued,
    Json(body): Json<CampaignBody>,
) -> ApiResult {
    let wish = Wish {
        value: value_of(&body.value, body.format)?,
        ttl: body.ttl,
        lease: body.lease,
        wait: body.wait,
        stays,
        idempotency,
    };
    hold::take(&app, Kind::Election, name, wish).await
}

/// A new value of the leader.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProclaimBody {
    /// The lease of the leader.
    lease: u64,
    /// The new value that the leader publishes. A string is text, any other JSON value is a document.
    #[schema(value_type = Value)]
    value: Box<RawValue>,
    /// The format of the value, if it differs from the rule for `value`.
    #[serde(default)]
    format: Option<Format>,
}

/// The result of publishing a value.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ProclaimedBody {
    /// The revision that the write created.
    revision: u64,
}

/// Changes the value that the leader publishes. Fails with 412 `condition_failed` if the lease does not lead.
#[utoipa::path(
    put, path = "/api/v1/elections/{name}", tag = "elections",
    params(("name" = String, Path, description = "The name, percent-encoded"), IdempotencyParams),
    request_body = ProclaimBody,
    responses(
        (status = 200, description = "The new value was published", body = crate::respond::answer::Ok<ProclaimedBody>),
        WriteRefusals))]
pub(crate) async fn proclaim(
    app: App,
    PathName(name): PathName,
    _: NoQuery,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<ProclaimBody>,
) -> ApiResult {
    let value = value_of(&body.value, body.format)?;
    let lease = hold::lease_id(body.lease)?;
    let request = LockRequest::new(&app.concord, Place::new(Kind::Election, name));
    let revision = request.proclaim(lease, value, idempotency.bytes()).await?;
    let answer = ProclaimedBody {
        revision: revision.get(),
    };
    ok(answer, revision)
}

/// Renews the lease of the leader or of another candidate.
#[utoipa::path(
    post, path = "/api/v1/elections/{name}/keep_alive", tag = "elections",
    params(("name" = String, Path, description = "The name, percent-encoded")),
    request_body = LeaseOfBody,
    responses(
        (status = 200, description = "The lease was renewed", body = crate::respond::answer::Ok<HeldBody>),
        WriteRefusals))]
pub(crate) async fn keep_alive(
    app: App,
    PathName(name): PathName,
    _: NoQuery,
    _: NoConditions,
    _: IdempotencyHeader,
    Json(body): Json<LeaseOfBody>,
) -> ApiResult {
    hold::keep_alive(&app, Kind::Election, name, body.lease).await
}

/// Resigns as the leader, or withdraws a candidate. A lease that the campaign has created ends with its last key.
#[utoipa::path(
    delete, path = "/api/v1/elections/{name}", tag = "elections",
    params(("name" = String, Path, description = "The name, percent-encoded"), LeaseOfParams, IdempotencyParams),
    responses(
        (status = 200, description = "The caller is no longer a candidate",
            body = crate::respond::answer::Ok<hold::ReleasedBody>),
        WriteRefusals))]
pub(crate) async fn resign(
    app: App,
    PathName(name): PathName,
    Query(params, ..): Query<LeaseOfParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
) -> ApiResult {
    let key = hold::key_of(&app, Kind::Election, &name, params.lease)?;
    hold::release(key, params.token, idempotency).await
}

/// Returns the leader and the other candidates, in order.
#[utoipa::path(
    get, path = "/api/v1/elections/{name}", tag = "elections",
    params(("name" = String, Path, description = "The name, percent-encoded"), ReadParams),
    responses(
        (status = 200, description = "The leader and the other candidates. Also returned if there are none",
            body = crate::respond::answer::Ok<hold::LineBody>),
        ReadRefusals))]
pub(crate) async fn show(
    app: App,
    PathName(name): PathName,
    Query(Nothing {}, common, _): Query<Nothing, ReadParams>,
) -> ApiResult {
    hold::show(&app, Kind::Election, name, &common).await
}

/// Lists the elections that have a leader, in the order of their names.
///
/// The token of a tenant also gets the elections of that tenant, after the others.
#[utoipa::path(
    get, path = "/api/v1/elections", tag = "elections",
    params(NamesParams, ReadParams),
    responses(
        (status = 200, description = "A page of elections", body = crate::respond::answer::Ok<hold::NamesAnswer>),
        ReadRefusals))]
pub(crate) async fn list(app: App, Query(params, common, _): Query<NamesParams, ReadParams>) -> ApiResult {
    hold::names(&app, Kind::Election, params, &common).await
}

/// The data of a `leader` event.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct LeaderBody<'a> {
    /// The leader. Null: the election has no candidate.
    leader: Option<HolderBody<'a>>,
}

/// Streams the leader of an election.
///
/// The first `leader` event contains the current leader. Another one follows each time the leader or its value
/// changes. `progress` events are a sign of life. If the node loses its cluster, an `error` event ends the stream, unless
/// `consistency` is `eventual`.
#[utoipa::path(
    get, path = "/api/v1/elections/{name}/observe", tag = "elections",
    params(("name" = String, Path, description = "The name, percent-encoded"), ReadParams),
    responses(
        (status = 200, description = "A stream of events, until the client disconnects",
            body = LeaderBody, content_type = "text/event-stream"),
        ReadRefusals))]
pub(crate) async fn observe(
    app: App,
    PathName(name): PathName,
    Query(Nothing {}, common, _): Query<Nothing, ReadParams>,
) -> ApiResult {
    let plan = app.plan(&common)?;
    let event = |leader: Option<Holder>| {
        let body = LeaderBody {
            leader: leader.as_ref().map(HolderBody::new),
        };
        sse::event("leader", None, &serde_json::to_vec(&body).unwrap_or_default())
    };
    let leaders = app.concord.election(name).watch_with(plan)?.map_ok(event);
    Ok(hold::states::streamed(
        app.concord,
        plan.consistency,
        leaders.boxed(),
    ))
}
