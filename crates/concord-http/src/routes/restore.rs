//! Requests that restore a backup into the running cluster.

use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::StatusCode;
use futures::{Stream, StreamExt as _, TryStreamExt as _, stream};

use crate::extract::app::App;
use crate::extract::body::{Declared, MaybeJson, MediaType};
use crate::extract::idempotency::AtMostOnce;
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::ok;
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::backup::PathBackup;
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use concord_kv::ErrorKind;
use concord_kv::backup::RestoredBackup;
use concord_kv::interface::admin::{GetRestoreProgress, ProgressAnswer, RestoreBackup, RestoreParams};

/// The maximum pause of a client that sends a backup. After it, the upload fails.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// The number of bytes that are written at once.
const PIECE_BYTES: usize = 256 << 10;

/// Restores a backup from the request body.
///
/// The content of the backup replaces the data of the cluster in one revision. A cluster with client writes keeps its
/// tokens, roles and tenants. If the restore fails, nothing changes.
#[utoipa::path(
    post, path = "/api/v1/backups/restore", tag = "backups",
    params(RestoreParams),
    request_body(content = Vec<u8>, content_type = "application/octet-stream", description = "The backup, of any size"),
    responses(
        (status = 200, description = "The backup was restored", body = crate::respond::answer::Ok<RestoredBackup>),
        WriteRefusals))]
pub(crate) async fn receive(
    app: App,
    Query(params, ..): Query<RestoreParams>,
    _: AtMostOnce,
    declared: Declared,
    body: Body,
) -> ApiResult {
    let options = params.options()?;
    // The first piece brings the error of a wrong content type. So a caller without the permission learns nothing else.
    let pieces = stream::try_unfold(Pieces::of(declared, body), |pieces| async move {
        let mut pieces = pieces?;
        let piece = pieces.next().await?;
        Ok::<_, ApiError>(piece.map(|piece| (piece, Ok(pieces))))
    });
    let restored = app
        .concord
        .restore_from(pieces.boxed(), options, params.dry_run)
        .await;
    let restored = restored.map_err(of_upload)?;
    let revision = restored.revision;
    ok(restored, revision)
}

/// An upload, in pieces that are worth a write. `None` after its end.
struct Pieces(Option<BodyDataStream>);

impl Pieces {
    fn of(declared: Declared, body: Body) -> ApiResult<Self> {
        match declared.media_type()? == MediaType::Binary {
            true => Ok(Self(Some(body.into_data_stream()))),
            false => Err(ApiError::invalid_request(
                "content type of a backup must be application/octet-stream",
            )),
        }
    }

    async fn next(&mut self) -> ApiResult<Option<Bytes>> {
        let mut kept = bytes::BytesMut::new();
        while let Some(stream) = self.0.as_mut().filter(|_| kept.len() < PIECE_BYTES) {
            match next_piece(stream).await? {
                Some(piece) => kept.extend_from_slice(&piece),
                None => self.0 = None,
            }
        }
        Ok((!kept.is_empty()).then(|| kept.freeze()))
    }
}

/// Damage in an upload is an error of the request.
fn of_upload(error: ApiError) -> ApiError {
    if error.error().kind() != ErrorKind::Corrupt {
        return error;
    }
    let advice =
        "send a complete backup: `concord backup verify` checks the file. The cluster keeps its data";
    error.status(StatusCode::BAD_REQUEST).advice(advice)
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
        (status = 200, description = "The backup was restored", body = crate::respond::answer::Ok<RestoredBackup>),
        WriteRefusals))]
pub(crate) async fn restore(
    app: App,
    PathBackup(name): PathBackup,
    _: NoQuery,
    _: AtMostOnce,
    MaybeJson(params): MaybeJson<RestoreParams>,
) -> ApiResult {
    let request = RestoreBackup {
        name,
        is_upload: false,
        options: params.options()?,
        dry_run: params.dry_run,
    };
    app.administer(request).await
}

/// Returns the progress of the current restore.
#[utoipa::path(
    get, path = "/api/v1/backups/restore", tag = "backups",
    responses(
        (status = 200, description = "The progress of the restore", body = crate::respond::answer::Ok<ProgressAnswer>),
        ReadRefusals))]
pub(crate) async fn progress(app: App, _: NoQuery) -> ApiResult {
    app.administer(GetRestoreProgress).await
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
