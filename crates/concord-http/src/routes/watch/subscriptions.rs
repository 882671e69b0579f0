//! Requests for subscriptions: create, show, consume, acknowledge, reset and delete.

use axum::extract::FromRequestParts;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use concord_core::ids::Revision;
use concord_remote::api::{ChangesBody, WatchParams};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use super::events::streamed;
use super::{Delivery, LAST_EVENT_ID, WatchAnswer, beginning, delivery, poll, watching};
use crate::decode::percent_decode;
use crate::extract::app::{App, ReadParams, WriteParams, revision, segment};
use crate::extract::body::{Json, MaybeJson};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{Nothing, Query};
use crate::respond::answer::ok;
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use concord_kv::subscription::SubscriptionInfo;

/// The name of the subscription in the path.
#[derive(Debug)]
pub(crate) struct PathSubscription(String);

impl<S: Sync> FromRequestParts<S> for PathSubscription {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        let name = percent_decode(segment(parts, 1), false).map_err(|malformed| {
            ApiError::invalid_request(format!("subscription name {}", malformed.reason()))
        })?;
        Ok(Self(name.into_owned()))
    }
}

/// A subscription to create. Its filters are the same as the parameters of `GET /watch`.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CreateSubscriptionBody {
    /// The name of the subscription, 1 to 255 bytes.
    name: String,
    /// Only this key. Give at most one of `key`, `prefix`, `start` and `end`, `glob`, and `pattern`. Without any of
    /// them, the subscription contains all keys.
    #[serde(default)]
    key: Option<String>,
    /// Only keys with this prefix.
    #[serde(default)]
    prefix: Option<String>,
    /// Only keys from this one on (included).
    #[serde(default)]
    start: Option<String>,
    /// Only keys before this one (excluded).
    #[serde(default)]
    end: Option<String>,
    /// Only keys that match this pattern: `*` stands for any characters, `?` for one character, and `\` escapes the
    /// next one.
    #[serde(default)]
    glob: Option<String>,
    /// Only keys that contain a match of this regular expression.
    #[serde(default)]
    pattern: Option<String>,
    /// Only these kinds of change, separated by commas: `put`, `delete`, `expire`.
    #[serde(default)]
    events: Option<String>,
    /// Only changes for which this expression is true. It is evaluated for the record that was written or removed.
    #[serde(default, rename = "where")]
    only_where: Option<String>,
    /// Values for names in `where`.
    #[schema(value_type = Option<concord_remote::api::ParamsBody>)]
    params: Option<Box<RawValue>>,
    /// Start at this revision (included). Without it, only new changes are delivered.
    #[serde(default)]
    from_revision: Option<u64>,
}

/// The acknowledged position of a subscription.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct AckedAnswer {
    /// The current revision of the cluster.
    revision: u64,
    /// The acknowledged revision. Consumers continue after it.
    acked: u64,
}

impl AckedAnswer {
    fn new(acked: concord_kv::subscription::Acked) -> Self {
        Self {
            revision: acked.revision.get(),
            acked: acked.acked.get(),
        }
    }
}

/// Creates a subscription.
#[utoipa::path(
    post, path = "/api/v1/subscriptions", tag = "watch",
    params(WriteParams, IdempotencyParams),
    request_body = CreateSubscriptionBody,
    responses(
        (status = 200, description = "The subscription was created", body = crate::respond::answer::Ok<AckedAnswer>),
        WriteRefusals))]
pub(crate) async fn create(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<CreateSubscriptionBody>,
) -> ApiResult {
    let params = WatchParams {
        key: body.key,
        prefix: body.prefix,
        start: body.start,
        end: body.end,
        glob: body.glob,
        pattern: body.pattern,
        events: body.events,
        only_where: body.only_where,
        params: body.params.map(|params| params.get().to_owned()),
        ..WatchParams::default()
    };
    let mut watch = watching(app.concord.watch(), &params)?;
    if let Some(from) = revision("from_revision", body.from_revision)? {
        watch = watch.from_revision(from);
    }
    let create = app.concord.create_subscription(body.name, watch);
    let made = common.shape(&app, idempotency, create)?.await?;
    ok(AckedAnswer::new(made), made.revision)
}

