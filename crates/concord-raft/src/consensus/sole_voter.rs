//! Whether this node leads as the only voter, so that its own latest view is fresh for every reader.
//!
//! While a node leads as the only voter, no other node can commit anything. It answers a write only after it has
//! published the result. So a view that is taken then contains every write that was acknowledged before (I6). Such a
//! read needs no quorum round, no leader lease and no clock.
//!
//! The gate must close before another node can commit, not soon after. So the log controls it: a membership or a vote
//! that lets other nodes commit closes the gate before it is written to disk, and so before any peer can learn of it.
//! openraft's metrics would report the change too late.
//!
//! ```text
//!   vote for another node, any new membership ──▶ closed ──▶ log ──▶ peers
//!   an entry of this node's own term is applied, and it is the only voter of the newest membership ──▶ open
//! ```
//!
//! A reader takes the view first and checks the gate afterwards: see [`SoleVoter::decides`].

use std::sync::atomic::{AtomicBool, Ordering};

use concord_core::ids::NodeId;
use openraft::vote::RaftVote;
use parking_lot::Mutex;

use crate::mutants::mutant;
use crate::types::{Entry, LeaderId, LogId, Payload, StoredMembership};

/// The gate that is open while this node is the only voter and leads.
#[derive(Debug)]
pub(crate) struct SoleVoter {
    node_id: NodeId,
    open: AtomicBool,
    facts: Mutex<Inputs>,
}

#[derive(Debug, Default)]
struct Inputs {
    /// The node that this node last voted for or followed.
    leader: Option<LeaderId>,
    /// The log index of the newest membership that was appended since the start. Older ones are applied before any
    /// entry of a term that this node leads.
    membership_at: Option<u64>,
    /// The node is stopping: the gate never opens again.
    ended: bool,
}

impl SoleVoter {
    /// Returns a closed gate for this node.
    pub(crate) fn new(node_id: NodeId) -> Self {
        Self {
            node_id,
            open: AtomicBool::new(false),
            facts: Mutex::default(),
        }
    }

    /// Whether this node commits alone. If so, the view that it had published *before* this call is fresh for a
    /// reader that arrived before.
    pub(crate) fn decides(&self) -> bool {
        self.open.load(Ordering::SeqCst)
    }

    /// Closes the gate if the vote is for another leader. Call it before the vote is saved.
    pub(crate) fn voting(&self, vote: &impl RaftVote<LeaderId = LeaderId>) {
        let mut facts = self.facts.lock();
        let leader = vote.leader_id();
        if facts.leader.as_ref() != Some(leader) {
            self.open.store(false, Ordering::SeqCst);
            facts.leader = Some(*leader);
        }
    }

    /// Closes the gate if the entries contain a membership. Call it before they are appended.
    pub(crate) fn appending(&self, entries: &[Entry]) {
        let newest = entries
            .iter()
            .rfind(|entry| matches!(entry.payload, Payload::Membership(_)));
        if let Some(newest) = newest
            && !mutant!("only-voter-stays-in-charge")
        {
            let mut facts = self.facts.lock();
            self.open.store(false, Ordering::SeqCst);
            facts.membership_at = Some(newest.log_id.index);
        }
    }

    /// Opens the gate if this node now commits alone. Everything up to `last` is applied and published, and
    /// `membership` is the last one that was applied.
    pub(crate) fn published(&self, last: Option<LogId>, membership: &StoredMembership) {
        // Only votes and memberships on their way into the log can close an open gate.
        if self.decides() {
            return;
        }
        let Some(last) = last else { return };
        let facts = self.facts.lock();
        let leads = facts.leader.is_some_and(|leader| {
            leader.voted_for == self.node_id.get() && leader.term == last.leader_id.term
        });
        let is_newest = facts
            .membership_at
            .is_none_or(|index| membership.log_id().is_some_and(|log_id| log_id.index == index));
        let alone = membership.membership().get_joint_config().len() == 1
            && membership.voter_ids().eq([self.node_id.get()]);
        if leads && is_newest && alone && !facts.ended {
            self.open.store(true, Ordering::SeqCst);
        }
    }

    /// Closes the gate for good, because the node stops.
    pub(crate) fn end(&self) {
        let mut facts = self.facts.lock();
        facts.ended = true;
        self.open.store(false, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests;
