//! Replaces a cluster that has lost its quorum, while its remaining nodes run (ADR 90).
//!
//! ```text
//!   any node:      survey ─▶ look for newer data ─▶ plan ─▶ freeze each node, in the order of their ids ─▶ tell the one with the newest log
//!   that node:     stops ─▶ its shutdown writes the new cluster, as a recovery of a stopped node does ─▶ starts
//!   the others:    find the new cluster in their surveys ─▶ set their files aside ─▶ join
//! ```
//!
//! A frozen node appends no entry and gives no vote. So no write that needed one of these nodes is acknowledged after the
//! logs were compared. It also refuses every other recovery, so of two that reach a common node only one takes effect.

mod newer_data;

use std::collections::BTreeSet;

use concord_core::ids::{LogIndex, NodeId, Revision, Term};
use concord_core::machine::Machine;
use futures::future::join_all;
use tokio::time::Instant;

use self::newer_data::NewerData;
use crate::consensus::message::admin::Describe;
use crate::consensus::message::profile::Profile;
use crate::consensus::message::recovery::{RecoveryRequest, RecoveryStep};
use crate::consensus::message::{self, Kind, Refusal};
use crate::error::MembershipError;
use crate::lifecycle::bootstrap::{CALL_TIMEOUT, Formation, Scope, Setback};
use crate::lifecycle::decision::survivor::{self, HAS_QUORUM, Participant, Participants};
use crate::lifecycle::decision::{Inputs, NextStart, Restart};
use crate::lifecycle::membership::Members;
use crate::mutants::mutant;
use crate::phase::next_start::ChoiceAttempt;
use crate::phase::{Freeze, Phase};

/// How a cluster without a quorum is recovered, and what that may lose.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecoveryPlan {
    /// The cluster that is replaced.
    pub cluster_id: u128,
    /// The node with the newest log. The recovered cluster has all of its entries.
    pub survivor: NodeId,
    /// The nodes of the cluster that have answered, in the order of their ids.
    pub nodes: Vec<RecoveryNode>,
    /// The voters that have not answered, with their addresses. Writes that reached only them are lost.
    pub missing_voters: Vec<(NodeId, String)>,
    /// The number of entries that are known to be committed, and that the survivor lacks. They are lost.
    pub lost_entries: u64,
    /// Whether the state of the survivor lets only clients with a token in: see
    /// [`Node::require_tokens_by`](crate::Node::require_tokens_by).
    pub requires_tokens: bool,
    /// What an operator should know before the recovery: writes that the survivor lacks, and other clusters that answer.
    pub warnings: Vec<String>,
    participants: Participants,
    /// The survivor that the operator has named.
    confirmed: Option<NodeId>,
    /// The writes that keep the recovery from taking place.
    newer: Option<NewerData>,
}

/// A node that takes part in a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecoveryNode {
    /// Its id.
    pub node_id: NodeId,
    /// Its peer address.
    pub address: String,
    /// Whether it is a voter.
    pub voter: bool,
    /// The term of the last entry in its log; 0 if it has none.
    pub last_term: Term,
    /// The log index of that entry; 0 if it has none.
    pub last_index: LogIndex,
    /// The revision that it has applied. Its log may have later writes.
    pub revision: Revision,
}

pub(super) fn refused(reason: String) -> MembershipError {
    MembershipError::Invalid { reason }
}

impl RecoveryPlan {
    fn of(participants: Participants) -> Result<Self, MembershipError> {
        let (survivor, nodes) = (participants.survivor().map_err(refused)?, &participants.nodes);
        let voters = survivor.profile.voters.iter().flatten();
        let missing = voters
            .clone()
            .filter(|voter| !nodes.iter().any(|node| node.profile.is_of(voter)));
        let missing: BTreeSet<(NodeId, String)> = missing
            .map(|voter| (voter.node_id, voter.peer.address.clone()))
            .collect();
        let described = |node: &Participant| RecoveryNode {
            node_id: node.profile.description.node.node_id,
            address: node.address.clone(),
            voter: voters.clone().any(|voter| node.profile.is_of(voter)),
            last_term: Term::new(node.profile.last.map_or(0, |last| last.term)),
            last_index: LogIndex::new(node.profile.last.map_or(0, |last| last.index)),
            revision: Revision::new(node.profile.revision),
        };
        let committed = nodes.iter().map(|node| node.profile.committed).max();
        let kept = described(survivor);
        Ok(Self {
            cluster_id: participants.cluster_id,
            survivor: kept.node_id,
            nodes: nodes.iter().map(described).collect(),
            missing_voters: missing.into_iter().collect(),
            lost_entries: committed.unwrap_or(0).saturating_sub(kept.last_index.get()),
            requires_tokens: survivor.profile.requires_tokens,
            warnings: Vec::from_iter(participants.newer_log()),
            participants,
            confirmed: None,
            newer: None,
        })
    }

