//! Requests for the service registry.

pub(crate) mod prometheus;
pub(crate) mod states;

use concord_core::ids::Revision;
use concord_remote::api::{DurationBody, Format, ValueBody, present};
use futures::StreamExt as _;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use self::states::{AnyInstancesBody, ServicesBody, StatesBody};
use crate::extract::app::{App, ReadParams};
use crate::extract::body::{self, Json};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{NoQuery, Nothing, Query};
use crate::respond::answer::{ok, ok_list};
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::sse;
use crate::respond::value::value_of;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::hold::{self, LeaseOfBody, LeaseOfParams, PathInstance, PathName};
use concord_kv::interface::counted_once;
use concord_kv::interface::recipes::{Health, HostedInstance, HostedRegistration};
use concord_kv::recipes::{Instance, InstanceState, Registry};

/// An instance to register.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RegisterBody {
    /// The value that the instance publishes, such as its address. A string is text, any other JSON value is a
    /// document.
    #[schema(value_type = Value)]
    value: Box<RawValue>,
    /// The format of the value, if it differs from the rule for `value`.
    #[serde(default)]
    format: Option<Format>,
    /// The TTL of the lease that is created for the instance: whole seconds, or a text such as "30s". Default: 10 s.
    #[serde(default)]
    #[schema(value_type = Option<DurationBody>)]
    ttl: Option<Box<RawValue>>,
    /// An existing lease of the caller, used instead of a new one. If the instance is already registered with this
    /// lease, only its value changes.
    #[serde(default)]
    lease: Option<u64>,
    /// Gives the instance a state key, so that it can be drained and shown as failing. That needs `read`, `write` and
    /// `delete` at `service:NAME#*` and at `@service:NAME#*`. It is listed only while it serves and has no drain mark.
    #[serde(default)]
    state: Option<HealthBody>,
    /// Why the instance fails. It is cut to 1,024 bytes.
    #[serde(default)]
    cause: Option<String>,
    /// With `state`: `false` never replaces another process of this name, as is right after an expiry. The refusal is
    /// `condition_failed`, with the other `lease` in its details.
    #[serde(default)]
    replace: Option<bool>,
}

/// Whether an instance can serve.
#[derive(Clone, Copy, Debug, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum HealthBody {
    Serving,
    Failing,
}

fn health_of(state: Option<HealthBody>, cause: Option<String>) -> ApiResult<Option<Health>> {
    match state {
        Some(HealthBody::Failing) => Ok(Some(Health::Failing(cause.unwrap_or_default()))),
        Some(HealthBody::Serving) | None if cause.is_some() => {
            Err(refuse_field("cause", "needs the state `failing`"))
        }
        Some(HealthBody::Serving) => Ok(Some(Health::Serving)),
        None => Ok(None),
    }
}

fn refuse_field(name: &str, reason: &str) -> ApiError {
    ApiError::invalid_request(format!("field `{name}` {reason}")).with("field", name.to_owned())
}

/// An instance of a service.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct InstanceBody<'a> {
    /// The name of the instance, unique in its service.
    instance: &'a str,
    /// The value that the instance publishes.
    #[schema(value_type = Value)]
    value: ValueBody<'a>,
    /// The format of the value: `document`, `text` or `binary`.
    format: &'static str,
    /// The lease of the instance.
    lease: u64,
    /// The fencing token, greater than that of every earlier instance of this name.
    token: u64,
}

impl<'a> InstanceBody<'a> {
    fn new(instance: &'a Instance) -> Self {
        Self {
            instance: &instance.instance,
            value: ValueBody::new(&instance.value),
            format: instance.value.format().name(),
            lease: instance.lease.get(),
            token: instance.token.get(),
        }
    }
}

/// A registration.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RegisteredBody {
    /// The service.
    service: String,
    /// The instance.
    instance: String,
    /// The fencing token, greater than that of every earlier instance of this name. It grows each time that the instance is
    /// listed again. While the instance is not listed, this token only deregisters it.
    token: u64,
    /// The lease of the instance. Renew it to keep the registration, and name it to deregister.
    lease: u64,
    /// The TTL of the lease in milliseconds, counted from each renewal.
    ttl_ms: u64,
    /// When the lease expires if it is not renewed, in milliseconds since 1970 by the cluster's clock.
    expires_at: u64,
    /// `serving`, `failing` or `drained`, if the instance has a state key.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'static str>,
}

/// Registers an instance.
///
/// It replaces an instance of the same name in one revision, for example after a restart of its process. With `state`, it does
/// so only when it is listed.
#[utoipa::path(
    put, path = "/api/v1/services/{service}/instances/{instance}", tag = "services",
    params(
        ("service" = String, Path, description = "The service, percent-encoded"),
        ("instance" = String, Path, description = "The instance, percent-encoded")),
    request_body = RegisterBody,
    responses(
        (status = 200, description = "The instance is registered", body = crate::respond::answer::Ok<RegisteredBody>),
        WriteRefusals))]
