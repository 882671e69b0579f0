//! The settings that apply to the whole cluster.

use concord_core::ids::Millis;
use concord_core::settings::{Compaction, Settings, SettingsChange};
use concord_kv::interface::report::{Report, SizeBody};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::extract::app::{App, ReadParams, WriteParams};
use crate::extract::body::Json;
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{Bare, IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{NoQuery, Nothing, Query};
use crate::respond::answer::{ok, unversioned};
use crate::respond::error::ApiResult;
use crate::routes::docs::{ReadRefusals, WriteRefusals};

/// The settings that apply to the whole cluster.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Settings)]
pub(crate) struct SettingsBody {
    /// The maximum size of a value in bytes.
    value_bytes_max: u64,
    /// The limits of the history. The strictest one decides.
    compaction: CompactionBody,
}

/// The limits of the history. Null: no limit.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Compaction)]
struct CompactionBody {
    /// The maximum age in milliseconds.
    keep_ms: Option<u64>,
    /// The maximum number of revisions.
    keep_revisions: Option<u64>,
    /// The maximum size of old versions and changes, in bytes.
    keep_bytes: Option<u64>,
}

impl From<Settings> for SettingsBody {
    fn from(settings: Settings) -> Self {
        let Settings {
            value_bytes_max,
            compaction,
        } = settings;
        Self {
            value_bytes_max,
            compaction: CompactionBody {
                keep_ms: compaction.keep_ms.map(Millis::get),
                keep_revisions: compaction.keep_revisions,
                keep_bytes: compaction.keep_bytes,
            },
        }
    }
}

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
    let found = app.concord.settings().plan(app.plan(&common)?).await?;
    ok(SettingsBody::from(found.data), found.revision)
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

/// The settings to change. Missing ones stay as they are.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChangeSettingsBody {
    /// The maximum size of a value in bytes.
    #[serde(default, deserialize_with = "given")]
    #[schema(nullable = false)]
    value_bytes_max: Option<u64>,
    /// The limits of the history.
    #[serde(default)]
    compaction: ChangeCompaction,
}

/// The limits of the history to change. Missing ones stay as they are. Null: no limit.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[expect(clippy::option_option, reason = "a field can be missing, null or a number")]
struct ChangeCompaction {
    /// The maximum age in milliseconds.
    #[serde(default, rename = "keep_ms", deserialize_with = "given")]
    #[schema(value_type = Option<u64>)]
    millis: Option<Option<u64>>,
    /// The maximum number of revisions.
    #[serde(default, rename = "keep_revisions", deserialize_with = "given")]
    #[schema(value_type = Option<u64>)]
    revisions: Option<Option<u64>>,
    /// The maximum size of old versions and changes, in bytes.
    #[serde(default, rename = "keep_bytes", deserialize_with = "given")]
    #[schema(value_type = Option<u64>)]
    bytes: Option<Option<u64>>,
}

/// Reads a field that is present. With this function, serde does not treat null as a missing field.
fn given<'de, T: Deserialize<'de>, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}

impl From<ChangeSettingsBody> for SettingsChange {
    fn from(body: ChangeSettingsBody) -> Self {
        let mut change = Self::NONE;
        if let Some(bytes) = body.value_bytes_max {
            change = change.value_bytes_max(bytes);
        }
        if let Some(bound) = body.compaction.millis {
            change = change.keep_ms(bound.map(Millis::new));
        }
        if let Some(bound) = body.compaction.revisions {
            change = change.keep_revisions(bound);
        }
        if let Some(bound) = body.compaction.bytes {
            change = change.keep_bytes(bound);
        }
        change
    }
}

/// Changes some settings of the cluster. From machine version 10 on, a concurrent change of other settings stays.
#[utoipa::path(
    patch, path = "/api/v1/cluster/settings", tag = "cluster",
    params(WriteParams, IdempotencyParams),
    request_body = ChangeSettingsBody,
    responses(
        (status = 200, description = "The new settings are in effect",
            body = crate::respond::answer::Ok<SettingsBody>),
        WriteRefusals))]
pub(crate) async fn change_settings(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<ChangeSettingsBody>,
) -> ApiResult {
    let (settings, revision) = app
        .concord
        .change_settings(body.into(), idempotency.bytes(), common.timeout(&app)?)
        .await?;
    ok(SettingsBody::from(settings), revision)
}

/// The size of the store and its limit, as far as this node has applied the log.
#[utoipa::path(
    get, path = "/api/v1/cluster/limit", tag = "cluster",
    responses(
        (status = 200, description = "The size and its limit", body = crate::respond::answer::Ok<SizeBody>),
        ReadRefusals))]
pub(crate) async fn limit(app: App, _: NoQuery) -> ApiResult {
    app.report(Report::Size, None).await
}

/// A new limit of the store's size.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LimitBody {
    /// The limit in bytes, at least 1,048,576. Null: the limit follows the memory of the voters.
    #[serde(deserialize_with = "required")]
    limit_bytes: Option<u64>,
}

/// Sets the limit of the store's size for the whole cluster.
#[utoipa::path(
    put, path = "/api/v1/cluster/limit", tag = "cluster",
    request_body = LimitBody,
    responses(
        (status = 200, description = "The new limit is in effect", body = crate::respond::answer::Ok<SizeBody>),
        WriteRefusals))]
pub(crate) async fn set_limit(app: App, _: NoQuery, _: Bare, Json(body): Json<LimitBody>) -> ApiResult {
    unversioned(SizeBody::from(
        app.concord.set_store_limit(body.limit_bytes).await?,
    ))
}
