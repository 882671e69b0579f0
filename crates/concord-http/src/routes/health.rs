//! Liveness and readiness, for probes and load balancers, and the health of the whole cluster, for operators.

use axum::http::header::ACCESS_CONTROL_REQUEST_METHOD;
use axum::http::{Method, Request, Uri};
use serde::Serialize;
use utoipa::ToSchema;

use crate::extract::app::App;
use crate::extract::params::NoQuery;
use crate::respond::answer::ok;
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::ReadRefusals;
use concord_kv::ErrorKind;
use concord_kv::cluster::Health;
use concord_kv::interface::admin::CheckHealth;

const PROBES: [&str; 4] = ["/health", "/ready", "/api/v1/health", "/api/v1/ready"];

/// Lets a probe answer `OPTIONS` like `GET`: some load balancers check with this method. The preflight request of a
/// browser stays as it is.
pub(crate) fn treat_options_as_get<B>(request: &mut Request<B>) {
    if request.method() == Method::OPTIONS
        && PROBES.contains(&request.uri().path())
        && !request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD)
    {
        *request.method_mut() = Method::GET;
    }
}

/// The result of a liveness probe.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct HealthAnswer {
    /// Always `alive`.
    health: &'static str,
}

/// The result of a readiness probe.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ReadyAnswer {
    /// Always true.
    ready: bool,
}

/// Returns 200 while the process responds. It does not check the cluster: see `/ready`.
#[utoipa::path(get, path = "/health", tag = "health",
    responses((status = 200, description = "Alive", body = crate::respond::answer::Ok<HealthAnswer>)))]
pub(crate) async fn health(app: App) -> ApiResult {
    alive(&app)
}

/// The same as `/health`.
#[utoipa::path(get, path = "/api/v1/health", tag = "health",
    responses((status = 200, description = "Alive", body = crate::respond::answer::Ok<HealthAnswer>)))]
pub(crate) async fn api_health(app: App) -> ApiResult {
    alive(&app)
}

/// Returns 200 if the node is ready.
///
/// A node is ready if it has a leader with a majority, has caught up and has space on its disk. A full disk does not
/// count while no majority has space. With authentication, the first token must exist too.
#[utoipa::path(get, path = "/ready", tag = "health",
    params(("voter" = Option<bool>, Query, description = "With `true`, a learner is not ready")),
    responses(
        (status = 200, description = "Ready", body = crate::respond::answer::Ok<ReadyAnswer>),
        (status = 503, description = "Not ready, with the reason", body = concord_remote::api::ErrorBody)))]
pub(crate) async fn ready(app: App, uri: Uri) -> ApiResult {
    readiness(&app, &uri).await
}

/// The same as `/ready`.
#[utoipa::path(get, path = "/api/v1/ready", tag = "health",
    params(("voter" = Option<bool>, Query, description = "With `true`, a learner is not ready")),
    responses(
        (status = 200, description = "Ready", body = crate::respond::answer::Ok<ReadyAnswer>),
        (status = 503, description = "Not ready, with the reason", body = concord_remote::api::ErrorBody)))]
pub(crate) async fn api_ready(app: App, uri: Uri) -> ApiResult {
    readiness(&app, &uri).await
}

fn alive(app: &App) -> ApiResult {
    ok(HealthAnswer { health: "alive" }, app.concord.revision())
}

/// Other parameters are ignored, because probes add their own.
pub(crate) async fn readiness(app: &App, uri: &Uri) -> ApiResult {
    let Ok(node) = app.concord.node() else {
        app.concord.wait_until_ready(std::time::Duration::ZERO).await?;
        return ok(ReadyAnswer { ready: true }, app.concord.revision());
    };
    let status = node.service().node().status();
    let must_vote = uri
        .query()
        .is_some_and(|query| query.split('&').any(|part| part == "voter=true"));
    let votes = status
        .members
        .iter()
        .any(|member| member.node_id == status.node_id && member.voter);
    let why = if status.is_replica() {
        "this node is a read replica"
    } else {
        "this node is not a voter yet"
    };
    let is_learner = (must_vote && !votes).then(|| why.to_owned());
    match app.concord.readiness_of(&status).reason().or(is_learner) {
        None => ok(ReadyAnswer { ready: true }, app.concord.revision()),
        Some(reason) => {
            Err(ApiError::new(ErrorKind::NotReady, format!("not ready: {reason}")).with("reason", reason))
        }
    }
}

/// Tries a commit, new connections, the files, the certificates and the backups of the whole cluster.
///
/// The node asks all members, and waits up to 4 seconds for them. Do not use this route as a probe.
#[utoipa::path(
    get, path = "/api/v1/cluster/health", tag = "cluster",
    responses(
        (status = 200, description = "The findings, also without a quorum", body = crate::respond::answer::Ok<Health>),
        ReadRefusals))]
pub(crate) async fn cluster_health(app: App, _: NoQuery) -> ApiResult {
    app.administer(CheckHealth).await
}
