//! The requests that recover a cluster without a quorum or choose between two, and the wait for the archive.

use concord_kv::interface::admin::{ChoiceAnswer, Choose, Recover, RecoveryAnswer};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::{App, ReadParams};
use crate::extract::body::Json;
use crate::extract::idempotency::Bare;
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::unversioned;
use crate::respond::error::ApiResult;
use crate::routes::docs::{ReadRefusals, WriteRefusals};

/// Recovers a cluster that has lost its quorum for good, from the newest log among the running nodes. It is refused while a
/// quorum answers.
#[utoipa::path(
    post, path = "/api/v1/cluster/recover", tag = "cluster",
    request_body = Recover,
    responses(
        (status = 200, description = "What the recovery has done, or would do",
            body = crate::respond::answer::Ok<RecoveryAnswer>),
        WriteRefusals))]
pub(crate) async fn recover_cluster(app: App, _: NoQuery, _: Bare, Json(body): Json<Recover>) -> ApiResult {
    app.administer(body).await
}

/// Compares the clusters of a deployment that has more than one, and continues one of them above the revisions of all. The
/// nodes of the others keep their files, and join it without a vote. A repeated request finishes an interrupted one.
#[utoipa::path(
    post, path = "/api/v1/cluster/choose", tag = "cluster",
    request_body = Choose,
    responses(
        (status = 200, description = "The clusters, and the result of the choice",
            body = crate::respond::answer::Ok<ChoiceAnswer>),
        WriteRefusals))]
pub(crate) async fn choose_cluster(app: App, _: NoQuery, _: Bare, Json(body): Json<Choose>) -> ApiResult {
    app.administer(body).await
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub(crate) struct ArchivedParams {
    /// The revision of a write.
    revision: u64,
}

/// A revision that the archive has.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ArchivedAnswer {
    /// The revision of the request.
    revision: u64,
}

/// Answers when the continuous archive has a revision. A write at this revision then survives the loss of all nodes.
#[utoipa::path(
    get, path = "/api/v1/archived", tag = "backups",
    params(ArchivedParams, ReadParams),
    responses(
        (status = 200, description = "The archive has the revision", body = crate::respond::answer::Ok<ArchivedAnswer>),
        ReadRefusals))]
pub(crate) async fn archived(
    app: App,
    Query(params, common, _): Query<ArchivedParams, ReadParams>,
) -> ApiResult {
    let (revision, timeout) = (params.revision, app.plan(&common)?.timeout);
    app.concord
        .archived(concord_kv::Revision::new(revision))
        .timeout(timeout)
        .await?;
    unversioned(ArchivedAnswer { revision })
}