/// Deletes a subscription.
#[utoipa::path(
    delete, path = "/api/v1/subscriptions/{name}", tag = "watch",
    params(("name" = String, Path, description = "The subscription"), WriteParams, IdempotencyParams),
    responses(
        (status = 200, description = "The subscription was deleted", body = crate::respond::answer::Ok<AckedAnswer>),
        WriteRefusals))]
pub(crate) async fn delete(
    app: App,
    PathSubscription(name): PathSubscription,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
) -> ApiResult {
    let gone = common
        .shape(&app, idempotency, app.concord.delete_subscription(name))?
        .await?;
    ok(AckedAnswer::new(gone), gone.revision)
}

/// The changes to acknowledge.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AckBody {
    /// Acknowledge all changes up to this revision (included).
    revision: u64,
}

/// Acknowledges changes that a consumer has processed. An earlier revision than the stored one has no effect.
#[utoipa::path(
    post, path = "/api/v1/subscriptions/{name}/ack", tag = "watch",
    params(("name" = String, Path, description = "The subscription"), WriteParams, IdempotencyParams),
    request_body = AckBody,
    responses(
        (status = 200, description = "The changes were acknowledged", body = crate::respond::answer::Ok<AckedAnswer>),
        WriteRefusals))]
pub(crate) async fn ack(
    app: App,
    PathSubscription(name): PathSubscription,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<AckBody>,
) -> ApiResult {
    let ack = app.concord.ack(name, Revision::new(body.revision));
    let acked = common.shape(&app, idempotency, ack)?.await?;
    ok(AckedAnswer::new(acked), acked.revision)
}

/// The new position of a subscription.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ResetBody {
    /// Start at this revision (included). Without it, only new changes are delivered.
    #[serde(default)]
    from_revision: Option<u64>,
}

/// Resets the position of a subscription, forwards or backwards.
#[utoipa::path(
    post, path = "/api/v1/subscriptions/{name}/reset", tag = "watch",
    params(("name" = String, Path, description = "The subscription"), WriteParams, IdempotencyParams),
    request_body = Option<ResetBody>,
    responses(
        (status = 200, description = "The position was reset", body = crate::respond::answer::Ok<AckedAnswer>),
        WriteRefusals))]
pub(crate) async fn reset(
    app: App,
    PathSubscription(name): PathSubscription,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    MaybeJson(body): MaybeJson<ResetBody>,
) -> ApiResult {
    let mut reset = app.concord.reset_subscription(name);
    if let Some(from) = revision("from_revision", body.from_revision)? {
        reset = reset.from_revision(from);
    }
    let moved = common.shape(&app, idempotency, reset)?.await?;
    ok(AckedAnswer::new(moved), moved.revision)
}

/// A subscription.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Subscription)]
pub struct SubscriptionBody {
    /// The name of the subscription.
    name: String,
    /// The selected keys, as text.
    selector: String,
    /// The filter expression. Null: there is none.
    r#where: Option<String>,
    /// The acknowledged revision.
    acked: u64,
    /// The number of revisions since then, whether or not they match the filter.
    lag: u64,
    /// When the subscription was created, in milliseconds since 1970 by the cluster's clock.
    created_at: u64,
    /// When the position last changed, in milliseconds since 1970 by the cluster's clock.
    acked_at: u64,
}

impl From<&SubscriptionInfo> for SubscriptionBody {
    fn from(info: &SubscriptionInfo) -> Self {
        Self {
            name: info.name.clone(),
            selector: info.selector.clone(),
            r#where: info.predicate.clone(),
            acked: info.acked.get(),
            lag: info.lag,
            created_at: info.created_at.get(),
            acked_at: info.acked_at.get(),
        }
    }
}

