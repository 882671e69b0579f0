//! The status and the health of the cluster, and its changes: members, leadership, snapshots and the limit of the store.

use std::time::Duration;

use concord_core::ids::{LogIndex, NodeId};
use concord_core::view::StoreSize;

use super::{Concord, by_backend, call, spans};
use crate::admin::health::{CheckHealth, Health};
use crate::admin::status::{ClusterStatus, GetStatus};
use crate::cluster::Member;
use crate::error::Error;

/// # Status and health
impl Concord {
    /// Returns the status of a node and its view of the cluster. It works without a quorum.
    ///
    /// A guest asks the owner of its directory, and a remote handle one of its servers. [`ClusterStatus::node_id`] says which
    /// node has answered.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller may not read the status.
    pub async fn cluster_status(&self) -> Result<ClusterStatus, Error> {
        self.administer(GetStatus).await
    }

    /// Makes a node ask all members, and check quorum, lag, memory, disks, certificates and backups. It works without a
    /// quorum.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller may not read the status.
    pub async fn health(&self) -> Result<Health, Error> {
        self.administer(CheckHealth).await
    }
}

/// # Members of the cluster
impl Concord {
    /// Waits until this node can serve requests. A remote handle waits until one of its servers can.
    ///
    /// # Errors
    ///
    /// `not_ready`, with the reason, after the timeout. The error is immediate if the node can never become ready:
    /// the cluster rejected it, or it is stopping.
    pub async fn wait_until_ready(&self, timeout: Duration) -> Result<(), Error> {
        let waiting = Box::pin(async move {
            by_backend! { self.answering(),
                local => local.wait_until_ready(timeout).await,
                remote => remote.wait_until_ready(timeout).await,
            }
        });
        spans::within("wait_until_ready", waiting).await
    }

    /// Returns the members that the node knows, in the order of their ids. It works without a quorum. The list can be
    /// some seconds old, so use it for display, and a lock or an election for decisions.
    ///
    /// # Errors
    ///
    /// `forbidden` if the caller may not read the status.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        call::members(self).await
    }

    /// Sets the number of voters for the whole cluster: 3, 5 or 7. With `None`, every member votes. The leader changes
    /// the voters afterwards. The number holds until all voters have a changed setting `cluster.voters`.
    ///
    /// # Errors
    ///
    /// `invalid_request` for another number, or until the cluster has machine version 5; and those of
    /// [`Concord::add_learner`].
    pub async fn set_voters(&self, count: Option<u8>) -> Result<(), Error> {
        call::set_voters(self, count.map(u64::from)).await
    }

    /// Adds a node as a learner, and returns its id. The node must run, listen for peers at `address`, and belong to
    /// no cluster. Adding a member again changes nothing.
    ///
    /// # Errors
    ///
    /// `invalid_request`, `already_exists`, `not_ready`, `no_quorum`; `outcome_unknown`, after which a retry is safe.
    pub async fn add_learner(&self, address: impl Into<String>) -> Result<NodeId, Error> {
        call::add_learner(self, address.into()).await
    }

    /// Makes a learner a voter, once it has caught up.
    ///
    /// # Errors
    ///
    /// `not_ready`, with how far the learner is behind; `not_found`; and those of [`Concord::add_learner`].
    pub async fn promote(&self, member: u64) -> Result<(), Error> {
        call::promote(self, member).await
    }

    /// Removes a member, whether its node runs or not. Its id is never used again.
    ///
    /// # Errors
    ///
    /// `not_found`, `invalid_request` for the last voter, and those of [`Concord::add_learner`].
    pub async fn remove_member(&self, member: u64) -> Result<(), Error> {
        call::remove_member(self, member).await
    }

    /// Removes the member `leaving` and makes the learner `joining` a voter in its place, in one change.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::promote`] and [`Concord::remove_member`].
    pub async fn replace_member(&self, leaving: u64, joining: u64) -> Result<(), Error> {
        call::replace_member(self, leaving, joining).await
    }

    /// Transfers leadership to the voter `to`, or without one to the voter that has caught up most. Returns when that
    /// node leads, or with `None` any other node.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::add_learner`]. After an error, leadership may still have moved.
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Result<(), Error> {
        call::transfer_leadership(self, to).await
    }

    /// Writes a snapshot of this node's state, and purges the log entries that it covers. Returns the log index of
    /// the last entry in the snapshot.
    ///
    /// # Errors
    ///
    /// - `overloaded`, with the error of the disk, if the snapshot cannot be written now. The node continues to try.
    /// - `storage_failed` or `shutting_down`.
    /// - `timeout` after ten minutes. The node continues to write the snapshot.
    pub async fn snapshot(&self) -> Result<LogIndex, Error> {
        call::snapshot(self).await
    }

    /// Sets the limit of the store's size for the whole cluster, in bytes, and returns the size with the new limit.
    /// With `None`, the limit follows the memory of the voters, as it does by default. `Concord::statistics`
    /// shows both.
    ///
    /// At the limit, requests that add data fail with `quota_exceeded`. A limit below the current size deletes no keys.
    ///
    /// # Errors
    ///
    /// `invalid_request` for less than 1 MiB; `unsupported` until the cluster has machine version 4; otherwise
    /// those of a write.
    pub async fn set_store_limit(&self, bytes: Option<u64>) -> Result<StoreSize, Error> {
        call::set_store_limit(self, bytes).await
    }
}
