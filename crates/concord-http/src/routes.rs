//! All routes, each with its documentation.

pub(crate) mod access;
pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod browse;
pub(crate) mod bulk;
pub(crate) mod calls;
pub(crate) mod changes;
pub(crate) mod cluster;
pub(crate) mod console;
pub(crate) mod docs;
pub(crate) mod election;
pub(crate) mod handlers;
pub(crate) mod health;
pub(crate) mod hold;
pub(crate) mod index;
pub(crate) mod kv;
pub(crate) mod lease;
mod limiter;
pub(crate) mod lock;
pub(crate) mod login;
pub(crate) mod metrics;
mod position;
pub(crate) mod queries;
pub(crate) mod queues;
mod recovery;
pub(crate) mod registry;
pub(crate) mod restore;
pub(crate) mod scan;
pub(crate) mod settings;
pub(crate) mod tenants;
pub(crate) mod ttl;
pub(crate) mod txn;
pub(crate) mod undo;
mod voters;
pub(crate) mod watch;
pub(crate) mod welcome;

use self::watch::subscriptions;
use axum::Router;
use axum::http::{Method, StatusCode, Uri};
use axum::routing::{get, put};
use utoipa::OpenApi as _;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::extract::app::Shared;
use crate::respond::error::ApiError;
use concord_kv::ErrorKind;
use concord_kv::config::HttpConfig;

/// The path prefix of requests for one key.
pub(crate) const KEYS: &str = "/api/v1/kv/";

/// Returns the routes and the OpenAPI document, both from the same handlers.
pub(crate) fn documented() -> (Router<Shared>, OpenApi) {
    let (router, mut document) = OpenApiRouter::with_openapi(docs::Skeleton::openapi())
        .routes(routes!(health::health))
        .routes(routes!(health::ready))
        .routes(routes!(health::api_health))
        .routes(routes!(health::api_ready))
        .routes(routes!(metrics::metrics))
        .routes(routes!(kv::put, kv::get, kv::delete))
        .routes(routes!(bulk::put_many))
        .routes(routes!(bulk::get_many))
        .routes(routes!(bulk::delete_many))
        .routes(routes!(bulk::touch_many))
        .routes(routes!(ttl::touch))
        .routes(routes!(ttl::increment))
        .routes(routes!(ttl::ttl))
        .routes(routes!(ttl::history))
        .routes(routes!(scan::scan))
        .routes(routes!(txn::txn))
        .routes(routes!(calls::calls))
        .routes(routes!(queries::query))
        .routes(routes!(browse::browse))
        .routes(routes!(index::create, index::list))
        .routes(routes!(index::show, index::drop_index))
        .routes(routes!(index::reindex))
        .routes(routes!(index::lookup))
        .routes(routes!(lease::grant, lease::list))
        .routes(routes!(lease::info, lease::revoke))
        .routes(routes!(lease::keep_alive))
        .routes(routes!(position::write_position))
        .merge(locks_and_limiters())
        .routes(routes!(election::list))
        .routes(routes!(
            election::campaign,
            election::proclaim,
            election::show,
            election::resign
        ))
        .routes(routes!(election::keep_alive))
        .routes(routes!(election::observe))
        .merge(services())
        .routes(routes!(watch::watch))
        .routes(routes!(watch::watches))
        .routes(routes!(subscriptions::create, subscriptions::list))
        .routes(routes!(subscriptions::info, subscriptions::delete))
        .routes(routes!(subscriptions::ack))
        .routes(routes!(subscriptions::reset))
        .routes(routes!(subscriptions::consume))
        .routes(routes!(cluster::status))
        .routes(routes!(health::cluster_health))
        .routes(routes!(cluster::members, cluster::add))
        .routes(routes!(cluster::promote))
        .routes(routes!(cluster::remove))
        .routes(routes!(cluster::replace))
        .routes(routes!(cluster::transfer))
        .routes(routes!(cluster::leave))
        .routes(routes!(voters::get_voters, voters::set_voters))
        .merge(outages())
        .routes(routes!(cluster::snapshot))
        .routes(routes!(cluster::compact))
        .routes(routes!(
            settings::settings,
            settings::configure,
            settings::change_settings
        ))
        .routes(routes!(settings::limit, settings::set_limit))
        .merge(past().merge(jobs()))
        .merge(administration())
        .split_for_parts();
    docs::complete(&mut document);
    (router, document)
}

