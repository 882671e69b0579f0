//! What has happened to keys: the revision at a time, recent revisions, and deleted keys.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use concord_core::ids::{Revision, Timestamp};
use concord_core::limits::RECENT_PAGE_MAX;
use concord_kv::undo::{Author, RemovedPage, RevisionSummary, RevisionsPage, When};
use concord_kv::{Answer, Error, Key};
use concord_remote::api::KeyBody;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::{App, ReadParams, revision};
use crate::extract::params::Query;
use crate::respond::answer::ok;
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::ReadRefusals;
use crate::routes::scan::limit;

/// The default number of items on a page.
const PAGE_DEFAULT: u64 = 100;

/// Returns the revision that the parameter `revision` or `at` of a read names.
pub(crate) async fn past(
    app: &App,
    number: Option<u64>,
    at: Option<&str>,
    common: &ReadParams,
) -> ApiResult<Option<Revision>> {
    match (number, at) {
        (Some(_), Some(_)) => Err(ApiError::invalid_request("revision cannot be combined with at")),
        (None, Some(at)) => Ok(Some(
            app.concord.revision_at(when(at)?).plan(app.plan(common)?).await?,
        )),
        (number, None) => revision("revision", number),
    }
}

fn when(text: &str) -> ApiResult<When> {
    let named = |error: Error| ApiError::from(error).with("parameter", "at".to_owned());
    text.parse().map_err(named)
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct RevisionParams {
    /// A time such as `10m` (ago) or `2026-11-22T05:49:09Z`. Default: now.
    at: Option<String>,
}

/// The revision at a time.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RevisionAtAnswer {
    /// The revision that was current at that time.
    revision: u64,
}

/// Returns the revision that was current at a time.
#[utoipa::path(
    get, path = "/api/v1/revision", tag = "kv",
    params(RevisionParams, ReadParams),
    responses(
        (status = 200, description = "The revision", body = crate::respond::answer::Ok<RevisionAtAnswer>),
        ReadRefusals))]
pub(crate) async fn revision_at(
    app: App,
    Query(params, common, _): Query<RevisionParams, ReadParams>,
) -> ApiResult {
    let when = when(params.at.as_deref().unwrap_or("0s"))?;
    let found = app.concord.revision_at(when).plan(app.plan(&common)?).await?;
    ok(
        RevisionAtAnswer {
            revision: found.get(),
        },
        found,
    )
}

/// Who made a write, according to an audit log.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct AuthorBody<'a> {
    /// The name or the id of the token, or the kind of a caller without one.
    name: &'a str,
    /// The name of the request, such as `put`.
    operation: &'a str,
    /// The address of the client. Null: it was in the process of the node.
    source: Option<&'a str>,
    /// The node that received the request.
    node: u64,
    /// When that node answered, in milliseconds since 1970.
    time: u64,
}

impl<'a> AuthorBody<'a> {
    pub(crate) fn new(author: &'a Author) -> Self {
        Self {
            name: &author.name,
            operation: &author.operation,
            source: author.source.as_deref(),
            node: author.node.get(),
            time: author.time.get(),
        }
    }
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct ChangesParams {
    /// Only changes of keys with this prefix.
    prefix: Option<String>,
    /// The number of revisions on a page, 1 to 1,000. Default: 100.
    limit: Option<u64>,
    /// Only revisions before this one: the `next` of the page before. It replaces `at`.
    before: Option<u64>,
    /// Only revisions up to this time, such as `10m` (ago) or `2026-11-22T05:49:09Z`.
    at: Option<String>,
    /// Add who wrote each revision, as far as the audit logs know. Without `admin`, no author is added.
    with_authors: bool,
}

/// A page of revisions.
#[derive(Debug, Serialize, ToSchema)]
pub struct ChangesAnswer<'a> {
    /// The revisions, newest first.
    changes: Vec<SummaryBody<'a>>,
    /// The `before` of the next page. Null on the last page. A page can be short without being the last.
    next: Option<u64>,
    /// The oldest revision that can be read. Its own changes are not listed.
    oldest_revision: u64,
    /// The current revision.
    revision: u64,
}

/// What one revision did to the keys with the prefix.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SummaryBody<'a> {
    /// The revision.
    revision: u64,
    /// When it was written, in milliseconds since 1970. Missing if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    time: Option<u64>,
    /// Who wrote it. Missing if that is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    author: Option<AuthorBody<'a>>,
    /// The number of keys that it created.
    created: u64,
    /// The number of existing keys that it wrote.
    changed: u64,
    /// The number of keys that it deleted.
    deleted: u64,
    /// The number of keys that expired.
    expired: u64,
    /// True if it restored a backup. It may have changed any key, and counts and lists none. Otherwise missing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    restore: bool,
    /// The first five keys.
    keys: Vec<KeyBody<'a>>,
}

