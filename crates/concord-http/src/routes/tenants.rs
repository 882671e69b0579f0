//! Requests for tenants, their quotas and their usage.

pub(crate) mod export;
mod limit;

use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::App;
use crate::extract::body::Json;
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::IdempotencyParams;
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::{ok, unversioned};
use crate::respond::error::{ApiError, ApiResult};
use crate::respond::schema::LimitBody;
use crate::routes::access::{AfterParams, ChangedBody, Once, next_of};
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::hold::PathName;
use concord_kv::tenants::{Limit, Quota, Tenant, TenantId, TenantUsage};

pub(crate) use self::export::__path_export;
pub(crate) use self::export::export;

/// A tenant to create.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CreateTenantBody {
    /// The id: 1 to 121 of the characters `A-Z a-z 0-9 _ - . @`, starting with a letter or digit. The keys of the
    /// tenant begin with this id and a `:`.
    id: String,
    /// The display name: any text of up to 128 bytes without control characters. Default: the id.
    #[serde(default)]
    name: Option<String>,
    /// Give the tenant the keys that already begin with its id and a `:`. Without this, such keys prevent its creation.
    #[serde(default)]
    adopt_keys: bool,
    /// The maximum number of keys: a whole number or "unlimited". Default: 10,000.
    #[serde(default, deserialize_with = "limit::given")]
    #[schema(value_type = Option<LimitBody>)]
    max_keys: Option<Limit>,
    /// The maximum size of keys and stored values in bytes: a whole number or "unlimited". Default: 100,000,000.
    #[serde(default, deserialize_with = "limit::given")]
    #[schema(value_type = Option<LimitBody>)]
    max_storage_bytes: Option<Limit>,
    /// The maximum number of requests per second, for all tokens of the tenant together: a whole number or
    /// "unlimited". Default: 1,000.
    #[serde(default, deserialize_with = "limit::given")]
    #[schema(value_type = Option<LimitBody>)]
    max_ops_per_sec: Option<Limit>,
    /// The maximum number of leases: a whole number or "unlimited". Until it is set, it is `max_keys`, but at least
    /// 1,000 and at most 500,000.
    #[serde(default, deserialize_with = "limit::given")]
    #[schema(value_type = Option<LimitBody>)]
    max_leases: Option<Limit>,
    /// The maximum number of open watches on each node: a whole number or "unlimited". Until it is set, the tenant can
    /// open a watch while it has fewer than are free on the node.
    #[serde(default, deserialize_with = "limit::given")]
    #[schema(value_type = Option<LimitBody>)]
    max_watches_per_node: Option<Limit>,
}

/// The quotas to change. Missing ones stay as they are.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct UpdateTenantBody {
    /// The maximum number of keys: a whole number or "unlimited".
    #[serde(default, deserialize_with = "limit::given")]
    #[schema(value_type = Option<LimitBody>)]
    max_keys: Option<Limit>,
    /// The maximum size of keys and stored values in bytes: a whole number or "unlimited".
    #[serde(default, deserialize_with = "limit::given")]
    #[schema(value_type = Option<LimitBody>)]
    max_storage_bytes: Option<Limit>,
    /// The maximum number of requests per second, for all tokens of the tenant together: a whole number or
    /// "unlimited".
    #[serde(default, deserialize_with = "limit::given")]
    #[schema(value_type = Option<LimitBody>)]
    max_ops_per_sec: Option<Limit>,
    /// The maximum number of leases: a whole number or "unlimited". Until it is set, it is `max_keys`, but at least
    /// 1,000 and at most 500,000.
    #[serde(default, deserialize_with = "limit::given")]
    #[schema(value_type = Option<LimitBody>)]
    max_leases: Option<Limit>,
    /// The maximum number of open watches on each node: a whole number or "unlimited". Until it is set, the tenant can
    /// open a watch while it has fewer than are free on the node.
    #[serde(default, deserialize_with = "limit::given")]
    #[schema(value_type = Option<LimitBody>)]
    max_watches_per_node: Option<Limit>,
}

