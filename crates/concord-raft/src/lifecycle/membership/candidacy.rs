//! A member's part in the choice of the voters: it states its facts, says why it has no vote, and waits for the handover
//! before it stops.
//!
//! Not here: the decisions (`decision/voters.rs`), and the leader's part (`reconcile.rs`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use tokio::time::{Instant, timeout};

use super::{CHANGE_TIMEOUT, Members};
use crate::config::VoterSettings;
use crate::consensus::interface::Consensus;
use crate::consensus::message::admin::{Candidacy, MembershipChange, VersionsKnown};
use crate::error::MembershipError;
use crate::limits::READY_LAG_MAX;
use crate::storage::removed_ids::Record;

/// How long a stopping node waits for the next step of the handover. Counted in longest election timeouts.
const HAND_OVER: u32 = 5;
/// How long the last voter waits for a successor before it closes the cluster record. Counted in the same way.
const BEFORE_CLOSING: u32 = 2;
/// From this many longest election timeouts without a leader on, a learner logs no other reason.
const LEADERLESS: u32 = 2;

/// What the program around a node has told it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Own {
    pub(crate) settings: VoterSettings,
    pub(crate) capacity_bytes: Option<u64>,
    /// How many calls have announced that the node stops or leaves.
    pub(crate) stops: u32,
}

impl<M: Machine> Members<M> {
    /// Returns what this node states about itself when another one asks.
    pub(crate) fn stated(&self) -> VersionsKnown {
        let (own, engine) = (self.own.lock().clone(), &self.engine);
        let metrics = engine.metrics();
        let has_applied_all = engine.contact.hears_leader(self.timing.election_max)
            && metrics.last_applied >= metrics.cluster_committed.max(*metrics.membership_config.log_id());
        let has_caught_up = engine.is_in(&metrics.membership_config)
            && (has_applied_all || engine.contact.is_fresh(READY_LAG_MAX));
        let candidacy = Candidacy {
            store_id: self.formation.identity().store_id,
            wants_vote: self.formation.wants_to_vote(),
            stays_learner: self.formation.stays_learner.load(Ordering::Acquire),
            is_stopping: own.stops > 0,
            is_ready: has_caught_up
                && !engine.is_disk_full()
                && engine.stop.reason().is_none()
                && self.formation.may_have_keys(),
            capacity_bytes: own.capacity_bytes,
            voters: own.settings.voters,
            zone: own.settings.zone.unwrap_or_default(),
            unreachable_leader: None,
            takeover_after: self.formation.rules.takeover_after,
        };
        VersionsKnown {
            candidacy: Some(candidacy),
            ..engine.versions.stated()
        }
    }

    /// Returns why a node with this capacity gets no vote.
    pub(super) fn too_small(&self, node: NodeId, capacity_bytes: Option<u64>) -> Option<String> {
        let (capacity, needed) = (
            capacity_bytes?,
            M::capacity_needed(&self.engine.views().load().view),
        );
        (capacity < needed).then(|| {
            format!(
                "node {node} gets no vote: its memory is sufficient for a store of {} MiB, and the data is larger. Give \
                 it as much memory as the voters have, or delete data",
                capacity >> 20
            )
        })
    }

    /// Returns why this node gets no vote, if its memory is too small.
    pub(crate) fn own_shortage(&self) -> Option<String> {
        let capacity_bytes = self.own.lock().capacity_bytes;
        self.too_small(self.engine.node_id, capacity_bytes)
    }

    fn is_learner(&self) -> bool {
        let (own, membership) = (self.engine.node_id.get(), self.engine.membership());
        let has_vote = membership.voter_ids().any(|id| id == own);
        self.engine.is_in(&membership) && !has_vote && !self.formation.seat().peer.is_replica()
    }

    /// Returns the warnings of the status about the choice of the voters.
    pub(crate) fn warnings(&self, record: Option<&Record>) -> Vec<String> {
        let mut warnings = self.obstacles(record);
        let count = self.engine.membership().voter_ids().count();
        let wanted = record.and_then(|record| record.wanted);
        if let Some(wanted) = wanted.filter(|wanted| count < usize::from(*wanted)) {
            warnings.push(format!(
                "the cluster has {count} of {wanted} voters: start more nodes"
            ));
        }
        let setting = self.own.lock().settings.voters;
        if let Some(setting) = setting.filter(|_| count > 0 && setting != wanted) {
            let why = match record {
                None => "it needs machine version 5, for which all members must answer",
                Some(record) if record.adopted == Some(setting) => {
                    "`concord cluster voters` has changed the number"
                }
                Some(_) => "not all voters have this setting",
            };
            warnings.push(format!("cluster.voters = {setting} is not in force: {why}"));
        }
        warnings
    }