pub(crate) async fn register(
    app: App,
    PathName(service): PathName,
    PathInstance(instance): PathInstance,
    _: NoQuery,
    _: NoConditions,
    _: IdempotencyHeader,
    Json(body): Json<RegisterBody>,
) -> ApiResult {
    let value = value_of(&body.value, body.format)?;
    let mut registry = app.concord.registry();
    let lease = body.lease.map(hold::lease_id).transpose()?;
    match (body.ttl, lease) {
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid_request(
                "ttl cannot be combined with lease: the lease has a ttl already",
            ));
        }
        (Some(ttl), None) => registry = registry.ttl(body::ttl(&ttl)?),
        (None, _) => {}
    }
    let instance_of_client = match health_of(body.state, body.cause)? {
        Some(health) => {
            let request = HostedRegistration {
                value,
                lease,
                health,
                replaces: body.replace != Some(false),
            };
            Box::pin(registry.register_with_state(&service, &instance, request)).await?
        }
        None if body.replace.is_some() => return Err(refuse_field("replace", "needs the field `state`")),
        None => registry
            .register_for_client(&service, &instance, value, lease)
            .await?
            .into(),
    };
    registered(&app, service, instance, &instance_of_client)
}

fn registered(app: &App, service: String, instance: String, held: &HostedInstance) -> ApiResult {
    let answer = RegisteredBody {
        service,
        instance,
        token: held.token.get(),
        lease: held.lease.id.get(),
        ttl_ms: u64::try_from(held.lease.ttl.as_millis()).unwrap_or(u64::MAX),
        expires_at: held.lease.expires_at.get(),
        state: held.state.map(InstanceState::name),
    };
    ok(answer, app.concord.revision().max(held.token))
}

/// Renews the lease of an instance. Use it as the heartbeat.
///
/// If the instance has a state key, the node also applies its drain mark: it unlists the instance, or lists it again.
#[utoipa::path(
    post, path = "/api/v1/services/{service}/instances/{instance}/keep_alive", tag = "services",
    params(
        ("service" = String, Path, description = "The service, percent-encoded"),
        ("instance" = String, Path, description = "The instance, percent-encoded")),
    request_body = LeaseOfBody,
    responses(
        (status = 200, description = "The lease was renewed", body = crate::respond::answer::Ok<RegisteredBody>),
        WriteRefusals))]
pub(crate) async fn keep_alive(
    app: App,
    PathName(service): PathName,
    PathInstance(instance): PathInstance,
    _: NoQuery,
    _: NoConditions,
    _: IdempotencyHeader,
    Json(body): Json<LeaseOfBody>,
) -> ApiResult {
    let lease = hold::lease_id(body.lease)?;
    let registry = app.concord.registry();
    let renewed = registry.renew_for_client(&service, &instance, lease).await?;
    registered(&app, service, instance, &renewed)
}

/// A change of an instance with a state key.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct UpdateInstanceBody {
    /// The lease of the instance.
    lease: u64,
    /// Whether the instance can serve now. By default, that does not change.
    #[serde(default)]
    state: Option<HealthBody>,
    /// Why the instance fails. It is cut to 1,024 bytes. If the instance fails already, its first cause stays.
    #[serde(default)]
    cause: Option<String>,
    /// The new value. A string is text, any other JSON value is a document. By default, the value does not change.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<Value>)]
    value: Option<Box<RawValue>>,
    /// The format of the value, if it differs from the rule for `value`.
    #[serde(default)]
    format: Option<Format>,
}

/// Changes the state or the value of an instance with a state key, and renews it.
///
/// Only a change writes. It never restores an instance that has expired, or was removed or replaced.
#[utoipa::path(
    post, path = "/api/v1/services/{service}/instances/{instance}/update", tag = "services",
    params(
        ("service" = String, Path, description = "The service, percent-encoded"),
        ("instance" = String, Path, description = "The instance, percent-encoded")),
    request_body = UpdateInstanceBody,
    responses(
        (status = 200, description = "The instance has this state and value",
            body = crate::respond::answer::Ok<RegisteredBody>),
        WriteRefusals))]
pub(crate) async fn update_instance(
    app: App,
    PathName(service): PathName,
    PathInstance(instance): PathInstance,
    _: NoQuery,
    _: NoConditions,
    _: IdempotencyHeader,
    Json(body): Json<UpdateInstanceBody>,
) -> ApiResult {
    let lease = hold::lease_id(body.lease)?;
    let health = health_of(body.state, body.cause)?;
    let value = match &body.value {
        Some(value) => Some(value_of(value, body.format)?),
        None if body.format.is_some() => return Err(refuse_field("format", "needs the field `value`")),
        None => None,
    };
    let registry = app.concord.registry();
    let updated = registry
        .update_for_client(&service, &instance, lease, health, value)
        .await?;
    registered(&app, service, instance, &updated)
}

/// Deregisters an instance. A lease that the registration has created ends with its last key.
///
/// For an instance with a state key, `token` is required. Any token of this registration will do.
#[utoipa::path(
    delete, path = "/api/v1/services/{service}/instances/{instance}", tag = "services",
    params(
        ("service" = String, Path, description = "The service, percent-encoded"),
        ("instance" = String, Path, description = "The instance, percent-encoded"),
        LeaseOfParams, IdempotencyParams),
    responses(
        (status = 200, description = "The instance is no longer registered",
            body = crate::respond::answer::Ok<hold::ReleasedBody>),
        WriteRefusals))]
