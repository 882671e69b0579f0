//! Rollback and revert.

use concord_core::ids::{Revision, Timestamp};
use concord_kv::undo::{Point, Report, Undo};
use concord_remote::api::KeyBody;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::extract::app::{App, WriteParams};
use crate::extract::body::Json;
use crate::extract::condition::NoConditions;
use crate::extract::idempotency::{IdempotencyHeader, IdempotencyParams};
use crate::extract::params::{Nothing, Query};
use crate::respond::answer::ok;
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::WriteRefusals;

/// The maximum length of each list in a response.
const LISTED_MAX: usize = 10_000;

/// Defines the body of an undo: its own fields, then those that both kinds have.
macro_rules! undo_body {
    ($(#[$about:meta])* $name:ident { $($fields:tt)* }) => {
        $(#[$about])*
        #[derive(Debug, Deserialize, ToSchema)]
        #[serde(deny_unknown_fields)]
        pub(crate) struct $name {
            $($fields)*
            /// Only report what would change.
            #[serde(default)]
            dry_run: bool,
            /// The `plan` of a dry run. If the writes would differ from it, nothing is written.
            confirm: Option<String>,
            /// The length of each list in the response, 0 to 10,000. Default: 1,000.
            limit: Option<u64>,
            /// Write only as many keys as one revision can have.
            #[serde(default)]
            batch: bool,
            /// With `batch`: the `next` of the batch before.
            from: Option<KeyBody<'static>>,
        }

        impl $name {
            async fn run(&self, mut undo: Undo<'_>, idempotency: IdempotencyHeader) -> ApiResult {
                if let Some(name) = idempotency.0 {
                    undo = undo.idempotency_key(name);
                }
                if let Some(limit) = self.limit {
                    let limit = usize::try_from(limit).ok().filter(|limit| *limit <= LISTED_MAX);
                    undo = undo.limit(limit.ok_or_else(|| invalid("limit", "must be 0 to 10,000"))?);
                }
                let from = self.from.as_ref().map(KeyBody::read).transpose();
                undo = match (self.batch, from.map_err(|_| invalid("from", "must be the `next` of a batch"))?) {
                    (true, from) => undo.batch(from),
                    (false, None) => undo,
                    (false, Some(_)) => return Err(invalid("from", "needs `batch`")),
                };
                if let Some(plan) = &self.confirm {
                    undo = undo.confirm(plan.parse()?);
                }
                let report = if self.dry_run { undo.dry_run() } else { undo }.await?;
                ok(UndoAnswer::new(&report, self.dry_run), report.revision)
            }
        }
    };
}

undo_body! {
    /// The keys to roll back, by `prefix`, `key` or `all`, and their state, by `to_revision` or `to`.
    RollbackBody {
        /// The keys with this prefix, which is not empty.
        prefix: Option<String>,
        /// This key.
        key: Option<String>,
        /// All keys.
        #[serde(default)]
        all: bool,
        /// The revision whose state is restored.
        to_revision: Option<u64>,
        /// The time whose state is restored, such as `10m` (ago) or `2026-11-22T05:49:09Z`.
        to: Option<String>,
    }
}

undo_body! {
    /// The requests to revert.
    RevertBody {
        /// The revision of the request.
        revision: u64,
        /// Also revert the later revisions up to this one. This needs `read` for the whole prefix.
        last_revision: Option<u64>,
        /// Only keys with this prefix.
        prefix: Option<String>,
        /// Skip the keys that have changed since, and write the others. `confirm` allows that too.
        #[serde(default)]
        partial: bool,
    }
}

fn invalid(field: &'static str, problem: &str) -> ApiError {
    ApiError::invalid_request(format!("field `{field}` {problem}")).with("field", field.to_owned())
}

/// What an undo has done, or would do.
#[derive(Debug, Serialize, ToSchema)]
pub struct UndoAnswer<'a> {
    /// Whether this is only a report.
    dry_run: bool,
    /// The revision of the writes, or the current one if nothing was written.
    revision: u64,
    /// The revision whose records are restored.
    to_revision: u64,
    /// When `to_revision` was written, in milliseconds since 1970. Null if that is not known.
    to_time: Option<u64>,
    /// The number of keys that are created.
    created: u64,
    /// The number of keys that get another value or lifetime.
    changed: u64,
    /// The number of keys that are deleted.
    deleted: u64,
    /// The number of keys that differ, but stay as they are.
    skipped: u64,
    /// The first written keys, in order.
    keys: Vec<UndoneKey<'a>>,
    /// The first skipped keys, in order.
    skipped_keys: Vec<SkippedKey<'a>>,
    /// The `confirm` that insists on these writes.
    plan: String,
    /// Whether the writes exceed one revision, and need `batch`.
    too_large: bool,
    /// The `from` of the next batch. Null if there is none.
    next: Option<KeyBody<'a>>,
}

/// A key that an undo writes.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct UndoneKey<'a> {
    #[serde(flatten)]
    key: KeyBody<'a>,
    /// `create`, `change` or `delete`.
    action: &'static str,
}

