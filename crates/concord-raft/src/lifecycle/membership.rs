//! Changes of the membership and of leadership, from any node.
//!
//! Any node accepts a change and forwards it to the leader, which checks and commits it. Every change can be
//! repeated: if it was already made, the answer is success. A lost answer is therefore harmless.
//!
//! Rules:
//!
//! - The id of a removed member is never used again.
//! - The data directory of a member changes only while it is a learner.
//! - A learner must have caught up before it becomes a voter. A read replica never becomes one.
//! - A member is not removed if the remaining members would have no quorum.
//! - Only one change runs at a time.
//!
//! `decision/voters.rs` decides which changes the leader makes by itself.

mod address_tracker;
mod candidacy;
mod leader;
mod plan_inputs;
mod reconcile;
mod rejoin;
mod removed;
mod replica;

pub(crate) use leader::{invitation, lag_of};

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use bytes::Bytes;
use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::config::Timing;
use crate::consensus::engine::Engine;
use crate::consensus::interface::{Consensus, LeaderRef};
use crate::consensus::message::admin::{MembershipAnswer, MembershipChange};
use crate::consensus::message::{self, Kind, Refusal};
use crate::error::{MembershipError, StopReason};
use crate::lifecycle::bootstrap::Formation;
use crate::ports::{Lane, PeerAddress, Transport, TransportError};

/// How long a change may take before its outcome counts as unknown.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long one request to another node may take.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(8);
/// The longest pause before a leader is asked again.
const RETRY: Duration = Duration::from_millis(100);

/// Changes the membership.
pub(crate) struct Members<M: Machine> {
    engine: Arc<Engine<M>>,
    formation: Arc<Formation<M>>,
    transport: Arc<dyn Transport>,
    pub(crate) timing: Timing,
    /// Held by the leader during a change, so that changes run one after the other.
    one_at_a_time: tokio::sync::Mutex<()>,
    /// The members that have told this node that they stop.
    stopping: parking_lot::Mutex<BTreeSet<u64>>,
    pub(crate) own: parking_lot::Mutex<candidacy::Own>,
    /// The number of members that this node has removed or forgotten by itself.
    pub(crate) removals: Arc<AtomicU64>,
    /// When it has last removed one that was no replica.
    removed_at: parking_lot::Mutex<Option<Instant>>,
    /// Whether the outcome of this node's last write of the membership record is unknown.
    is_record_in_doubt: AtomicBool,
}

/// Returns whether a change ends the membership of a node.
fn removes(change: &MembershipChange, node: NodeId) -> bool {
    match change {
        MembershipChange::Remove(gone) | MembershipChange::Replace { old: gone, .. } => *gone == node,
        MembershipChange::AddLearner(_)
        | MembershipChange::Promote(_)
        | MembershipChange::Transfer(_)
        | MembershipChange::Move(_)
        | MembershipChange::Admit(_)
        | MembershipChange::HandOver(_)
        | MembershipChange::SetVoters(_)
        | MembershipChange::TakeBack(_) => false,
    }
}

impl<M: Machine> Members<M> {
    pub(crate) fn new(
        engine: Arc<Engine<M>>,
        formation: Arc<Formation<M>>,
        transport: Arc<dyn Transport>,
        timing: Timing,
    ) -> Self {
        Self {
            engine,
            formation,
            transport,
            timing,
            one_at_a_time: tokio::sync::Mutex::new(()),
            stopping: parking_lot::Mutex::default(),
            own: parking_lot::Mutex::default(),
            removals: Arc::default(),
            removed_at: parking_lot::Mutex::default(),
            is_record_in_doubt: AtomicBool::new(false),
        }
    }

