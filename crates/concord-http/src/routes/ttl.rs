//! Requests for a single key: touch, increment, TTL and history.

use concord_core::ids::{Revision, Timestamp};
use concord_core::limits::HISTORY_PAGE_MAX;
use concord_core::view::{ChangeKind, Version};
use concord_remote::api::{
    DurationBody, IncrementAnswer, Order, RecordBody, TouchAnswer, TouchBody, TtlBody,
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::{App, PathKey, ReadParams, WriteParams, revision};
use crate::extract::body::{self, Json, MaybeJson};
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{Nothing, Query};
use crate::respond::answer::{momentary, ok, tagged};
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::changes::AuthorBody;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use concord_kv::interface::key_not_found;
use concord_kv::read::HistoryEntries;
use concord_kv::undo::PastRestore;
use concord_kv::{Answer, ErrorKind};

/// The default number of versions on a page.
pub const HISTORY_PAGE_DEFAULT: u64 = 100;

/// Sets a new time to live for a key.
#[utoipa::path(
    post, path = "/api/v1/kv/{key}/touch", tag = "kv",
    params(("key" = String, Path, description = "The key, percent-encoded"), WriteParams, IdempotencyParams),
    request_body = TouchBody,
    responses(
        (status = 200, description = "The new time to live was set", body = crate::respond::answer::Ok<TouchAnswer>),
        WriteRefusals))]
pub(crate) async fn touch(
    app: App,
    key: PathKey,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<TouchBody>,
) -> ApiResult {
    let Some(written) = body.ttl else {
        return Err(ApiError::invalid_request("field `ttl` is missing").with("field", "ttl".to_owned()));
    };
    let touch = if written.get() == "null" {
        app.concord.persist(&key)
    } else {
        app.concord.touch(&key, body::ttl(&written)?)
    };
    let touched = common.shape(&app, idempotency, touch)?.await?;
    let answer = TouchAnswer {
        revision: touched.revision.get(),
        expires_at: touched.expires_at.map(Timestamp::get),
    };
    ok(answer, touched.revision)
}

/// An increment.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct IncrementBody {
    /// The whole number to add. Can be negative. Default: 1.
    #[schema(value_type = Option<i64>)]
    delta: Option<Box<RawValue>>,
    /// The new time to live. If it is missing or null, the key keeps its deadline.
    #[schema(value_type = Option<DurationBody>)]
    ttl: Option<Box<RawValue>>,
    /// Instead of `ttl`: a time to live that applies only if this request creates the key.
    #[schema(value_type = Option<DurationBody>)]
    initial_ttl: Option<Box<RawValue>>,
}

/// Adds to a 64-bit integer. A key that does not exist counts as 0.
#[utoipa::path(
    post, path = "/api/v1/kv/{key}/increment", tag = "kv",
    params(("key" = String, Path, description = "The key, percent-encoded"), WriteParams, IdempotencyParams),
    request_body(content = IncrementBody, description = "May be empty: adds 1"),
    responses(
        (status = 200, description = "The number was changed", body = crate::respond::answer::Ok<IncrementAnswer>),
        WriteRefusals))]
pub(crate) async fn increment(
    app: App,
    key: PathKey,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    MaybeJson(body): MaybeJson<IncrementBody>,
) -> ApiResult {
    let delta = match body.delta {
        None => 1,
        Some(written) => written.get().parse().map_err(|_| {
            ApiError::new(
                ErrorKind::InvalidValue,
                format!(
                    "delta must be a whole number of 64 bits, not {:.40}",
                    written.get()
                ),
            )
        })?,
    };
    let mut increment = common.shape(&app, idempotency, app.concord.increment(&key, delta))?;
    if let Some(written) = body.ttl {
        increment = increment.ttl(body::ttl(&written)?);
    }
    if let Some(written) = body.initial_ttl {
        increment = increment.initial_ttl(body::length("initial_ttl", &written)?);
    }
    let done = increment.await?;
    let answer = IncrementAnswer {
        value: done.value,
        revision: done.revision.get(),
    };
    Ok(tagged(ok(answer, done.revision)?, done.revision))
}

/// Returns the remaining time to live of a key.
///
/// A key with a lease has no TTL of its own, so all fields are null. Its record names the lease.
#[utoipa::path(
    get, path = "/api/v1/kv/{key}/ttl", tag = "kv",
    params(("key" = String, Path, description = "The key, percent-encoded"), ReadParams),
    responses(
        (status = 200, description = "The remaining time to live", body = crate::respond::answer::Ok<TtlBody>),
        ReadRefusals))]
