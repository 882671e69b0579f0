//! The configuration and discovery service of `docs/guide/service.md`, which says how to run it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::extract::{FromRequestParts, Path, State};
use axum::http::header::{ETAG, IF_MATCH};
use axum::http::{HeaderMap, StatusCode, Uri, request::Parts};
use axum::response::sse::{Event, Sse};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post, put};
use axum::{Json, Router};
use concord_kv::lease::LeaseId;
use concord_kv::setup::Setup;
use concord_kv::table::RowBatch;
use concord_kv::watch::Position;
use concord_kv::{Concord, Error, ErrorKind, Mirror, Revision, TenantTable, Value};
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt as _, StreamExt as _, stream};
use serde::{Deserialize, Serialize};

#[derive(Clone)]
struct App {
    db: Concord,
    flags: Mirror<String>,
    has_index: Arc<AtomicBool>,
    stop: Stop,
}

/// Completes at the signal.
type Stop = Shared<BoxFuture<'static, ()>>;

/// A handle with the rights of the request's token.
struct Caller(Concord);

impl FromRequestParts<App> for Caller {
    type Rejection = Failure;

    async fn from_request_parts(request: &mut Parts, app: &App) -> Reply<Self> {
        if !request.method.is_safe() && !app.has_index.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::NotReady, "this process accepts no writes yet").into());
        }
        let header = request.headers.get("authorization");
        let token = header.and_then(|header| header.to_str().ok()?.strip_prefix("Bearer "));
        let token = token.ok_or_else(|| Error::new(ErrorKind::Unauthorized, "send a token"))?;
        Ok(Self(app.db.as_principal(token)))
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

#[derive(Serialize, Deserialize)]
struct Setting {
    text: String,
    /// Computed from the text, for the index.
    host: Option<String>,
}

/// The rows `TENANT:setting:NAME`.
fn settings(db: &Concord) -> Result<TenantTable<Setting>, Error> {
    db.tenant_table("setting:")
}

fn etag(revision: Revision) -> String {
    format!("\"{revision}\"")
}

async fn read(Caller(db): Caller, Path((tenant, name)): Path<(String, String)>) -> Reply<Response> {
    let table = settings(&db)?.tenant(tenant)?;
    let row = table.get(name).await?;
    let row = row.ok_or_else(|| Error::new(ErrorKind::NotFound, "no such setting"))?;
    Ok(([(ETAG, etag(row.mod_revision))], row.value.text).into_response())
}

async fn set(
    Caller(db): Caller,
    Path((tenant, name)): Path<(String, String)>,
    headers: HeaderMap,
    text: String,
) -> Reply<Response> {
    let table = settings(&db)?.tenant(tenant)?;
    let host = host_of(&text);
    let setting = Setting { text, host };
    let expected = headers.get(IF_MATCH).cloned();
    let commit = db.transaction_with_revision(async |tx| {
        let stored = tx.row(&table, &name).await?;
        if let Some(expected) = &expected
            && stored.is_none_or(|row| *expected != etag(row.mod_revision))
        {
            return Err(Error::new(ErrorKind::ConditionFailed, "the setting has changed"));
        }
        tx.put(&table, &name, &setting)
    });
    let revision = commit.await?.revision;
    Ok([(ETAG, etag(revision))].into_response())
}

const BY_HOST: &str = "settings-by-host";

fn host_of(text: &str) -> Option<String> {
    let url: Uri = text.parse().ok()?;
    url.scheme().and(url.host()).map(str::to_lowercase)
}

async fn by_host(Caller(db): Caller, Path(host): Path<String>) -> Reply<Json<Vec<String>>> {
    let all = settings(&db)?;
    let mut names = Vec::new();
    for row in all.lookup(BY_HOST).equal(host.to_lowercase()).await? {
        match row {
            Ok(row) => names.push(format!("{}/{}", row.tenant, row.id)),
            Err(error) => eprintln!("skipping a setting: {error}"),
        }
    }
    Ok(Json(names))
}

const PROGRESS: Duration = Duration::from_secs(2);

