//! The leader's part of a membership change: check it and commit it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use concord_core::version::MachineVersion;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::metrics::RaftMetrics;
use openraft::raft::{ClientWriteResponse, Precondition};
use openraft::{ChangeMembers, Instant};

use super::{Members, replica};
use crate::consensus::adapter::vote_sync::TRANSFER_SYNCS;
use crate::consensus::message::Cause;
use crate::consensus::message::admin::{Acquaintance, Joined, MembershipAnswer, MembershipChange, Seat};
use crate::consensus::versions;
use crate::error::MembershipError;
use crate::lifecycle::bootstrap::{self, ANSWER_TIMEOUT, Formation};
use crate::lifecycle::decision::reasons;
use crate::limits;
use crate::mutants::mutant;
use crate::types::{LogId, Peer, TypeConfig};

type Change = ChangeMembers<u64, Peer>;
type Written<M> =
    Result<ClientWriteResponse<TypeConfig<M>>, RaftError<TypeConfig<M>, ClientWriteError<TypeConfig<M>>>>;

/// How long one attempt waits for other changes. A node that forwards a change waits longer, so it learns that nothing
/// was changed.
const TURN_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) fn invalid(reason: impl Into<String>) -> MembershipError {
    MembershipError::Invalid {
        reason: reason.into(),
    }
}

fn conflict(reason: impl Into<String>) -> MembershipError {
    MembershipError::Conflict {
        reason: reason.into(),
    }
}

impl<M: Machine> Members<M> {
    pub(super) async fn lead(&self, change: &MembershipChange) -> MembershipAnswer {
        // A node asks to join again if the answer was lost, and accepts no entries until it has one. That changes nothing,
        // so it does not queue behind changes, which may be waiting for this node.
        if let MembershipChange::Admit(seat) = change
            && self.has_committed(seat)
        {
            self.check_belongs()?;
            return self.check_quorum().await;
        }
        let _turn = self.take_turn().await?;
        match change {
            MembershipChange::AddLearner(address) => self.add_at(address).await,
            MembershipChange::Admit(seat) => self.admit(seat.clone()).await,
            MembershipChange::Promote(node) => self.promote(*node).await,
            MembershipChange::Remove(node) => {
                // The last voter can go if a standby takes its vote.
                if self.engine.membership().voter_ids().eq([node.get()]) {
                    self.take_steps(Some(*node)).boxed().await?;
                }
                self.remove(*node).await
            }
            MembershipChange::Replace { old, new } => self.replace(*old, *new).await,
            MembershipChange::Transfer(to) => self.transfer(*to).await,
            MembershipChange::Move(seat) => self.move_to(seat.clone()).await,
            MembershipChange::TakeBack(request) => self.take_back(request).await,
            MembershipChange::HandOver(node) => self.relieve(*node).boxed().await,
            MembershipChange::SetVoters(count) => self.set_voters(*count).await,
        }
    }

