//! The common parts of locks, elections and services: names, leases and holders.
//!
//! A lease identifies a holder. A release must name it, so that no client releases the lock of another by accident.

pub(crate) mod everywhere;
mod identified;
mod named;

use std::time::Duration;

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::Response;
use concord_api::{HeldBody, ValueBody};
use concord_core::command::Command;
use concord_core::ids::{LeaseId, Revision};
use concord_core::value::Value;
use concord_query::duration;
use futures::{Stream, StreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::time::timeout;
use utoipa::{IntoParams, ToSchema};

use crate::decode::percent_decode;
use crate::extract::app::{App, ReadParams, segment};
use crate::extract::body;
use crate::extract::idempotency::IdempotencyHeader;
use crate::respond::answer::{at_revision, ok};
use crate::respond::error::{self, ApiError, ApiResult};
use crate::respond::sse;
use crate::routes::scan::limit;
use concord_core::limits::SCAN_PAGE_RECORDS_MAX;
use concord_kv::interface::has_write_id;
use concord_kv::interface::recipes::{Application, Home, Kind, Place, within};
pub(crate) use concord_kv::interface::report::NamesAnswer;
use concord_kv::interface::report::{NameBody, Report};
use concord_kv::lease::Leased;
use concord_kv::limits::{REQUEST_TIMEOUT_MAX, SCAN_PAGE_DEFAULT, WATCH_PROGRESS_DEFAULT};
use concord_kv::recipes::Holder;
use concord_kv::txn::key;
use concord_kv::{Concord, Error, ErrorKind};

/// The name in a path: the segment after the kind, such as `deploy` in `/api/v1/locks/deploy`.
#[derive(Debug)]
pub(crate) struct PathName(pub(crate) String);

/// The name of an instance in a path.
#[derive(Debug)]
pub(crate) struct PathInstance(pub(crate) String);

impl<S: Sync> FromRequestParts<S> for PathName {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        name(parts, 1).map(Self)
    }
}

impl<S: Sync> FromRequestParts<S> for PathInstance {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        name(parts, 3).map(Self)
    }
}

fn name(parts: &Parts, place: usize) -> ApiResult<String> {
    let name = percent_decode(segment(parts, place), false)
        .map_err(|malformed| ApiError::invalid_request(format!("name {}", malformed.reason())))?;
    Ok(name.into_owned())
}

/// The lease of a holder or a waiting client.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeaseOfBody {
    /// The lease of the holder.
    pub(crate) lease: u64,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct LeaseOfParams {
    /// The lease of the holder.
    pub(crate) lease: u64,
}

fn held_body(name: &str, holder: &Holder, lease: Leased) -> HeldBody {
    HeldBody {
        name: name.to_owned(),
        key: holder.key.to_string(),
        token: holder.token.get(),
        lease: lease.id.get(),
        ttl_ms: u64::try_from(lease.ttl.as_millis()).unwrap_or(u64::MAX),
        expires_at: lease.expires_at.get(),
    }
}

/// A client that holds a name or waits for it.
#[derive(Debug, Serialize, ToSchema)]
pub struct HolderBody<'a> {
    /// The lease of the client.
    lease: u64,
    /// The fencing token of the client.
    token: u64,
    /// The key of the client.
    key: String,
    /// The value that the client publishes.
    #[schema(value_type = Value)]
    value: ValueBody<'a>,
    /// The format of the value: `document`, `text` or `binary`.
    format: &'static str,
}

impl<'a> HolderBody<'a> {
    /// Converts a holder of the handle.
    pub fn new(holder: &'a Holder) -> Self {
        Self {
            lease: holder.lease.get(),
            token: holder.token.get(),
            key: holder.key.to_string(),
            value: ValueBody::new(&holder.value),
            format: holder.value.format().name(),
        }
    }
}

