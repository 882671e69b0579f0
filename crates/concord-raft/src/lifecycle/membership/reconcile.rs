//! The leader's part in the choice of the voters: it plans regularly, and commits each step.
//!
//! ```text
//!   a timer, a change, or a member that stops ─▶ lock ─▶ ask the members ─▶ plan ─▶ commit one step
//!                                                              ▲────────────────────────────┘
//! ```
//!
//! Not here: the decisions (`decision/voters.rs`).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_core::ids::{NodeId, SessionId, Term};
use concord_core::machine::Machine;
use futures::FutureExt;
use openraft::{ChangeMembers, ServerState};
use tokio::time::{Instant, timeout};

use super::leader::invalid;
use super::plan_inputs::Answers;
use super::{ATTEMPT_TIMEOUT, Members};
use crate::consensus::interface::Consensus;
use crate::consensus::message::admin::MembershipAnswer;
use crate::error::MembershipError;
use crate::lifecycle::decision::voters::{Cluster, Condition, Step, awaited_successor, plan};
use crate::storage::removed_ids::{Listed, Record};
use crate::types::{CommittedLeaderId, Peer};

/// The pause after a change, while a new member catches up. It doubles up to the shortest election timeout.
const FIRST_PAUSE: Duration = Duration::from_millis(4);

impl<M: Machine> Members<M> {
    /// Chooses the voters while this node leads, and stands by otherwise. Runs until the node stops.
    pub(crate) async fn keep_voters(self: Arc<Self>) {
        tokio::select! {
            biased;
            _ = self.engine.stop.stopped() => {}
            () = self.review().boxed() => {}
            () = self.stand_by().boxed() => {}
        }
    }

    async fn review(&self) {
        let has_free_votes = || {
            let wanted = self.engine.record().and_then(|record| record.wanted);
            wanted.is_none_or(|wanted| self.engine.membership().voter_ids().count() < usize::from(wanted))
        };
        let mut pause = FIRST_PAUSE;
        while self
            .engine
            .until_server(|now| now.state == ServerState::Leader)
            .await
        {
            let before = self.engine.server_metrics();
            if self.is_step_due().await {
                let steps = async {
                    let _turn = self.take_turn().await?;
                    self.take_steps(None).await
                };
                if let Ok(Err(error)) = timeout(ATTEMPT_TIMEOUT, steps).await {
                    tracing::debug!(%error, "cannot change the voters yet");
                }
            }
            let changed = self.engine.until_server(|now| {
                now.vote != before.vote || now.membership_config != before.membership_config
            });
            // A node that is alone only adopts its setting, and should wake up rarely.
            let is_alone = before.membership_config.nodes().count() == 1;
            let longest = self.timing.election_min * if is_alone { 120 } else { 1 };
            pause = match timeout(pause, changed).await {
                Ok(true) if has_free_votes() => FIRST_PAUSE,
                Ok(true) => self.timing.election_min,
                Ok(false) => return,
                Err(_) => longest.min(pause * 2),
            };
        }
    }

    /// Plans without the lock for changes. While all members vote, their last regular answers suffice.
    async fn is_step_due(&self) -> bool {
        let (members, voters) = (self.reachable(), self.engine.membership().voter_ids().collect());
        let answers: Answers = if members.is_subset(&voters) {
            let last = |id| Some((id, self.engine.versions.of(id)?));
            members.into_iter().filter_map(last).collect()
        } else {
            self.ask_members(members).await
        };
        // The members of a cluster that has yielded to another one are about to leave it.
        self.engine.lifecycle.held().is_none() && plan(&self.probed(self.facts(&answers)).await).is_some()
    }

    /// Gives the vote of a stopping member to a standby. Fails with the member that it should wait for, if there is none
    /// yet. The caller must hold the lock for changes.
    pub(super) async fn relieve(&self, stopping: NodeId) -> MembershipAnswer {
        self.stopping.lock().insert(stopping.get());
        let cluster = self.take_steps(Some(stopping)).await?;
        match awaited_successor(&cluster, stopping) {
            None => Ok(()),
            Some(successor) if successor.condition == Condition::Silent => {
                Err(MembershipError::Silent { node: successor.id })
            }
            Some(successor) => Err(MembershipError::NotCaughtUp {
                node: successor.id,
                lag_entries: super::lag_of(&self.engine.metrics(), successor.id),
                limit_entries: crate::limits::PROMOTE_LAG_MAX,
            }),
        }
    }

    /// Takes steps until none is due, and returns the last inputs. The caller must hold the lock for changes.
    pub(super) async fn take_steps(&self, stopping: Option<NodeId>) -> Result<Cluster, MembershipError> {
        let term = self.applied_term().await?;
        self.flatten().await?;
        let mut asked = self.reachable();
        loop {
            self.check_belongs()?;
            let answers = self.ask_members(asked).await;
            // The next step does not wait for the silent ones again.
            asked = answers.keys().copied().collect();
            if self.engine.contact.led_for() < self.timing.election_max {
                let is_heard = |now: &_| asked.iter().all(|id| self.has_reported(now, *id));
                timeout(self.timing.election_min, self.engine.until(is_heard))
                    .await
                    .ok();
            }
            let mut cluster = self.facts(&answers);
            for member in cluster
                .members
                .iter_mut()
                .filter(|member| Some(member.id) == stopping)
            {
                member.condition = Condition::Stopping;
            }
            let cluster = self.probed(cluster).await;
            if self.engine.leading_since() != Some(term) {
                return Err(MembershipError::NoLeader);
            }
            match plan(&cluster) {
                Some(step) => self.take(step).boxed().await?,
                None => return Ok(cluster),
            }
        }
    }