    /// Lets the recovery take place only from the log of this node, which an earlier plan has shown. It then also takes place
    /// if a silent node is known to have a newer log.
    #[must_use]
    pub const fn with_survivor(mut self, survivor: NodeId) -> Self {
        self.confirmed = Some(survivor);
        self
    }

    /// Lets the recovery take place although the archive or a read replica has client writes that the survivor lacks.
    #[must_use]
    pub fn discarding_newer(mut self) -> Self {
        if let Some(newer) = self.newer.take() {
            self.warnings.retain(|warning| *warning != newer.refusal());
            self.warnings.push(newer.loss());
        }
        self
    }

    /// I28: a recovery gives up only the writes of which its operator was told.
    fn check(&self, confirmed: Option<NodeId>) -> Result<(), MembershipError> {
        let survivor = self.survivor;
        match (confirmed, self.participants.newer_log()) {
            (Some(confirmed), _) if confirmed != survivor => Err(refused(format!(
                "the plan has changed: node {survivor} has the newest log that answers, not node {confirmed}. Nothing was \
                 changed. Show the plan again"
            ))),
            (None, Some(newer)) => Err(refused(format!(
                "{newer}. Nothing was changed. Start that node. To give its writes up, name node {survivor} as the \
                 survivor: `concord cluster recover --yes --survivor {survivor}`"
            ))),
            (Some(_), _) | (None, None) => Ok(()),
        }
    }

    /// Returns whether a cluster is the result of this recovery, or of a later one.
    pub const fn leads_to(&self, cluster_id: u128) -> bool {
        crate::cluster_id::replaces(cluster_id, self.cluster_id)
    }
}

/// Asks all members, and then the nodes that their answers name.
pub(super) async fn survey_everyone<M: Machine>(formation: &Formation<M>, members: &Members<M>) -> Inputs {
    let mut addresses = members.addresses();
    let mut inputs = formation.survey(Scope::Everyone(addresses.clone())).await;
    // This node may have no membership, or an old one. A member may know another cluster, which then names its members.
    for _ in 0..2 {
        let stated = inputs.found().map(|(_, node)| node);
        let voters = stated.clone().flat_map(|node| node.voters.iter().flatten());
        let learners = stated.clone().flat_map(|node| &node.choice.learners);
        let others = stated.flat_map(|node| &node.others);
        let named = voters
            .map(|voter| &voter.peer.address)
            .chain(learners)
            .chain(others.map(|(_, address)| address));
        let is_new = |address: &&String| {
            inputs.answers.iter().all(|answer| answer.address != **address)
                && !address.is_empty()
                && Some(address.as_str()) != formation.address()
        };
        let further: Vec<String> = named.filter(is_new).cloned().collect();
        if further.is_empty() {
            break;
        }
        addresses.extend(inputs.found().map(|(answer, _)| answer.address.clone()));
        addresses.extend(further);
        inputs = formation.survey(Scope::Everyone(addresses.clone())).await;
    }
    formation.note_findings(&inputs, true);
    inputs
}

/// See [`Node::plan_recovery`](crate::Node::plan_recovery).
pub(crate) async fn plan<M: Machine>(
    formation: &Formation<M>,
    members: &Members<M>,
) -> Result<RecoveryPlan, MembershipError> {
    let inputs = survey_everyone(formation, members).await;
    let mut plan = RecoveryPlan::of(survivor::participants(&inputs).map_err(refused)?)?;
    let others = inputs.other_clusters();
    let others = others.iter().filter(|other| other.id != plan.cluster_id).map(|other| {
        let other = other.status(&inputs);
        let state = if other.serves { "serves" } else { "serves no client" };
        format!("another cluster answers, and {state}: {other}. The recovered cluster may stop it, and lacks its writes. To keep only one, use `concord cluster choose`")
    });
    plan.warnings.extend(others.collect::<Vec<_>>());
    let survivor = plan.participants.survivor().map_err(refused)?;
    let (newer, unchecked) = newer_data::find(formation, &plan.participants, survivor).await;
    plan.warnings.extend(unchecked);
    plan.warnings.extend(newer.as_ref().map(NewerData::refusal));
    plan.newer = newer;
    Ok(plan)
}