/// The quotas of a tenant.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct QuotaBody {
    /// The maximum number of keys, or "unlimited".
    #[serde(serialize_with = "limit::shown")]
    #[schema(value_type = LimitBody)]
    max_keys: Limit,
    /// The maximum size of keys and stored values in bytes, or "unlimited".
    #[serde(serialize_with = "limit::shown")]
    #[schema(value_type = LimitBody)]
    max_storage_bytes: Limit,
    /// The maximum number of requests per second, or "unlimited".
    #[serde(serialize_with = "limit::shown")]
    #[schema(value_type = LimitBody)]
    max_ops_per_sec: Limit,
    /// The maximum number of leases, or "unlimited". The answer to the creation of a tenant omits the default.
    #[serde(
        serialize_with = "limit::shown_if_known",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<LimitBody>)]
    max_leases: Option<Limit>,
    /// The maximum number of open watches on each node, or "unlimited". The answer to the creation of a tenant omits
    /// the default.
    #[serde(
        serialize_with = "limit::shown_if_known",
        skip_serializing_if = "Option::is_none"
    )]
    #[schema(value_type = Option<LimitBody>)]
    max_watches_per_node: Option<Limit>,
}

/// The usage of a tenant.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct UsageBody {
    /// The number of keys.
    keys: u64,
    /// The size of the keys and the stored values in bytes.
    storage_bytes: u64,
    /// The number of writes that the rate limit allows at the moment. Null: no limit.
    operations_left: Option<u64>,
    /// Whether keys of an earlier tenant with this id are still being deleted. Until then the tenant accepts no
    /// writes.
    emptying: bool,
    /// The number of leases.
    leases: u64,
    /// The number of open watches on the node that answers.
    watches: u64,
}

/// The usage and the quotas of a tenant.
#[derive(Debug, Serialize, ToSchema)]
pub struct UsageAnswer {
    /// The id of the tenant.
    id: String,
    /// The quotas of the tenant.
    quota: QuotaBody,
    /// The usage of the tenant.
    usage: UsageBody,
}

/// A tenant.
#[derive(Debug, Serialize, ToSchema)]
pub struct TenantBody {
    /// The id of the tenant.
    id: String,
    /// The display name of the tenant.
    name: String,
    /// The pattern of the tenant's keys.
    namespace: String,
    /// The role of the tenant. Tokens with this role belong to the tenant.
    role: String,
    /// The quotas of the tenant.
    quota: QuotaBody,
    /// The usage of the tenant.
    usage: UsageBody,
    /// When the tenant was created, in milliseconds since 1970 by the cluster's clock.
    created_at: u64,
    /// When the tenant or its quotas were last changed.
    updated_at: u64,
}

/// A page of tenants.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TenantsBody {
    /// The tenants, in the order of their ids.
    tenants: Vec<TenantBody>,
    /// The `after` of the next page. Null on the last page.
    next: Option<String>,
}

/// The result of creating a tenant.
#[derive(Debug, Serialize, ToSchema)]
pub struct CreatedTenantBody {
    /// The id of the tenant.
    id: String,
    /// The display name of the tenant.
    name: String,
    /// The pattern of the tenant's keys.
    namespace: String,
    /// The role to grant to the tenant's tokens.
    role: String,
    /// The quotas of the tenant.
    quota: QuotaBody,
}

/// The parameters for deleting a tenant.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct DeleteTenantParams {
    /// Whether the keys of the tenant are deleted too. Default: false.
    delete_keys: bool,
}

impl QuotaBody {
    fn new(tenant: &Tenant) -> Self {
        Self::of(
            tenant.quota,
            Some(tenant.max_leases),
            Some(tenant.max_watches_per_node),
        )
    }

    fn of(quota: Quota, max_leases: Option<Limit>, max_watches_per_node: Option<Limit>) -> Self {
        Self {
            max_keys: quota.max_keys,
            max_storage_bytes: quota.max_storage_bytes,
            max_ops_per_sec: quota.max_ops_per_sec,
            max_leases,
            max_watches_per_node,
        }
    }
}

