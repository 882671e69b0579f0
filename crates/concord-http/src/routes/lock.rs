//! Requests for locks.

use concord_core::value::Value;
use concord_remote::api::{AcquireBody, HeldBody};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::extract::app::{App, ReadParams};
use crate::extract::body::{Json, MaybeJson};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{NoQuery, Query};
use crate::respond::error::ApiResult;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::hold::{
    self, LeaseOfBody, LeaseOfParams, NamesParams, PathName, StayParams, StaysQueued, Wish,
};
use concord_kv::interface::recipes::Kind;

/// Acquires a lock, at once or after waiting in its queue.
///
/// If another client holds the lock, the request fails with 412 `condition_failed`. `holder` and `token` in the
/// details are its lease and its fencing token.
#[utoipa::path(
    post, path = "/api/v1/locks/{name}", tag = "locks",
    params(("name" = String, Path, description = "The name, percent-encoded"), IdempotencyParams, StayParams),
    request_body(content = AcquireBody, description = "May be empty"),
    responses(
        (status = 200, description = "The caller holds the lock", body = crate::respond::answer::Ok<HeldBody>),
        WriteRefusals))]
pub(crate) async fn acquire(
    app: App,
    PathName(name): PathName,
    _: NoQuery,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    stays: StaysQueued,
    MaybeJson(body): MaybeJson<AcquireBody>,
) -> ApiResult {
    let wish = Wish {
        ttl: body.ttl,
        lease: body.lease,
        wait: body.wait,
        stays,
        value: Value::text(body.owner),
        idempotency,
    };
    hold::take(&app, Kind::Lock, name, wish).await
}

/// Renews the lease of the holder or of a waiting client.
#[utoipa::path(
    post, path = "/api/v1/locks/{name}/keep_alive", tag = "locks",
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
    hold::keep_alive(&app, Kind::Lock, name, body.lease).await
}

/// Releases a lock, or leaves its queue. A lease that the acquisition has created ends with its last key.
#[utoipa::path(
    delete, path = "/api/v1/locks/{name}", tag = "locks",
    params(("name" = String, Path, description = "The name, percent-encoded"), LeaseOfParams, IdempotencyParams),
    responses(
        (status = 200, description = "The lock was released, or the client has left the queue",
            body = crate::respond::answer::Ok<hold::ReleasedBody>),
        WriteRefusals))]
pub(crate) async fn release(
    app: App,
    PathName(name): PathName,
    Query(params, ..): Query<LeaseOfParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
) -> ApiResult {
    let key = hold::key_of(&app, Kind::Lock, &name, params.lease)?;
    hold::release(key, params.token, idempotency).await
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct ShowParams {
    /// Read the lock that clients of etcd have under this name: its first 10,000 clients, without values.
    etcd: bool,
}

/// Returns the holder of a lock and the queue for it.
#[utoipa::path(
    get, path = "/api/v1/locks/{name}", tag = "locks",
    params(("name" = String, Path, description = "The name, percent-encoded"), ShowParams, ReadParams),
    responses(
        (status = 200, description = "The holder and the queue. Also returned if the lock is free",
            body = crate::respond::answer::Ok<hold::LineBody>),
        ReadRefusals))]
pub(crate) async fn show(
    app: App,
    PathName(name): PathName,
    Query(params, common, _): Query<ShowParams, ReadParams>,
) -> ApiResult {
    if params.etcd {
        return hold::everywhere::show_of_etcd(&app, name, &common).await;
    }
    hold::show(&app, Kind::Lock, name, &common).await
}

/// Lists the locks that are held, in the order of their names.
///
/// The token of a tenant also gets the locks of that tenant, after the others.
#[utoipa::path(
    get, path = "/api/v1/locks", tag = "locks",
    params(NamesParams, ReadParams),
    responses(
        (status = 200, description = "A page of locks", body = crate::respond::answer::Ok<hold::NamesAnswer>),
        ReadRefusals))]
pub(crate) async fn list(app: App, Query(params, common, _): Query<NamesParams, ReadParams>) -> ApiResult {
    hold::names(&app, Kind::Lock, params, &common).await
}