pub(crate) async fn deregister(
    app: App,
    PathName(service): PathName,
    PathInstance(instance): PathInstance,
    Query(params, ..): Query<LeaseOfParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
) -> ApiResult {
    let lease = hold::lease_id(params.lease)?;
    let token = params.token.map(Revision::new);
    let registry = app.concord.registry();
    let released = registry.deregister_for_client(&service, &instance, lease, token, idempotency.bytes());
    hold::released(released.await?)
}

/// The instances of a service.
#[derive(Debug, Serialize, ToSchema)]
pub struct InstancesBody<'a> {
    /// In the order of their names.
    instances: Vec<InstanceBody<'a>>,
}

impl<'a> InstancesBody<'a> {
    /// Converts the instances of the handle.
    pub fn new(instances: &'a [Instance]) -> Self {
        Self {
            instances: instances.iter().map(InstanceBody::new).collect(),
        }
    }
}

/// What a list of instances shows.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct InstancesParams {
    /// Also list the failing and drained instances, and give each its state. This needs `read` at `@service:NAME#*`.
    states: bool,
}

/// Lists the instances of a service that serve, or with `states` all of them.
#[utoipa::path(
    get, path = "/api/v1/services/{service}", tag = "services",
    params(("service" = String, Path, description = "The service, percent-encoded"), InstancesParams, ReadParams),
    responses(
        (status = 200, description = "The instances. The list is empty if there are none",
            body = crate::respond::answer::Ok<AnyInstancesBody>),
        ReadRefusals))]
pub(crate) async fn instances(
    app: App,
    PathName(service): PathName,
    Query(params, common, _): Query<InstancesParams, ReadParams>,
) -> ApiResult {
    let registry = app.concord.registry().plan(app.plan(&common)?);
    if params.states {
        // Boxed, so that the future of a lookup stays small.
        return Box::pin(all_instances(&registry, service)).await;
    }
    let (instances, revision) = registry.instances_with_revision(service).await?;
    let sizes = instances
        .iter()
        .map(|one| one.instance.len() + one.value.bytes().len());
    ok_list(InstancesBody::new(&instances), revision, sizes)
}

async fn all_instances(registry: &Registry, service: String) -> ApiResult {
    let (instances, revision) = counted_once(registry.states_with_revision(service)).await?;
    let sizes = instances.iter().map(|one| {
        let value_bytes = one.value.as_ref().map_or(0, |value| value.bytes().len());
        one.instance.len() + value_bytes
    });
    ok_list(StatesBody::new(&instances), revision, sizes)
}

/// Streams the instances of a service.
///
/// Each `instances` event contains all instances. A burst of changes gives about ten events a second, and always the last
/// list. `progress` events are a sign of life. If the node loses its cluster, an `error` event ends the stream, unless
/// `consistency` is `eventual`.
#[utoipa::path(
    get, path = "/api/v1/services/{service}/observe", tag = "services",
    params(("service" = String, Path, description = "The service, percent-encoded"), ReadParams),
    responses(
        (status = 200, description = "A stream of events, until the client disconnects",
            body = InstancesBody, content_type = "text/event-stream"),
        ReadRefusals))]
pub(crate) async fn observe(
    app: App,
    PathName(service): PathName,
    Query(Nothing {}, common, _): Query<Nothing, ReadParams>,
) -> ApiResult {
    let plan = app.plan(&common)?;
    let event = |instances: &[Instance]| {
        let json = serde_json::to_vec(&InstancesBody::new(instances)).unwrap_or_default();
        sse::event("instances", None, &json)
    };
    let lists = app.concord.registry().plan(plan).watch_encoded(service, event)?;
    Ok(hold::states::streamed(
        app.concord,
        plan.consistency,
        lists.boxed(),
    ))
}

/// The filter for services.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct ServicesParams {
    /// Only services whose names have this prefix. `ID#` selects the services of a tenant.
    prefix: String,
    /// Also list the services of all tenants that the caller may read.
    all: bool,
    /// Also count the instances of each state, and list the services of which no instance serves.
    states: bool,
}

/// Lists the services that have instances. The token of a tenant also gets the services of that tenant.
#[utoipa::path(
    get, path = "/api/v1/services", tag = "services",
    params(ServicesParams, ReadParams),
    responses(
        (status = 200, description = "The services", body = crate::respond::answer::Ok<ServicesBody>),
        ReadRefusals))]
pub(crate) async fn services(
    app: App,
    Query(params, common, _): Query<ServicesParams, ReadParams>,
) -> ApiResult {
    let before = app.concord.revision();
    let registry = app.concord.registry().plan(app.plan(&common)?);
    if params.states {
        let found = registry.summaries_of_tenants(&params.prefix, params.all);
        return ok(ServicesBody::new(&counted_once(Box::pin(found)).await?), before);
    }
    let found = registry.services_of_tenants(&params.prefix, params.all).await?;
    ok(ServicesBody::without_states(found), before)
}