/// The holder of a name and the queue for it.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct LineBody<'a> {
    /// The name.
    name: String,
    /// The holder. Null: the name is free.
    holder: Option<HolderBody<'a>>,
    /// The waiting clients, in order.
    waiting: Vec<HolderBody<'a>>,
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct NamesParams {
    /// Only names with this prefix. `ID#` selects the names of a tenant.
    prefix: String,
    /// The number of names on a page, 1 to 10,000. Default: 1,000.
    limit: Option<u64>,
    /// Continue after this name: the `next` of the page before.
    after: Option<String>,
    /// Also list the names of all tenants that the caller may read. For locks, also those of clients of etcd.
    all: bool,
}

/// The parameters of a request for a lock or an election.
#[derive(Debug)]
pub(crate) struct Wish {
    pub(crate) ttl: Option<Box<RawValue>>,
    pub(crate) lease: Option<u64>,
    pub(crate) wait: Option<String>,
    pub(crate) value: Value,
    pub(crate) idempotency: IdempotencyHeader,
}

/// Acquires a name at once, or within the time that the request is ready to wait.
pub(crate) async fn take(app: &App, kind: Kind, name: String, wish: Wish) -> ApiResult {
    let mut application = Application::new(&app.concord, Place::new(kind, name.clone()));
    application.value = Ok(wish.value);
    match (wish.ttl, wish.lease) {
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid_request(
                "ttl cannot be combined with lease: the lease has a ttl already",
            ));
        }
        (Some(ttl), None) => application.ttl = body::ttl(&ttl)?,
        (None, lease) => application.lease = lease.map(lease_id).transpose()?,
    }
    let wait = match wish.wait {
        None => Duration::ZERO,
        Some(text) => wait_of(&text)?,
    };
    if has_write_id() {
        let Some(holder) = identified::take(&app.concord, application.clone(), wait).await? else {
            return Err(application.held_by_another().await.into());
        };
        let answer = granted(app, &application, &name, holder, application.lease.is_none()).await;
        return answer.map_err(|error| after_write(error.into_error()).into());
    }
    // With a lease, a retry gets the same answer anyway.
    if let Some(key) = wish.idempotency.0.filter(|_| application.lease.is_none()) {
        let Some((lease, token)) = named::take(&app.concord, application.clone(), &key, wait).await? else {
            return Err(application.held_by_another().await.into());
        };
        return granted(app, &application, &name, (lease, token), !wait.is_zero()).await;
    }
    let claim = if wait.is_zero() {
        application.try_alone().await?
    } else {
        within(wait, application.wait_alone()).await?
    };
    let Some(claim) = claim else {
        return Err(application.held_by_another().await.into());
    };
    let renews = application.lease.is_none() && !wait.is_zero();
    // If this fails, the claim leaves the queue, because the caller does not learn that it holds the name.
    let answer = granted(app, &application, &name, (claim.lease(), claim.token()), renews).await?;
    claim.hand_over();
    Ok(answer)
}

/// Converts an error that follows the write of a request. With a write id, nothing undoes that write, and it may be long
/// ago.
pub(crate) fn after_write(error: Error) -> Error {
    if !has_write_id() {
        return error;
    }
    let message = format!(
        "this request was applied, but its key may have ended since: {}",
        error.message()
    );
    Error::new(ErrorKind::OutcomeUnknown, message)
}

/// Returns the answer for a new holder. `renews`: this node has renewed the lease while the request waited.
async fn granted(
    app: &App,
    application: &Application,
    name: &str,
    (lease, token): (LeaseId, Revision),
    renews: bool,
) -> ApiResult {
    let found = held(app, application, lease).await?;
    let (holder, mut leased) = found.ok_or_else(|| not_held(name, lease))?;
    if renews {
        // The caller renews the lease from now on, and has its whole time to live for that.
        leased = app.concord.lease_keep_alive(lease).await?;
    }
    ok(held_body(name, &holder, leased), token)
}

