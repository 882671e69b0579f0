//! Requests for the number of voters.

use concord_kv::cluster::Voters;
use concord_kv::interface::admin::{GetVoters, SetVoters};

use crate::extract::app::App;
use crate::extract::body::Json;
use crate::extract::idempotency::Bare;
use crate::extract::params::NoQuery;
use crate::respond::error::ApiResult;
use crate::routes::docs::{ReadRefusals, WriteRefusals};

/// Returns the number of voters, and how many failures the cluster survives.
#[utoipa::path(
    get, path = "/api/v1/cluster/voters", tag = "cluster",
    responses(
        (status = 200, description = "The voters", body = crate::respond::answer::Ok<Voters>),
        ReadRefusals))]
pub(crate) async fn get_voters(app: App, _: NoQuery) -> ApiResult {
    app.administer(GetVoters).await
}

/// Sets the number of voters. The leader changes the voters afterwards.
#[utoipa::path(
    put, path = "/api/v1/cluster/voters", tag = "cluster",
    request_body = SetVoters,
    responses(
        (status = 200, description = "The number is set", body = crate::respond::answer::Ok<SetVoters>),
        WriteRefusals))]
pub(crate) async fn set_voters(app: App, _: NoQuery, _: Bare, Json(body): Json<SetVoters>) -> ApiResult {
    app.administer(body).await
}
