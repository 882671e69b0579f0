//! Cluster administration and readiness.

use std::time::Duration;

use concord_auth::AdminAction;
use concord_core::Store;
use concord_core::ids::{LogIndex, NodeId};
use concord_core::view::StoreSize;
use concord_raft::node::Node;
use concord_raft::{NodeStatus, StopReason};
use tokio::time::Instant;

use super::LocalNode;
use super::engine::{self, Change};
use crate::error::{Error, ErrorKind};
use crate::limits;
use crate::requests::service::node_id;
use concord_audit::{AdminRequest, Facts};

/// Whether a node can serve requests.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Readiness {
    /// The node is in contact with a leader that has a majority, has caught up since its start, and has free disk
    /// space. A full disk does not count while no majority has space. If authentication is enabled, tokens exist.
    Ready,
    /// The node cannot serve all requests.
    NotReady {
        /// A description of the reason.
        reason: String,
    },
}

impl Readiness {
    /// Returns the reason why the node is not ready, or `None` if it is ready.
    pub fn reason(self) -> Option<String> {
        match self {
            Self::Ready => None,
            Self::NotReady { reason } => Some(reason),
        }
    }
}

impl LocalNode {
    /// Returns whether this node can serve requests, without waiting. `/ready`, `concord ready`, the status and the
    /// metrics report the same.
    pub fn readiness(&self) -> Readiness {
        self.readiness_of(&self.service().node().status())
    }

    /// Returns the readiness for a status that the caller already has.
    pub fn readiness_of(&self, status: &NodeStatus) -> Readiness {
        let running = self.running();
        if running.is_stopping() && status.stopped.is_none() {
            let reason = "this node is stopping".to_owned();
            return Readiness::NotReady { reason };
        }
        // The reason why a node cannot join a cluster is more useful than the fact that it is not a member.
        let trouble = running.trouble().filter(|_| status.stopped.is_none());
        let starting = || running.unfinished_start().map(str::to_owned);
        let loading = || {
            let is_loading = self.service().is_loading_snapshot();
            is_loading.then(|| "this node is loading a snapshot from the leader".to_owned())
        };
        let unready = trouble.or_else(|| status.unready.clone());
        let unaudited = || {
            let is_blocked = self.service().audit().blocks_requests();
            is_blocked.then(|| "the audit log cannot be written: this node rejects writes".to_owned())
        };
        match unready.or_else(loading).or_else(starting).or_else(unaudited) {
            Some(reason) => Readiness::NotReady {
                reason: self.service().reason_for(self.caller(), reason),
            },
            None => Readiness::Ready,
        }
    }

    /// Returns whether the node of a status has stopped, and does not start again by itself.
    fn has_stopped(&self, status: &NodeStatus) -> bool {
        match &status.stopped {
            Some(StopReason::Restart { .. }) => self.stopped().borrow().is_some(),
            stopped => stopped.is_some(),
        }
    }

    /// Waits until this node can serve requests.
    pub async fn wait_until_ready(&self, timeout: Duration) -> Result<(), Error> {
        let began = Instant::now();
        loop {
            if let Some(trouble) = self.running().trouble() {
                return Err(Error::new(ErrorKind::NotReady, trouble));
            }
            let status = self.service().node().status();
            let Some(reason) = self.readiness_of(&status).reason() else {
                return Ok(());
            };
            let is_ending = self.running().is_stopping() || self.has_stopped(&status);
            if is_ending || began.elapsed() >= timeout {
                return Err(Error::new(ErrorKind::NotReady, reason));
            }
            // Changes of leadership, membership and applied entries all affect the status. Polling is simpler than
            // waiting for all three.
            tokio::time::sleep(limits::READY_POLL_INTERVAL).await;
        }
    }

    /// Returns `true` as soon as this node has handled a message, and `false` if it has stopped. Does not return while
    /// the node hangs. A supervisor can then restart the process.
    pub async fn is_working(&self) -> bool {
        let node = self.service().node();
        let restarts = || matches!(*node.stopped().borrow(), Some(StopReason::Restart { .. }));
        engine::is_working(node.clone()).await || (restarts() && self.stopped().borrow().is_none())
    }

    /// Adds a node as a learner, and returns its id. The node must run, listen for peers at `address`, and belong to
    /// no cluster. Adding a member again changes nothing.
    pub async fn add_learner(&self, address: impl Into<String>) -> Result<NodeId, Error> {
        let address = address.into();
        let facts = vec![
            ("change", "add_learner".to_owned().into()),
            ("address", address.clone().into()),
        ];
        self.change(facts, async |node| {
            bounded(engine::add_learner(node, address)).await
        })
        .await
    }

    /// Makes a learner a voter, once it has caught up.
    pub async fn promote(&self, member: u64) -> Result<(), Error> {
        let member = node_id(member)?;
        let facts = change_of("promote", [("member", member)]);
        self.change(facts, async |node| bounded(engine::promote(node, member)).await)
            .await
    }