/// See [`Node::recover`](crate::Node::recover).
pub(crate) async fn carry_out<M: Machine>(
    formation: &Formation<M>,
    plan: RecoveryPlan,
) -> Result<RecoveryPlan, MembershipError> {
    if let Some(newer) = &plan.newer {
        return Err(refused(format!("{}. Nothing was changed", newer.refusal())));
    }
    plan.check(plan.confirmed)?;
    let attempt = Attempt {
        formation,
        id: formation.draw(),
    };
    let nodes = &plan.participants.nodes;
    let recovering = async {
        let mut frozen = RecoveryPlan::of(Participants {
            nodes: attempt.freeze(nodes, &RecoveryStep::Freeze).await?,
            ..plan.participants.clone()
        })?;
        frozen.check(plan.confirmed)?;
        frozen.warnings.clone_from(&plan.warnings);
        let survivor = frozen.participants.survivor().map_err(refused)?;
        attempt.finish(survivor, RecoveryStep::Recover).await?;
        Ok(frozen)
    };
    attempt.cancel_if_refused(nodes.iter(), recovering.await).await
}

/// One attempt of this node to recover a cluster.
pub(super) struct Attempt<'a, M: Machine> {
    pub(super) formation: &'a Formation<M>,
    pub(super) id: u128,
}

impl<M: Machine> Attempt<'_, M> {
    /// Freezes nodes one after the other. Returns them as they are then.
    pub(super) async fn freeze(
        &self,
        nodes: &[Participant],
        step: &RecoveryStep,
    ) -> Result<Vec<Participant>, MembershipError> {
        let mut frozen = Vec::new();
        for node in nodes {
            let answer = self.send(node, step.clone()).await;
            let profile = answer.map_err(|setback| refused(setback.into_reason()))?;
            frozen.push(Participant::new(&node.address, profile));
        }
        Ok(frozen)
    }

    /// Tells the survivor to write the new cluster.
    pub(super) async fn finish(
        &self,
        survivor: &Participant,
        step: RecoveryStep,
    ) -> Result<(), MembershipError> {
        match self.send(survivor, step).await {
            Ok(_) => Ok(()),
            Err(Setback::Refused(refusal)) => Err(refused(refusal.reason)),
            Err(Setback::Wait(_)) => Err(MembershipError::OutcomeUnknown {
                waited_ms: u64::try_from(CALL_TIMEOUT.as_millis()).unwrap_or(u64::MAX),
            }),
        }
    }

    /// Ends the freeze of nodes if the attempt has certainly failed. Returns its outcome.
    pub(super) async fn cancel_if_refused<T>(
        &self,
        nodes: impl IntoIterator<Item = &Participant>,
        outcome: Result<T, MembershipError>,
    ) -> Result<T, MembershipError> {
        if matches!(outcome, Err(MembershipError::Invalid { .. })) {
            let mut cancelled = Vec::new();
            for node in nodes {
                cancelled.push(self.send(node, RecoveryStep::Cancel));
            }
            // A node that misses this request ends its freeze after a while. After a choice, it waits for the next one.
            join_all(cancelled).await;
        }
        outcome
    }

    /// Sends a step to a node, which may be this one.
    async fn send(&self, node: &Participant, step: RecoveryStep) -> Result<Profile, Setback> {
        let (formation, description) = (self.formation, &node.profile.description);
        let request = RecoveryRequest {
            cluster_id: description.cluster_id.unwrap_or_default(),
            attempt: self.id,
            step,
        };
        if description.node == formation.seat() {
            return Ok(formation.take_part(request).await?);
        }
        let request = message::encode(Kind::Recovery, &request);
        formation
            .ask(&node.address, Some(description.node.node_id), request)
            .await
    }
}

