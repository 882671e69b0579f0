//! Requests that drain instances, and the bodies that show their states.

use concord_kv::interface::counted_once;
use concord_kv::recipes::{DrainMark, InstanceStatus, ServiceSummary};
use concord_remote::api::{DurationBody, ValueBody};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::extract::app::App;
use crate::extract::body::{self, Json};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::IdempotencyHeader;
use crate::extract::params::NoQuery;
use crate::respond::answer::ok;
use crate::respond::error::ApiResult;
use crate::routes::docs::WriteRefusals;
use crate::routes::hold::{self, PathInstance, PathName};

/// An instance in any state.
#[derive(Debug, Serialize)]
struct StatusBody<'a> {
    instance: &'a str,
    state: &'static str,
    value: Option<ValueBody<'a>>,
    format: Option<&'static str>,
    lease: Option<u64>,
    token: Option<u64>,
    since: Option<u64>,
    cause: Option<&'a str>,
    mark: Option<MarkBody>,
    can_drain: bool,
}

/// The mark of a drain.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MarkBody {
    /// Why the instance is drained. It may be empty.
    reason: String,
    /// When the mark was written, in milliseconds since 1970.
    since: Option<u64>,
    /// When the mark expires, in milliseconds since 1970 by the cluster's clock. Null: it stays until it is removed.
    expires_at: Option<u64>,
}

impl MarkBody {
    fn new(mark: &DrainMark) -> Self {
        Self {
            reason: mark.reason.clone(),
            since: mark.since.map(|since| since.get()),
            expires_at: mark.expires_at.map(|expires_at| expires_at.get()),
        }
    }
}

/// All instances of a service with their states. `AnyInstanceBody` documents the fields.
#[derive(Debug, Serialize)]
pub struct StatesBody<'a> {
    instances: Vec<StatusBody<'a>>,
}

impl<'a> StatesBody<'a> {
    /// Converts the instances of the handle.
    pub fn new(instances: &'a [InstanceStatus]) -> Self {
        let body = |one: &'a InstanceStatus| StatusBody {
            instance: &one.instance,
            state: one.state.name(),
            value: one.value.as_ref().map(ValueBody::new),
            format: one.value.as_ref().map(|value| value.format().name()),
            lease: one.lease.map(|lease| lease.get()),
            token: one.token.map(|token| token.get()),
            since: one.since.map(|since| since.get()),
            cause: one.cause.as_deref(),
            mark: one.mark.as_ref().map(MarkBody::new),
            can_drain: one.can_drain,
        };
        Self {
            instances: instances.iter().map(body).collect(),
        }
    }
}

/// An instance of a service. The fields from `state` on come with `states=true`. Only then can the others be null.
#[derive(Debug, ToSchema)]
#[expect(dead_code, reason = "read by the document only")]
pub(crate) struct AnyInstanceBody {
    /// The name of the instance, unique in its service.
    instance: String,
    /// The value that the instance publishes.
    #[schema(value_type = Value)]
    value: (),
    /// The format of the value: `document`, `text` or `binary`.
    format: Option<String>,
    /// The lease of the instance.
    lease: Option<u64>,
    /// The fencing token, greater than that of every earlier instance of this name. Null: the instance is not listed.
    token: Option<u64>,
    /// `serving`, `failing`, `draining` (marked, but still listed), `drained`, or `absent` (a mark without an instance).
    state: Option<String>,
    /// When its process has last changed its state, in milliseconds since 1970.
    since: Option<u64>,
    /// Why it fails.
    cause: Option<String>,
    /// Its drain mark.
    mark: Option<MarkBody>,
    /// Whether it has a state key, which a drain requires.
    can_drain: Option<bool>,
}

/// The instances of a service.
#[derive(Debug, ToSchema)]
#[expect(dead_code, reason = "read by the document only")]
pub(crate) struct AnyInstancesBody {
    /// In the order of their names.
    instances: Vec<AnyInstanceBody>,
}

/// A service and the numbers of its instances. `failing`, `drained` and `absent` are left out if the caller sees no state of
/// the service: it may not read them, or no instance keeps one.
#[derive(Debug, Serialize, ToSchema)]
struct ServiceBody {
    /// The name of the service.
    service: String,
    /// The number of instances that a lookup finds.
    instances: usize,
    /// With `states`: the number of listed instances without a drain mark.
    #[serde(skip_serializing_if = "Option::is_none")]
    serving: Option<usize>,
    /// With `states`: the number of failing instances without a drain mark.
    #[serde(skip_serializing_if = "Option::is_none")]
    failing: Option<usize>,
    /// With `states`: the number of instances that are drained, or still draining.
    #[serde(skip_serializing_if = "Option::is_none")]
    drained: Option<usize>,
    /// With `states`: the number of drain marks without an instance.
    #[serde(skip_serializing_if = "Option::is_none")]
    absent: Option<usize>,
}

