//! The settings that apply to the whole cluster.

use concord_core::ids::Millis;
use concord_core::settings::{Compaction, Settings};
use concord_kv::cluster::SizeStatus;
use concord_kv::interface::ReadPlan;
use concord_kv::interface::admin::{ChangeSettings, GetSize, ReadSettings, SetLimit, SettingsBody};
use serde::Deserialize;
use utoipa::ToSchema;

use crate::extract::app::{App, ReadParams, WriteParams};
use crate::extract::body::Json;
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{Bare, IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{NoQuery, Nothing, Query};
use crate::respond::answer::ok;
use crate::respond::error::ApiResult;
use crate::routes::docs::{ReadRefusals, WriteRefusals};

/// The settings that apply to the whole cluster.
#[utoipa::path(
    get, path = "/api/v1/cluster/settings", tag = "cluster",
    params(ReadParams),
    responses(
        (status = 200, description = "The settings", body = crate::respond::answer::Ok<SettingsBody>),
        ReadRefusals))]
pub(crate) async fn settings(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, ReadParams>,
) -> ApiResult {
    app.administer_with(ReadSettings, app.plan(&common)?).await
}

/// The new settings. All of them are required, so that a missing field cannot reset a setting by accident.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConfigureBody {
    /// The maximum size of a value in bytes.
    value_bytes_max: u64,
    /// The limits of the history.
    compaction: NewCompaction,
}

/// The new limits of the history. All of them are required. Null: no limit.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewCompaction {
    /// The maximum age in milliseconds.
    #[serde(deserialize_with = "required")]
    keep_ms: Option<u64>,
    /// The maximum number of revisions.
    #[serde(deserialize_with = "required")]
    keep_revisions: Option<u64>,
    /// The maximum size of old versions and changes, in bytes.
    #[serde(deserialize_with = "required")]
    keep_bytes: Option<u64>,
}

/// Reads a number or null. With this function, serde treats a missing field as an error and not as null.
fn required<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    Option::deserialize(deserializer)
}

/// Replaces all settings of the cluster.
#[utoipa::path(
    put, path = "/api/v1/cluster/settings", tag = "cluster",
    params(WriteParams, IdempotencyParams),
    request_body = ConfigureBody,
    responses(
        (status = 200, description = "The new settings are in effect",
            body = crate::respond::answer::Ok<SettingsBody>),
        WriteRefusals))]
pub(crate) async fn configure(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<ConfigureBody>,
) -> ApiResult {
    let NewCompaction {
        keep_ms,
        keep_revisions,
        keep_bytes,
    } = body.compaction;
    let settings = Settings {
        value_bytes_max: body.value_bytes_max,
        compaction: Compaction {
            keep_ms: keep_ms.map(Millis::new),
            keep_revisions,
            keep_bytes,
        },
    };
    let revision = common
        .shape(&app, idempotency, app.concord.configure(settings))?
        .await?;
    ok(SettingsBody::from(settings), revision)
}

/// Changes some settings of the cluster. From machine version 10 on, a concurrent change of other settings stays.
#[utoipa::path(
    patch, path = "/api/v1/cluster/settings", tag = "cluster",
    params(WriteParams, IdempotencyParams),
    request_body = ChangeSettings,
    responses(
        (status = 200, description = "The new settings are in effect",
            body = crate::respond::answer::Ok<SettingsBody>),
        WriteRefusals))]
pub(crate) async fn change_settings(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<ChangeSettings>,
) -> ApiResult {
    let plan = ReadPlan {
        timeout: common.timeout(&app)?,
        ..app.plan(&ReadParams::default())?
    };
    let idempotency_key = idempotency.bytes().map(<[u8]>::to_vec);
    app.administer_with(
        ChangeSettings {
            idempotency_key,
            ..body
        },
        plan,
    )
    .await
}

/// The size of the store and its limit, as far as this node has applied the log.
#[utoipa::path(
    get, path = "/api/v1/cluster/limit", tag = "cluster",
    responses(
        (status = 200, description = "The size and its limit", body = crate::respond::answer::Ok<SizeStatus>),
        ReadRefusals))]
pub(crate) async fn limit(app: App, _: NoQuery) -> ApiResult {
    app.administer(GetSize).await
}

/// Sets the limit of the store's size for the whole cluster.
#[utoipa::path(
    put, path = "/api/v1/cluster/limit", tag = "cluster",
    request_body = SetLimit,
    responses(
        (status = 200, description = "The new limit is in effect", body = crate::respond::answer::Ok<SizeStatus>),
        WriteRefusals))]
pub(crate) async fn set_limit(app: App, _: NoQuery, _: Bare, Json(body): Json<SetLimit>) -> ApiResult {
    app.administer(body).await
}