fn locks_and_limiters() -> OpenApiRouter<Shared> {
    OpenApiRouter::new()
        .routes(routes!(lock::list))
        .routes(routes!(lock::acquire, lock::show, lock::release))
        .routes(routes!(lock::keep_alive))
        .routes(routes!(limiter::acquire))
}

fn services() -> OpenApiRouter<Shared> {
    OpenApiRouter::new()
        .routes(routes!(registry::services))
        .routes(routes!(registry::instances))
        .routes(routes!(registry::observe))
        .routes(routes!(registry::register, registry::deregister))
        .routes(routes!(registry::keep_alive))
        .routes(routes!(registry::update_instance))
        .routes(routes!(registry::states::drain, registry::states::undrain))
        .routes(routes!(registry::prometheus::prometheus_targets))
}

/// Returns the routes for a cluster without a quorum, and for two clusters.
fn outages() -> OpenApiRouter<Shared> {
    OpenApiRouter::new()
        .routes(routes!(recovery::recover_cluster))
        .routes(routes!(recovery::choose_cluster))
}

/// Returns the routes for queues of jobs.
fn jobs() -> OpenApiRouter<Shared> {
    OpenApiRouter::new()
        .routes(routes!(queues::queues))
        .routes(routes!(queues::pause_queue))
        .routes(routes!(queues::resume_queue))
        .routes(routes!(
            queues::jobs::list_jobs,
            queues::enqueue::add_job,
            queues::jobs::clear_jobs
        ))
        .routes(routes!(queues::enqueue::add_jobs))
        .routes(routes!(queues::jobs::show_job, queues::jobs::cancel_job))
        .routes(routes!(queues::schedules::list_schedules))
        .routes(routes!(
            queues::schedules::ensure_schedule,
            queues::schedules::delete_schedule
        ))
        .routes(routes!(queues::workers::start_worker))
        .routes(routes!(queues::workers::stop_worker))
        .routes(routes!(queues::workers::claim_jobs))
        .routes(routes!(queues::workers::renew_worker))
        .routes(routes!(queues::workers::complete_job))
        .routes(routes!(queues::workers::fail_job))
        .routes(routes!(queues::workers::give_up_job))
        .routes(routes!(queues::workers::snooze))
        .routes(routes!(queues::workers::snooze_job))
        .routes(routes!(queues::dead_jobs))
        .routes(routes!(queues::retry_job))
        .routes(routes!(queues::delete_job))
}

/// Returns the routes that show and undo changes.
fn past() -> OpenApiRouter<Shared> {
    OpenApiRouter::new()
        .routes(routes!(recovery::archived))
        .routes(routes!(changes::revision_at))
        .routes(routes!(changes::changes))
        .routes(routes!(changes::deleted))
        .routes(routes!(undo::rollback))
        .routes(routes!(undo::revert))
}

/// Returns the administrative routes: audit log, backups, access and tenants.
fn administration() -> OpenApiRouter<Shared> {
    OpenApiRouter::new()
        .routes(routes!(audit::query))
        .routes(routes!(audit::export))
        .routes(routes!(audit::verify))
        .routes(routes!(audit::status))
        .routes(routes!(backup::create, backup::list))
        .routes(routes!(backup::now))
        .routes(routes!(backup::clean_up))
        .routes(routes!(restore::receive, restore::progress))
        .routes(routes!(restore::restore))
        .routes(routes!(backup::fetch, backup::remove))
        .routes(routes!(backup::verify))
        .routes(routes!(access::create_token, access::tokens))
        .routes(routes!(access::token, access::revoke_token))
        .routes(routes!(access::rotate_token))
        .routes(routes!(access::grant_role, access::take_role))
        .routes(routes!(access::explain))
        .routes(routes!(access::create_role, access::roles))
        .routes(routes!(access::role, access::update_role, access::delete_role))
        .routes(routes!(access::set_acl, access::list_acls, access::delete_acl))
        .routes(routes!(tenants::create, tenants::list))
        .routes(routes!(tenants::show, tenants::update, tenants::remove))
        .routes(routes!(tenants::usage))
        .routes(routes!(tenants::export))
        .routes(routes!(login::login_required, login::log_in))
        .routes(routes!(access::whoami))
        .routes(routes!(access::can_i))
}