    async fn take(&self, step: Step) -> MembershipAnswer {
        let ids = |members: &[NodeId]| members.iter().map(|id| id.get()).collect::<BTreeSet<u64>>();
        match step {
            Step::Adopt(count) => {
                self.edit_record(|record| (record.wanted, record.adopted) = (Some(count), Some(count)))
                    .await?;
                tracing::info!("the cluster keeps {count} voters, as cluster.voters says");
            }
            Step::Promote(members) => {
                self.commit(ChangeMembers::AddVoterIds(ids(&members)), true)
                    .await?
            }
            Step::Demote {
                voter,
                successor,
                why,
            } => {
                let add = ChangeMembers::AddVoterIds(ids(successor.as_slice()));
                let change = ChangeMembers::Batch(vec![add, ChangeMembers::RemoveVoters(ids(&[voter]))]);
                self.list(&[voter], true).await?;
                self.commit(change, true).await?;
                match successor {
                    Some(successor) => {
                        tracing::info!("node {successor} has taken the vote of node {voter}: {why}")
                    }
                    None => tracing::info!("node {voter} no longer votes: {why}"),
                }
            }
            Step::Transfer(to) => {
                if let Err(error) = self.transfer(Some(to)).await {
                    tracing::debug!(%error, "leadership was not transferred");
                }
                // The caller asks the next leader.
                return Err(MembershipError::NoLeader);
            }
            Step::Forget(members) => {
                self.list(&members, false).await?;
                self.commit(ChangeMembers::RemoveNodes(ids(&members)), false)
                    .await?;
                self.removals.fetch_add(members.len() as u64, Ordering::Relaxed);
                tracing::info!(members = ?ids(&members), "forgot absent members without a vote: they can join again");
            }
            Step::Remove { member, successor } => {
                let is_replica = self
                    .engine
                    .book
                    .get(member.get())
                    .as_ref()
                    .is_some_and(Peer::is_replica);
                match successor {
                    Some(successor) => self.replace(member, successor).await?,
                    None => self.remove(member).await?,
                }
                if !is_replica {
                    *self.removed_at.lock() = Some(Instant::now());
                }
                self.removals.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(%member, "removed a member that was silent for too long");
            }
        }
        Ok(())
    }

    /// Records that these members may return if they leave the membership.
    async fn list(&self, members: &[NodeId], had_vote: bool) -> MembershipAnswer {
        let membership = self.engine.membership();
        let peer = |id: u64| membership.membership().get_node(&id);
        let edit = |record: &mut Record| {
            for id in members.iter().map(|id| id.get()) {
                if let Some(&Peer { store_id, .. }) = peer(id) {
                    record.list(
                        Listed {
                            id,
                            store_id,
                            had_vote,
                        },
                        |id| peer(id).is_some(),
                    );
                }
            }
        };
        self.edit_record(edit).await
    }

    pub(super) async fn set_voters(&self, count: Option<u8>) -> MembershipAnswer {
        crate::config::check_voters(count).map_err(|rule| invalid(format!("the number of voters {rule}")))?;
        // A setting that is about to be adopted must not undo the command.
        let setting = self.own.lock().settings.voters;
        self.edit_record(|record| (record.wanted, record.adopted) = (count, record.adopted.or(setting)))
            .await
    }

    /// Changes the membership record, if the cluster keeps one. The caller must hold the lock for changes.
    pub(super) async fn edit_record(&self, edit: impl FnOnce(&mut Record) + Send) -> MembershipAnswer {
        let term = self.applied_term().await?;
        let Some(before) = self.engine.record() else {
            return Ok(());
        };
        let mut record = before.clone();
        edit(&mut record);
        // An earlier write whose caller has given up may still be applied. This one then follows it in the log.
        if record == before && !self.is_record_in_doubt.load(Ordering::Acquire) {
            return Ok(());
        }
        let request = M::set_membership_record(&record.encode());
        let request =
            request.ok_or_else(|| invalid("the state machine cannot change its membership record"))?;
        self.is_record_in_doubt.store(true, Ordering::Release);
        let appended = self
            .engine
            .request_in(term, SessionId::new(self.formation.draw()), request);
        if appended.boxed().await.is_err() || self.engine.record() != Some(record) {
            return Err(MembershipError::OutcomeUnknown { waited_ms: 0 });
        }
        self.is_record_in_doubt.store(false, Ordering::Release);
        Ok(())
    }

    /// Returns the term of this leader, once it has applied the entries of all earlier leaders.
    async fn applied_term(&self) -> Result<CommittedLeaderId, MembershipError> {
        let term = self.engine.leading_since().ok_or(MembershipError::NoLeader)?;
        let applied = timeout(
            self.timing.election_max,
            self.engine.inherited(Term::new(term.term)),
        );
        applied
            .await
            .map(|_| term)
            .map_err(|_| MembershipError::InProgress)
    }
}