async fn changes(
    Caller(db): Caller,
    Path(tenant): Path<String>,
    State(app): State<App>,
    headers: HeaderMap,
) -> Reply<Response> {
    let table = settings(&db)?.tenant(tenant)?;
    let mut watch = table.watch().progress(PROGRESS);
    if let Some(last) = headers.get("last-event-id") {
        let position = String::from_utf8_lossy(last.as_bytes()).parse::<Position>();
        watch = watch.after(position.map_err(Error::from)?);
    }
    let watcher = watch.await?;
    let start = Event::default().id(watcher.position().to_string());
    // After an error or a long silence, the feed ends, and the client resumes it.
    let batches = stream::unfold(watcher, |mut watcher| async move {
        let next = tokio::time::timeout(5 * PROGRESS, watcher.next()).await;
        Some((stream::iter(events_of(next.ok()??.ok()?)), watcher))
    });
    let events = stream::iter([start]).chain(batches.flatten());
    Ok(Sse::new(events.take_until(app.stop).map(Ok::<_, Error>)).into_response())
}

fn events_of(batch: RowBatch<String, Setting>) -> Vec<Event> {
    let changes = batch.events.into_iter().map(|change| match change {
        Ok(change) => Event::default().id(change.position.to_string()).data(change.id),
        Err(error) => Event::default().event("unreadable").data(error.message()),
    });
    let progress = Event::default().id(batch.position.to_string());
    changes.chain([progress]).collect()
}

/// No tenant id can begin with `_`.
const FLAGS: &str = "_app:flag:";

async fn flag(State(app): State<App>, Path(name): Path<String>) -> Reply<String> {
    let value = app.flags.get(name)?;
    Ok(value.ok_or_else(|| Error::new(ErrorKind::NotFound, "no such flag"))?)
}

async fn set_flag(Caller(db): Caller, Path(name): Path<String>, value: String) -> Reply<()> {
    db.table(FLAGS).put(name, &value).await?;
    Ok(())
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

fn routes(app: App) -> Router {
    Router::new()
        .route("/tenants/{tenant}", post(add_tenant))
        .route("/settings/{tenant}/{name}", get(read).put(set))
        .route("/hosts/{host}", get(by_host))
        .route("/changes/{tenant}", get(changes))
        .route("/flags/{name}", get(flag).put(set_flag))
        .route("/services/{tenant}/{service}", get(discover))
        .route("/services/{tenant}/{service}/{instance}", put(register))
        .route("/leases/{lease}", put(renew))
        .route("/metrics", get(metrics))
        .route("/voters", get(voters))
        .route("/ready", get(ready))
        .with_state(app)
}

async fn metrics(Caller(db): Caller) -> Reply<String> {
    Ok(db.metrics().await?)
}

async fn voters(Caller(db): Caller) -> Reply<Json<usize>> {
    let members = db.members().await?;
    Ok(Json(members.iter().filter(|member| member.voter).count()))
}

async fn ready(State(app): State<App>) -> Reply<()> {
    if let Some(reason) = app.db.readiness().reason() {
        return Err(Error::new(ErrorKind::NotReady, reason).into());
    }
    if !app.has_index.load(Ordering::Relaxed) {
        return Err(Error::new(ErrorKind::NotReady, "the index is not ready").into());
    }
    Ok(())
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
            "compacted" | "future_revision" => StatusCode::GONE,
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
    let db = Setup::from_env()?.eventual().await?;
    let served = serve(&db, &address, signal.boxed().shared()).await;
    db.shutdown().await?;
    served
}

async fn serve(db: &Concord, address: &str, stop: Stop) -> Result<(), Box<dyn std::error::Error>> {
    let app = App {
        db: db.clone(),
        flags: db.mirror(FLAGS).eventual().await?,
        has_index: Arc::default(),
        stop: stop.clone(),
    };
    let listener = tokio::net::TcpListener::bind(address).await?;
    let server = axum::serve(listener, routes(app.clone()));
    tokio::select! {
        biased;
        served = server.with_graceful_shutdown(stop.clone()) => Ok(served?),
        // A client that does not read its response must not delay the handover.
        () = stop.then(|()| tokio::time::sleep(Duration::from_secs(10))) => Ok(()),
        reason = db.stopped() => Err(format!("the node has stopped: {}", reason?).into()),
        Err(error) = ensure_index(&app) => Err(error.into()),
    }
}

/// Ensures the index as soon as the cluster answers, however long that takes.
async fn ensure_index(app: &App) -> Result<(), Error> {
    let all = settings(&app.db)?;
    while let Err(error) = all.ensure_typed_index(BY_HOST, "$.host").await {
        if !error.kind().is_retryable() && error.kind() != ErrorKind::OutcomeUnknown {
            return Err(error);
        }
        eprintln!("waiting for the cluster: {error}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    app.has_index.store(true, Ordering::Relaxed);
    Ok(())
}
