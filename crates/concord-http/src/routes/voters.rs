//! Requests for the number of voters.

use concord_kv::interface::report::{Report, VotersAnswer};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::extract::app::App;
use crate::extract::body::Json;
use crate::extract::idempotency::Bare;
use crate::extract::params::NoQuery;
use crate::respond::answer::unversioned;
use crate::respond::error::ApiResult;
use crate::routes::docs::{ReadRefusals, WriteRefusals};

/// Returns the number of voters, and how many failures the cluster survives.
#[utoipa::path(
    get, path = "/api/v1/cluster/voters", tag = "cluster",
    responses(
        (status = 200, description = "The voters", body = crate::respond::answer::Ok<VotersAnswer>),
        ReadRefusals))]
pub(crate) async fn get_voters(app: App, _: NoQuery) -> ApiResult {
    app.report(Report::Voters, None).await
}

/// The number of voters that the leader keeps.
#[derive(Debug, Deserialize, Serialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct VotersBody {
    /// 3, 5 or 7. Null: every member votes.
    #[serde(deserialize_with = "Option::deserialize")]
    #[schema(required)]
    wanted: Option<u8>,
}

/// Sets the number of voters. The leader changes the voters afterwards.
#[utoipa::path(
    put, path = "/api/v1/cluster/voters", tag = "cluster",
    request_body = VotersBody,
    responses(
        (status = 200, description = "The number is set", body = crate::respond::answer::Ok<VotersBody>),
        WriteRefusals))]
pub(crate) async fn set_voters(app: App, _: NoQuery, _: Bare, Json(body): Json<VotersBody>) -> ApiResult {
    app.concord.set_voters(body.wanted).await?;
    unversioned(body)
}