    /// Takes the lock for changes, and checks that this leader can make one.
    pub(super) async fn take_turn(&self) -> Result<tokio::sync::MutexGuard<'_, ()>, MembershipError> {
        let turn = tokio::time::timeout(TURN_TIMEOUT, self.one_at_a_time.lock()).await;
        let turn = turn.map_err(|_| MembershipError::InProgress)?;
        self.check_belongs()?;
        self.check_quorum().await?;
        self.check_applied().await?;
        Ok(turn)
    }

    /// Returns whether the newest membership is committed, and has a node with this data directory and address.
    fn has_committed(&self, seat: &Seat) -> bool {
        let metrics = self.engine.metrics();
        let newest = &metrics.membership_config;
        metrics.last_applied >= *newest.log_id()
            && newest.membership().get_node(&seat.node_id.get()) == Some(&seat.peer)
    }

    /// Rejects a change if this leader has removed itself. Such a leader continues briefly, so that the other members
    /// learn of the removal. The next leader must then make the change.
    ///
    /// openraft treats a node as leader only while it is a member, and asserts this when it appends a membership. If
    /// the membership changes after this check, the precondition of [`Self::commit_once`] fails.
    pub(super) fn check_belongs(&self) -> MembershipAnswer {
        let own = self.engine.node_id.get();
        match self.engine.membership().membership().get_node(&own) {
            Some(_) => Ok(()),
            None => Err(MembershipError::NoLeader),
        }
    }

    /// Rejects a change while most voters do not answer. Otherwise the change would stay in the log and take effect
    /// whenever they return.
    async fn check_quorum(&self) -> MembershipAnswer {
        let voters: BTreeSet<u64> = self.engine.membership().voter_ids().collect();
        let majority = voters.len() / 2 + 1;
        let metrics = self.hear(&voters, majority).await;
        let alive = voters.iter().filter(|id| self.answers(&metrics, **id)).count();
        if alive < majority {
            return Err(MembershipError::NoLeader);
        }
        Ok(())
    }

    /// Waits until this leader has applied the newest membership, and has thereby recorded every removed id. The log
    /// of a new leader can contain a removal that it has not applied yet. The removed node could then join again with
    /// the same id (I13). A node that was deposed meanwhile decides nothing, because its newest membership may never be
    /// committed.
    async fn check_applied(&self) -> MembershipAnswer {
        if mutant!("removed-node-joins-again") {
            return Ok(());
        }
        let own = self.engine.node_id.get();
        let applied = self.engine.until(|metrics| {
            metrics.current_leader != Some(own) || metrics.last_applied >= *metrics.membership_config.log_id()
        });
        let waited = tokio::time::timeout(self.timing.election_max, applied).await;
        waited.map_err(|_| MembershipError::InProgress)?;
        if self.is_led_by(self.engine.node_id) {
            Ok(())
        } else {
            Err(MembershipError::NoLeader)
        }
    }

    async fn add_at(&self, address: &str) -> MembershipAnswer {
        crate::config::check_address(address).map_err(|reason| invalid(format!("the address {reason}")))?;
        let found = bootstrap::describe(&*self.transport, address, self.formation.seat())
            .await
            .map_err(|reason| invalid(format!("no node can be added from {address}: {reason}")))?;
        let ours = self.formation.identity().cluster_id;
        let seat = Seat {
            node_id: found.node.node_id,
            // Use the operator's address, which is known to work from this node.
            peer: Peer {
                address: address.to_owned(),
                store_id: found.node.peer.store_id,
            },
        };
        if let Some(other) = found.cluster_id
            && Some(other) != ours
        {
            return Err(conflict(format!(
                "the node at {address} belongs to cluster {other:032x}"
            )));
        }
        if self.check_new(&seat).await?.is_none() {
            self.check_version(&seat).await?;
        }
        let into = invitation(&self.formation, &self.engine.removed_ids.removed());
        bootstrap::invite(&*self.transport, &seat, &into)
            .await
            .map_err(|reason| conflict(format!("the node at {address} refuses to join: {reason}")))?;
        self.admit(seat).await
    }

    /// Adds a node that asks to join, as a learner.
    pub(super) async fn admit(&self, seat: Seat) -> MembershipAnswer {
        if let Some(known) = self.check_new(&seat).await? {
            return if known.address == seat.peer.address {
                Ok(())
            } else {
                self.move_to(seat).await
            };
        }
        self.add(seat).await
    }

    /// Adds a node that is no member, as a learner.
    pub(super) async fn add(&self, seat: Seat) -> MembershipAnswer {
        self.check_has_room()?;
        self.check_version(&seat).await?;
        let nodes = BTreeMap::from([(seat.node_id.get(), seat.peer)]);
        self.commit(ChangeMembers::AddNodes(nodes), true).await
    }

    /// Rejects a node that does not support the cluster's machine version (I24). It would stop by itself, but only
    /// after it had become a member. Also rejects a release before 0.8.0.
    async fn check_version(&self, seat: &Seat) -> MembershipAnswer {
        let cluster = self.engine.cluster_version();
        if cluster.version == MachineVersion::BASE {
            return Ok(());
        }
        let node = seat.node_id;
        let own = self.engine.versions.own();
        match versions::ask(&*self.transport, node, &seat.peer, own).await {
            Some(known) if known.is_old_peer() => Err(conflict(reasons::old_peer(&seat.peer.address))),
            Some(known) if known.machine >= cluster.version => Ok(()),
            Some(known) => {
                let what = format!("node {node} at {} cannot join: the cluster", seat.peer.address);
                Err(conflict(crate::storage_error::too_old(
                    &what,
                    cluster,
                    known.machine,
                )))
            }
            None => Err(MembershipError::Silent { node }),
        }
    }

    /// Rejects a removed node, and another directory with the id of a member.
    fn check_may_enter(&self, seat: &Seat) -> Result<Acquaintance, MembershipError> {
        let admission = self.formation.admit_seat(seat);
        admission
            .obstacle
            .map(conflict)
            .map_or(Ok(admission.acquaintance), Err)
    }

    /// Rejects a node that must not join. Returns its current entry if it is already a member.
    async fn check_new(&self, seat: &Seat) -> Result<Option<Peer>, MembershipError> {
        match self.check_may_enter(seat)? {
            Acquaintance::Member => {
                let membership = self.engine.membership();
                let known = membership.membership().get_node(&seat.node_id.get());
                return Ok(known.cloned());
            }
            // Another member had this address, for example before the machine got a new disk.
            Acquaintance::Replaced(_) => self.check_is_there(seat).await?,
            Acquaintance::Unknown | Acquaintance::Removed => {}
        }
        self.check_never_removed(seat).await?;
        Ok(None)
    }

    /// Rejects a node that does not answer at its stated address, because another member has that address.
    async fn check_is_there(&self, seat: &Seat) -> MembershipAnswer {
        let address = &seat.peer.address;
        let found = bootstrap::describe(&*self.transport, address, self.formation.seat()).await;
        let found = found.map_err(|_| MembershipError::Silent { node: seat.node_id })?;
        let is_it = |found: &Seat| (found.node_id, found.peer.store_id) == (seat.node_id, seat.peer.store_id);
        if is_it(&found.node) {
            return Ok(());
        }
        let (node, other) = (seat.node_id, found.node.node_id);
        Err(conflict(format!(
            "node {other} answers at {address}, which node {node} gives as its own address; give each node its own"
        )))
    }

    /// Rejects an id that was removed before this leader could know. The leader may have received its state as a
    /// snapshot, which does not contain the removed ids. It therefore asks the members that answer, except
    /// replicas.
    async fn check_never_removed(&self, seat: &Seat) -> MembershipAnswer {
        let (reachable, ours) = (self.reachable(), self.formation.identity().cluster_id);
        let membership = self.engine.membership();
        let asked = membership
            .nodes()
            .filter(|(id, _)| reachable.contains(id))
            .map(|(_, peer)| async {
                let answer = bootstrap::describe(&*self.transport, &peer.address, seat.clone());
                let found = tokio::time::timeout(ANSWER_TIMEOUT, answer).await.ok()?.ok()?;
                Some(found.cluster_id == ours && found.acquaintance == Acquaintance::Removed)
            });
        if !join_all(asked).await.contains(&Some(true)) {
            return Ok(());
        }
        if let Err(error) = self.formation.note_removed(vec![seat.node_id.get()]).await {
            tracing::warn!(%error, node = %seat.node_id, "cannot record a removed node id");
        }
        Err(conflict(reasons::removed(seat.node_id)))
    }

    async fn promote(&self, node: NodeId) -> MembershipAnswer {
        if !self.check_can_vote(node).await? {
            return Ok(());
        }
        let voters = self.engine.membership().voter_ids().count();
        if voters >= limits::VOTERS_MAX {
            return Err(invalid(format!("there are {voters} voters, which is the limit")));
        }
        let wanted = self.engine.record().and_then(|record| record.wanted);
        if let Some(wanted) = wanted.filter(|wanted| voters >= usize::from(*wanted)) {
            return Err(invalid(format!(
                "the cluster keeps {wanted} voters; for more, run `concord cluster voters`"
            )));
        }
        self.commit(ChangeMembers::AddVoterIds(BTreeSet::from([node.get()])), true)
            .await
    }

    /// Returns whether a member is a learner that has caught up, or `false` if it is already a voter.
    async fn check_can_vote(&self, node: NodeId) -> Result<bool, MembershipError> {
        let membership = self.engine.membership();
        let peer = membership.membership().get_node(&node.get());
        replica::check_may_vote(node, peer.ok_or(MembershipError::UnknownNode { node })?)?;
        if membership.voter_ids().any(|id| id == node.get()) {
            return Ok(false);
        }
        // I13: what this leader knows of the member concerns the lost directory.
        if self.is_exchanged(node) {
            return Err(MembershipError::Silent { node });
        }
        self.check_keeps_up(node).await?;
        let answer = self
            .ask_members(BTreeSet::from([node.get()]))
            .await
            .remove(&node.get());
        let capacity_bytes = answer.and_then(|answer| answer.candidacy?.capacity_bytes);
        self.too_small(node, capacity_bytes)
            .map_or(Ok(true), |reason| Err(invalid(reason)))
    }

    /// Accepts the removal of a node that is no member, if it was one. A forgotten member then cannot join again.
    async fn remove_former(&self, node: NodeId) -> MembershipAnswer {
        if self.engine.has_removed(node) {
            return Ok(());
        }
        let listed = self
            .engine
            .record()
            .and_then(|record| record.get(node.get()).copied());
        let store_id = listed.ok_or(MembershipError::UnknownNode { node })?.store_id;
        // Members record a removal when they apply it. So the node is a member for one entry, without an address.
        let peer = Peer {
            address: String::new(),
            store_id,
        };
        self.check_has_room()?;
        self.commit(
            ChangeMembers::AddNodes(BTreeMap::from([(node.get(), peer)])),
            true,
        )
        .await?;
        self.commit_removal(node, ChangeMembers::RemoveNodes(BTreeSet::from([node.get()])))
            .await
    }

    /// Commits a change that removes a member for good.
    async fn commit_removal(&self, node: NodeId, change: Change) -> MembershipAnswer {
        self.edit_record(|record| record.unlist(node.get())).await?;
        self.commit(change, false).await
    }

    fn check_has_room(&self) -> MembershipAnswer {
        if self.engine.membership().nodes().count() < limits::MEMBERS_MAX {
            return Ok(());
        }
        Err(invalid(format!(
            "the cluster has {} members already",
            limits::MEMBERS_MAX
        )))
    }

    pub(super) async fn remove(&self, node: NodeId) -> MembershipAnswer {
        // An unfinished change may take the vote of this member.
        self.flatten().await?;
        let membership = self.engine.membership();
        if membership.membership().get_node(&node.get()).is_none() {
            return self.remove_former(node).await;
        }
        let id = node.get();
        if membership.voter_ids().any(|voter| voter == id) {
            self.check_quorum_without(node, None).await?;
            self.hand_over(node).await?;
            self.commit_removal(node, ChangeMembers::RemoveVoters(BTreeSet::from([id])))
                .await
        } else {
            self.commit_removal(node, ChangeMembers::RemoveNodes(BTreeSet::from([id])))
                .await
        }
    }

    pub(super) async fn replace(&self, old: NodeId, new: NodeId) -> MembershipAnswer {
        if old == new {
            return Err(invalid("a node cannot replace itself"));
        }
        self.flatten().await?;
        let membership = self.engine.membership();
        let has_old = membership.membership().get_node(&old.get()).is_some();
        let promote = self.check_can_vote(new).await?;
        if !has_old {
            self.remove_former(old).await?;
        }
        if !has_old && !promote {
            return Ok(());
        }
        let mut steps: Vec<Change> = vec![ChangeMembers::AddVoterIds(BTreeSet::from([new.get()]))];
        if has_old {
            let gone = BTreeSet::from([old.get()]);
            if membership.voter_ids().any(|voter| voter == old.get()) {
                self.check_quorum_without(old, Some(new)).await?;
                self.hand_over(old).await?;
                steps.push(ChangeMembers::RemoveVoters(gone));
            } else {
                steps.push(ChangeMembers::RemoveNodes(gone));
            }
        }
        self.commit_removal(old, ChangeMembers::Batch(steps)).await
    }

    /// Transfers leadership before this node is removed, so that the other members need not wait for a timeout. The
    /// next leader then makes the change.
    async fn hand_over(&self, gone: NodeId) -> MembershipAnswer {
        if gone != self.engine.node_id {
            return Ok(());
        }
        match self.transfer(None).await {
            Ok(()) => Err(MembershipError::NoLeader),
            Err(error) => {
                tracing::info!(%error, "no other node takes over leadership: this leader removes itself");
                Ok(())
            }
        }
    }

    /// Rejects a removal after which no quorum would answer, or no voter would remain.
    pub(super) async fn check_quorum_without(
        &self,
        gone: NodeId,
        added: Option<NodeId>,
    ) -> Result<(), MembershipError> {
        let mut rest: BTreeSet<u64> = self.engine.membership().voter_ids().collect();
        rest.extend(added.map(NodeId::get));
        rest.remove(&gone.get());
        if rest.is_empty() {
            return Err(invalid(format!(
                "node {gone} is the last voter; a cluster cannot be without one"
            )));
        }
        let metrics = self.hear(&rest, rest.len() / 2 + 1).await;
        let alive = rest.iter().filter(|id| self.answers(&metrics, **id)).count();
        if alive * 2 <= rest.len() {
            return Err(invalid(format!(
                "without node {gone} only {alive} of {} voters would answer, which is no quorum; bring others \
                 back, or add and promote a node, first",
                rest.len()
            )));
        }
        Ok(())
    }

    /// Returns whether a member has recently answered this leader.
    pub(super) fn answers(&self, metrics: &RaftMetrics<TypeConfig<M>>, id: u64) -> bool {
        if id == self.engine.node_id.get() {
            return true;
        }
        let heard = metrics
            .heartbeat
            .as_ref()
            .and_then(|heard| heard.get(&id).cloned().flatten());
        heard.is_some_and(|at| at.elapsed() < self.timing.election_max * 2)
    }

    pub(super) async fn transfer(&self, to: Option<NodeId>) -> MembershipAnswer {
        let metrics = self.engine.metrics();
        let own = self.engine.node_id;
        let target = match to {
            Some(node) if node == own => return Ok(()),
            Some(node) if metrics.membership_config.voter_ids().any(|id| id == node.get()) => node,
            Some(node) => {
                let peer = metrics.membership_config.membership().get_node(&node.get());
                replica::check_may_vote(node, peer.ok_or(MembershipError::UnknownNode { node })?)?;
                return Err(invalid(format!("node {node} is a learner; promote it first")));
            }
            None => self
                .best_successor()
                .await
                .ok_or_else(|| invalid("no other voter answers"))?,
        };
        self.check_keeps_up(target).await?;
        let sync_time = self.engine.log.sync_time();
        self.engine.vote_sync.pause_for_transfer(sync_time);
        let stopped = |_| MembershipError::NoLeader;
        self.engine
            .raft
            .trigger()
            .transfer_leader(target.get())
            .await
            .map_err(stopped)?;
        let moved = self.engine.until(|now| {
            (now.current_leader.is_some() && now.vote != metrics.vote) || now.running_state.is_err()
        });
        let limit = self.timing.election_max * 3 + sync_time * TRANSFER_SYNCS;
        match tokio::time::timeout(limit, moved).await {
            // Another node won the election, or this one won again because the target did not stand. The winner is asked next.
            Ok(_) if self.is_led_by(own) || to.is_some_and(|to| !self.is_led_by(to)) => {
                Err(MembershipError::NoLeader)
            }
            Ok(_) => Ok(()),
            Err(_) => Err(MembershipError::OutcomeUnknown {
                waited_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
            }),
        }
    }

    fn is_led_by(&self, node: NodeId) -> bool {
        self.engine.metrics().current_leader == Some(node.get())
    }

    /// Returns the voter with the most log entries among those that answer and stay.
    async fn best_successor(&self) -> Option<NodeId> {
        let own = self.engine.node_id.get();
        let mut others: BTreeSet<u64> = self.engine.membership().voter_ids().collect();
        others.remove(&own);
        if self.own.lock().stops > 0 {
            // Voters that leave together would pass leadership back and forth.
            let asked = self.ask_members(&others & &self.reachable());
            let answers = tokio::time::timeout(self.timing.election_min / 2, asked)
                .await
                .unwrap_or_default();
            let stated = |id: &u64| answers.get(id)?.candidacy.as_ref();
            others.retain(|id| stated(id).is_none_or(|stated| !stated.is_stopping));
        }
        let metrics = self.hear(&others, others.len().div_ceil(2)).await;
        others
            .into_iter()
            .filter(|id| self.answers(&metrics, *id))
            .map(NodeId::new)
            .min_by_key(|node| lag_of(&metrics, *node))
    }

    /// Rejects a member that is silent or far behind, because it could not vote or lead.
    async fn check_keeps_up(&self, node: NodeId) -> MembershipAnswer {
        let metrics = self.hear(&BTreeSet::from([node.get()]), 1).await;
        if !self.answers(&metrics, node.get()) {
            return Err(MembershipError::Silent { node });
        }
        let lag_entries = lag_of(&metrics, node);
        if lag_entries > limits::PROMOTE_LAG_MAX {
            let limit_entries = limits::PROMOTE_LAG_MAX;
            return Err(MembershipError::NotCaughtUp {
                node,
                lag_entries,
                limit_entries,
            });
        }
        Ok(())
    }

    /// Returns whether this leader knows which entries a member has.
    pub(super) fn has_reported(&self, metrics: &RaftMetrics<TypeConfig<M>>, id: u64) -> bool {
        let matched = metrics.replication.as_ref().and_then(|all| all.get(&id));
        id == metrics.id || (self.answers(metrics, id) && matched.is_some_and(Option::is_some))
    }

    /// Waits until at least `enough` of these members have reported their state, but no longer than one election. A
    /// newly elected leader has heard from no member yet, not even from its voters. Without this wait it would
    /// consider them silent, or behind by the whole log.
    async fn hear(&self, members: &BTreeSet<u64>, enough: usize) -> RaftMetrics<TypeConfig<M>> {
        let own = self.engine.node_id.get();
        let heard = self.engine.until(|metrics| {
            metrics.current_leader != Some(own)
                || members
                    .iter()
                    .filter(|id| self.has_reported(metrics, **id))
                    .count()
                    >= enough
        });
        // After the wait, the caller decides with the information that has arrived.
        tokio::time::timeout(self.timing.election_max, heard).await.ok();
        self.engine.metrics()
    }

    /// Changes the address of a member. Rejected while the member still answers at its old address: one of the two
    /// directories is then a copy.
    async fn move_to(&self, seat: Seat) -> MembershipAnswer {
        self.check_may_enter(&seat)?;
        let known = self
            .engine
            .membership()
            .membership()
            .get_node(&seat.node_id.get())
            .cloned();
        let Some(known) = known else {
            return Err(MembershipError::UnknownNode { node: seat.node_id });
        };
        if known.address == seat.peer.address {
            return Ok(());
        }
        if self.member_at(&seat.peer.address).is_some() {
            // Members may have exchanged addresses. Only the node that answers there now counts.
            self.check_is_there(&seat).await?;
        }
        let old = bootstrap::describe(&*self.transport, &known.address, self.formation.seat()).await;
        // One node may be reachable at both addresses. It then reports the new one.
        let is_copy = |old: &Seat| {
            (old.node_id, old.peer.store_id) == (seat.node_id, known.store_id)
                && old.peer.address != seat.peer.address
        };
        if old.is_ok_and(|old| is_copy(&old.node)) {
            let (id, here, there) = (seat.node_id, &known.address, &seat.peer.address);
            return Err(conflict(format!(
                "node {id} runs at {here}; the directory at {there} {} of that node's, and must not be used",
                Cause::Copy.phrase()
            )));
        }
        let nodes = BTreeMap::from([(seat.node_id.get(), seat.peer)]);
        self.commit(ChangeMembers::SetNodes(nodes), true).await
    }

    /// Completes an unfinished change. The caller must hold the lock for changes.
    pub(super) async fn flatten(&self) -> MembershipAnswer {
        let membership = self.engine.membership();
        let [_, .., last] = membership.membership().get_joint_config().as_slice() else {
            return Ok(());
        };
        // The record lists a voter before it is demoted, and no longer lists one that is removed.
        let record = self.engine.record().unwrap_or_default();
        let retain = membership
            .voter_ids()
            .all(|id| last.contains(&id) || record.get(id).is_some());
        self.commit_once(ChangeMembers::AddVoterIds(BTreeSet::new()), retain)
            .await
    }

    pub(super) async fn commit(&self, change: Change, retain: bool) -> MembershipAnswer {
        self.flatten().await?;
        // The completed change may have removed this leader.
        self.check_belongs()?;
        self.commit_once(change, retain).await
    }

    async fn commit_once(&self, change: Change, retain: bool) -> MembershipAnswer {
        // The checks used this membership, so it must not have changed since.
        let unchanged = Precondition::LastMembershipLogId {
            last_membership_log_id: *self.engine.membership().log_id(),
        };
        let raft = self.engine.raft.clone();
        let changing = async move { raft.change_membership_if(change, retain, [unchanged]).await };
        self.committed(changing.boxed()).await.map(drop)
    }

    /// Runs a change of the membership, and returns the id of its last entry.
    pub(super) async fn committed(
        &self,
        change: BoxFuture<'static, Written<M>>,
    ) -> Result<LogId, MembershipError> {
        match self.engine.tasks.scope(change).boxed().await {
            Ok(done) => {
                // The next change compares with the membership in the metrics, which follow a moment later. These are the
                // last ones to follow.
                let is_seen = |metrics: &RaftMetrics<TypeConfig<M>>| {
                    *metrics.membership_config.log_id() >= Some(done.log_id)
                };
                self.engine.until(is_seen).await;
                Ok(done.log_id)
            }
            Err(RaftError::APIError(error)) => Err(map_error(error)),
            Err(RaftError::Fatal(_)) => Err(match self.engine.stop.reason() {
                Some(reason) => MembershipError::Stopped(reason),
                None => MembershipError::NoLeader,
            }),
        }
    }
}

