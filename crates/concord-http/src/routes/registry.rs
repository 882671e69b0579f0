//! Requests for the service registry.

use concord_api::{DurationBody, Format, ValueBody};
use concord_core::ids::LeaseId;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::App;
use crate::extract::body::{self, Json};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::ok;
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::value::value_of;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::hold::{self, LeaseOfBody, LeaseOfParams, PathInstance, PathName};
use concord_kv::recipes::Instance;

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
    /// The fencing token, greater than that of every earlier instance of this name.
    token: u64,
    /// The lease of the instance. Renew it to keep the registration, and name it to deregister.
    lease: u64,
    /// The TTL of the lease in milliseconds, counted from each renewal.
    ttl_ms: u64,
    /// When the lease expires if it is not renewed, in milliseconds since 1970 by the cluster's clock.
    expires_at: u64,
}

/// Registers an instance.
///
/// It replaces an instance of the same name, for example after a restart of its process.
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
    let (lease, token) = registry.register_by(&service, &instance, value, lease).await?;
    let answer = registered(&app, service, instance, lease, token).await;
    answer.map_err(|error| hold::after_write(error.into_error()).into())
}

async fn registered(
    app: &App,
    service: String,
    instance: String,
    lease: LeaseId,
    token: concord_core::ids::Revision,
) -> ApiResult {
    let info = app.concord.lease_info(lease).await?;
    let answer = RegisteredBody {
        service,
        instance,
        token: token.get(),
        lease: lease.get(),
        ttl_ms: u64::try_from(info.lease.ttl.as_millis()).unwrap_or(u64::MAX),
        expires_at: info.lease.expires_at.get(),
    };
    ok(answer, info.revision.max(token))
}

/// Renews the lease of an instance. Use it as the heartbeat.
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
    let key = app.concord.registry().key(&service, &instance)?;
    let found = app.concord.get(&key).await?;
    // An instance that another one has replaced must learn that it is no longer registered.
    let entry = found.as_ref().filter(|entry| entry.lease() == Some(lease));
    let token = entry.map(|entry| entry.create_revision());
    let Some(token) = token else {
        return Err(hold::keeps_nothing(&app, &instance, lease).into());
    };
    app.concord.lease_keep_alive(lease).await?;
    registered(&app, service, instance, lease, token).await
}

/// Deregisters an instance. Its lease is revoked if no other key is attached to it.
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
    let key = app.concord.registry().key(&service, &instance)?;
    hold::release(&app, &instance, &key.to_string(), params.lease, idempotency).await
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

/// Lists the registered instances of a service.
#[utoipa::path(
    get, path = "/api/v1/services/{service}", tag = "services",
    params(("service" = String, Path, description = "The service, percent-encoded")),
    responses(
        (status = 200, description = "The instances. The list is empty if there are none",
            body = crate::respond::answer::Ok<InstancesBody>),
        ReadRefusals))]
pub(crate) async fn instances(app: App, PathName(service): PathName, _: NoQuery) -> ApiResult {
    // The response shows this revision or a later one, so a watch that starts after it misses nothing.
    let before = app.concord.revision();
    let instances = app.concord.registry().instances(service).await?;
    ok(InstancesBody::new(&instances), before)
}

/// Streams the instances of a service.
///
/// Each `instances` event contains all instances. `progress` events are a sign of life.
#[utoipa::path(
    get, path = "/api/v1/services/{service}/observe", tag = "services",
    params(("service" = String, Path, description = "The service, percent-encoded")),
    responses(
        (status = 200, description = "A stream of events, until the client disconnects",
            body = InstancesBody, content_type = "text/event-stream"),
        ReadRefusals))]
pub(crate) async fn observe(app: App, PathName(service): PathName, _: NoQuery) -> ApiResult {
    let states = app.concord.registry().observe(service)?;
    let show =
        |instances: &Vec<Instance>| serde_json::to_vec(&InstancesBody::new(instances)).unwrap_or_default();
    Ok(hold::stream_of("instances", states, app.concord.revision(), show))
}

/// A service and the number of its instances.
#[derive(Debug, Serialize, ToSchema)]
struct ServiceBody {
    /// The name of the service.
    service: String,
    /// The number of instances.
    instances: usize,
}

/// The services.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ServicesBody {
    /// In the order of their names.
    services: Vec<ServiceBody>,
}

/// The filter for services.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct ServicesParams {
    /// Only services whose names have this prefix. `ID#` selects the services of a tenant.
    prefix: String,
}

/// Lists the services that have instances.
#[utoipa::path(
    get, path = "/api/v1/services", tag = "services",
    params(ServicesParams),
    responses(
        (status = 200, description = "The services", body = crate::respond::answer::Ok<ServicesBody>),
        ReadRefusals))]
pub(crate) async fn services(app: App, Query(params, ..): Query<ServicesParams>) -> ApiResult {
    let before = app.concord.revision();
    let found = app.concord.registry().services_named(&params.prefix).await?;
    let services = found
        .into_iter()
        .map(|(service, instances)| ServiceBody { service, instances })
        .collect();
    ok(ServicesBody { services }, before)
}
