//! Requests that restore a backup into the running cluster.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::StatusCode;
use futures::{Stream, TryStreamExt as _};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::App;
use crate::extract::body::{Declared, MaybeJson, MediaType};
use crate::extract::idempotency::AtMostOnce;
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::{ok, unversioned};
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::backup::PathBackup;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use concord_kv::ErrorKind;
use concord_kv::backup::{AccessChanges, RestoreOptions, RestorePlan, RestoredBackup};
use concord_kv::interface::report::BackupBody;

/// The maximum pause of a client that sends a backup. After it, the upload fails.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The number of bytes that are written at once.
const PIECE_BYTES: usize = 256 << 10;

/// The options of a restore.
#[derive(Clone, Copy, Debug, Default, Deserialize, IntoParams, ToSchema)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct RestoreParams {
    /// Keep the current tokens, roles, tenants and quotas instead of those in the backup.
    keep_policy: bool,
    /// Accept a backup of another cluster.
    other_cluster: bool,
    /// Only report what the restore would do to tokens and tenants, and change nothing.
    dry_run: bool,
}

impl From<RestoreParams> for RestoreOptions {
    fn from(params: RestoreParams) -> Self {
        Self {
            keep_policy: params.keep_policy,
            other_cluster: params.other_cluster,
        }
    }
}

/// The result of a restore.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RestoredAnswer {
    /// The revision of the restore. It is greater than all earlier ones, and everything before it is compacted.
    /// With `dry_run`, it is the current revision.
    revision: u64,
    /// The restored backup.
    backup: BackupBody,
    /// What the restore does to the access of clients.
    access: AccessBody,
}

/// What a restore does to the access of clients. A token without a name appears under its id.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = RestoredAccess)]
pub(crate) struct AccessBody {
    /// The tokens that are valid after the restore, and not before it.
    revived_tokens: Vec<String>,
    /// The tokens that get back a secret or a password that was replaced.
    old_secrets: Vec<String>,
    /// The tokens that are valid before the restore, and not after it.
    ended_tokens: Vec<String>,
    /// The tokens that stay valid, and get a right that they do not have before the restore.
    gained_rights: Vec<String>,
    /// The tokens that stay valid, and lose a right.
    lost_rights: Vec<String>,
    /// Whether the credentials of this request no longer have the permission `admin` afterwards.
    caller_loses_access: bool,
    /// Whether clients need a token before the restore, and not after it.
    ends_authentication: bool,
    /// The ids that belong to one tenant in the cluster, and to another one in the backup.
    other_tenants: Vec<String>,
}

impl From<AccessChanges> for AccessBody {
    fn from(changes: AccessChanges) -> Self {
        Self {
            revived_tokens: changes.tokens.revived,
            old_secrets: changes.tokens.old_secrets,
            ended_tokens: changes.tokens.ended,
            gained_rights: changes.tokens.gained_rights,
            lost_rights: changes.tokens.lost_rights,
            caller_loses_access: changes.caller_loses_access,
            ends_authentication: changes.ends_authentication,
            other_tenants: changes.other_tenants,
        }
    }
}

/// A restore in progress.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RestoreBody {
    /// The number of received pieces of at most 1 MiB each.
    pieces: u64,
    /// Whether all pieces have been received.
    is_complete: bool,
    /// The number of keys received so far.
    keys: u64,
}

/// The progress of a restore.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ProgressAnswer {
    /// The restore in progress. Null if there is none.
    restore: Option<RestoreBody>,
}

/// Restores a backup from the request body.
///
/// The content of the backup replaces the state of the cluster in one revision. If the restore fails, nothing
/// changes.
#[utoipa::path(
    post, path = "/api/v1/backups/restore", tag = "backups",
    params(RestoreParams),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "The backup, of any size"),
    responses(
        (status = 200, description = "The backup was restored", body = crate::respond::answer::Ok<RestoredAnswer>),
        WriteRefusals))]