/// Returns a subscription and its position.
#[utoipa::path(
    get, path = "/api/v1/subscriptions/{name}", tag = "watch",
    params(("name" = String, Path, description = "The subscription"), ReadParams),
    responses(
        (status = 200, description = "Found", body = crate::respond::answer::Ok<SubscriptionBody>),
        ReadRefusals))]
pub(crate) async fn info(
    app: App,
    PathSubscription(name): PathSubscription,
    Query(Nothing {}, common, _): Query<Nothing, ReadParams>,
) -> ApiResult {
    let found = app.concord.subscription(name).plan(app.plan(&common)?).await?;
    ok(SubscriptionBody::from(&found.data), found.revision)
}

/// All subscriptions.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SubscriptionsAnswer {
    /// The subscriptions, in the order of their names.
    subscriptions: Vec<SubscriptionBody>,
}

/// Lists all subscriptions.
#[utoipa::path(
    get, path = "/api/v1/subscriptions", tag = "watch",
    params(ReadParams),
    responses(
        (status = 200, description = "All subscriptions", body = crate::respond::answer::Ok<SubscriptionsAnswer>),
        ReadRefusals))]
pub(crate) async fn list(app: App, Query(Nothing {}, common, _): Query<Nothing, ReadParams>) -> ApiResult {
    let found = app.concord.subscriptions().plan(app.plan(&common)?).await?;
    let answer = SubscriptionsAnswer {
        subscriptions: found.iter().map(SubscriptionBody::from).collect(),
    };
    ok(answer, found.revision)
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct ConsumeParams {
    /// Add the previous record to each event.
    with_previous: bool,
    /// For streams: the time without events after which a `progress` event is sent, `100ms` to `10m`. Default: 10 s.
    progress: Option<String>,
    /// Return one response instead of a stream: the first events as soon as there are any, or no events after this
    /// time, `1ms` to `10m`.
    wait: Option<String>,
}

/// Streams the changes of a subscription, starting after the acknowledged revision.
///
/// The response has the format of `GET /watch`. Every change is delivered at least once. Consumers must acknowledge
/// explicitly. Two consumers at the same time get the same changes.
#[utoipa::path(
    get, path = "/api/v1/subscriptions/{name}/events", tag = "watch",
    params(("name" = String, Path, description = "The subscription"), ConsumeParams, ReadParams,
        ("last-event-id" = Option<String>, Header,
            description = "Continue after this event instead: the `id` of the last event that was received")),
    responses(
        (status = 200, description = "A stream of events, or with `wait` a single response", content(
            (crate::respond::answer::Ok<WatchAnswer> = "application/json"),
            (ChangesBody = "text/event-stream"))),
        (status = 409,
            description = "`compacted`: unacknowledged changes were compacted; reset to `restart_revision`",
            body = concord_remote::api::ErrorBody),
        ReadRefusals))]
pub(crate) async fn consume(
    app: App,
    headers: HeaderMap,
    PathSubscription(name): PathSubscription,
    Query(params, common, _): Query<ConsumeParams, ReadParams>,
) -> ApiResult {
    let plan = app.plan(&common)?;
    let mut consume = app.concord.consume(name).plan(plan);
    if params.with_previous {
        consume = consume.with_previous();
    }
    if headers.contains_key(LAST_EVENT_ID)
        && let Some(position) = beginning(&headers, &WatchParams::default())?
    {
        consume = consume.after(position);
    }
    match delivery(params.progress.as_deref(), params.wait.as_deref())? {
        Delivery::Poll { wait } => poll(&app, consume.await?, wait, plan.consistency).await,
        Delivery::Stream { progress } => {
            let watcher = consume.progress(progress).await;
            streamed(app, &headers, watcher, plan.consistency)
        }
    }
}
