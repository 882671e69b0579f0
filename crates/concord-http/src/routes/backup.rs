//! Requests for backups: create, list, verify, download and delete.

use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::http::HeaderValue;
use axum::http::header::CONTENT_DISPOSITION;
use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use concord_raft::backup::BackupBytes;
use concord_remote::api::Consistency;
use concord_remote::api::header::{BACKUP_KEY, NO_BACKUP_KEY};
use futures::stream;
use serde::Deserialize;
use utoipa::IntoParams;

use crate::extract::app::{App, consistency, segment};
use crate::extract::body::{Json, MaybeJson};
use crate::extract::idempotency::Bare;
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::with_body;
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::docs::{ReadRefusals, WriteRefusals};
use concord_kv::Error;
use concord_kv::backup::{BackupInfo, CleanedBackups, VerifiedBackup};
use concord_kv::interface::admin::{
    BackupsAnswer, CleanUpBackups, CreateBackup, ListBackups, RemoveBackup, RemovedAnswer, VerifyBackup,
};
use concord_kv::interface::{blocking, room};

/// The size of one piece of a backup in a streamed response.
const PIECE_BYTES: usize = 256 << 10;

/// The name of the backup in the path. The code that uses it checks that it is a plain file name.
#[derive(Debug)]
pub(crate) struct PathBackup(pub(crate) String);

impl<S: Sync> FromRequestParts<S> for PathBackup {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        Ok(Self(segment(parts, 1).to_owned()))
    }
}

/// The consistency of a new backup.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields, default)]
#[into_params(parameter_in = Query)]
pub(crate) struct StreamParams {
    /// As for `POST /api/v1/backups`.
    #[param(inline)]
    consistency: Option<Consistency>,
}

/// Creates a backup in the backup directory or bucket of this node.
///
/// It is a consistent snapshot of all replicated data.
#[utoipa::path(
    post, path = "/api/v1/backups", tag = "backups",
    request_body(content = CreateBackup, description = "May be empty"),
    responses(
        (status = 200, description = "The backup was stored", body = crate::respond::answer::Ok<BackupInfo>),
        WriteRefusals))]
pub(crate) async fn create(
    app: App,
    _: NoQuery,
    _: Bare,
    MaybeJson(body): MaybeJson<CreateBackup>,
) -> ApiResult {
    app.administer(body).await
}

/// Lists the backups in the backup directory or bucket of this node, and describes its continuous archive.
#[utoipa::path(
    get, path = "/api/v1/backups", tag = "backups",
    responses(
        (status = 200, description = "The backups", body = crate::respond::answer::Ok<BackupsAnswer>),
        ReadRefusals))]
pub(crate) async fn list(app: App, _: NoQuery) -> ApiResult {
    app.administer(ListBackups).await
}

/// Streams a new backup without storing it on the node.
///
/// Verify the received file: only its content shows whether it is complete.
#[utoipa::path(
    get, path = "/api/v1/backups/now", tag = "backups",
    params(StreamParams),
    responses(
        (status = 200, description = "The backup", content_type = "application/octet-stream"),
        ReadRefusals))]
pub(crate) async fn now(app: App, Query(params, ..): Query<StreamParams>) -> ApiResult {
    let backups = app.concord.backups().consistency(consistency(params.consistency));
    let made = backups.stream().await?;
    let (name, revision) = (made.name.clone(), made.revision);
    let mut answer = with_body(Body::from_stream(made.into_pieces()), octets(), revision);
    // A guest does not know the keys of its owner.
    if let Ok(node) = app.concord.node() {
        let key_id = node.service().backups().key_id();
        if let Ok(value) = HeaderValue::try_from(key_id.as_deref().unwrap_or(NO_BACKUP_KEY)) {
            answer.headers_mut().insert(BACKUP_KEY, value);
        }
    }
    Ok(named(answer, &name))
}

/// Downloads a backup as it is stored.
///
/// An encrypted backup stays encrypted, and is valid only under its name.
#[utoipa::path(
    get, path = "/api/v1/backups/{name}", tag = "backups",
    params(("name" = String, Path, description = "The backup's name")),
    responses(
        (status = 200, description = "The backup", content_type = "application/octet-stream"),
        ReadRefusals))]
pub(crate) async fn fetch(app: App, PathBackup(name): PathBackup, _: NoQuery) -> ApiResult {
    let file = app.concord.backups().open(&name).await?;
    let revision = file.header().revision;
    let turn = room::export()?;
    let bytes = blocking(move || file.stored_bytes())
        .await?
        .map_err(Error::from)?;
    let pieces = stream::unfold((bytes, 0_u64, turn), |(bytes, offset, turn)| async move {
        let piece = piece(bytes.clone(), offset).await.transpose()?;
        let end = piece
            .as_ref()
            .map_or(u64::MAX, |piece| offset.saturating_add(piece.len() as u64));
        Some((piece, (bytes, end, turn)))
    });
    let answer = with_body(Body::from_stream(pieces), octets(), revision);
    Ok(named(answer, &name))
}

async fn piece(bytes: BackupBytes, offset: u64) -> Result<Option<Bytes>, Error> {
    let piece = blocking(move || bytes.read_at(offset, PIECE_BYTES)).await??;
    Ok((!piece.is_empty()).then_some(piece))
}

/// Verifies a backup: reads it completely and checks every byte.
#[utoipa::path(
    post, path = "/api/v1/backups/{name}/verify", tag = "backups",
    params(("name" = String, Path, description = "The backup's name")),
    responses(
        (status = 200, description = "The backup is intact", body = crate::respond::answer::Ok<VerifiedBackup>),
        ReadRefusals))]
pub(crate) async fn verify(app: App, PathBackup(name): PathBackup, _: NoQuery) -> ApiResult {
    app.administer(VerifyBackup { name }).await
}

/// Deletes a backup.
#[utoipa::path(
    delete, path = "/api/v1/backups/{name}", tag = "backups",
    params(("name" = String, Path, description = "The backup's name")),
    responses(
        (status = 200, description = "The backup was deleted", body = crate::respond::answer::Ok<RemovedAnswer>),
        WriteRefusals))]
pub(crate) async fn remove(app: App, PathBackup(name): PathBackup, _: NoQuery, _: Bare) -> ApiResult {
    app.administer(RemoveBackup { name }).await
}

/// Deletes old backups of this cluster.
#[utoipa::path(
    post, path = "/api/v1/backups/cleanup", tag = "backups",
    request_body = CleanUpBackups,
    responses(
        (status = 200, description = "The deleted and the remaining backups",
            body = crate::respond::answer::Ok<CleanedBackups>),
        WriteRefusals))]
pub(crate) async fn clean_up(app: App, _: NoQuery, _: Bare, Json(body): Json<CleanUpBackups>) -> ApiResult {
    app.administer(body).await
}

const fn octets() -> HeaderValue {
    HeaderValue::from_static("application/octet-stream")
}

fn named(mut answer: Response, name: &str) -> Response {
    // The name of a backup contains only plain characters, so the header is valid.
    if let Ok(disposition) = HeaderValue::try_from(format!("attachment; filename=\"{name}\"")) {
        answer.headers_mut().insert(CONTENT_DISPOSITION, disposition);
    }
    answer
}