impl<'a> ChangesAnswer<'a> {
    /// Converts the answer of the handle.
    pub fn new(found: &'a Answer<RevisionsPage>) -> Self {
        let body = |summary: &'a RevisionSummary| SummaryBody {
            revision: summary.revision.get(),
            time: summary.time.map(Timestamp::get),
            author: summary.author.as_ref().map(AuthorBody::new),
            created: summary.counts.created,
            changed: summary.counts.changed,
            deleted: summary.counts.deleted,
            expired: summary.expired,
            restore: summary.is_restore(),
            keys: summary
                .keys
                .iter()
                .map(|key| KeyBody::new(key.as_bytes()))
                .collect(),
        };
        Self {
            changes: found.revisions.iter().map(body).collect(),
            next: found.next.map(Revision::get),
            oldest_revision: found.oldest.get(),
            revision: found.revision.get(),
        }
    }
}

/// Lists the revisions that changed keys with a prefix, newest first.
#[utoipa::path(
    get, path = "/api/v1/changes", tag = "kv",
    params(ChangesParams, ReadParams),
    responses(
        (status = 200, description = "A page of revisions", body = crate::respond::answer::Ok<ChangesAnswer>),
        ReadRefusals))]
pub(crate) async fn changes(
    app: App,
    Query(params, common, _): Query<ChangesParams, ReadParams>,
) -> ApiResult {
    let changes = app
        .concord
        .changes(params.prefix.unwrap_or_default())
        .plan(app.plan(&common)?);
    let mut changes = changes.limit(limit(params.limit, PAGE_DEFAULT, RECENT_PAGE_MAX)?);
    if let Some(at) = &params.at {
        changes = changes.at(when(at)?);
    }
    if let Some(before) = revision("before", params.before)? {
        changes = changes.before(before);
    }
    if params.with_authors {
        changes = changes.with_authors();
    }
    let found = changes.await?;
    ok(ChangesAnswer::new(&found), found.revision)
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct DeletedParams {
    /// Only keys with this prefix.
    prefix: Option<String>,
    /// The number of keys on a page, 1 to 1,000. Default: 100.
    limit: Option<u64>,
    /// Only keys after this one: the `next` of the page before.
    after: Option<String>,
    /// The same in Base64: the `next_base64` of the page before.
    after_base64: Option<String>,
}

/// A page of deleted and expired keys.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeletedAnswer<'a> {
    /// The keys, in order.
    keys: Vec<RemovedBody<'a>>,
    /// The `after` of the next page. Null on the last page, and if that key is not UTF-8.
    next: Option<&'a str>,
    /// The `after_base64` of the next page, if that key is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    next_base64: Option<String>,
    /// The revision that the page shows.
    revision: u64,
}

/// A key that is absent.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RemovedBody<'a> {
    #[serde(flatten)]
    key: KeyBody<'a>,
    /// `delete` or `expire`.
    event: &'static str,
    /// The revision of the removal.
    mod_revision: u64,
    /// When that was, in milliseconds since 1970. Missing if it is not known.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    time: Option<u64>,
}

impl<'a> DeletedAnswer<'a> {
    /// Converts the answer of the handle.
    pub fn new(found: &'a Answer<RemovedPage>) -> Self {
        let keys = found.keys.iter().map(|removed| RemovedBody {
            key: KeyBody::new(removed.key.as_bytes()),
            event: removed.kind.name(),
            mod_revision: removed.revision.get(),
            time: removed.time.map(Timestamp::get),
        });
        Self {
            keys: keys.collect(),
            next: found.next.as_ref().and_then(Key::as_str),
            next_base64: found
                .next
                .as_ref()
                .and_then(|key| KeyBody::new(key.as_bytes()).key_base64),
            revision: found.revision.get(),
        }
    }
}

/// Lists the deleted and expired keys whose removal is not compacted, in order.
#[utoipa::path(
    get, path = "/api/v1/deleted", tag = "kv",
    params(DeletedParams, ReadParams),
    responses(
        (status = 200, description = "A page of keys", body = crate::respond::answer::Ok<DeletedAnswer>),
        ReadRefusals))]
pub(crate) async fn deleted(
    app: App,
    Query(params, common, _): Query<DeletedParams, ReadParams>,
) -> ApiResult {
    let removed = app
        .concord
        .removed(params.prefix.unwrap_or_default())
        .plan(app.plan(&common)?);
    let mut removed = removed.limit(limit(params.limit, PAGE_DEFAULT, RECENT_PAGE_MAX)?);
    let decoded = params
        .after_base64
        .map(|text| BASE64_STANDARD.decode(text))
        .transpose();
    let decoded =
        decoded.map_err(|_| ApiError::invalid_request("query parameter `after_base64` is not Base64"))?;
    if let Some(after) = decoded.or(params.after.map(String::into_bytes)) {
        removed = removed.after(Key::long(after).map_err(Error::from)?);
    }
    let found = removed.await?;
    ok(DeletedAnswer::new(&found), found.revision)
}
