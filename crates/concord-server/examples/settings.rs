//! The configuration and discovery service of `docs/guide/service.md`, which says how to run it.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::{FromRequestParts, Path, Query, State};
use axum::http::{StatusCode, Uri, request::Parts};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Extension, Json, Router};
use concord_kv::lease::LeaseId;
use concord_kv::{Concord, Error, ErrorKind, Table, Value};
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};

/// A handle with the rights of the request's token.
struct Caller(Concord);

impl FromRequestParts<Concord> for Caller {
    type Rejection = StatusCode;

    async fn from_request_parts(request: &mut Parts, db: &Concord) -> Result<Self, StatusCode> {
        let header = request.headers.get("authorization");
        let token = header.and_then(|header| header.to_str().ok()?.strip_prefix("Bearer "));
        Ok(Self(db.as_principal(token.ok_or(StatusCode::UNAUTHORIZED)?)))
    }
}

async fn add_tenant(Caller(db): Caller, Path(tenant): Path<String>) -> Reply<String> {
    // After a crash between the two writes, the tenant exists and still needs its token.
    if let Err(error) = db.tenants().create(&tenant).max_keys(1_000).await
        && error.kind() != ErrorKind::AlreadyExists
    {
        return Err(error.into());
    }
    let token = db.create_token().role(format!("tenant_{tenant}")).await?;
    Ok(token.secret.expose().to_owned())
}

const BY_HOST: &str = "setting-by-host";

#[derive(Serialize, Deserialize)]
struct Setting {
    text: String,
    /// Computed from the text, for the index.
    host: Option<String>,
}

fn host_of(text: &str) -> Option<String> {
    let url: Uri = text.parse().ok()?;
    url.scheme().and(url.host()).map(str::to_lowercase)
}

fn settings(db: &Concord, tenant: &str) -> Table<Setting> {
    db.table(format!("{tenant}:setting:"))
}

#[derive(Deserialize)]
struct Condition {
    was: Option<String>,
}

async fn set(
    Caller(db): Caller,
    Path((tenant, name)): Path<(String, String)>,
    Query(condition): Query<Condition>,
    text: String,
) -> Reply<()> {
    let settings = settings(&db, &tenant);
    let host = host_of(&text);
    let mut write = settings.put(name, &Setting { text, host });
    if let Some(was) = condition.was {
        write = write.if_true("value.text == was").bind("was", was);
    }
    write.await?;
    Ok(())
}

async fn read(Caller(db): Caller, Path((tenant, name)): Path<(String, String)>) -> Reply<String> {
    let row = settings(&db, &tenant).get(name).await?;
    let row = row.ok_or_else(|| Error::new(ErrorKind::NotFound, "no such setting"))?;
    Ok(row.value.text)
}

async fn by_host(
    Caller(db): Caller,
    Path((tenant, host)): Path<(String, String)>,
) -> Reply<Json<Vec<String>>> {
    let rows = settings(&db, &tenant)
        .lookup(BY_HOST)
        .equal(host.to_lowercase())
        .await?;
    Ok(Json(rows.into_iter().map(|row| row.id).collect()))
}

/// Completes at the signal.
type Stop = Shared<BoxFuture<'static, ()>>;

async fn changes(
    Caller(db): Caller,
    Path(tenant): Path<String>,
    Extension(stop): Extension<Stop>,
) -> Reply<Response> {
    let watcher = settings(&db, &tenant).watch().await?;
    let events = watcher.events().map_ok(|change| Event::default().data(change.id));
    let stream = Sse::new(events.take_until(stop)).keep_alive(KeepAlive::default());
    Ok(stream.into_response())
}

async fn register(
    Caller(db): Caller,
    Path((tenant, service, instance)): Path<(String, String, String)>,
    address: String,
) -> Reply<Json<LeaseId>> {
    let registry = db.registry().ttl(Duration::from_secs(120));
    let name = format!("{tenant}#{service}");
    // `None` asks for a new lease. The second result is the revision of the write.
    let (lease, _) = registry
        .register_by(&name, &instance, Value::text(address), None)
        .await?;
    Ok(Json(lease))
}