/// Returns the holder or waiting client with this lease, and the state of the lease.
async fn held(
    app: &App,
    application: &Application,
    lease: LeaseId,
) -> Result<Option<(Holder, Leased)>, Error> {
    let line = application.line().await?;
    let holder = line.holders.into_iter().find(|holder| holder.lease == lease);
    let Some(holder) = holder else { return Ok(None) };
    let info = app.concord.lease_info(lease).await?.into_inner();
    Ok(Some((holder, info.lease)))
}

/// Renews the lease of a holder or a waiting client.
pub(crate) async fn keep_alive(app: &App, kind: Kind, name: &str, lease: u64) -> ApiResult {
    let lease = lease_id(lease)?;
    let application = Application::new(&app.concord, Place::new(kind, name));
    let line = application.line().await?;
    let holder = line.holders.into_iter().find(|holder| holder.lease == lease);
    let Some(holder) = holder else {
        return Err(keeps_nothing(app, name, lease).into());
    };
    let leased = app.concord.lease_keep_alive(lease).await?;
    ok(held_body(name, &holder, leased), app.concord.revision())
}

/// Returns the error for renewing a lease that neither holds the name nor waits for it, and records it in the audit
/// log.
pub(crate) fn keeps_nothing(app: &App, name: &str, lease: LeaseId) -> Error {
    let (command, error) = (Command::LeaseKeepAlive { lease }, not_held(name, lease));
    match app.concord.node() {
        Ok(node) => node.service().refuse(node.caller(), &command, error),
        Err(_) => error,
    }
}

/// The result of a release.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ReleasedBody {
    /// The revision of the release.
    revision: u64,
}

/// Deletes the key of a holder, and revokes its lease if no other key is attached to it.
pub(crate) async fn release(
    app: &App,
    name: &str,
    held: &str,
    lease: u64,
    idempotency: IdempotencyHeader,
) -> ApiResult {
    let (concord, lease) = (&app.concord, lease_id(lease)?);
    let is_mine = key(held).lease().is(lease);
    let done = idempotency
        .name(concord.txn().when(is_mine).then(key(held).delete()))
        .await?;
    if !done.succeeded {
        return Err(not_held(name, lease).into());
    }
    end_if_unused(concord, lease).await;
    let answer = ReleasedBody {
        revision: done.revision.get(),
    };
    ok(answer, done.revision)
}

/// Revokes a lease without keys. If this fails, the lease expires by itself.
async fn end_if_unused(concord: &Concord, lease: LeaseId) {
    let info = concord.lease_info(lease).limit(1).await;
    if info.is_ok_and(|info| !info.is_used) {
        concord.lease_revoke(lease).await.ok();
    }
}

/// Returns the holder of a name and the queue for it.
pub(crate) async fn show(app: &App, kind: Kind, name: String, common: &ReadParams) -> ApiResult {
    let application = Application::new(&app.concord, Place::new(kind, name.clone()));
    let plan = app.plan(common)?;
    let scan = app
        .concord
        .scan()
        .prefix(application.place.clone()?.prefix())
        .plan(plan);
    // Keys are in the order of leases, not of tokens, so the holder can be on the last page.
    let page = scan.limit(SCAN_PAGE_RECORDS_MAX).all().await?;
    let mut holders: Vec<Holder> = page.records.into_iter().map(Holder::new).collect();
    if holders.is_empty() {
        // The scan leaves out what the caller may not read. The name would appear free.
        application.check_sight().await?;
    }
    holders.sort_by_key(|holder| holder.token);
    let mut line = holders.iter().map(HolderBody::new);
    let answer = LineBody {
        name,
        holder: line.next(),
        waiting: line.collect(),
    };
    ok(answer, page.revision)
}

