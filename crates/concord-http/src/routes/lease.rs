//! Leases: deadlines that clients renew, with keys attached to them.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use concord_core::Key;
use concord_core::ids::{LeaseId, Timestamp};
use concord_core::limits::SCAN_PAGE_RECORDS_MAX;
use concord_remote::api::{GrantBody, LeaseBody};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::{App, ReadParams, WriteParams, segment};
use crate::extract::body::{self, Json};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{Nothing, Query};
use crate::respond::answer::ok;
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use crate::routes::scan::limit;
use concord_kv::interface::admin::Administration as _;
use concord_kv::interface::report::{GetHolders, HOLDERS_MAX, LeaseHolder};
use concord_kv::lease::{LeaseInfo, Leased};
use concord_kv::limits::SCAN_PAGE_DEFAULT;
use concord_kv::{Answer, Error};

/// The id of the lease that the path names.
#[derive(Debug)]
pub(crate) struct PathLease(LeaseId);

impl<S: Sync> FromRequestParts<S> for PathLease {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        let segment = segment(parts, 1);
        match segment.parse() {
            Ok(id) if id > 0 => Ok(Self(LeaseId::new(id))),
            _ => Err(ApiError::invalid_request(format!(
                "lease must be the id of a lease, not `{segment:.40}`"
            ))),
        }
    }
}

/// Converts a lease of the handle.
pub fn lease_body(lease: Leased) -> LeaseBody {
    LeaseBody {
        id: lease.id.get(),
        ttl_ms: u64::try_from(lease.ttl.as_millis()).unwrap_or(u64::MAX),
        expires_at: lease.expires_at.get(),
    }
}

/// Grants a lease.
#[utoipa::path(
    post, path = "/api/v1/leases", tag = "leases",
    params(WriteParams, IdempotencyParams),
    request_body = GrantBody,
    responses(
        (status = 200, description = "The lease was granted", body = crate::respond::answer::Ok<LeaseBody>),
        WriteRefusals))]
pub(crate) async fn grant(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<GrantBody>,
) -> ApiResult {
    let mut grant = app.concord.lease_grant(body::ttl(&body.ttl)?);
    if let Some(id) = body.id {
        if id == 0 {
            return Err(ApiError::invalid_request("the id of a lease must be 1 or more"));
        }
        grant = grant.id(LeaseId::new(id));
    }
    let lease = common.shape(&app, idempotency, grant)?.await?;
    ok(lease_body(lease), app.concord.revision())
}

/// Renews a lease: its time to live starts again.
#[utoipa::path(
    post, path = "/api/v1/leases/{id}/keep_alive", tag = "leases",
    params(("id" = u64, Path, description = "The lease"), WriteParams, IdempotencyParams),
    responses(
        (status = 200, description = "The lease was renewed", body = crate::respond::answer::Ok<LeaseBody>),
        WriteRefusals))]
pub(crate) async fn keep_alive(
    app: App,
    PathLease(id): PathLease,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
) -> ApiResult {
    let lease = common
        .shape(&app, idempotency, app.concord.lease_keep_alive(id))?
        .await?;
    ok(lease_body(lease), app.concord.revision())
}

/// The result of revoking a lease.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RevokeAnswer {
    /// The revision that deleted the keys, or the current revision if the lease had no keys.
    revision: u64,
    /// The number of deleted keys.
    keys: u64,
}

/// Revokes a lease and deletes all of its keys in one revision.
#[utoipa::path(
    delete, path = "/api/v1/leases/{id}", tag = "leases",
    params(("id" = u64, Path, description = "The lease"), WriteParams, IdempotencyParams),
    responses(
        (status = 200, description = "The lease was revoked", body = crate::respond::answer::Ok<RevokeAnswer>),
        WriteRefusals))]
pub(crate) async fn revoke(
    app: App,
    PathLease(id): PathLease,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
) -> ApiResult {
    let revoked = common
        .shape(&app, idempotency, app.concord.lease_revoke(id))?
        .await?;
    let answer = RevokeAnswer {
        revision: revoked.revision.get(),
        keys: revoked.keys,
    };
    ok(answer, revoked.revision)
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct KeysParams {
    /// The number of keys on a page, 1 to 10,000. Default: 1,000.
    limit: Option<u64>,
    /// Continue after an earlier page: its `next_cursor`.
    cursor: Option<String>,
}

/// A lease with its keys.
#[derive(Debug, Serialize, ToSchema)]
pub struct LeaseInfoBody {
    #[serde(flatten)]
    #[schema(inline)]
    lease: LeaseBody,
    /// The remaining time in milliseconds.
    remaining_ms: u64,
    /// The keys that are attached to the lease, in order.
    keys: Vec<String>,
    /// The `cursor` of the next page of keys. Null on the last page.
    pub next_cursor: Option<String>,
}

impl LeaseInfoBody {
    /// Converts the answer of the handle.
    pub fn new(found: &Answer<LeaseInfo>) -> Self {
        Self {
            lease: lease_body(found.lease),
            remaining_ms: remaining_ms(found.lease, found.now),
            keys: found.keys.iter().map(ToString::to_string).collect(),
            next_cursor: found
                .next
                .as_ref()
                .map(|key| BASE64_URL_SAFE_NO_PAD.encode(key.as_bytes())),
        }
    }
}

fn remaining_ms(lease: Leased, now: Timestamp) -> u64 {
    lease.expires_at.since(now).get()
}

/// Returns a lease and the keys that are attached to it.
#[utoipa::path(
    get, path = "/api/v1/leases/{id}", tag = "leases",
    params(("id" = u64, Path, description = "The lease"), KeysParams, ReadParams),
    responses(
        (status = 200, description = "The lease, with its keys", body = crate::respond::answer::Ok<LeaseInfoBody>),
        ReadRefusals))]