async fn renew(Caller(db): Caller, Path(lease): Path<LeaseId>) -> Reply<()> {
    db.lease_keep_alive(lease).await?;
    Ok(())
}

async fn discover(
    Caller(db): Caller,
    Path((tenant, service)): Path<(String, String)>,
) -> Reply<Json<BTreeMap<String, String>>> {
    let mut addresses = BTreeMap::new();
    for found in db.registry().instances(format!("{tenant}#{service}")).await? {
        addresses.insert(found.instance, found.value.to_string());
    }
    Ok(Json(addresses))
}

fn routes(db: Concord, stop: Stop) -> Router {
    Router::new()
        .route("/tenants/{tenant}", post(add_tenant))
        .route("/settings/{tenant}/{name}", get(read).put(set))
        .route("/changes/{tenant}", get(changes))
        .route("/hosts/{tenant}/{host}", get(by_host))
        .route("/services/{tenant}/{service}", get(discover))
        .route("/services/{tenant}/{service}/{instance}", put(register))
        .route("/leases/{lease}", put(renew))
        .route("/metrics", get(metrics))
        .route("/ready", get(ready))
        .layer(Extension(stop))
        .with_state(db)
}

async fn metrics(Caller(db): Caller) -> Reply<String> {
    Ok(db.metrics().await?)
}

async fn ready(db: State<Concord>) -> StatusCode {
    // A read of any key succeeds only with a quorum. Without one, it fails after five seconds.
    if db.wait_until_ready(Duration::from_secs(1)).await.is_ok() && db.get("ready").await.is_ok() {
        return StatusCode::OK;
    }
    StatusCode::SERVICE_UNAVAILABLE
}

type Reply<T> = Result<T, Failure>;

struct Failure(Error);

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = match self.0.code() {
            "invalid_key" | "invalid_request" => StatusCode::BAD_REQUEST,
            "unauthorized" => StatusCode::UNAUTHORIZED,
            "forbidden" => StatusCode::FORBIDDEN,
            "not_found" | "lease_not_found" => StatusCode::NOT_FOUND,
            "condition_failed" => StatusCode::PRECONDITION_FAILED,
            "rate_limited" => StatusCode::TOO_MANY_REQUESTS,
            "quota_exceeded" => StatusCode::INSUFFICIENT_STORAGE,
            "outcome_unknown" => StatusCode::GATEWAY_TIMEOUT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        (status, format!("{}: {}", self.0.code(), self.0.message())).into_response()
    }
}

#[tokio::main]
pub(crate) async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt().init();
    let address = std::env::var("LISTEN").map_err(|_| "set LISTEN to HOST:PORT")?;
    // Before the node starts, so that an early SIGTERM does not kill it.
    #[cfg(unix)]
    let mut terminate = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())?;
    #[cfg(windows)]
    let mut terminate = tokio::signal::windows::ctrl_close()?;
    let signal = async move {
        tokio::select! {
            biased;
            _ = terminate.recv() => {}
            _ = tokio::signal::ctrl_c() => {}
        }
    };
    let db = Concord::from_env().await?;
    let served = serve(&db, &address, signal.boxed().shared()).await;
    db.shutdown().await?;
    served
}

async fn serve(db: &Concord, address: &str, stop: Stop) -> Result<(), Box<dyn std::error::Error>> {
    db.ensure_index(BY_HOST, "$.host").await?; // No prefix: it serves all tenants.
    let listener = tokio::net::TcpListener::bind(address).await?;
    let server = axum::serve(listener, routes(db.clone(), stop.clone()));
    tokio::select! {
        biased;
        served = server.with_graceful_shutdown(stop.clone()) => Ok(served?),
        // A client that does not read its response must not delay the handover.
        () = stop.then(|()| tokio::time::sleep(Duration::from_secs(10))) => Ok(()),
        reason = db.stopped() => Err(format!("the node has stopped: {}", reason?).into()),
    }
}