/// Lists the names of a kind that are held.
pub(crate) async fn names(app: &App, kind: Kind, params: NamesParams, common: &ReadParams) -> ApiResult {
    let limit = limit(params.limit, SCAN_PAGE_DEFAULT as u64, SCAN_PAGE_RECORDS_MAX)?;
    if params.all {
        let report = Report::Held {
            is_election: kind == Kind::Election,
            page: (params.prefix, params.after),
            limit,
        };
        return app.report(report, Some(common)).await;
    }
    let (home, beginning) = Home::of(kind, &params.prefix)?;
    let root = home.root();
    let start = match &params.after {
        None => format!("{root}{beginning}"),
        Some(after) => match Home::of(kind, after)? {
            // `$` follows directly after the `#` that ends a name.
            (other, name) if other == home => format!("{root}{name}$"),
            _ => {
                let message = "query parameter `after` must be a name of the same tenant as `prefix`";
                return Err(ApiError::invalid_request(message).with("parameter", "after".to_owned()));
            }
        },
    };
    let mut scan = app.concord.scan().from(start).plan(app.plan(common)?);
    scan = scan.keys_only();
    let mut names: Vec<NameBody> = Vec::new();
    let mut next = None;
    let pages = scan.pages();
    futures::pin_mut!(pages);
    let mut revision = Revision::EMPTY;
    'pages: while let Some(page) = pages.next().await {
        let page = page?;
        revision = page.revision;
        for record in page.records {
            let Some((name, _)) = home.split(&record.key) else {
                // Any client can write a key that begins like those of holders.
                if record.key.as_bytes().starts_with(root.as_bytes()) {
                    continue;
                }
                break 'pages;
            };
            if !name.starts_with(&params.prefix) {
                break 'pages;
            }
            let is_full = names.len() == limit;
            match names.last_mut() {
                Some(last) if last.name == name => last.join(&record),
                Some(last) if is_full => {
                    next = Some(last.name.clone());
                    break 'pages;
                }
                Some(_) | None => names.push(NameBody::new(&name, &record)),
            }
        }
    }
    ok(NamesAnswer::new(names, next), revision)
}

pub(crate) fn lease_id(id: u64) -> Result<LeaseId, Error> {
    if id == 0 {
        return Err(Error::invalid_request("the id of a lease must be 1 or more"));
    }
    Ok(LeaseId::new(id))
}

pub(crate) fn not_held(name: &str, lease: LeaseId) -> Error {
    let message = format!("lease {lease} neither holds `{name}` nor waits for it");
    Error::new(ErrorKind::LeaseNotFound, message).with("lease", lease.get())
}

fn wait_of(text: &str) -> ApiResult<Duration> {
    let parsed = duration::parse(text).filter(|wait| *wait <= REQUEST_TIMEOUT_MAX);
    parsed.ok_or_else(|| {
        let message = format!("field `wait` must be a duration up to 10m such as \"30s\", not {text:.40}");
        ApiError::invalid_request(message).with("field", "wait".to_owned())
    })
}

/// Returns a stream of server-sent events. Each event contains the current state, so a client that reconnects misses
/// nothing that is still relevant.
pub(crate) fn stream_of<T>(
    event: &'static str,
    states: impl Stream<Item = Result<T, Error>> + Send + 'static,
    revision: Revision,
    show: impl Fn(&T) -> Vec<u8> + Send + 'static,
) -> Response {
    let states = Some((Box::pin(states), show));
    let events = stream::unfold(states, move |states| async move {
        let (mut states, show) = states?;
        match timeout(WATCH_PROGRESS_DEFAULT, states.next()).await {
            // A sign of life.
            Err(_) => Some((sse::event("progress", None, b"{}"), Some((states, show)))),
            Ok(Some(Ok(state))) => Some((sse::event(event, None, &show(&state)), Some((states, show)))),
            Ok(Some(Err(failure))) => {
                Some((sse::event("error", None, &error::body_of(&failure.into())), None))
            }
            Ok(None) => None,
        }
    });
    let body = Body::from_stream(events.map(Ok::<_, std::convert::Infallible>));
    at_revision(sse::response(body), revision)
}
