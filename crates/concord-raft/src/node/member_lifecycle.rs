//! Runs the life cycle of a member: asks [`crate::lifecycle::decision`] whenever its place is in doubt, and acts on the decision.
//!
//! The place is in doubt while the node has no leader, has another address than its membership says, or is the only voter.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use openraft::ServerState;

use super::{Inner, Node};
use crate::config::StartMode;
use crate::error::{StartError, StopReason};
use crate::lifecycle::bootstrap::{self, markers};
use crate::lifecycle::decision::{self, Cause, Decision, Inputs};
use crate::mutants::mutant;
use crate::status::NodeStatus;

/// How long a node may have no leader before it searches for the members. Counted in longest election timeouts.
const LEADERLESS: u32 = 3;
/// How often a node that listens for its cluster looks for calls.
const LISTEN_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause between two calls to a silent member.
const CALL_PAUSE_MAX: Duration = Duration::from_millis(500);
/// A part of the refusal that every release gives to a copy that announces its address.
const COPY: &str = "is a copy";

impl<M: Machine> Node<M> {
    /// Tells the node how it was started, before it answers peers. With `None` it waits until a cluster adds it.
    ///
    /// `has_writes` returns whether a state has writes of clients. A sole voter without any gives its cluster up if it
    /// belongs in another one. Without this call it never does.
    pub fn prepare(&self, mode: Option<StartMode>, has_writes: fn(&M::View) -> bool) {
        self.inner.formation.prepare(mode, has_writes);
    }

    /// Makes the decisions that must precede the first client: a sole voter checks that it belongs in no other cluster,
    /// and a node with [`StartMode::Alone`] forms its own. Takes a few seconds at most. Call it between [`Node::prepare`]
    /// and [`Node::form`], when peers can reach the node.
    ///
    /// # Errors
    ///
    /// Returns [`StartError::Refused`] if the node cannot form its cluster, and [`StopReason::Restart`] if it must be
    /// shut down and started again.
    pub async fn begin(&self) -> Result<(), StartError> {
        let (inner, formation) = (&self.inner, &self.inner.formation);
        loop {
            let listens = if formation.identity().cluster_id.is_none() {
                formation.begin_alone().await?
            } else {
                inner.engine.is_sole_voter() && inner.check_place().await.0 == Decision::Listen
            };
            match inner.engine.stop.reason() {
                Some(restart @ StopReason::Restart { .. }) => return Err(restart.into()),
                None if listens => inner.pause(LISTEN_PAUSE).await,
                Some(_) | None => return Ok(()),
            }
        }
    }

    /// Sets the check for [`StartRules::members_only`](crate::config::StartRules::members_only). It gets the state, the
    /// id of the cluster and a peer address, and returns whether an operator has announced a member there. Only the first
    /// call has an effect.
    pub fn admit_by(&self, is_announced: fn(&M::View, u128, &str) -> bool) {
        self.inner.server.is_announced.get_or_init(|| is_announced);
    }

    /// Returns whether the data directory has caught up with its cluster at least once. Before, the node answers no read.
    pub fn has_caught_up(&self) -> bool {
        !self.inner.engine.gate.is_new() || self.inner.engine.sole_voter.decides()
    }
}

/// Runs until the node stops.
pub(super) async fn run<M: Machine>(inner: Arc<Inner<M>>) {
    let (engine, formation) = (&inner.engine, &inner.formation);
    let mut learnt_at = None;
    loop {
        inner.pause(inner.config.timing.election_max).await;
        if engine.stop.reason().is_some() {
            return;
        }
        if formation.identity().cluster_id.is_none() {
            formation.follow_callers().boxed().await;
            continue;
        }
        let trouble = inner.keep_place().boxed().await;
        // Without a snapshot, a node has seen every removal or received the list when it joined.
        let snapshot = engine.metrics().snapshot;
        if engine.stop.reason().is_some() {
            return;
        }
        if trouble.is_none() && snapshot != learnt_at && inner.members.learn_removed().boxed().await {
            learnt_at = snapshot;
        }
        formation.wait_for(trouble);
    }
}

/// Calls the addresses of silent members while this node leads, and those of the other voters while it is a voter without
/// a leader. A node that has lost its data learns from the call where its cluster is. Messages of consensus cannot tell it,
/// because only the lost directory accepts them.
pub(super) async fn call_silent_members<M: Machine>(inner: Arc<Inner<M>>) {
    let (engine, timing) = (&inner.engine, inner.config.timing);
    let votes_among_others = || {
        engine.until_server(|now| {
            now.state != ServerState::Learner && now.membership_config.nodes().count() > 1
        })
    };
    while engine.stop.reason().is_none() && votes_among_others().await {
        let metrics = engine.metrics();
        let is_silent = |id: u64| match metrics.state == ServerState::Leader {
            true => engine.silence_of(&metrics, id) >= timing.heartbeat * 3,
            false => {
                engine.silence() >= timing.election_min
                    && metrics.membership_config.voter_ids().any(|voter| voter == id)
            }
        };
        let silent = metrics
            .membership_config
            .nodes()
            .filter(|(id, peer)| **id != engine.node_id.get() && !peer.is_replica() && is_silent(**id));
        let transport = &**inner.members.transport();
        let calls =
            silent.map(|(_, peer)| bootstrap::describe(transport, &peer.address, inner.formation.seat()));
        // A machine that is off must not delay the calls to the others. The answers are not needed.
        let calls = tokio::time::timeout(timing.election_max, join_all(calls.collect::<Vec<_>>()));
        let _ = futures::join!(calls, inner.pause(timing.election_min.min(CALL_PAUSE_MAX)));
    }
}

