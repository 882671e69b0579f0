//! Keeps a node that has returned without its data from becoming a candidate too early.
//!
//! While it catches up, its log has memberships from before the loss. They name its node id as a voter, but mean the lost
//! directory. The node would count its own vote in such an election (I13).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use openraft::ServerState;
use openraft::metrics::RaftServerMetrics;

use super::Engine;
use crate::generation;
use crate::phase::State;
use crate::tasks::spawn_alone;
use crate::types::{StoredMembership, TypeConfig};

/// The two reasons for which openraft's election timer rests.
#[derive(Debug, Default)]
pub(super) struct ElectionTimer {
    is_forbidden: bool,
    hears_leader: bool,
}

impl<M: Machine> Engine<M> {
    /// Allows or forbids the elections that openraft starts by itself.
    pub(crate) fn allow_elections(&self, is_allowed: bool) {
        self.switch_election_timer(|timer| timer.is_forbidden = !is_allowed);
    }

    /// Suspends these elections while the node hears its leader.
    pub(crate) fn note_hears_leader(&self, hears_leader: bool) {
        self.switch_election_timer(|timer| timer.hears_leader = hears_leader);
    }

    /// Suspends these elections while the node is frozen for a recovery, and resumes them afterwards.
    pub(crate) fn phase_changed(&self) {
        self.switch_election_timer(|_| ());
    }

    /// Returns whether the node must accept no entry and give no vote.
    pub(crate) fn is_frozen(&self) -> bool {
        !self.lifecycle.is_open() && self.lifecycle.read(State::is_frozen)
    }

    fn switch_election_timer(&self, change: impl FnOnce(&mut ElectionTimer)) {
        // I13: the lock is held until the switch is set, so that a prohibition is never overwritten.
        let mut timer = self.election_timer.lock();
        change(&mut timer);
        let (runs, switch) = (
            !timer.is_forbidden && !timer.hears_leader && !self.is_frozen(),
            self.raft.runtime_config(),
        );
        if switch.is_elect_enabled() != runs {
            switch.elect(runs);
        }
    }

    /// Returns whether this node has taken, or is about to take, the place of a lost directory.
    pub(crate) fn has_returned(&self) -> bool {
        generation::of(self.identity.current().store_id) > 0
    }

    /// Returns whether a membership has this node with its present directory.
    pub(crate) fn is_in(&self, membership: &StoredMembership) -> bool {
        let own = membership.membership().get_node(&self.node_id.get());
        own.is_some_and(|own| own.store_id == self.identity.current().store_id)
    }

    /// Returns whether the newest membership cannot mean a lost directory by this node's id. This stays true, because the
    /// entry with the new store id was committed before the node received anything.
    pub(crate) fn is_seated(&self) -> bool {
        !self.has_returned() || self.is_in(&self.membership())
    }

    /// Returns whether the newest membership has this directory as its only voter.
    pub(crate) fn is_sole_voter(&self) -> bool {
        let membership = self.membership();
        self.is_in(&membership) && membership.voter_ids().eq([self.node_id.get()])
    }

    /// Returns whether a node that is no member was removed. One that has joined again and was then forgotten was not.
    pub(crate) fn has_removed(&self, node: NodeId) -> bool {
        if concord_core::mutant!("forgotten-member-counts-as-removed") {
            return self.removed_ids.is_removed(node);
        }
        self.removed_ids.is_removed(node)
            && self
                .record()
                .is_none_or(|record| record.get(node.get()).is_none())
    }

    /// Returns whether this node has applied its removal, and has not joined again. A leader first completes the change.
    pub(crate) fn is_removed(&self, now: &RaftServerMetrics<TypeConfig<M>>) -> bool {
        self.has_removed(self.node_id)
            && !self.is_in(&now.membership_config)
            && now.state != ServerState::Leader
    }

    /// Returns whether the recovered state shows that this directory has caught up before: it has applied the entry that
    /// made it a member. That entry follows everything that an earlier directory of the node has shown to a reader.
    pub(crate) fn had_caught_up(&self) -> bool {
        let now = self.metrics();
        let is_applied = |membership: &StoredMembership| {
            self.is_in(membership) && *membership.log_id() <= now.last_applied
        };
        // A restore or an adoption writes a snapshot that ends with its membership, and no log. No election has confirmed it.
        let is_unconfirmed =
            now.purged == now.last_applied && *now.committed_membership_config.log_id() == now.last_applied;
        (is_applied(&now.membership_config) || is_applied(&now.committed_membership_config))
            && !is_unconfirmed
    }

    /// Returns whether this node may become a candidate.
    pub(crate) fn may_stand(&self) -> bool {
        !self.votes.is_withheld() && self.is_seated() && !self.is_frozen()
    }

    /// Lets openraft start elections as soon as the node is seated.
    pub(crate) async fn stand_when_seated(&self) {
        if self.is_seated() || self.until_server(|now| self.is_in(&now.membership_config)).await {
            self.allow_elections(true);
        }
    }

    /// Stops openraft's elections until the node is seated. Call it before the node asks to return.
    pub(crate) fn wait_for_seat(self: &Arc<Self>) {
        if !self.votes.waits_for_seat.swap(true, Ordering::AcqRel) {
            self.allow_elections(false);
            let engine = Arc::clone(self);
            spawn_alone(async move { engine.stand_when_seated().await });
        }
    }
}