/// Returns the complete router of the main listener.
pub(crate) fn build(common: Shared, config: &HttpConfig) -> Result<(Router, Tables), serde_json::Error> {
    let (router, document) = documented();
    let tables = Tables {
        methods: table(&document),
        without_body: without_body(&document),
    };
    // For the methods that the bulk routes do not use, `bulk` is a normal key.
    let mut router = router
        .route("/api/v1/kv/bulk", put(kv::put).get(kv::get).delete(kv::delete))
        .with_state(common)
        .merge(docs::routes(config.docs))
        .merge(welcome::routes(config)?);
    if config.console {
        router = router.merge(console::routes());
    }
    let router = router
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method);
    Ok((router, tables))
}

/// Facts about the routes, in the same order.
pub(crate) struct Tables {
    pub(crate) methods: Table,
    /// For each route: the writing methods that accept no body.
    pub(crate) without_body: Vec<Vec<&'static str>>,
}

fn without_body(document: &OpenApi) -> Vec<Vec<&'static str>> {
    let routes = document.paths.paths.values().map(|item| {
        let methods = [("PUT", &item.put), ("POST", &item.post), ("PATCH", &item.patch)];
        let without = methods.iter().filter(|(_, operation)| {
            let operation = operation.as_ref();
            operation.is_some_and(|operation| operation.request_body.is_none())
        });
        without.map(|(method, _)| *method).collect()
    });
    routes.collect()
}

/// The routes with their methods.
pub(crate) type Table = Vec<(String, Vec<&'static str>)>;

fn table(document: &OpenApi) -> Table {
    let routes = document.paths.paths.iter().map(|(route, item)| {
        let methods = [
            ("GET", item.get.is_some()),
            ("PUT", item.put.is_some()),
            ("POST", item.post.is_some()),
            ("DELETE", item.delete.is_some()),
            ("PATCH", item.patch.is_some()),
        ];
        let methods = methods.iter().filter(|(_, has)| *has).map(|(method, _)| *method);
        (route.clone(), methods.collect())
    });
    routes.collect()
}

/// Returns a router that serves only `/metrics` and the probes, also under the names that Kubernetes uses.
pub(crate) fn only_metrics(app: Shared) -> Router {
    Router::new()
        .route("/metrics", get(metrics::metrics))
        .route("/health", get(health::health))
        .route("/livez", get(health::health))
        .route("/ready", get(health::ready))
        .route("/readyz", get(health::ready))
        .with_state(app)
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method)
}

pub(crate) async fn no_such_path(uri: Uri) -> ApiError {
    // Paths of tokens can contain a secret.
    let path = concord_auth::without_secrets(uri.path());
    // The framework does not match an empty segment, so requests with an empty key end up here.
    let rest = path.strip_prefix(KEYS);
    if rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/')) {
        return ApiError::new(ErrorKind::InvalidKey, "key is empty");
    }
    let hint = if rest.is_some() {
        "; a key is one segment of the path: write a slash in it as %2F"
    } else {
        ""
    };
    ApiError::new(
        ErrorKind::NotFound,
        format!("there is no such path: {path:.200}{hint}"),
    )
    .with("route", path.clone())
    .with("path", path)
}

async fn no_such_method(method: Method) -> ApiError {
    ApiError::new(
        ErrorKind::Unsupported,
        format!("method {method} is not supported for this path"),
    )
    .status(StatusCode::METHOD_NOT_ALLOWED)
}

/// Returns the OpenAPI document of this version as JSON.
///
/// # Errors
///
/// Never in practice, because the document contains only text.
pub fn openapi_json() -> Result<String, serde_json::Error> {
    serde_json::to_string_pretty(&docs::published()?)
}
