//! The recovery of a cluster that has lost its quorum.

use std::future::IntoFuture;

use super::{Concord, Operation, call};
use crate::cluster::ClusterRecovery;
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
    /// db.recover_cluster().confirm().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// `invalid_request` while a quorum answers, if no node has data, and during another recovery; `forbidden`. Nothing has
    /// changed then. `outcome_unknown` if the recovery has begun, but the node is not ready within a minute.
    pub const fn recover_cluster(&self) -> RecoverCluster<'_> {
        RecoverCluster {
            concord: self,
            is_confirmed: false,
        }
    }
}

/// A recovery, which runs when it is awaited: see [`Concord::recover_cluster`].
#[derive(Debug)]
#[must_use = "an operation does nothing until it is awaited"]
pub struct RecoverCluster<'a> {
    concord: &'a Concord,
    is_confirmed: bool,
}

impl RecoverCluster<'_> {
    /// Recovers the cluster, and accepts the loss of the writes that reached only the missing voters.
    pub const fn confirm(mut self) -> Self {
        self.is_confirmed = true;
        self
    }
}

impl<'a> IntoFuture for RecoverCluster<'a> {
    type Output = Result<ClusterRecovery, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        call::recover_cluster(self.concord, self.is_confirmed)
    }
}