    /// Makes a change through the leader, whichever node that is.
    // Boxed, like all functions that reach deep into openraft. Its futures nest so deeply that the compiler rejects
    // callers that embed them.
    pub(crate) fn change(&self, change: MembershipChange) -> BoxFuture<'_, MembershipAnswer> {
        self.change_anywhere(change).boxed()
    }

    async fn change_anywhere(&self, change: MembershipChange) -> MembershipAnswer {
        if self.formation.identity().cluster_id.is_none() {
            return Err(MembershipError::NoCluster);
        }
        let began = Instant::now();
        let mut sent = false;
        let mut first_leader = None;
        let deadline = began + CHANGE_TIMEOUT;
        loop {
            if let Some(reason) = self.engine.stop.reason() {
                // A node that asked for its own removal stops when the removal is complete.
                let is_done = reason == StopReason::Removed && removes(&change, self.engine.node_id);
                return if is_done {
                    Ok(())
                } else {
                    Err(MembershipError::Stopped(reason))
                };
            }
            let mut leadership = self.engine.leadership();
            // A transfer to any voter is complete when another node leads. To ask that one would cause a second election.
            if matches!(change, MembershipChange::Transfer(None))
                && let Some(leader) = self.engine.server_metrics().current_leader
                && leader != *first_leader.get_or_insert(leader)
            {
                return Ok(());
            }
            let answer = self.attempt(&change, &mut sent).await;
            if !matches!(
                answer,
                Err(MembershipError::NoLeader
                    | MembershipError::OutcomeUnknown { .. }
                    | MembershipError::InProgress)
            ) {
                return answer;
            }
            if Instant::now() + RETRY >= deadline {
                let waited_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
                return if sent {
                    Err(MembershipError::OutcomeUnknown { waited_ms })
                } else {
                    answer
                };
            }
            // A new leader can be asked immediately.
            tokio::time::timeout(RETRY, leadership.changed()).await.ok();
        }
    }

    async fn attempt(&self, change: &MembershipChange, sent: &mut bool) -> MembershipAnswer {
        let leader = self.engine.leadership().borrow().leader.clone();
        match leader {
            None => Err(MembershipError::NoLeader),
            Some(LeaderRef::Local) => {
                let answer = self.lead(change).await;
                *sent |= matches!(answer, Err(MembershipError::OutcomeUnknown { .. }));
                answer
            }
            Some(LeaderRef::Remote(peer)) => {
                let request = message::encode(Kind::Membership, change);
                let answer = self.forward(&peer, request).await;
                *sent |= matches!(answer, None | Some(Err(MembershipError::OutcomeUnknown { .. })));
                answer.unwrap_or(Err(MembershipError::NoLeader))
            }
        }
    }

    /// Forwards a change to another node. Returns `None` if the answer was lost, so that the change may have been
    /// made.
    async fn forward(&self, leader: &PeerAddress, request: Bytes) -> Option<MembershipAnswer> {
        let answer = self
            .transport
            .call(leader, Lane::Forward, request, ATTEMPT_TIMEOUT)
            .await;
        let answer = match answer {
            Ok(answer) => answer,
            Err(TransportError::Interrupted { .. } | TransportError::Timeout { .. }) => return None,
            // The request was not delivered.
            Err(_) => return Some(Err(MembershipError::NoLeader)),
        };
        match message::decode_answer::<MembershipAnswer>(&answer) {
            Ok(Ok(answer)) => Some(answer),
            Ok(Err(Refusal { reason, .. })) => {
                tracing::debug!(%reason, leader = %leader.address, "a node rejected a membership change");
                Some(Err(MembershipError::NoLeader))
            }
            Err(_) => None,
        }
    }

    /// Handles a change that another node has forwarded. Succeeds only if this node leads.
    pub(crate) async fn serve(&self, change: MembershipChange) -> MembershipAnswer {
        let leads = self.engine.leadership().borrow().leader == Some(LeaderRef::Local);
        if !leads {
            return Err(MembershipError::NoLeader);
        }
        match tokio::time::timeout(ATTEMPT_TIMEOUT, self.lead(&change)).await {
            Ok(answer) => answer,
            Err(_) => Err(MembershipError::OutcomeUnknown {
                waited_ms: u64::try_from(ATTEMPT_TIMEOUT.as_millis()).unwrap_or(u64::MAX),
            }),
        }
    }

    /// Completes changes of voters that an earlier leader left unfinished, while this node leads. Runs until the node
    /// stops.
    pub(crate) async fn finish_changes(self: Arc<Self>) {
        loop {
            let half_way = self
                .engine
                .until_server(|metrics| {
                    let effective = &metrics.membership_config;
                    metrics.state == openraft::ServerState::Leader
                        && effective.membership().get_joint_config().len() > 1
                        && effective == &metrics.committed_membership_config
                })
                .await;
            if !half_way || self.engine.stop.reason().is_some() {
                return;
            }
            // This node's own changes complete by themselves, and hold this lock until then.
            let turn = self.one_at_a_time.lock().await;
            let completed = self.flatten().await;
            drop(turn);
            match completed {
                Ok(()) => continue,
                // The next leader completes the change.
                Err(error @ (MembershipError::NoLeader | MembershipError::Stopped(_))) => {
                    tracing::debug!(%error, "did not complete a change of voters");
                }
                Err(error) => tracing::warn!(%error, "cannot complete a change of voters yet"),
            }
            tokio::time::sleep(self.timing.election_min).await;
        }
    }

    /// Prevents membership changes on the leader while the guard is held.
    pub(crate) async fn hold(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.one_at_a_time.lock().await
    }

    /// Returns the transport to other nodes.
    pub(crate) const fn transport(&self) -> &Arc<dyn Transport> {
        &self.transport
    }

    /// Returns the id of the member at an address. If a new node uses the address of a lost member, this is the new
    /// node, which has no vote yet.
    pub(crate) fn member_at(&self, address: &str) -> Option<NodeId> {
        let membership = self.engine.membership();
        let voters: BTreeSet<u64> = membership.voter_ids().collect();
        let found = membership.nodes().filter(|(_, peer)| peer.address == address);
        let newest = found.map(|(id, _)| *id).min_by_key(|id| voters.contains(id));
        newest.map(NodeId::new)
    }
}