    /// Returns what keeps this learner from voting, and needs an operator.
    fn obstacles(&self, record: Option<&Record>) -> Vec<String> {
        if !self.is_learner() {
            return Vec::new();
        }
        let own = self.engine.node_id;
        let mut obstacles = Vec::from_iter(self.own_shortage());
        let has_number = record.is_some_and(|record| record.wanted.is_some());
        if has_number || !self.formation.wants_to_vote() || self.engine.has_returned() {
            return obstacles;
        }
        let membership = self.engine.membership();
        let contact = &self.engine.contact;
        let leader = self.engine.server_metrics().current_leader;
        let leader = leader.filter(|_| contact.hears_leader(self.timing.election_max));
        // A node that still catches up may not know the number of voters yet.
        if leader.is_some() && !contact.is_fresh(READY_LAG_MAX) {
            return obstacles;
        }
        let is_silent =
            |id: &u64| leader != Some(*id) && self.engine.versions.has_answered(*id) == Some(false);
        obstacles.extend(membership.voter_ids().filter(is_silent).filter_map(|voter| {
            let address = &membership.membership().get_node(&voter)?.address;
            (!address.is_empty() && self.formation.address() != Some(address)).then(|| {
                format!(
                    "node {own} does not become a voter while voter {voter} at {address} does not answer: start that \
                     voter again, or replace it with this node: `concord cluster replace {voter} {own}`"
                )
            })
        }));
        obstacles
    }

    /// Logs why this node has no vote. Runs until consensus ends.
    pub(super) async fn stand_by(&self) {
        self.formation.formed().await;
        let mut logged = Vec::new();
        while self
            .engine
            .until_server(|now| {
                now.membership_config.nodes().count() != 1 || !self.engine.is_in(&now.membership_config)
            })
            .await
        {
            tokio::time::sleep(self.timing.election_min).await;
            if self.engine.silence() < self.timing.election_max * LEADERLESS && self.is_learner() {
                let obstacles = self.obstacles(self.engine.record().as_ref());
                for obstacle in obstacles.iter().filter(|obstacle| !logged.contains(*obstacle)) {
                    tracing::warn!("{obstacle}");
                }
                logged = obstacles;
            }
        }
    }

    /// Returns when the handover makes no progress. Many nodes that stop together need several changes.
    async fn stalled(&self) -> &'static str {
        let progress = || (self.engine.term(), *self.engine.membership().log_id());
        let (mut seen, mut changed_at, mut led_at) = (progress(), Instant::now(), Instant::now());
        loop {
            tokio::time::sleep(self.timing.heartbeat).await;
            if progress() != seen {
                (seen, changed_at) = (progress(), Instant::now());
            }
            if self.engine.silence() < self.timing.election_max * LEADERLESS {
                led_at = Instant::now();
            }
            // One look is not enough: a leader that has just stepped down has heard no other leader for long.
            if led_at.max(changed_at).elapsed() >= self.timing.election_min {
                return "there is no leader";
            }
            if changed_at.elapsed() >= self.timing.election_max * HAND_OVER {
                return "the leader has not finished";
            }
        }
    }

    /// Waits until the leader has given the vote of this stopping node to another member, or has found none. Returns why
    /// the node still votes, if it does and has other members.
    ///
    /// A learner waits too, because the leader may be promoting it. The leader asks before each step, so it gives this node
    /// no vote after its answer.
    pub(crate) async fn hand_vote_over(&self) -> Option<String> {
        let membership = self.engine.membership();
        let members = membership.nodes().filter(|(_, peer)| !peer.is_replica()).count();
        if members < 2 || self.formation.seat().peer.is_replica() || self.engine.stop.reason().is_some() {
            return None;
        }
        let closes_record = self.formation.rules.from_archive;
        let all_vote = members == membership.voter_ids().count();
        let may_move = self.engine.record().is_some_and(|record| {
            let is_needed = !members.is_multiple_of(2) || (members == 2 && record.wanted.is_none());
            !(all_vote && is_needed) || closes_record
        });
        let mut why = "no standby can take it".to_owned();
        if may_move
            && timeout(CHANGE_TIMEOUT, self.await_successor(&mut why))
                .await
                .is_err()
        {
            why = format!("{why}, and {} s have passed", CHANGE_TIMEOUT.as_secs());
        }
        // This node may learn of the change a moment after the leader's answer.
        let own = self.engine.node_id.get();
        let demoted = self
            .engine
            .until_server(|now| now.membership_config.voter_ids().all(|id| id != own));
        let grace = match may_move {
            true if closes_record && !self.engine.is_sole_voter() => self.timing.election_max,
            true => self.timing.heartbeat * 2,
            false => Duration::ZERO,
        };
        (timeout(grace, demoted).await != Ok(true)).then_some(why)
    }

    /// Asks the leader to take the vote of this node, again and again while a successor is in sight.
    async fn await_successor(&self, why: &mut String) {
        let began = Instant::now();
        loop {
            let answer = tokio::select! {
                biased; // an answer is better than a timeout
                answer = self.change(MembershipChange::HandOver(self.engine.node_id)) => answer,
                stalled = self.stalled() => return stalled.clone_into(why),
            };
            let Err(error) = answer else { return };
            *why = error.to_string();
            let is_in_sight = matches!(
                error,
                MembershipError::NotCaughtUp { .. } | MembershipError::Silent { .. }
            );
            // The last voter needs the rest of its time for the archive.
            let closes = self.formation.rules.from_archive
                && began.elapsed() >= self.timing.election_max * BEFORE_CLOSING;
            if !is_in_sight || closes {
                return;
            }
            tokio::time::sleep(self.timing.heartbeat).await;
        }
    }
}