    /// Removes a member, whether its node runs or not. Its id is never used again.
    pub async fn remove_member(&self, member: u64) -> Result<(), Error> {
        let member = node_id(member)?;
        let facts = change_of("remove", [("member", member)]);
        self.change(facts, async |node| bounded(engine::remove(node, member)).await)
            .await
    }

    /// Removes the member `leaving` and makes the learner `joining` a voter in its place, in one change.
    pub async fn replace_member(&self, leaving: u64, joining: u64) -> Result<(), Error> {
        let (leaving, joining) = (node_id(leaving)?, node_id(joining)?);
        let facts = change_of("replace", [("leaving", leaving), ("joining", joining)]);
        self.change(facts, async |node| {
            bounded(engine::replace(node, leaving, joining)).await
        })
        .await
    }

    /// Sets the number of voters for the whole cluster: 3, 5 or 7. With `None`, every member votes.
    pub async fn set_voters(&self, count: Option<u8>) -> Result<(), Error> {
        let voters = count.map_or_else(|| "all".to_owned().into(), |count| u64::from(count).into());
        let facts = vec![("change", "set_voters".to_owned().into()), ("voters", voters)];
        self.change(facts, async |node| bounded(engine::set_voters(node, count)).await)
            .await
    }

    /// Gives the vote of this node to a standby, if there is one, and removes the node from its cluster.
    pub async fn leave(&self) -> Result<(), Error> {
        let facts = change_of("leave", [("member", self.running().node_id())]);
        self.change(facts, async |node| bounded(engine::leave(node)).await)
            .await
    }

    /// Transfers leadership to the voter `to`, or without one to the voter that has caught up most. Returns when that
    /// node leads, or with `None` any other node.
    pub async fn transfer_leadership(&self, to: Option<u64>) -> Result<(), Error> {
        let to = to.map(node_id).transpose()?;
        let facts = to.map(|to| ("to", to.get().into())).into_iter().collect();
        let action = AdminAction::TransferLeadership;
        let transfer = async |node: Node<Store>| bounded(engine::transfer_leadership(node, to)).await;
        self.administer(action, facts, transfer).await
    }

    /// Writes a snapshot of this node's state, and purges the log entries that it covers. Returns the log index of
    /// the last entry in the snapshot.
    pub async fn snapshot(&self) -> Result<LogIndex, Error> {
        let snapshot = async |node: Node<Store>| {
            tokio::time::timeout(limits::REQUEST_TIMEOUT_MAX, engine::snapshot(node.clone()))
                .await
                .map_err(|_| {
                    Error::new(ErrorKind::Timeout, "the snapshot takes longer than ten minutes")
                })??;
            Ok(node.status().snapshot_index)
        };
        self.administer(AdminAction::Snapshot, Facts::new(), snapshot)
            .await
    }

    /// Sets the limit of the store's size for the whole cluster, in bytes, and returns the size with the new limit.
    /// With `None`, the limit follows the memory of the voters, as it does by default. `Concord::statistics`
    /// shows both.
    pub async fn set_store_limit(&self, bytes: Option<u64>) -> Result<StoreSize, Error> {
        let timeout = self.request_timeout();
        self.service()
            .set_store_limit(self.caller(), bytes, timeout)
            .await
    }

    /// Checks that the caller may perform `action`, and records it. For interfaces with requests that have no effect
    /// here, but may come from administrators only.
    pub async fn check_admin(&self, action: AdminAction) -> Result<(), Error> {
        self.administer(action, Facts::new(), async |_| Ok(())).await
    }

    async fn change<T>(
        &self,
        facts: Facts,
        change: impl AsyncFnOnce(Node<Store>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        self.administer(AdminAction::ChangeMembers, facts, change).await
    }

    pub(crate) async fn administer<T>(
        &self,
        action: AdminAction,
        facts: Facts,
        change: impl AsyncFnOnce(Node<Store>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let request = AdminRequest { action, facts };
        let timeout = self.request_timeout();
        self.service()
            .administer(self.caller(), request, timeout, change)
            .await
    }
}

fn change_of<const N: usize>(change: &str, nodes: [(&'static str, NodeId); N]) -> Facts {
    let nodes = nodes.into_iter().map(|(name, node)| (name, node.get().into()));
    std::iter::once(("change", change.to_owned().into()))
        .chain(nodes)
        .collect()
}

/// Limits the wait for a change. After a timeout, the change may still happen.
async fn bounded<T>(change: Change<T>) -> Result<T, Error> {
    match tokio::time::timeout(limits::CHANGE_TIMEOUT, change).await {
        Ok(outcome) => Ok(outcome?),
        Err(_) => Err(Error::new(
            ErrorKind::OutcomeUnknown,
            "no answer in time, outcome unknown",
        )),
    }
}
