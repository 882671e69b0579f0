//! The position of the log, which each write id contains.

use concord_core::ids::LogIndex;
use serde::Serialize;
use utoipa::ToSchema;

use crate::extract::app::App;
use crate::extract::params::NoQuery;
use crate::respond::answer::{momentary, unversioned};
use crate::respond::error::ApiResult;
use crate::routes::docs::ReadRefusals;

/// The position for write ids.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct WritePositionAnswer {
    /// The number in front of a write id. Null until the cluster has machine version 4.
    position: Option<u64>,
}

/// Returns the position for the header `X-Concord-Write-Id`.
///
/// Every valid token may read it. Use it for the new writes of the next two seconds.
#[utoipa::path(
    get, path = "/api/v1/write-position", tag = "kv",
    responses(
        (status = 200, description = "The position", body = crate::respond::answer::Ok<WritePositionAnswer>),
        ReadRefusals))]
pub(crate) async fn write_position(app: App, _: NoQuery) -> ApiResult {
    let position = app.concord.write_position().await?.map(LogIndex::get);
    unversioned(WritePositionAnswer { position }).map(momentary)
}