impl UsageBody {
    fn new(usage: TenantUsage) -> Self {
        Self {
            keys: usage.keys,
            storage_bytes: usage.storage_bytes,
            operations_left: usage.operations_left,
            emptying: usage.is_emptying,
            leases: usage.leases,
            watches: usage.watches,
        }
    }
}

impl TenantBody {
    /// Converts a tenant of the handle.
    pub fn new(tenant: &Tenant) -> Self {
        Self {
            id: tenant.id.to_string(),
            name: tenant.name.to_string(),
            namespace: tenant.namespace(),
            role: tenant.role().to_string(),
            quota: QuotaBody::new(tenant),
            usage: UsageBody::new(tenant.usage),
            created_at: tenant.created_at.get(),
            updated_at: tenant.updated_at.get(),
        }
    }
}

impl UsageAnswer {
    /// Converts a tenant of the handle.
    pub fn new(tenant: &Tenant) -> Self {
        Self {
            id: tenant.id.to_string(),
            quota: QuotaBody::new(tenant),
            usage: UsageBody::new(tenant.usage),
        }
    }
}

impl CreatedTenantBody {
    /// Describes a tenant by the request that has created it.
    pub fn new(
        id: &TenantId,
        name: Option<String>,
        quota: Quota,
        leases: Option<Limit>,
        watches: Option<Limit>,
    ) -> Self {
        Self {
            name: name.unwrap_or_else(|| id.to_string()),
            namespace: format!("{id}:*"),
            role: id.role().to_string(),
            id: id.to_string(),
            quota: QuotaBody::of(quota, leases, watches),
        }
    }
}

/// Creates a tenant with its namespace, its role and its quotas, in one command.
///
/// A token belongs to the tenant if it has this role.
#[utoipa::path(
    post, path = "/api/v1/tenants", tag = "tenants",
    params(IdempotencyParams),
    request_body = CreateTenantBody,
    responses(
        (status = 200, description = "The tenant was created", body = crate::respond::answer::Ok<CreatedTenantBody>),
        WriteRefusals))]
pub(crate) async fn create(
    app: App,
    _: NoQuery,
    _: NoConditions,
    once: Once,
    Json(body): Json<CreateTenantBody>,
) -> ApiResult {
    let concord = once.handle(&app, &body)?;
    let quota = Quota {
        max_keys: body.max_keys.unwrap_or(Quota::INITIAL.max_keys),
        max_storage_bytes: body.max_storage_bytes.unwrap_or(Quota::INITIAL.max_storage_bytes),
        max_ops_per_sec: body.max_ops_per_sec.unwrap_or(Quota::INITIAL.max_ops_per_sec),
    };
    let id = TenantId::new(body.id).map_err(|invalid| in_field("id", &invalid))?;
    let mut create = concord.tenants().create(id.as_str()).quota(quota);
    if let Some(name) = &body.name {
        let name =
            concord_kv::tenants::Name::for_display(name).map_err(|invalid| in_field("name", &invalid))?;
        create = create.name(name.as_str());
    }
    if let Some(limit) = body.max_leases {
        create = create.max_leases(limit);
    }
    if let Some(limit) = body.max_watches_per_node {
        create = create.max_watches_per_node(limit);
    }
    if body.adopt_keys {
        create = create.adopt_keys();
    }
    let revision = create.await?;
    let made = CreatedTenantBody::new(&id, body.name, quota, body.max_leases, body.max_watches_per_node);
    ok(made, revision)
}

fn in_field(field: &str, invalid: &dyn std::fmt::Display) -> ApiError {
    ApiError::invalid_request(format!("field `{field}` is invalid: {invalid}"))
        .with("field", field.to_owned())
}

/// Lists tenants with their quotas and their usage.
#[utoipa::path(
    get, path = "/api/v1/tenants", tag = "tenants",
    params(AfterParams),
    responses(
        (status = 200, description = "Up to 1,000 tenants", body = crate::respond::answer::Ok<TenantsBody>),
        ReadRefusals))]
