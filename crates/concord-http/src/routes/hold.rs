//! The common parts of locks, elections and services: names, leases and holders.
//!
//! A lease identifies a holder. A release must name it, so that no client releases the lock of another by accident.

pub(crate) mod everywhere;
pub(crate) mod states;

use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use concord_core::ids::{LeaseId, Revision};
use concord_core::value::Value;
use concord_query::duration;
use concord_remote::api::header::STAY_QUEUED;
use concord_remote::api::{HeldBody, ValueBody};
use futures::{Stream, StreamExt as _};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use crate::decode::percent_decode;
use crate::extract::app::{App, ReadParams, segment};
use crate::extract::body;
use crate::extract::idempotency::IdempotencyHeader;
use crate::respond::answer::ok;
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::scan::limit;
use concord_core::limits::SCAN_PAGE_RECORDS_MAX;
use concord_kv::interface::recipes::{ClientKey, Held, Home, Kind, LockRequest, Place};
pub(crate) use concord_kv::interface::report::NamesAnswer;
use concord_kv::interface::report::{ListHeld, NameBody};
use concord_kv::interface::{ReadPlan, counted_once};
use concord_kv::limits::{REQUEST_TIMEOUT_MAX, SCAN_PAGE_DEFAULT};
use concord_kv::read::Page;
use concord_kv::recipes::Holder;
use concord_kv::{Error, ErrorKind};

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
    /// The fencing token of the acquisition or registration to end. Required if the lease outlives this request, because a
    /// delayed copy could otherwise end a later one. `keep_alive` returns it too.
    pub(crate) token: Option<u64>,
}

fn held_body(name: String, held: &Held) -> HeldBody {
    HeldBody {
        name,
        key: held.key.to_string(),
        token: held.token.get(),
        lease: held.lease.id.get(),
        ttl_ms: u64::try_from(held.lease.ttl.as_millis()).unwrap_or(u64::MAX),
        expires_at: held.lease.expires_at.get(),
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
    pub(crate) prefix: String,
    /// The number of names on a page, 1 to 10,000. Default: 1,000.
    pub(crate) limit: Option<u64>,
    /// Continue after this name: the `next` of the page before.
    pub(crate) after: Option<String>,
    /// Also list the names of all tenants that the caller may read. For locks, also those of clients of etcd.
    pub(crate) all: bool,
}

/// The header in the OpenAPI document.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "read by the document only")]
pub(crate) struct StayParams {
    /// With `lease`: keep the place in the queue when `wait` is over. Then repeat the request or release the place, because the
    /// lease becomes the holder without a further answer.
    #[param(rename = "X-Concord-Stay-Queued")]
    stay_queued: Option<bool>,
}

/// Whether a request asks to keep its place.
#[derive(Debug)]
pub(crate) struct StaysQueued(bool);

impl<S: Sync> FromRequestParts<S> for StaysQueued {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        let mut values = parts.headers.get_all(STAY_QUEUED).iter();
        match (values.next(), values.next()) {
            (None, _) => Ok(Self(false)),
            (Some(value), None) if value.as_bytes().eq_ignore_ascii_case(b"true") => Ok(Self(true)),
            (Some(value), None) if value.as_bytes().eq_ignore_ascii_case(b"false") => Ok(Self(false)),
            (Some(_), _) => Err(refuse_stay("must be given once, as `true` or `false`")),
        }
    }
}

fn refuse_stay(reason: &str) -> ApiError {
    ApiError::invalid_request(format!("header {STAY_QUEUED} {reason}")).with("header", STAY_QUEUED.to_owned())
}

/// The parameters of a request for a lock or an election.
#[derive(Debug)]
pub(crate) struct Wish {
    pub(crate) ttl: Option<Box<RawValue>>,
    pub(crate) lease: Option<u64>,
    pub(crate) wait: Option<String>,
    pub(crate) stays: StaysQueued,
    pub(crate) value: Value,
    pub(crate) idempotency: IdempotencyHeader,
}

/// Acquires a name at once, or within the time that the request is ready to wait.
pub(crate) async fn take(app: &App, kind: Kind, name: String, wish: Wish) -> ApiResult {
    let mut request = LockRequest::new(&app.concord, Place::new(kind, name.clone()));
    request.value = Ok(wish.value);
    match (wish.ttl, wish.lease) {
        (Some(_), Some(_)) => {
            return Err(ApiError::invalid_request(
                "ttl cannot be combined with lease: the lease has a ttl already",
            ));
        }
        (Some(ttl), None) => request.ttl = body::ttl(&ttl)?,
        (None, lease) => request.lease = lease.map(lease_id).transpose()?,
    }
    if wish.stays.0 && request.lease.is_none() {
        return Err(refuse_stay(
            "needs the field `lease`, because only a lease of your own can keep a place",
        ));
    }
    request.stays_queued = wish.stays.0;
    let wait = match wish.wait {
        None => Duration::ZERO,
        Some(text) => wait_of(&text)?,
    };
    let held = request.acquire_for_client(wait, wish.idempotency.bytes()).await?;
    ok(held_body(name, &held), held.token)
}

/// Returns the key that a lease has in the queue of a name.
pub(crate) fn key_of(app: &App, kind: Kind, name: &str, lease: u64) -> Result<ClientKey, Error> {
    let lease = lease_id(lease)?;
    ClientKey::in_queue(&app.concord, &Place::new(kind, name)?, lease)
}

/// Renews the lease of a holder or a waiting client.
pub(crate) async fn keep_alive(app: &App, kind: Kind, name: String, lease: u64) -> ApiResult {
    let held = key_of(app, kind, &name, lease)?.renew().await?;
    ok(held_body(name, &held), app.concord.revision())
}

