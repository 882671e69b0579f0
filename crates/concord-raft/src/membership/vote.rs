//! How a node that has joined becomes a voter.
//!
//! The node asks for its vote itself once it has caught up, but only while all voters answer. A dead voter still
//! counts towards the quorum. With one more voter, the loss of the new node alone could stop the cluster.
//!
//! If a voter is dead, the new node must replace it instead. Either an operator requests this, or the new node does
//! so itself if it has the address of the dead voter, as on a machine with a new disk. In the second case the dead
//! voter must not have appeared elsewhere for [`TAKE_OVER_AFTER`].
//!
//! A member that has returned without its data gets its own vote back, so it does not wait for other voters.

use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use futures::future::join_all;
use tokio::time::Instant;

use super::Members;
use crate::bootstrap;
use crate::error::MembershipError;
use crate::message::admin::MembershipChange;
use crate::types::{LogId, Peer};

/// How long a voter must be silent before a new node at its address replaces it. A voter that returns at another
/// address reports it to the leader much earlier.
pub(super) const TAKE_OVER_AFTER: Duration = Duration::from_secs(60);

impl<M: Machine> Members<M> {
    /// Asks for a vote whenever this node is a learner. Runs until the node stops, or the leader refuses for good.
    ///
    /// It does not end when the node is a voter, because its membership may be outdated: the node may still catch up, or a
    /// new leader may remove an uncommitted promotion from the log.
    pub(crate) async fn seek_vote(self: Arc<Self>) {
        let own = self.engine.node_id;
        let (mut said, mut since) = (Vec::new(), Instant::now());
        let mut granted_in = None;
        while let Some(asked_in) = self.until_learner(granted_in).await {
            let silent = if self.engine.has_returned() {
                Vec::new()
            } else {
                self.silent_voters().await
            };
            if silent != said {
                self.say_who_is_silent(&silent);
                (said, since) = (silent.clone(), Instant::now());
            }
            let ask = match silent.as_slice() {
                [] => Some(MembershipChange::Promote(own)),
                [(old, address)] if self.is_here(address) && since.elapsed() >= TAKE_OVER_AFTER => {
                    Some(MembershipChange::Replace { old: *old, new: own })
                }
                _ => None,
            };
            if let Some(ask) = ask {
                let is_promotion = matches!(ask, MembershipChange::Promote(_));
                match self.change(ask).await {
                    Ok(()) => granted_in = Some(asked_in),
                    // A replacement may be rejected because there is no quorum, which can return.
                    Err(MembershipError::Invalid { reason } | MembershipError::Conflict { reason })
                        if is_promotion =>
                    {
                        tracing::warn!(%reason, "this node stays a learner");
                        return;
                    }
                    Err(error) => tracing::debug!(%error, "not a voter yet"),
                }
            }
            tokio::time::sleep(self.timing.election_min).await;
        }
    }

    /// Waits until the newest membership has this node's directory as a learner, and returns its log id. Ignores the
    /// membership in which the leader has granted the vote. Returns `None` if the node stops.
    async fn until_learner(&self, granted_in: Option<LogId>) -> Option<LogId> {
        let own = self.engine.node_id.get();
        let found = self.engine.find_in_server(|metrics| {
            let newest = &metrics.membership_config;
            let is_learner = self.engine.is_in(newest) && newest.voter_ids().all(|id| id != own);
            newest.log_id().filter(|id| is_learner && Some(*id) != granted_in)
        });
        tokio::select! {
            biased;
            _ = self.engine.stop.stopped() => None,
            found = found => found,
        }
    }

    fn is_here(&self, address: &str) -> bool {
        self.formation.address() == Some(address)
    }

    /// Returns the voters that do not answer at their recorded address.
    async fn silent_voters(&self) -> Vec<(NodeId, String)> {
        let (own, membership) = (self.formation.seat(), self.engine.membership());
        let voter = |id: u64| Some((id, membership.membership().get_node(&id)?.clone()));
        let voters: Vec<(u64, Peer)> = membership.voter_ids().filter_map(voter).collect();
        let asked = voters.into_iter().map(|(id, peer)| {
            let own = own.clone();
            async move {
                let is_there = bootstrap::is_running(&*self.transport, NodeId::new(id), &peer, own).await;
                (!is_there).then(|| (NodeId::new(id), peer.address))
            }
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    fn say_who_is_silent(&self, silent: &[(NodeId, String)]) {
        let own = self.engine.node_id;
        for (voter, address) in silent {
            if address.is_empty() {
                // It was alone until now, and answers when the leader has recorded its address.
                tracing::info!("node {own} waits for the address of voter {voter}");
            } else if silent.len() == 1 && self.is_here(address) {
                tracing::warn!(
                    "node {own} has the address of voter {voter}, {address}: it replaces that voter unless \
                     the voter answers at another address within {} s",
                    TAKE_OVER_AFTER.as_secs()
                );
            } else {
                tracing::warn!(
                    "node {own} does not become a voter while voter {voter} at {address} does not answer: \
                     start that voter again, or replace it with this node: \
                     `concord cluster replace {voter} {own}`"
                );
            }
        }
    }
}
