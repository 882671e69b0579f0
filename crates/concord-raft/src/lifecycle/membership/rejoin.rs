//! The leader's part when a member returns without its data, under its old node id (ADR 41).
//!
//! ```text
//!   voter, old store id ─▶ learner, old store id ─▶ learner, new store id ─▶ a new term ─▶ voter, new store id
//!                       entry                    entry                               the node asks, once it has caught up
//! ```
//!
//! To Raft, the two directories are two nodes: one leaves the voters, and later the other one enters. The store id changes
//! only while the member counts for nothing (I13). A leader remembers for its whole term which entries a member has, so the
//! leader that changes the store id ends its term, and does not promote the member before.
//!
//! A replica counts in no majority. The leader removes it and adds the new directory, which also ends its memory of the
//! old one, and keeps its term.

use std::collections::{BTreeMap, BTreeSet};

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use concord_core::version::MachineVersion;
use futures::FutureExt;
use openraft::raft::{Precondition, VoteRequest};
use openraft::{ChangeMembers, Instant};

use super::leader::invalid;
use super::{Members, replica};
use crate::consensus::message::admin::{MembershipAnswer, Return};
use crate::error::MembershipError;
use crate::generation;
use crate::lifecycle::bootstrap;
use crate::lifecycle::decision::voters::TAKE_OVER_AFTER;
use crate::limits;
use crate::mutants::mutant;
use crate::types::{
    CommittedLeaderId, LogId, Membership, Payload, Peer, StoredMembership, TypeConfig, Vote, log_id,
};

impl<M: Machine> Members<M> {
    /// Returns whether the machine version of the cluster lets a node join again after its removal.
    pub(crate) fn can_rejoin(&self) -> bool {
        self.engine.cluster_version().version >= MachineVersion::FIFTH
    }

    /// Gives a member the directory of the node that returns. The caller must hold the lock for changes.
    pub(super) async fn take_back(&self, request: &Return) -> MembershipAnswer {
        self.flatten().await?;
        self.check_belongs()?;
        let (seat, membership) = (&request.seat, self.engine.membership());
        let term = self.engine.leading_since().ok_or(MembershipError::NoLeader)?;
        match membership.membership().get_node(&seat.node_id.get()) {
            None if request.was_removed => self.add(seat.clone()).await?,
            Some(known) if known.store_id != seat.peer.store_id && !request.was_removed => {
                self.check_has_ended(request, known).await?;
                replica::check_same_kind(seat, known)?;
                if known.is_replica() && self.can_rejoin() {
                    let lost = BTreeSet::from([seat.node_id.get()]);
                    self.commit(ChangeMembers::RemoveNodes(lost), false).await?;
                    return self.add(seat.clone()).await;
                }
                self.exchange(request, &membership, term).await?;
            }
            Some(_) | None => self.admit(seat.clone()).await?,
        }
        if !self.is_exchanged(seat.node_id) || mutant!("leader-remembers-entries-of-a-lost-directory") {
            return Ok(());
        }
        self.end_term(seat.node_id, term).await?;
        // The next leader confirms the return.
        Err(MembershipError::NoLeader)
    }

    /// Returns whether this leader has changed the store id of a member in its present term.
    pub(super) fn is_exchanged(&self, node: NodeId) -> bool {
        let suspended = self.engine.book.suspended_in(node.get());
        suspended.is_some() && suspended == self.engine.leading_since().map(|leader| leader.term)
    }

    /// Rejects the request while the member's directory may be in use. Safety does not depend on this. It keeps a second
    /// process with the same id from displacing a working member.
    async fn check_has_ended(&self, request: &Return, known: &Peer) -> MembershipAnswer {
        let (node, address) = (request.seat.node_id, &known.address);
        if generation::of(request.seat.peer.store_id) <= generation::of(known.store_id) {
            return Err(invalid(format!("another process has returned as node {node}")));
        }
        let metrics = self.engine.metrics();
        let is_running = bootstrap::is_running(&*self.transport, node, known, self.formation.seat());
        if self.answers(&metrics, node.get()) || is_running.await {
            return Err(invalid(format!(
                "node {node} has just answered at {address} with another data directory; if it runs, give this node \
                 another id"
            )));
        }
        let heard = metrics.heartbeat.as_ref().and_then(|all| *all.get(&node.get())?);
        let silence = heard.map_or_else(|| self.engine.contact.led(node.get()), |at| at.elapsed());
        if request.has_predecessor || *address == request.seat.peer.address || silence >= TAKE_OVER_AFTER {
            return Ok(());
        }
        Err(invalid(format!(
            "node {node} has another address, {address}; this node takes its place when it has been silent for {} s",
            TAKE_OVER_AFTER.as_secs()
        )))
    }