/// The result of a release.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ReleasedBody {
    /// The revision of the release.
    revision: u64,
}

/// Deletes the key of a holder or a waiting client.
pub(crate) async fn release(key: ClientKey, token: Option<u64>, idempotency: IdempotencyHeader) -> ApiResult {
    let token = token.map(Revision::new);
    released(key.release(token, idempotency.bytes()).await?)
}

/// Returns the answer to a release at this revision.
pub(crate) fn released(revision: Revision) -> ApiResult {
    let answer = ReleasedBody {
        revision: revision.get(),
    };
    ok(answer, revision)
}

/// Returns the holder of a name and the queue for it.
pub(crate) async fn show(app: &App, kind: Kind, name: String, common: &ReadParams) -> ApiResult {
    let request = LockRequest::new(&app.concord, Place::new(kind, name.clone()));
    let plan = app.plan(common)?;
    let scan = app
        .concord
        .scan()
        .prefix(request.place.clone()?.prefix())
        .plan(plan);
    // Keys are in the order of leases, not of tokens, so the holder can be on the last page.
    let page = scan.limit(SCAN_PAGE_RECORDS_MAX).all().await;
    let shows_nobody = match &page {
        // The scan leaves out what the caller may not read. The name would appear free.
        Ok(page) => page.records.is_empty(),
        // The error of the check names the recipe and the right that it needs.
        Err(error) => error.kind() == ErrorKind::Forbidden,
    };
    if shows_nobody {
        request.check_sight().await?;
    }
    let page = page?;
    let mut holders: Vec<Holder> = page.records.into_iter().map(Holder::new).collect();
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
        let request = ListHeld {
            is_election: kind == Kind::Election,
            prefix: params.prefix,
            after: params.after,
            limit,
        };
        return app.administer_with(request, app.plan(common)?).await;
    }
    let plan = app.plan(common)?;
    let mut page = NamesPage {
        kind,
        limit,
        names: Vec::new(),
        next: None,
        revision: Revision::EMPTY,
    };
    // Boxed, so that the futures of other routes stay small.
    counted_once(Box::pin(page.fill(app, params, plan))).await?;
    ok(NamesAnswer::new(page.names, page.next), page.revision)
}

/// A page of the names that are held.
struct NamesPage {
    kind: Kind,
    limit: usize,
    names: Vec<NameBody>,
    next: Option<String>,
    revision: Revision,
}

impl NamesPage {
    /// Adds the names with the prefix. Those of the caller's own tenant follow the common ones.
    async fn fill(&mut self, app: &App, params: NamesParams, plan: ReadPlan) -> ApiResult<()> {
        let mut prefixes = vec![params.prefix.clone()];
        if !params.prefix.contains('#')
            && let Some(tenant) = app.concord.own_tenant(plan).await?
            && tenant.starts_with(&params.prefix)
        {
            prefixes.push(format!("{tenant}#"));
        }
        let mut after = params
            .after
            .as_deref()
            .map(|after| Home::of(self.kind, after))
            .transpose()?;
        for prefix in &prefixes {
            let (home, beginning) = Home::of(self.kind, prefix)?;
            let start = match &after {
                None => format!("{}{beginning}", home.root()),
                // `$` follows directly after the `#` that ends a name.
                Some((other, name)) if *other == home => format!("{}{name}$", home.root()),
                Some(_) => continue,
            };
            after = None;
            let scan = app.concord.scan().from(start).plan(plan).keys_only().listing();
            self.add(scan.pages(), &home, prefix).await?;
            if self.next.is_some() {
                break;
            }
        }
        if after.is_some() {
            let message = "query parameter `after` must be a name of the same tenant as `prefix`";
            return Err(ApiError::invalid_request(message).with("parameter", "after".to_owned()));
        }
        Ok(())
    }

    /// Adds the names in the pages of a scan, until this page is full or a name lacks the prefix.
    async fn add(
        &mut self,
        pages: impl Stream<Item = Result<Page, Error>>,
        home: &Home,
        prefix: &str,
    ) -> Result<(), Error> {
        let root = home.root();
        futures::pin_mut!(pages);
        while let Some(page) = pages.next().await {
            let page = page?;
            self.revision = page.revision;
            for record in page.records {
                let Some((name, _)) = home.split(&record.key) else {
                    // Any client can write a key that begins like those of holders.
                    if record.key.as_bytes().starts_with(root.as_bytes()) {
                        continue;
                    }
                    return Ok(());
                };
                if !name.starts_with(prefix) {
                    return Ok(());
                }
                let is_full = self.names.len() == self.limit;
                match self.names.last_mut() {
                    Some(last) if last.name == name => last.join(&record),
                    Some(last) if is_full => {
                        self.next = Some(last.name.clone());
                        return Ok(());
                    }
                    Some(_) | None => self.names.push(NameBody::new(&name, &record)),
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn lease_id(id: u64) -> Result<LeaseId, Error> {
    if id == 0 {
        return Err(Error::invalid_request("the id of a lease must be 1 or more"));
    }
    Ok(LeaseId::new(id))
}

pub(crate) fn wait_of(text: &str) -> ApiResult<Duration> {
    let parsed = duration::parse(text).filter(|wait| *wait <= REQUEST_TIMEOUT_MAX);
    parsed.ok_or_else(|| {
        let message = format!("field `wait` must be a duration up to 10m such as \"30s\", not {text:.40}");
        ApiError::invalid_request(message).with("field", "wait".to_owned())
    })
}