pub(crate) async fn info(
    app: App,
    PathLease(id): PathLease,
    Query(params, common, _): Query<KeysParams, ReadParams>,
) -> ApiResult {
    let limit = limit(params.limit, SCAN_PAGE_DEFAULT as u64, SCAN_PAGE_RECORDS_MAX)?;
    let mut info = app.concord.lease_info(id).limit(limit).plan(app.plan(&common)?);
    if let Some(cursor) = &params.cursor {
        info = info.after(last_key(cursor)?);
    }
    let found = info.await?;
    let answer = LeaseInfoBody::new(&found);
    ok(answer, found.revision)
}

/// Decodes a cursor, which is the last key of a page. Keys are encoded in Base64, so that a cursor with any key can
/// stand in a URL.
pub fn last_key(cursor: &str) -> Result<Key, Error> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(cursor).ok();
    let key = bytes.and_then(|bytes| Key::long_copy_of(&bytes).ok());
    key.ok_or_else(|| {
        Error::invalid_request("query parameter `cursor` must be the `next_cursor` of an earlier page")
            .with("parameter", "cursor".to_owned())
    })
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct ListParams {
    /// The number of leases on a page, 1 to 10,000. Default: 1,000.
    limit: Option<u64>,
    /// Continue after this lease: the `next` of the page before.
    after: Option<u64>,
    /// Add `holder` to each lease. A page then has at most 1,000.
    with_holders: bool,
}

/// A lease in a list.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ListedLease {
    #[serde(flatten)]
    #[schema(inline)]
    lease: LeaseBody,
    /// The remaining time in milliseconds.
    remaining_ms: u64,
    /// The number of keys that are attached to the lease.
    keys: u64,
    /// With `with_holders`: who holds the lease, and its first keys.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    holder: Option<LeaseHolder>,
}

/// A page of leases.
#[derive(Debug, Serialize, ToSchema)]
pub struct ListAnswer {
    /// The leases, in the order of their ids.
    leases: Vec<ListedLease>,
    /// The `after` of the next page. Null on the last page.
    pub next: Option<u64>,
}

impl ListAnswer {
    /// Converts the answer of the handle to a request with this limit.
    pub fn new(found: &Answer<Vec<(Leased, u64)>>, limit: usize) -> Self {
        let is_full = found.len() == limit;
        Self {
            leases: found
                .iter()
                .map(|(lease, keys)| ListedLease {
                    lease: lease_body(*lease),
                    remaining_ms: remaining_ms(*lease, found.now),
                    keys: *keys,
                    holder: None,
                })
                .collect(),
            next: found.last().filter(|_| is_full).map(|(lease, _)| lease.id.get()),
        }
    }
}

/// Lists leases in the order of their ids.
#[utoipa::path(
    get, path = "/api/v1/leases", tag = "leases",
    params(ListParams, ReadParams),
    responses(
        (status = 200, description = "A page of leases", body = crate::respond::answer::Ok<ListAnswer>),
        ReadRefusals))]
pub(crate) async fn list(app: App, Query(params, common, _): Query<ListParams, ReadParams>) -> ApiResult {
    let limit = limit(params.limit, SCAN_PAGE_DEFAULT as u64, SCAN_PAGE_RECORDS_MAX)?;
    let limit = if params.with_holders {
        limit.min(HOLDERS_MAX)
    } else {
        limit
    };
    let mut list = app.concord.leases().limit(limit).plan(app.plan(&common)?);
    if let Some(after) = params.after {
        list = list.after(LeaseId::new(after));
    }
    let found = list.await?;
    let mut answer = ListAnswer::new(&found, limit);
    if params.with_holders {
        let leases = found.iter().map(|(lease, _)| lease.id).collect();
        let holders = GetHolders { leases }
            .run(&app.concord, app.plan(&common)?)
            .await?;
        for (listed, holder) in answer.leases.iter_mut().zip(holders.answer) {
            listed.holder = holder;
        }
    }
    ok(answer, found.revision)
}
