//! The recovery of a cluster that has lost its quorum, the choice between two clusters, and the wait for a write to survive
//! the loss of all nodes.

use std::future::IntoFuture;

use concord_core::ids::{NodeId, Revision};
use concord_core::options::ReadPlan;

use super::{Concord, Operation, call};
use crate::cluster::{ClusterChoice, ClusterRecovery};
use crate::error::Error;

/// # Recovery of the cluster
impl Concord {
    /// Shows how the running nodes would recover a cluster that has lost its quorum for good, and what that may lose. With
    /// [`RecoverCluster::confirm`], recovers it.
    ///
    /// The node with the newest log continues as a new cluster, and the others join it. Their handles keep working. The
    /// revision jumps, so no fencing token repeats, and watches from an earlier revision get `compacted`.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
    /// let plan = db.recover_cluster().await?;
    /// println!("writes that reached only {:?} will be lost", plan.missing_voters);
    /// db.recover_cluster().survivor(plan.survivor).confirm().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `invalid_request` while a quorum answers, if no node has data, during another recovery, and as
    /// [`RecoverCluster::survivor`] and [`RecoverCluster::discard_newer`] say; `forbidden`. Nothing has changed then.
    /// `outcome_unknown` if the recovery has begun, but the node is not ready within a minute.
    pub const fn recover_cluster(&self) -> RecoverCluster<'_> {
        RecoverCluster {
            concord: self,
            is_confirmed: false,
            survivor: None,
            discards_newer: false,
        }
    }

    /// Compares the clusters of a deployment that has more than one. With [`ChooseCluster::keep`], continues one of them.
    ///
    /// That cluster is [recovered](Concord::recover_cluster) above the revisions of all. The nodes of the others keep their
    /// files in `given-up-ID`, and join it without a vote. Any node takes the call, also one that serves no client.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord, wanted: usize) -> Result<(), concord_kv::Error> {
    /// let found = db.choose_cluster().await?;
    /// println!("{:#?}", found.clusters);
    /// let chosen = &found.clusters[wanted];
    /// db.choose_cluster().keep(&chosen.cluster_id).plan(&chosen.plan).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `invalid_request` for an unknown cluster, a changed plan, or a node that cannot take part; `forbidden`. Nothing has
    /// changed then. `outcome_unknown` if the node is not ready within a minute. After any error, the same call finishes the
    /// work. Until then, the nodes of an interrupted choice serve no client.
    pub const fn choose_cluster(&self) -> ChooseCluster<'_> {
        ChooseCluster {
            concord: self,
            keep: None,
            plan: None,
        }
    }

    /// Waits until the continuous archive has a revision. A write at this revision then survives the loss of all disks, and
    /// a takeover. The node uploads at once, and at most ten times a second. So this takes about one request to the directory
    /// or bucket.
    ///
    /// ```no_run
    /// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
    /// let written = db.put("invoice:7", "paid").await?;
    /// db.archived(written.revision).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `unsupported` without a continuous archive; `backup_failed` while it cannot be written; `compacted` for a revision
    /// from before the archive, which a takeover may have lost; `future_revision`; and those of [`Concord::get`].
    pub fn archived(&self, revision: Revision) -> Archived<'_> {
        Archived {
            concord: self,
            revision,
            plan: self.read_plan(),
        }
    }
}

/// A recovery, which runs when it is awaited: see [`Concord::recover_cluster`].
#[derive(Debug)]
#[must_use = "an operation does nothing until it is awaited"]
pub struct RecoverCluster<'a> {
    concord: &'a Concord,
    is_confirmed: bool,
    survivor: Option<NodeId>,
    discards_newer: bool,
}

impl RecoverCluster<'_> {
    /// Recovers the cluster, and accepts the loss of the writes that reached only the missing voters.
    pub const fn confirm(mut self) -> Self {
        self.is_confirmed = true;
        self
    }

    /// Names the survivor of the plan that was shown. The recovery is refused if another node has the newest log by then.
    ///
    /// Without this, it is refused if a silent node is known to have a newer log.
    pub const fn survivor(mut self, survivor: NodeId) -> Self {
        self.survivor = Some(survivor);
        self
    }

    /// Gives up the client writes that the archive or a read replica has, and the survivor lacks.
    ///
    /// Without this, such writes make the recovery fail. A warning of the plan says how to keep them.
    pub const fn discard_newer(mut self) -> Self {
        self.discards_newer = true;
        self
    }
}

impl<'a> IntoFuture for RecoverCluster<'a> {
    type Output = Result<ClusterRecovery, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        if self.is_confirmed && self.discards_newer {
            return call::recover_discarding_newer(self.concord, self.survivor);
        }
        call::recover_cluster_from(self.concord, self.is_confirmed, self.survivor)
    }
}

/// A choice between clusters, which runs when it is awaited: see [`Concord::choose_cluster`].
#[derive(Debug)]
#[must_use = "an operation does nothing until it is awaited"]
pub struct ChooseCluster<'a> {
    concord: &'a Concord,
    keep: Option<String>,
    plan: Option<String>,
}

impl ChooseCluster<'_> {
    /// Continues the cluster with this id, and gives up the writes of the others.
    pub fn keep(mut self, cluster_id: impl Into<String>) -> Self {
        self.keep = Some(cluster_id.into());
        self
    }

    /// Names the [plan](crate::cluster::ClusterSummary::plan) that was shown for that cluster. The choice is refused if its
    /// facts have changed.
    pub fn plan(mut self, plan: impl Into<String>) -> Self {
        self.plan = Some(plan.into());
        self
    }
}

impl<'a> IntoFuture for ChooseCluster<'a> {
    type Output = Result<ClusterChoice, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::choose_cluster(self.concord, self.keep, self.plan)
    }
}

/// A wait for the archive, which runs when it is awaited: see [`Concord::archived`].
#[derive(Debug)]
#[must_use = "an operation does nothing until it is awaited"]
pub struct Archived<'a> {
    concord: &'a Concord,
    revision: Revision,
    plan: ReadPlan,
}

impl Archived<'_> {
    /// Sets how long to wait, in place of the timeout of the handle.
    pub const fn timeout(mut self, timeout: std::time::Duration) -> Self {
        self.plan.timeout = timeout;
        self
    }
}

impl<'a> IntoFuture for Archived<'a> {
    type Output = Result<(), Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::archived(self.concord, self.plan, self.revision)
    }
}