fn map_error<M: Machine>(error: ClientWriteError<TypeConfig<M>>) -> MembershipError {
    match error {
        ClientWriteError::ForwardToLeader(_) => MembershipError::NoLeader,
        ClientWriteError::LogEntryDiscarded(_) => MembershipError::OutcomeUnknown { waited_ms: 0 },
        // Another change was made after the checks, so they must be repeated.
        ClientWriteError::PreconditionFailed(_) => MembershipError::InProgress,
        ClientWriteError::ChangeMembershipError(error) => match error {
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_) => {
                MembershipError::InProgress
            }
            ChangeMembershipError::LearnerNotFound(missing) => MembershipError::UnknownNode {
                node: NodeId::new(missing.node_id),
            },
            error @ (ChangeMembershipError::EmptyMembership(_)
            | ChangeMembershipError::UnsupportedMembershipTransition(_)
            | ChangeMembershipError::NodeMetadataChanged(_)
            | ChangeMembershipError::UnprovenReadWriteIntersection(_)
            | ChangeMembershipError::WriteVoterWithoutReceiveLogs(_)
            | ChangeMembershipError::UserDefined(_)) => invalid(error.to_string()),
        },
    }
}

/// Returns how many entries a member is behind this leader's log. If it never answered, this is the whole log.
pub(crate) fn lag_of<M: Machine>(metrics: &RaftMetrics<TypeConfig<M>>, node: NodeId) -> u64 {
    let last = metrics.last_log_index.map_or(0, |index| index.saturating_add(1));
    if metrics.id == node.get() {
        return 0;
    }
    let matched = metrics
        .replication
        .as_ref()
        .and_then(|all| all.get(&node.get()).cloned().flatten());
    last.saturating_sub(matched.map_or(0, |id| id.index.saturating_add(1)))
}

/// Returns the data for a node that joins the cluster.
pub(crate) fn invitation<M: Machine>(formation: &Formation<M>, removed: &BTreeSet<u64>) -> Joined {
    Joined {
        cluster_id: formation.identity().cluster_id.unwrap_or_default(),
        removed: removed.iter().copied().collect(),
    }
}
