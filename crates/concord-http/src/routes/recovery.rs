//! The requests that recover a cluster without a quorum or choose between two, and the wait for the archive.

use concord_kv::cluster::{ClusterRecovery, NodeId, SurvivingNode};
use concord_kv::interface::report::ComparedCluster;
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
    /// Gives up the client writes that the archive or a read replica has, and the survivor lacks. Without it, such writes make
    /// the recovery fail.
    #[serde(default)]
    discard_newer: bool,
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
    /// What to know before the recovery: writes that the survivor lacks, an archive that cannot be read, and other clusters that answer.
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
    if body.discard_newer {
        recovery = recovery.discard_newer();
    }
    let recovery = if body.confirm {
        recovery.confirm()
    } else {
        recovery
    };
    unversioned(RecoveryAnswer::of(recovery.await?))
}

/// Which cluster to keep.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct ChooseBody {
    /// The id of the cluster that continues. The writes of the others are given up. Without it, the answer only compares the
    /// clusters.
    keep: Option<String>,
    /// The `plan` that was shown for that cluster. The choice is refused if its facts have changed.
    plan: Option<String>,
}

/// The clusters among which an operator chooses.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ChoiceAnswer {
    /// Whether the chosen cluster serves.
    done: bool,
    /// The id under which it continues. Null if nothing has changed.
    continued_as: Option<String>,
    /// The clusters before the choice. With one cluster, there is nothing to choose.
    clusters: Vec<ComparedCluster>,
    /// What to know before the choice, such as voters that do not answer. After it, also the nodes that have no vote.
    warnings: Vec<String>,
}

/// Compares the clusters of a deployment that has more than one, and continues one of them above the revisions of all. The
/// nodes of the others keep their files, and join it without a vote. A repeated request finishes an interrupted one.
#[utoipa::path(
    post, path = "/api/v1/cluster/choose", tag = "cluster",
    request_body = ChooseBody,
    responses(
        (status = 200, description = "The clusters, and the result of the choice",
            body = crate::respond::answer::Ok<ChoiceAnswer>),
        WriteRefusals))]
pub(crate) async fn choose_cluster(app: App, _: NoQuery, _: Bare, Json(body): Json<ChooseBody>) -> ApiResult {
    let mut choice = app.concord.choose_cluster();
    if let Some(keep) = body.keep {
        choice = choice.keep(keep);
    }
    if let Some(plan) = body.plan {
        choice = choice.plan(plan);
    }
    let choice = choice.await?;
    unversioned(ChoiceAnswer {
        done: choice.continued_as.is_some(),
        continued_as: choice.continued_as,
        clusters: choice.clusters.into_iter().map(ComparedCluster::from).collect(),
        warnings: choice.warnings,
    })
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