pub(crate) async fn list(app: App, Query(params, ..): Query<AfterParams>) -> ApiResult {
    let tenants = app.concord.tenants().page(params.after.as_deref()).await?;
    let body = TenantsBody {
        next: next_of(&tenants, |tenant| tenant.id.to_string()),
        tenants: tenants.iter().map(TenantBody::new).collect(),
    };
    unversioned(body)
}

/// Returns a tenant with its quotas and its usage.
#[utoipa::path(
    get, path = "/api/v1/tenants/{id}", tag = "tenants",
    params(("id" = String, Path, description = "The id of the tenant")),
    responses(
        (status = 200, description = "The tenant", body = crate::respond::answer::Ok<TenantBody>),
        ReadRefusals))]
pub(crate) async fn show(app: App, PathName(id): PathName, _: NoQuery) -> ApiResult {
    let tenant = app.concord.tenants().get(&id).await?;
    unversioned(TenantBody::new(&tenant))
}

/// Changes quotas of a tenant. The usage is not reset.
#[utoipa::path(
    patch, path = "/api/v1/tenants/{id}", tag = "tenants",
    params(IdempotencyParams, ("id" = String, Path, description = "The id of the tenant")),
    request_body = UpdateTenantBody,
    responses(
        (status = 200, description = "The quotas were changed", body = crate::respond::answer::Ok<ChangedBody>),
        WriteRefusals))]
pub(crate) async fn update(
    app: App,
    PathName(id): PathName,
    _: NoQuery,
    _: NoConditions,
    once: Once,
    Json(body): Json<UpdateTenantBody>,
) -> ApiResult {
    let concord = once.handle(&app, &body)?;
    let mut update = concord.tenants().update(id);
    if let Some(limit) = body.max_keys {
        update = update.max_keys(limit);
    }
    if let Some(limit) = body.max_storage_bytes {
        update = update.max_storage_bytes(limit);
    }
    if let Some(limit) = body.max_ops_per_sec {
        update = update.max_ops_per_sec(limit);
    }
    if let Some(limit) = body.max_leases {
        update = update.max_leases(limit);
    }
    if let Some(limit) = body.max_watches_per_node {
        update = update.max_watches_per_node(limit);
    }
    let revision = update.await?;
    ok(ChangedBody::new(), revision)
}

/// Deletes a tenant with its role and its quotas.
///
/// Its keys stay unless `delete_keys` is set. Its tokens stay too, without the role.
#[utoipa::path(
    delete, path = "/api/v1/tenants/{id}", tag = "tenants",
    params(IdempotencyParams, ("id" = String, Path, description = "The id of the tenant"), DeleteTenantParams),
    responses(
        (status = 200, description = "The tenant was deleted", body = crate::respond::answer::Ok<ChangedBody>),
        WriteRefusals))]
pub(crate) async fn remove(
    app: App,
    PathName(id): PathName,
    Query(params, ..): Query<DeleteTenantParams>,
    _: NoConditions,
    once: Once,
) -> ApiResult {
    let concord = once.handle(&app, &())?;
    let delete = concord.tenants().delete(id);
    let delete = if params.delete_keys {
        delete.with_keys()
    } else {
        delete
    };
    let revision = delete.await?;
    ok(ChangedBody::new(), revision)
}

/// Returns the usage and the quotas of a tenant.
///
/// Callers that can read all keys of the tenant may also call this, such as the tenant itself.
#[utoipa::path(
    get, path = "/api/v1/tenants/{id}/usage", tag = "tenants",
    params(("id" = String, Path, description = "The id of the tenant")),
    responses(
        (status = 200, description = "The usage and the quotas", body = crate::respond::answer::Ok<UsageAnswer>),
        ReadRefusals))]
pub(crate) async fn usage(app: App, PathName(id): PathName, _: NoQuery) -> ApiResult {
    let tenant = app.concord.tenants().report(&id).await?;
    let answer = UsageAnswer::new(&tenant);
    unversioned(answer)
}