impl<M: Machine> Formation<M> {
    /// Takes a step of a recovery.
    pub(crate) async fn take_part(&self, request: RecoveryRequest) -> Result<Profile, Refusal> {
        let own = Describe { asker: self.seat() };
        let before = self.profile(&own);
        if before.description.cluster_id != Some(request.cluster_id) || self.rules.members_only {
            return Err(Refusal::for_good(
                "this node takes no part in a recovery of that cluster",
            ));
        }
        let attempt = request.attempt;
        let recover = |choice| {
            let restart = Restart {
                reason: "this node has the newest log, and recovers its cluster".to_owned(),
                next: NextStart::Recover(choice),
            };
            self.restart_from(
                |phase| matches!(phase, Phase::Frozen(freeze) if freeze.attempt == attempt),
                restart,
            )
        };
        let is_taken = match request.step {
            RecoveryStep::Freeze => {
                let has_quorum = before.has_leader && before.leads_in.is_some();
                if has_quorum && !mutant!("recovery-ignores-the-quorum") {
                    return Err(Refusal::for_good(HAS_QUORUM));
                }
                let is_frozen = self.freeze(attempt, false);
                self.await_accepted_entries().await;
                is_frozen
            }
            RecoveryStep::RecordChoice(stated) => self.freeze_for_choice(stated).await?,
            RecoveryStep::Cancel => {
                self.cancel_freeze(attempt);
                self.forget_ended_choice().await;
                true
            }
            RecoveryStep::Recover => recover(None),
            RecoveryStep::Continue(choice) => recover(Some(choice)),
        };
        if !is_taken {
            let reason = self.engine.lifecycle.held();
            return Err(Refusal::for_good(reason.unwrap_or_else(|| {
                "the recovery was cancelled, or this node has cluster.from_archive".to_owned()
            })));
        }
        Ok(self.profile(&own))
    }

    /// I28: returns `true` only when this node is frozen, and stays so after a restart.
    async fn freeze_for_choice(&self, attempt: ChoiceAttempt) -> Result<bool, Refusal> {
        let _writing = self.choice_file.lock().await;
        if self.rules.from_archive || !self.freeze(attempt.id, true) {
            return Ok(false);
        }
        for address in &attempt.addresses {
            self.note_caller(address.clone());
        }
        let recorded = self.record_choice(attempt).await;
        recorded
            .map_err(|error| Refusal::for_good(format!("this node cannot record the choice: {error}")))?;
        self.await_accepted_entries().await;
        Ok(true)
    }

    /// Returns whether the phase of this node allows the freeze.
    fn freeze(&self, attempt: u128, is_for_choice: bool) -> bool {
        let is_frozen = self.engine.lifecycle.change(|state| {
            let is_allowed = match &state.phase {
                Phase::Member => true,
                Phase::Held { .. } => is_for_choice,
                // An attempt needs its survivor to be frozen for it. So of two that both reach this node, only one takes effect.
                Phase::Frozen(earlier) => is_for_choice && earlier.is_for_choice && earlier.attempt < attempt,
                Phase::Outside
                | Phase::Entering
                | Phase::Joining
                | Phase::AwaitsRecord { .. }
                | Phase::Closing
                | Phase::Restarting(_) => false,
            };
            if is_allowed {
                state.phase = Phase::Frozen(Freeze {
                    attempt,
                    since: Instant::now(),
                    is_for_choice,
                    was_frozen: state.is_frozen(),
                    before: Box::new(state.phase.unfrozen().clone()),
                });
            }
            is_allowed
        });
        self.engine.phase_changed();
        is_frozen
    }

    /// Entries that consensus has accepted before are in the log when it has handled this call.
    async fn await_accepted_entries(&self) {
        let raft = self.engine.raft.clone();
        let handled = async move { raft.with_raft_state(|_| ()).await.is_ok() };
        self.engine.tasks.scope(handled).await;
    }

    fn cancel_freeze(&self, attempt: u128) {
        self.engine.lifecycle.change(|state| {
            if matches!(&state.phase, Phase::Frozen(freeze) if freeze.attempt == attempt && !freeze.was_frozen) {
                state.phase = state.phase.unfrozen().clone();
            }
        });
        self.engine.phase_changed();
    }
}