pub(crate) async fn receive(
    app: App,
    Query(params, ..): Query<RestoreParams>,
    _: AtMostOnce,
    declared: Declared,
    body: Body,
) -> ApiResult {
    let backups = app.concord.backups();
    // This checks the permission first, so a caller without it learns nothing else.
    let mut arriving = backups.receive().await?;
    if declared.media_type()? != MediaType::Binary {
        return Err(ApiError::invalid_request(
            "content type of a backup must be application/octet-stream",
        ));
    }
    let mut stream = body.into_data_stream();
    let mut kept = bytes::BytesMut::new();
    loop {
        let piece = next_piece(&mut stream).await?;
        kept.extend_from_slice(piece.as_deref().unwrap_or_default());
        if piece.is_none() || kept.len() >= PIECE_BYTES {
            arriving.take(kept.split().freeze()).await?;
        }
        if piece.is_none() {
            break;
        }
    }
    if params.dry_run {
        return planned(
            &app,
            arriving.plan_restore(params.into()).await.map_err(of_upload)?,
        );
    }
    answer(arriving.restore(params.into()).await.map_err(of_upload)?)
}

/// Damage in an upload is an error of the request.
fn of_upload(error: concord_kv::Error) -> ApiError {
    if error.kind() != ErrorKind::Corrupt {
        return error.into();
    }
    let advice =
        "send a complete backup: `concord backup verify` checks the file. The cluster keeps its data";
    ApiError::from(error)
        .status(StatusCode::BAD_REQUEST)
        .advice(advice)
}

/// Returns the next piece of an upload, or `None` at its end.
async fn next_piece<E>(
    stream: &mut (impl Stream<Item = Result<Bytes, E>> + Unpin),
) -> ApiResult<Option<Bytes>> {
    match tokio::time::timeout(SILENCE_MAX, stream.try_next()).await {
        Ok(Ok(piece)) => Ok(piece),
        Ok(Err(_)) => Err(ApiError::invalid_request(
            "request body ended early or is malformed",
        )),
        Err(_) => {
            let silent = ApiError::new(ErrorKind::Timeout, "the client stopped sending the backup");
            Err(silent.status(StatusCode::REQUEST_TIMEOUT))
        }
    }
}

/// Restores a backup from the backup directory or bucket of this node.
#[utoipa::path(
    post, path = "/api/v1/backups/{name}/restore", tag = "backups",
    params(("name" = String, Path, description = "The backup's name")),
    request_body(content = RestoreParams, description = "May be empty"),
    responses(
        (status = 200, description = "The backup was restored", body = crate::respond::answer::Ok<RestoredAnswer>),
        WriteRefusals))]
pub(crate) async fn restore(
    app: App,
    PathBackup(name): PathBackup,
    _: NoQuery,
    _: AtMostOnce,
    MaybeJson(params): MaybeJson<RestoreParams>,
) -> ApiResult {
    if params.dry_run {
        return planned(
            &app,
            app.concord.backups().plan_restore(&name, params.into()).await?,
        );
    }
    answer(app.concord.backups().restore(&name, params.into()).await?)
}

/// Returns the progress of the current restore.
#[utoipa::path(
    get, path = "/api/v1/backups/restore", tag = "backups",
    responses(
        (status = 200, description = "The progress of the restore", body = crate::respond::answer::Ok<ProgressAnswer>),
        ReadRefusals))]
pub(crate) async fn progress(app: App, _: NoQuery) -> ApiResult {
    let progress = app.concord.backups().restore_progress().await?;
    let restore = progress.map(|progress| RestoreBody {
        pieces: progress.pieces,
        is_complete: progress.is_complete,
        keys: progress.keys,
    });
    unversioned(ProgressAnswer { restore })
}

fn answer(restored: RestoredBackup) -> ApiResult {
    let revision = restored.revision;
    let answer = RestoredAnswer {
        revision: revision.get(),
        backup: restored.backup.into(),
        access: restored.access.into(),
    };
    ok(answer, revision)
}

fn planned(app: &App, plan: RestorePlan) -> ApiResult {
    let revision = app.concord.revision();
    let answer = RestoredAnswer {
        revision: revision.get(),
        backup: plan.backup.into(),
        access: plan.access.into(),
    };
    ok(answer, revision)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::response::IntoResponse as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_backup_that_stops_coming_is_refused_as_any_other_body() {
        let mut silent = futures::stream::pending::<Result<Bytes, Infallible>>();
        let refused = next_piece(&mut silent).await.unwrap_err().into_response();
        assert_eq!(refused.status(), StatusCode::REQUEST_TIMEOUT);
    }
}