/// The services.
#[derive(Debug, Serialize, ToSchema)]
pub struct ServicesBody {
    /// In the order of their names, and those of tenants last.
    services: Vec<ServiceBody>,
}

impl ServicesBody {
    /// Converts the services of the handle, with the numbers of all states.
    pub fn new(services: &[ServiceSummary]) -> Self {
        let body = |one: &ServiceSummary| ServiceBody {
            service: one.service.clone(),
            instances: one.instances,
            serving: Some(one.serving),
            failing: one.failing,
            drained: one.drained,
            absent: one.absent,
        };
        Self {
            services: services.iter().map(body).collect(),
        }
    }

    pub(super) fn without_states(services: Vec<(String, usize)>) -> Self {
        let body = |(service, instances)| ServiceBody {
            service,
            instances,
            serving: None,
            failing: None,
            drained: None,
            absent: None,
        };
        Self {
            services: services.into_iter().map(body).collect(),
        }
    }
}

/// The options of a drain.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct DrainBody {
    /// Why the instance is drained, in up to 1,024 bytes.
    #[serde(default)]
    reason: Option<String>,
    /// Lets the mark expire: whole seconds, or a text such as "2h". By default, it stays until it is removed.
    #[serde(default)]
    #[schema(value_type = Option<DurationBody>)]
    ttl: Option<Box<RawValue>>,
    /// Drains the instance even if no other one serves.
    #[serde(default)]
    allow_last: Option<bool>,
    /// How long to wait for the instance to leave the list, up to "10m". Default: "30s".
    #[serde(default)]
    wait: Option<String>,
}

/// The result of a drain.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct DrainedBody {
    /// The revision of the mark.
    revision: u64,
}

/// Takes an instance out of the list without ending it, and waits until it has left.
///
/// The mark stays until it is removed, also if the instance restarts. A second drain adds its reason to the mark, which then
/// lasts as long as the longer of the two. `condition_failed` has the detail `reason`:
/// `last_instance` if no other instance serves, or `no_state` if the instance has no state key. An error after the mark was
/// written, such as `timeout`, has the detail `mark` with the value `stays`.
#[utoipa::path(
    put, path = "/api/v1/services/{service}/instances/{instance}/drain", tag = "services",
    params(
        ("service" = String, Path, description = "The service, percent-encoded"),
        ("instance" = String, Path, description = "The instance, percent-encoded")),
    request_body = DrainBody,
    responses(
        (status = 200, description = "The instance is not listed", body = crate::respond::answer::Ok<DrainedBody>),
        WriteRefusals))]
pub(crate) async fn drain(
    app: App,
    PathName(service): PathName,
    PathInstance(instance): PathInstance,
    _: NoQuery,
    _: NoConditions,
    _: IdempotencyHeader,
    Json(body): Json<DrainBody>,
) -> ApiResult {
    let mut drain = app.concord.registry().drain(service, instance);
    if let Some(reason) = body.reason {
        drain = drain.reason(reason);
    }
    if let Some(ttl) = &body.ttl {
        drain = drain.ttl(body::ttl(ttl)?);
    }
    if body.allow_last == Some(true) {
        drain = drain.allow_last();
    }
    if let Some(wait) = &body.wait {
        drain = drain.timeout(hold::wait_of(wait)?);
    }
    let revision = counted_once(async { drain.await }).await?;
    let answer = DrainedBody {
        revision: revision.get(),
    };
    ok(answer, app.concord.revision().max(revision))
}

/// The result of the end of a drain.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct UndrainedBody {
    /// Whether the instance had a mark.
    removed: bool,
}

/// Removes the drain mark of an instance. It does not wait until the instance has listed itself again.
#[utoipa::path(
    delete, path = "/api/v1/services/{service}/instances/{instance}/drain", tag = "services",
    params(
        ("service" = String, Path, description = "The service, percent-encoded"),
        ("instance" = String, Path, description = "The instance, percent-encoded")),
    responses(
        (status = 200, description = "The instance has no mark", body = crate::respond::answer::Ok<UndrainedBody>),
        WriteRefusals))]
pub(crate) async fn undrain(
    app: App,
    PathName(service): PathName,
    PathInstance(instance): PathInstance,
    _: NoQuery,
    _: NoConditions,
    _: IdempotencyHeader,
) -> ApiResult {
    let removed = app.concord.registry().undrain(service, instance).await?;
    ok(UndrainedBody { removed }, app.concord.revision())
}