/// A key that an undo leaves as it is.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SkippedKey<'a> {
    #[serde(flatten)]
    key: KeyBody<'a>,
    /// `changed_later`, `lock`, `leased`, `lease_ended`, `expired` or `sequence`.
    reason: &'static str,
    /// The reason in words.
    message: String,
}

impl<'a> UndoAnswer<'a> {
    /// Converts the answer of the handle.
    pub fn new(report: &'a Report, dry_run: bool) -> Self {
        let keys = report.keys.iter().map(|(key, action)| UndoneKey {
            key: KeyBody::new(key.as_bytes()),
            action: action.name(),
        });
        let skipped_keys = report.skipped_keys.iter().map(|(key, reason)| SkippedKey {
            key: KeyBody::new(key.as_bytes()),
            reason: reason.name(),
            message: reason.to_string(),
        });
        Self {
            dry_run,
            revision: report.revision.get(),
            to_revision: report.to_revision.get(),
            to_time: report.to_time.map(Timestamp::get),
            created: report.counts.created,
            changed: report.counts.changed,
            deleted: report.counts.deleted,
            skipped: report.skipped,
            keys: keys.collect(),
            skipped_keys: skipped_keys.collect(),
            plan: report.plan.to_string(),
            too_large: report.is_too_large,
            next: report.next.as_ref().map(|key| KeyBody::new(key.as_bytes())),
        }
    }
}

/// Returns keys to their state at a revision or a time, as one new revision.
#[utoipa::path(
    post, path = "/api/v1/rollback", tag = "kv",
    params(WriteParams, IdempotencyParams),
    request_body = RollbackBody,
    responses(
        (status = 200, description = "What was written, or would be", body = crate::respond::answer::Ok<UndoAnswer>),
        WriteRefusals))]
pub(crate) async fn rollback(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<RollbackBody>,
) -> ApiResult {
    let to = match (body.to_revision, &body.to) {
        (Some(revision), None) => Point::Revision(Revision::new(revision)),
        (None, Some(time)) => Point::Time(time.parse()?),
        (Some(_), Some(_)) | (None, None) => {
            return Err(ApiError::invalid_request(
                "a rollback needs either `to_revision` or `to`",
            ));
        }
    };
    let undo = match (body.prefix.as_deref(), &body.key, body.all) {
        (None | Some(""), None, true) => app.concord.rollback_all(to),
        (Some(""), None, false) => return Err(invalid("prefix", "is empty: for all keys, set `all`")),
        (Some(prefix), None, false) => app.concord.rollback(prefix, to),
        (None, Some(key), false) => app.concord.rollback_key(key, to),
        _ => {
            return Err(ApiError::invalid_request(
                "a rollback needs one of `prefix`, `key` and `all`",
            ));
        }
    };
    body.run(undo.timeout(common.timeout(&app)?), idempotency).await
}

/// Undoes one revision, or a range of them. If a key has changed since, it needs `confirm` or `partial`.
#[utoipa::path(
    post, path = "/api/v1/revert", tag = "kv",
    params(WriteParams, IdempotencyParams),
    request_body = RevertBody,
    responses(
        (status = 200, description = "What was written, or would be", body = crate::respond::answer::Ok<UndoAnswer>),
        WriteRefusals))]
pub(crate) async fn revert(
    app: App,
    Query(Nothing {}, common, _): Query<Nothing, WriteParams>,
    _: NoConditions,
    idempotency: IdempotencyHeader,
    Json(body): Json<RevertBody>,
) -> ApiResult {
    let last = Revision::new(body.last_revision.unwrap_or(body.revision));
    let undo = app.concord.revert_range(Revision::new(body.revision)..=last);
    let undo = undo.prefix(body.prefix.as_deref().unwrap_or_default());
    let undo = if body.partial { undo.partial() } else { undo };
    body.run(undo.timeout(common.timeout(&app)?), idempotency).await
}
