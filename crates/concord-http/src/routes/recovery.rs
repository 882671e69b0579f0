//! The request that recovers a cluster without a quorum, and the wait for the archive.

use concord_kv::cluster::{ClusterRecovery, NodeId, SurvivingNode};
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};

use crate::extract::app::{App, ReadParams};
use crate::extract::body::Json;
use crate::extract::idempotency::Bare;
use crate::extract::params::{NoQuery, Query};
use crate::respond::answer::unversioned;
use crate::respond::error::ApiResult;
use crate::routes::docs::{ReadRefusals, WriteRefusals};

/// Whether to recover the cluster.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecoverBody {
    /// Recovers the cluster. Without it, the answer only shows what a recovery would do.
    #[serde(default)]
    confirm: bool,
    /// The survivor of the plan that was shown. The recovery is refused if another node has the newest log by then. Without
    /// it, the recovery is refused if a silent node is known to have a newer log.
    survivor: Option<u64>,
}

/// How the cluster is recovered, and what that may lose.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct RecoveryAnswer {
    /// Whether the cluster was recovered.
    done: bool,
    /// The id of the node with the newest log. The recovered cluster has all of its entries.
    survivor: u64,
    /// The nodes that have answered.
    nodes: Vec<SurvivorAnswer>,
    /// The voters that have not answered. Writes that reached only them are lost.
    missing_voters: Vec<MissingVoter>,
    /// The number of log entries that are known to be committed, and that no node has. They are lost.
    lost_entries: u64,
    /// What to know before the recovery: a silent node with a newer log, and other clusters that answer.
    warnings: Vec<String>,
}

/// A node that takes part in a recovery.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct SurvivorAnswer {
    /// The id of the node.
    node_id: u64,
    /// Its peer address.
    address: String,
    /// Whether it was a voter.
    voter: bool,
    /// The term of the last entry in its log.
    last_term: u64,
    /// The log index of that entry.
    last_index: u64,
    /// The revision that it had applied. Its log may have later writes.
    revision: u64,
}

/// A voter that has not answered.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct MissingVoter {
    /// The id of its node.
    node_id: u64,
    /// Its peer address.
    address: String,
}

impl RecoveryAnswer {
    fn of(recovery: ClusterRecovery) -> Self {
        let node = |node: SurvivingNode| SurvivorAnswer {
            node_id: node.node_id.get(),
            address: node.address,
            voter: node.voter,
            last_term: node.last_term,
            last_index: node.last_index.get(),
            revision: node.revision.get(),
        };
        let missing = recovery
            .missing_voters
            .into_iter()
            .map(|(id, address)| MissingVoter {
                node_id: id.get(),
                address,
            });
        Self {
            done: recovery.done,
            survivor: recovery.survivor.get(),
            nodes: recovery.nodes.into_iter().map(node).collect(),
            missing_voters: missing.collect(),
            lost_entries: recovery.lost_entries,
            warnings: recovery.warnings,
        }
    }
}

/// Recovers a cluster that has lost its quorum for good, from the newest log among the running nodes. It is refused while a
/// quorum answers.
#[utoipa::path(
    post, path = "/api/v1/cluster/recover", tag = "cluster",
    request_body = RecoverBody,
    responses(
        (status = 200, description = "What the recovery has done, or would do",
            body = crate::respond::answer::Ok<RecoveryAnswer>),
        WriteRefusals))]
pub(crate) async fn recover_cluster(
    app: App,
    _: NoQuery,
    _: Bare,
    Json(body): Json<RecoverBody>,
) -> ApiResult {
    let mut recovery = app.concord.recover_cluster();
    if let Some(survivor) = body.survivor {
        recovery = recovery.survivor(NodeId::new(survivor));
    }
    let recovery = if body.confirm {
        recovery.confirm()
    } else {
        recovery
    };
    unversioned(RecoveryAnswer::of(recovery.await?))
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