    /// Makes the member a learner, and then changes its store id. Nothing else may have changed since `checked`.
    async fn exchange(
        &self,
        request: &Return,
        checked: &StoredMembership,
        term: CommittedLeaderId,
    ) -> MembershipAnswer {
        let node = request.seat.node_id;
        let newest = self.demote(node, checked, term).await?;
        let store_id = request.seat.peer.store_id;
        self.engine.book.suspend(node.get(), store_id, term.term);
        let nodes = BTreeMap::from([(node.get(), request.seat.peer.clone())]);
        let (raft, unchanged) = (self.engine.raft.clone(), unchanged::<M>(newest, term));
        let change = ChangeMembers::SetNodes(nodes);
        let changing = async move { raft.change_membership_if(change, true, unchanged).await };
        self.committed(changing.boxed()).await?;
        tracing::warn!(%node, "a member has lost its data: it is a learner until it has caught up");
        Ok(())
    }

    /// Makes a member a learner, if it votes. Returns the entry of the membership afterwards.
    async fn demote(
        &self,
        node: NodeId,
        checked: &StoredMembership,
        term: CommittedLeaderId,
    ) -> Result<Option<LogId>, MembershipError> {
        if checked.voter_ids().all(|id| id != node.get()) {
            return Ok(*checked.log_id());
        }
        self.check_quorum_without(node, None).await?;
        // One entry, without a joint configuration: a later leader would complete that as a removal.
        let voters = checked.voter_ids().filter(|id| *id != node.get()).collect();
        let nodes: BTreeMap<u64, Peer> = checked.nodes().map(|(id, peer)| (*id, peer.clone())).collect();
        let demoted = Membership::new(vec![voters], nodes).map_err(|error| invalid(error.to_string()))?;
        let (raft, unchanged) = (self.engine.raft.clone(), unchanged::<M>(*checked.log_id(), term));
        let demoting = async move { raft.append_membership(demoted, Payload::Blank, unchanged).await };
        self.committed(demoting.boxed()).await.map(Some)
    }

    /// Makes sure that no commit depends on a running member, which then deletes its data (I13).
    ///
    /// The other voters must be a majority that has all committed entries. They then also commit the change.
    pub(crate) async fn demote_for_return(&self, node: NodeId, store_id: u128) -> MembershipAnswer {
        let _turn = self.take_turn().await?;
        let term = self.engine.leading_since().ok_or(MembershipError::NoLeader)?;
        let (membership, metrics) = (self.engine.membership(), self.engine.metrics());
        let known = membership.membership().get_node(&node.get());
        if known.is_none_or(|known| known.store_id != store_id) {
            return Err(MembershipError::UnknownNode { node });
        }
        if membership.membership().get_joint_config().len() > 1 {
            return Err(MembershipError::InProgress);
        }
        let has_all = |id: &u64| {
            let matched = metrics.replication.as_ref().and_then(|all| *all.get(id)?);
            *id != node.get() && self.answers(&metrics, *id) && matched >= metrics.last_applied
        };
        let complete = membership.voter_ids().filter(has_all).count();
        if node == self.engine.node_id || complete * 2 <= membership.voter_ids().count() {
            return Err(invalid("the other voters are no majority that has all entries"));
        }
        self.demote(node, &membership, term).await.map(drop)
    }

    /// Ends the term of this leader.
    async fn end_term(&self, learner: NodeId, term: CommittedLeaderId) -> MembershipAnswer {
        if self.engine.membership().voter_ids().count() > 1 {
            return self.transfer(None).await;
        }
        // The only voter has no successor, and openraft lets no leader stand for election. So it steps down by a vote for
        // the learner, which never learns of that vote, and elects itself in the term after.
        let next = term.term.saturating_add(1);
        let mut request = VoteRequest::new(
            Vote::new(next, learner.get()),
            Some(log_id(next, limits::NUMBER_MAX)),
        );
        request.leadership_transfer_from = Some(Vote::new_committed(term.term, self.engine.node_id.get()));
        let raft = self.engine.raft.clone();
        let electing = async move {
            raft.vote(request).await.ok()?;
            raft.trigger().elect(false).await.ok()
        };
        let elected = self.engine.tasks.scope(electing).boxed().await;
        elected.ok_or(MembershipError::NoLeader)
    }
}

/// Returns the conditions that the membership and the leader are still these.
fn unchanged<M: Machine>(
    last_membership_log_id: Option<LogId>,
    term: CommittedLeaderId,
) -> [Precondition<TypeConfig<M>>; 2] {
    [
        Precondition::LastMembershipLogId {
            last_membership_log_id,
        },
        Precondition::CommittedLeaderId {
            committed_leader_id: term,
        },
    ]
}