pub(crate) async fn ttl(
    app: App,
    key: PathKey,
    Query(Nothing {}, common, _): Query<Nothing, ReadParams>,
) -> ApiResult {
    let found = app.concord.get(&key).plan(app.plan(&common)?).await?;
    let Some(entry) = &found.data else {
        return Err(key_not_found(key.as_bytes(), found.revision).into());
    };
    let answer = ok(TtlBody::new(entry.expires_at(), found.now), found.revision)?;
    Ok(momentary(answer))
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct HistoryParams {
    /// The number of versions on a page, 1 to 10,000. Default: 100.
    limit: Option<u64>,
    /// Continue after this revision, in the requested order: the `next` of the page before.
    after: Option<u64>,
    /// `desc` (default): the newest version first. `asc`: the oldest first.
    #[param(inline)]
    order: Option<Order>,
    /// Add who wrote each version, as far as the audit logs know. Without `admin`, no author is added.
    with_authors: bool,
}

/// The versions of a key.
#[derive(Debug, Serialize, ToSchema)]
pub struct HistoryAnswer<'a> {
    /// The versions, in the requested order.
    versions: Vec<VersionBody<'a>>,
    /// The `after` of the next page. Null on the last page.
    next: Option<u64>,
    /// Compaction has removed the versions before this revision, except the one that was current at this revision. 0:
    /// nothing was removed.
    compact_revision: u64,
    /// The revision that the response shows.
    revision: u64,
}

impl<'a> HistoryAnswer<'a> {
    /// Converts the answer of the handle, and marks the versions that these restores made.
    pub fn new(found: &'a Answer<HistoryEntries>, restores: &[PastRestore]) -> Self {
        let origins = found.times.iter().zip(&found.authors);
        let versions = found
            .versions
            .iter()
            .zip(origins)
            .map(|(version, (time, author))| {
                let origin = OriginBody {
                    time: time.map(Timestamp::get),
                    author: author.as_ref().map(AuthorBody::new),
                    restore: restores.iter().any(|it| it.revision == version.revision()),
                };
                VersionBody::new(version, origin)
            });
        Self {
            versions: versions.collect(),
            next: found.next.map(Revision::get),
            compact_revision: found.compact_revision.get(),
            revision: found.revision.get(),
        }
    }
}

/// The time and the author of a version.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct OriginBody<'a> {
    /// When it was written, in milliseconds since 1970. Missing if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    time: Option<u64>,
    /// Who wrote it. Missing if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    author: Option<AuthorBody<'a>>,
    /// True if the restore of a backup made it. Otherwise missing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    restore: bool,
}

/// One version of a key.
#[derive(Debug, Serialize, ToSchema)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum VersionBody<'a> {
    /// The key was written with this record.
    Put(#[schema(inline)] WrittenVersion<'a>),
    /// The key was deleted.
    Delete(#[schema(inline)] RemovedVersion<'a>),
    /// The key expired.
    Expire(#[schema(inline)] RemovedVersion<'a>),
}

/// A version in which the key has a record.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct WrittenVersion<'a> {
    #[serde(flatten)]
    #[schema(inline)]
    record: RecordBody<'a>,
    #[serde(flatten)]
    #[schema(inline)]
    origin: OriginBody<'a>,
}

/// A version in which the key is absent.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RemovedVersion<'a> {
    /// The revision of the removal.
    mod_revision: u64,
    #[serde(flatten)]
    #[schema(inline)]
    origin: OriginBody<'a>,
}

impl<'a> VersionBody<'a> {
    fn new(version: &'a Version, origin: OriginBody<'a>) -> Self {
        match version {
            Version::Record(record) => {
                let record = RecordBody::new(record);
                Self::Put(WrittenVersion { record, origin })
            }
            Version::Removed { revision, kind } => {
                let mod_revision = revision.get();
                let removed = RemovedVersion { mod_revision, origin };
                match kind {
                    ChangeKind::Expire => Self::Expire(removed),
                    ChangeKind::Put | ChangeKind::Delete => Self::Delete(removed),
                }
            }
        }
    }
}

/// Lists the versions of a key that compaction or the archive has kept. The list is empty if there are none.
#[utoipa::path(
    get, path = "/api/v1/kv/{key}/history", tag = "kv",
    params(("key" = String, Path, description = "The key, percent-encoded"), HistoryParams, ReadParams),
    responses(
        (status = 200, description = "The versions", body = crate::respond::answer::Ok<HistoryAnswer>),
        ReadRefusals))]
pub(crate) async fn history(
    app: App,
    key: PathKey,
    Query(params, common, _): Query<HistoryParams, ReadParams>,
) -> ApiResult {
    let limit = crate::routes::scan::limit(params.limit, HISTORY_PAGE_DEFAULT, HISTORY_PAGE_MAX)?;
    let mut history = app.concord.history(&key).limit(limit).plan(app.plan(&common)?);
    if params.order == Some(Order::Asc) {
        history = history.ascending();
    }
    if params.with_authors {
        history = history.with_authors();
    }
    if let Some(after) = revision("after", params.after)? {
        history = history.after(after);
    }
    let found = history.await?;
    let answer = match app.concord.node() {
        Ok(node) => HistoryAnswer::new(&found, node.service().node().published().view.restores()),
        Err(_) => HistoryAnswer::new(&found, &app.concord.restores().await?),
    };
    ok(answer, found.revision)
}
