//! Requests for the service registry.

pub(crate) mod prometheus;

use concord_remote::api::{DurationBody, Format, ValueBody};
use futures::StreamExt as _;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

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
use concord_kv::interface::recipes::Held;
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
/// It replaces an instance of the same name in one revision, for example after a restart of its process.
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
    let held = registry
        .register_for_client(&service, &instance, value, lease)
        .await?;
    registered(&app, service, instance, &held)
}

fn registered(app: &App, service: String, instance: String, held: &Held) -> ApiResult {
    let answer = RegisteredBody {
        service,
        instance,
        token: held.token.get(),
        lease: held.lease.id.get(),
        ttl_ms: u64::try_from(held.lease.ttl.as_millis()).unwrap_or(u64::MAX),
        expires_at: held.lease.expires_at.get(),
    };
    ok(answer, app.concord.revision().max(held.token))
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
    let key = app.concord.registry().client_key(&service, &instance, lease)?;
    registered(&app, service, instance, &key.renew().await?)
}

/// Deregisters an instance. A lease that the registration has created ends with its last key.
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
    let key = app.concord.registry().client_key(&service, &instance, lease)?;
    hold::release(key, params.token, idempotency).await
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
    params(("service" = String, Path, description = "The service, percent-encoded"), ReadParams),
    responses(
        (status = 200, description = "The instances. The list is empty if there are none",
            body = crate::respond::answer::Ok<InstancesBody>),
        ReadRefusals))]
pub(crate) async fn instances(
    app: App,
    PathName(service): PathName,
    Query(Nothing {}, common, _): Query<Nothing, ReadParams>,
) -> ApiResult {
    let registry = app.concord.registry().plan(app.plan(&common)?);
    let (instances, revision) = registry.instances_with_revision(service).await?;
    let sizes = instances
        .iter()
        .map(|one| one.instance.len() + one.value.bytes().len());
    ok_list(InstancesBody::new(&instances), revision, sizes)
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
    /// In the order of their names, and those of tenants last.
    services: Vec<ServiceBody>,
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
    let found = registry.services_of_tenants(&params.prefix, params.all).await?;
    let services = found
        .into_iter()
        .map(|(service, instances)| ServiceBody { service, instances })
        .collect();
    ok(ServicesBody { services }, before)
}
