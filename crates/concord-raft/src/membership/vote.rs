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
use crate::types::Peer;

/// How long a voter must be silent before a new node at its address replaces it. A voter that returns at another
/// address reports it to the leader much earlier.
pub(super) const TAKE_OVER_AFTER: Duration = Duration::from_secs(60);

impl<M: Machine> Members<M> {
    /// Makes this node a voter once it has caught up, if it was configured to join. Runs until it is a voter or the
    /// node stops.
    pub(crate) async fn seek_vote(self: Arc<Self>) {
        let own = self.engine.node_id;
        let mut said = Vec::new();
        let mut since = Instant::now();
        while self.is_member_known().await {
            let metrics = self.engine.metrics();
            if metrics.membership_config.voter_ids().any(|id| id == own.get()) {
                // Until the promotion is committed, a new leader can remove it from the log.
                if metrics.last_applied >= *metrics.membership_config.log_id() {
                    return;
                }
                tokio::time::sleep(self.timing.election_min).await;
                continue;
            }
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
            if let Some(ask) = ask
                && self.is_promoted(ask).await
            {
                return;
            }
            tokio::time::sleep(self.timing.election_min).await;
        }
    }

    /// Waits until this node is in the membership that it has received. Before that, it does not know which nodes to
    /// ask. Returns `false` if the node stops.
    async fn is_member_known(&self) -> bool {
        let is_known = self
            .engine
            .until_server(|metrics| self.engine.is_in(&metrics.membership_config));
        tokio::select! {
            biased;
            _ = self.engine.stop.stopped() => false,
            is_known = is_known => is_known,
        }
    }

    fn is_here(&self, address: &str) -> bool {
        self.formation.address() == Some(address)
    }

    /// Asks for the vote. Returns whether the node need not ask again.
    async fn is_promoted(&self, ask: MembershipChange) -> bool {
        let is_promotion = matches!(ask, MembershipChange::Promote(_));
        match self.change(ask).await {
            Ok(()) => true,
            // A replacement may be rejected because there is no quorum, which can return.
            Err(MembershipError::Invalid { reason } | MembershipError::Conflict { reason })
                if is_promotion =>
            {
                tracing::warn!(%reason, "this node stays a learner");
                true
            }
            Err(error) => {
                tracing::debug!(%error, "not a voter yet");
                false
            }
        }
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