impl<M: Machine> Inner<M> {
    fn searches_members(&self) -> bool {
        let timeouts = if self.engine.gate.may_rejoin() {
            1
        } else {
            LEADERLESS
        };
        self.formation.old_address().is_some()
            || self.engine.silence() >= self.config.timing.election_max * timeouts
    }

    /// Checks the place of this node if it is in doubt, and reports a new address. Returns what the node waits for.
    async fn keep_place(&self) -> Option<String> {
        let (engine, searches) = (&self.engine, self.searches_members());
        let is_alone = engine.is_sole_voter() && self.formation.address().is_some();
        if !(searches
            || is_alone
            || engine.gate.held().is_some()
            || engine.is_removed(&engine.server_metrics()))
        {
            return None;
        }
        let (decision, inputs) = self.check_place().await;
        if let Decision::Rejoin { through, was_removed } = &decision {
            let what = if *was_removed { "removed" } else { "forgotten" };
            return Some(match self.formation.rejoin(through, *was_removed).await {
                Ok(()) => format!("this node was {what}, and has joined again. It catches up"),
                Err(reason) => format!("this node was {what}, and cannot join again yet: {reason}"),
            });
        }
        if decision != Decision::Serve || !searches {
            return engine.gate.held();
        }
        let (met, trouble) = self.members.meet(&inputs);
        if !inputs.has_moved {
            return trouble;
        }
        match self.members.announce(&met).await {
            // The reason why there is no leader is more useful to an operator.
            Ok(obstacle) => return obstacle.map(|obstacle| trouble.unwrap_or(obstacle)),
            Err(reason) if reason.contains(COPY) => self.stop_for(Cause::Copied(reason)).await,
            Err(reason) => engine.stop.set(StopReason::Copied { reason }),
        }
        None
    }

    /// Asks the other nodes once. Then opens or closes the gate, or stops the node, as the life cycle decides.
    // Boxed: see `Members::change`.
    pub(super) fn check_place(&self) -> BoxFuture<'_, (Decision, Inputs)> {
        async {
            let (gate, formation) = (&self.engine.gate, &self.formation);
            let _turn = self.checking_place.lock().await;
            let members = self.searches_members().then(|| self.members.addresses());
            let inputs = formation.survey(members.unwrap_or_default()).await;
            let decision = decision::decide(&inputs);
            match decision.clone() {
                Decision::Serve => {
                    formation.has_served.store(true, Ordering::Release);
                    gate.hold(None);
                }
                Decision::Wait(reason) | Decision::Refuse(reason)
                    if inputs.own.description.cluster_id.is_some() =>
                {
                    gate.hold(Some(reason.clone()));
                    formation.wait_for(Some(reason));
                    if !inputs.is_held {
                        let others = inputs
                            .found()
                            .filter(|(answer, node)| inputs.shows_other_cluster(answer, node));
                        let addresses: Vec<&str> =
                            others.map(|(answer, _)| answer.address.as_str()).collect();
                        formation
                            .mark(markers::OTHER_CLUSTER, &addresses.join("\n"))
                            .await;
                    }
                }
                Decision::Restart(restart) => formation.restart(restart),
                Decision::Stop(cause) => self.stop_for(cause).await,
                Decision::Listen
                | Decision::Rejoin { .. }
                | Decision::Start(_)
                | Decision::Wait(_)
                | Decision::Refuse(_) => {}
            }
            (decision, inputs)
        }
        .boxed()
    }

    async fn stop_for(&self, cause: Cause) {
        let reason = match cause {
            Cause::Removed => StopReason::Removed,
            Cause::Outdated(reason) => self.engine.history.mark_outdated(reason).await,
            Cause::Copied(reason) => {
                // I13: the original may be stopped at the next start of this copy.
                if !mutant!("copy-forgets-its-refusal") {
                    self.formation.mark(markers::COPIED, &reason).await;
                }
                StopReason::Copied { reason }
            }
        };
        self.engine.stop.set(reason);
    }

    /// Returns why this node is not ready although it has caught up: it stands in for a voter, and has no vote yet. An
    /// operator who took it for that voter would stop the next one, and lose the majority.
    pub(super) fn missing_vote(&self, status: &NodeStatus) -> Option<String> {
        if status.is_replica() || self.has_place.load(Ordering::Acquire) || mutant!("ready-without-its-vote")
        {
            return None;
        }
        let is_here = |address: &str| Some(address) == self.formation.address();
        let lost = status
            .voters()
            .find(|voter| voter.node_id != status.node_id && is_here(&voter.address));
        let lost: Option<NodeId> = lost.map(|voter| voter.node_id);
        let votes = status.voters().any(|voter| voter.store_id == status.store_id);
        // With a fixed number of voters, a standby may have taken the vote.
        let voters = status.voters().count();
        let wanted = self.engine.record().and_then(|record| record.wanted);
        let is_needed = wanted.is_none_or(|wanted| (2..usize::from(wanted)).contains(&voters));
        if !votes || status.changing_members {
            if let Some(lost) = lost {
                return Some(format!(
                    "this node has the address of voter {lost}, and waits until the leader gives it that vote. If that \
                     takes long, see `concord status` at the leader"
                ));
            }
            if self.formation.was_voter() && is_needed && !self.formation.has_just_rejoined() {
                let reason = "this node has lost its data, and waits until the leader gives its vote back. If that takes \
                              long, see `concord status` at the leader";
                return Some(reason.to_owned());
            }
        }
        self.has_place.store(true, Ordering::Release);
        None
    }
}
