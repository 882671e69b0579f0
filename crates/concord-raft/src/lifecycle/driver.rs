//! The one loop of the life cycle: it surveys the other nodes, lets [`decision`] decide, and acts.
//!
//! ```text
//!   a timer, or a request ──▶ scope ──▶ survey ──▶ decide ──▶ act: change the phase ──▶ follow up: ask other nodes
//! ```
//!
//! No other task changes the cluster of a node by a decision. The start of a node requests a round, and waits for it.

use std::sync::Arc;
use std::time::Duration;

use concord_core::machine::Machine;
use futures::FutureExt as _;
use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::config::{StartMode, Timing};
use crate::consensus::engine::Engine;
use crate::consensus::message::recovery::Notice;
use crate::consensus::message::{self, Empty, Kind};
use crate::error::{StartError, StopReason};
use crate::lifecycle::assertions;
use crate::lifecycle::bootstrap::{self, ANSWER_TIMEOUT, Formation, Scope, Setback, markers};
use crate::lifecycle::decision::epoch::{Awaited, EpochStep, Seen};
use crate::lifecycle::decision::{self, Cause, Decision, Founding, Hold, Inputs, Step};
use crate::lifecycle::membership::Members;
use crate::limits::READY_LAG_MAX;
use crate::mutants::mutant;
use crate::phase::Phase;

/// How long a node may have no leader before it searches for the members. Counted in longest election timeouts.
const LEADERLESS: u32 = 3;
/// The time between two lookups of the seed name by a voter, counted in the same way.
const LOOKUP: u32 = 2;
/// The members without a vote look the name up less often, so that all of them together do so this often in that time.
const LOOKUPS_OF_OTHERS: u32 = 8;
/// How often a node that listens for its cluster checks for calls.
const LISTEN_PAUSE: Duration = Duration::from_millis(20);
/// The pause before a node without a cluster tries again.
const RETRY: Duration = Duration::from_millis(200);

/// What the callers of the loop and the loop tell each other.
#[derive(Clone, Debug, Default)]
struct Rounds {
    /// The number of rounds that were requested.
    requested: u64,
    /// The number of these requests for which a later survey has been acted on.
    answered: u64,
    /// Whether the last decision was to listen.
    listens: bool,
    /// Why the last round has failed for good.
    refusal: Option<String>,
    /// The number of running calls of [`Driver::form`].
    formers: usize,
    /// Whether [`Driver::begin`] has returned.
    has_begun: bool,
}

/// Runs the life cycle of one node.
pub(crate) struct Driver<M: Machine> {
    engine: Arc<Engine<M>>,
    formation: Arc<Formation<M>>,
    members: Arc<Members<M>>,
    timing: Timing,
    rounds: watch::Sender<Rounds>,
}

/// Counts a call of [`Driver::form`] until it is dropped.
struct Former<'a>(&'a watch::Sender<Rounds>);

impl Drop for Former<'_> {
    fn drop(&mut self) {
        self.0.send_modify(|rounds| rounds.formers -= 1);
    }
}

/// The times that the loop keeps between two rounds.
struct Times {
    surveyed: Instant,
    /// When this node last had all that its cluster had committed.
    fresh: Instant,
}

impl<M: Machine> Driver<M> {
    pub(crate) fn new(
        engine: Arc<Engine<M>>,
        formation: Arc<Formation<M>>,
        members: Arc<Members<M>>,
        timing: Timing,
    ) -> Self {
        Self {
            engine,
            formation,
            members,
            timing,
            rounds: watch::Sender::default(),
        }
    }

    /// Makes the loop survey and decide as soon as it can. Returns the number of the request.
    pub(crate) fn request_round(&self) -> u64 {
        let mut number = 0;
        self.rounds.send_modify(|rounds| {
            rounds.requested += 1;
            number = rounds.requested;
        });
        number
    }

    /// Waits until all requested rounds have taken effect, or the node stops.
    pub(crate) async fn settled(&self) {
        drop(self.until(|rounds| rounds.answered == rounds.requested).await);
    }

    async fn until(&self, condition: impl FnMut(&Rounds) -> bool) -> Result<Rounds, StopReason> {
        let mut rounds = self.rounds.subscribe();
        let met = async { rounds.wait_for(condition).await.map(|rounds| rounds.clone()) };
        tokio::select! {
            biased; // a round that has stopped the node says nothing else
            reason = self.engine.stop.stopped() => Err(reason),
            rounds = met => rounds.map_err(|_| StopReason::Shutdown),
        }
    }

    /// See [`Node::begin`](crate::Node::begin).
    pub(crate) async fn begin(&self) -> Result<(), StartError> {
        self.decide_first().await?;
        self.rounds.send_modify(|rounds| rounds.has_begun = true);
        if self.formation.rules.from_archive {
            self.request_round();
        }
        Ok(())
    }

    async fn decide_first(&self) -> Result<(), StartError> {
        loop {
            let number = self.request_round();
            let decides_alone = match self.formation.identity().cluster_id {
                _ if self.formation.rules.from_archive => true,
                Some(_) => self.engine.is_sole_voter(),
                None => self.formation.starts_alone(),
            };
            if !decides_alone {
                return Ok(());
            }
            match self.until(|rounds| rounds.answered >= number).await {
                Err(stop @ (StopReason::Restart { .. } | StopReason::Unfenced { .. })) => {
                    return Err(stop.into());
                }
                Ok(Rounds {
                    refusal: Some(reason),
                    ..
                }) => return Err(StartError::Refused { reason }),
                Ok(Rounds { listens: true, .. }) => tokio::time::sleep(LISTEN_PAUSE).await,
                Ok(_) | Err(_) => return Ok(()),
            }
        }
    }

    /// See [`Node::form`](crate::Node::form).
    pub(crate) async fn form(&self, mode: StartMode) -> Result<(), StartError> {
        self.formation.set_mode(mode)?;
        self.rounds.send_modify(|rounds| rounds.formers += 1);
        let _former = Former(&self.rounds);
        if self.formation.identity().cluster_id.is_some() {
            return Ok(());
        }
        let number = self.request_round();
        let refused = self.until(|rounds| rounds.answered >= number && rounds.refusal.is_some());
        tokio::select! {
            biased; // another member may add this node while it still asks its peers
            () = self.formation.formed() => Ok(()),
            refused = refused => Err(StartError::Refused { reason: refused?.refusal.unwrap_or_default() }),
        }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(self: Arc<Self>) {
        tokio::select! {
            biased;
            _ = self.engine.stop.stopped() => {}
            () = self.run_rounds().boxed() => {}
        }
    }

    async fn run_rounds(&self) {
        let now = Instant::now();
        let mut times = Times {
            surveyed: now,
            fresh: now,
        };
        let mut learnt_at = None;
        loop {
            let is_forming =
                self.rounds.borrow().formers > 0 && self.formation.identity().cluster_id.is_none();
            let pause = if is_forming {
                RETRY
            } else {
                self.timing.election_max
            };
            drop(timeout(pause, self.until(|rounds| rounds.requested > rounds.answered)).await);
            self.formation.track_writes().await;
            self.formation.notice_operator().await;
            let rounds = self.rounds.borrow().clone();
            if self.engine.sole_voter.decides() || self.engine.contact.is_fresh(READY_LAG_MAX) {
                times.fresh = Instant::now();
                self.formation.note_quorum(None);
            }
            let trouble = match self.scope(&rounds, &times) {
                Some(scope) => {
                    let trouble = self.round(scope, rounds.requested).boxed().await;
                    times.surveyed = Instant::now();
                    trouble
                }
                None => {
                    self.answer(rounds.requested, false, None);
                    let is_outside = self.formation.identity().cluster_id.is_none();
                    self.formation.waits_for().filter(|_| is_outside)
                }
            };
            // Without a snapshot, a node has seen every removal or received the list when it joined.
            let snapshot = self.engine.metrics().snapshot;
            let is_idle = trouble.is_none() && rounds.requested == rounds.answered;
            self.formation.wait_for(trouble);
            if is_idle && snapshot != learnt_at && self.members.learn_removed().boxed().await {
                learnt_at = snapshot;
            }
        }
    }

    /// Returns which nodes the next round asks. `None`: this node has no reason to ask.
    fn scope(&self, rounds: &Rounds, times: &Times) -> Option<Scope> {
        let (engine, formation) = (&self.engine, &self.formation);
        let is_requested = rounds.requested > rounds.answered;
        if formation.identity().cluster_id.is_none() {
            let follows_callers = formation.waits_for_invitation() && formation.is_called();
            let decides_alone = formation.starts_alone() || formation.rules.from_archive;
            let is_due = rounds.formers > 0 || follows_callers || (is_requested && decides_alone);
            return is_due.then(|| Scope::All(Vec::new()));
        }
        let leaderless = if engine.lifecycle.may_rejoin() {
            1
        } else {
            LEADERLESS
        };
        let is_sole_voter = engine.is_sole_voter();
        // A node also hears a leader that has lost its quorum. Only the lack of commits shows that.
        let is_lost = engine.silence() >= self.timing.election_max * leaderless
            || times.fresh.elapsed() >= self.timing.election_max * 10;
        if is_lost || formation.old_address().is_some() || engine.lifecycle.held().is_some() {
            return Some(Scope::All(self.members.addresses()));
        }
        // The rank of two clusters, and the end of an epoch, depend on all members.
        let is_contested = !formation.other_clusters().is_empty()
            || formation.epochs.record().is_some_and(|record| !record.is_open());
        if (is_requested || is_contested) && !is_sole_voter {
            return Some(Scope::All(self.members.addresses()));
        }
        if (is_sole_voter && (is_requested || formation.address().is_some()))
            || engine.is_removed(&engine.server_metrics())
        {
            return Some(Scope::All(Vec::new()));
        }
        let membership = engine.membership();
        let others = match membership.voter_ids().any(|id| id == engine.node_id.get()) {
            true => 0,
            false => u32::try_from(membership.nodes().count()).unwrap_or(u32::MAX),
        };
        let interval = self.timing.election_max * LOOKUP * (others / LOOKUPS_OF_OTHERS).max(1);
        let looks_up = formation.resolves_seeds() && times.surveyed.elapsed() >= interval;
        (looks_up || formation.is_called()).then(|| Scope::Strangers(self.members.addresses()))
    }

    fn answer(&self, requested: u64, listens: bool, refusal: Option<String>) {
        self.rounds.send_modify(|rounds| {
            (rounds.answered, rounds.listens, rounds.refusal) = (requested, listens, refusal);
        });
    }

    /// Surveys, decides and acts once. Returns what the node waits for.
    async fn round(&self, scope: Scope, requested: u64) -> Option<String> {
        let asks_members = matches!(&scope, Scope::All(members) if !members.is_empty());
        let mut inputs = self.formation.survey(scope).await;
        self.formation.note_findings(&inputs, asks_members);
        self.formation.learn_beginning(&inputs).await;
        let mut decision = decision::decide(&inputs);
        if let Decision::Start(Step::RecordCluster(address)) = &decision {
            // The same answers suffice for the next step.
            inputs.seen_cluster = Some(address.clone());
            drop(self.act(decision, &inputs).await);
            decision = decision::decide(&inputs);
        }
        let is_unread = inputs
            .epoch
            .as_ref()
            .is_some_and(|epoch| matches!(epoch.seen, Seen::Unread));
        let listens = decision == Decision::Listen || is_unread;
        let (met, trouble) = match asks_members {
            true => self.members.meet(&inputs),
            false => (Vec::new(), None),
        };
        let (trouble, refusal) = match self.act(decision.clone(), &inputs).await {
            Ok(()) if is_unread || matches!(decision, Decision::Epoch(_)) => (None, None),
            Ok(()) => (self.engine.lifecycle.held().or(trouble), None),
            Err(Setback::Refused(refusal)) if is_final(&inputs, &self.formation) => {
                (Some(refusal.reason.clone()), Some(refusal.reason))
            }
            Err(setback) => (Some(setback.into_reason()), None),
        };
        self.answer(requested, listens, refusal);
        let obstacle = self.follow_up(decision, &inputs, &met).await;
        // The reason why there is no leader is more useful to an operator than what follows from it.
        let no_quorum = || {
            let is_alone = asks_members
                && inputs
                    .own
                    .description
                    .cluster_id
                    .is_some_and(|id| !inputs.has_quorum(id));
            (self.formation.has_lost_quorum() || (is_alone && !inputs.other_clusters().is_empty()))
                .then(|| "there is no leader".to_owned())
        };
        let trouble = trouble.or(obstacle).or_else(no_quorum);
        trouble.map(|trouble| self.formation.with_way_out(trouble))
    }

    /// Gives a decision its effect on this node.
    async fn act(&self, decision: Decision, inputs: &Inputs) -> Result<(), Setback> {
        let (lifecycle, formation) = (&self.engine.lifecycle, &self.formation);
        if let Err(broken) = assertions::check_decision(inputs, &decision) {
            let reason = broken.to_string();
            self.engine.stop.set(StopReason::Defect {
                reason: reason.clone(),
            });
            return Err(Setback::Wait(reason));
        }
        match decision {
            // A request to another cluster can take long. The node first starts its interfaces, which say what it waits for.
            Decision::Start(Step::Join(_) | Step::Return { .. })
                if self.rounds.borrow().formers == 0 && !formation.waits_for_invitation() => {}
            Decision::Start(step) => {
                if matches!(step, Step::Form(_) | Step::Propose(_)) {
                    self.check_no_backups().await?;
                }
                // An invitation may have come since the survey.
                if let Some(_entering) = lifecycle.enter_briefly(Phase::Outside, Phase::Entering) {
                    formation.take(step, inputs).await?;
                }
            }
            // A load can take long, and a node that stops would leave its claim behind.
            Decision::Epoch(EpochStep::Claim(_) | EpochStep::Load(_))
                if !self.rounds.borrow().has_begun || self.members.own.lock().stops > 0 => {}
            Decision::Epoch(_) if self.engine.stop.reason().is_some() => {}
            Decision::Epoch(step) => {
                if matches!(step, EpochStep::Claim(None)) {
                    formation.check_no_backups().await.map_err(Setback::Wait)?;
                }
                formation.take_epoch_step(step).await?;
            }
            Decision::AwaitRecord { reason, is_fenced } => {
                formation.hold_for_record(reason);
                if is_fenced && formation.awaited_record().is_none() {
                    formation
                        .await_record(Awaited::Fenced)
                        .await
                        .map_err(Setback::Wait)?;
                }
            }
            Decision::Wait(reason) => return Err(Setback::Wait(reason)),
            Decision::Refuse(reason) => return Err(Setback::refused(reason)),
            Decision::Serve => {
                if inputs
                    .epoch
                    .as_ref()
                    .is_some_and(|epoch| epoch.awaits == Some(Awaited::Fenced))
                {
                    formation.unmark(markers::AWAITS_RECORD).await;
                }
                formation.serve(inputs);
            }
            Decision::Hold(hold) => self.hold(hold, inputs).await,
            Decision::Restart(restart) => formation.restart(restart),
            Decision::Stop(cause) => self.stop_for(cause).await,
            Decision::Listen | Decision::AwaitRecovery | Decision::Rejoin { .. } => {}
        }
        Ok(())
    }

    /// Lets a node wait while its backups forbid a new cluster.
    async fn check_no_backups(&self) -> Result<(), Setback> {
        let Err(reason) = self.formation.check_no_backups().await else {
            return Ok(());
        };
        // Without an address, no cluster can call this node.
        Err(match self.formation.address() {
            Some(_) => Setback::Wait(reason),
            None => Setback::refused(reason),
        })
    }

    /// Tells other nodes what a decision needs from them. Returns why that has failed.
    async fn follow_up(&self, decision: Decision, inputs: &Inputs, met: &[String]) -> Option<String> {
        match decision {
            Decision::Rejoin { through, was_removed } => {
                let what = if was_removed { "removed" } else { "forgotten" };
                Some(match self.formation.rejoin(&through, was_removed).await {
                    Ok(()) => format!("this node was {what}, and has joined again. It catches up"),
                    Err(reason) => format!("this node was {what}, and cannot join again yet: {reason}"),
                })
            }
            Decision::Serve if inputs.has_moved => match self.members.announce(met).await {
                Ok(obstacle) => obstacle,
                Err(refusal) if self.has_changed_cluster(met).await => Some(refusal.reason),
                Err(refusal) => {
                    self.stop_for(decision::after_refusal(refusal)).await;
                    None
                }
            },
            Decision::Hold(hold) if !hold.addresses.is_empty() || hold.recorded.is_some() => {
                self.tell_members(hold.addresses, inputs).await;
                if !inputs.is_held {
                    // Only a survey after the stop can record the hold.
                    self.request_round();
                }
                None
            }
            Decision::Serve
            | Decision::Hold(_)
            | Decision::Start(_)
            | Decision::Listen
            | Decision::Wait(_)
            | Decision::Refuse(_)
            | Decision::AwaitRecovery
            | Decision::AwaitRecord { .. }
            | Decision::Epoch(_)
            | Decision::Restart(_)
            | Decision::Stop(_) => None,
        }
    }

    /// Returns whether a recovery has begun since these members have answered. Their refusal then says nothing about this
    /// directory.
    async fn has_changed_cluster(&self, met: &[String]) -> bool {
        let now = self.formation.survey(Scope::All(met.to_vec())).await;
        let own = now.own.description.cluster_id;
        let mut asked = now.found().filter(|(answer, _)| met.contains(&answer.address));
        now.frozen_for.is_some() || asked.any(|(_, node)| node.description.cluster_id != own)
    }

    async fn hold(&self, hold: Hold, inputs: &Inputs) {
        let Hold {
            reason,
            other,
            addresses,
            replaced_by,
            recorded,
        } = hold;
        self.formation.hold(inputs, reason, other);
        if let Some(recorded) = recorded.filter(|_| inputs.own_hold().is_none()) {
            self.formation
                .mark(markers::HELD, &markers::hold_text(recorded))
                .await;
        }
        if !inputs.is_held {
            let addresses = addresses.join("\n");
            self.formation.mark(markers::OTHER_CLUSTER, &addresses).await;
        }
        let Some(successor) = replaced_by.filter(|_| inputs.replaced_by.is_none() || inputs.awaits_choice)
        else {
            return;
        };
        let successor = format!("{successor:032x}");
        match self.formation.try_mark(markers::REPLACED, &successor).await {
            // I28: one of the two records must keep the next start from serving.
            Ok(()) => self.formation.forget_ended_choice().await,
            Err(error) => {
                tracing::error!(%error, "cannot record that cluster {successor} has replaced this one");
            }
        }
    }

    /// Tells the members that still serve where the other cluster is. DNS may show it to only a few of them.
    async fn tell_members(&self, addresses: Vec<String>, inputs: &Inputs) {
        let is_held = |address: &String| {
            let mut found = inputs.found();
            found.any(|(answer, node)| answer.address == *address && node.is_held)
        };
        let mut members = self.members.addresses();
        members.retain(|address| Some(address.as_str()) != self.formation.address() && !is_held(address));
        let notice = message::encode(Kind::Notice, &Notice { addresses });
        let transport = &**self.members.transport();
        let told = members
            .iter()
            .map(|address| bootstrap::ask::<Empty>(transport, address, None, notice.clone()));
        // The next round tells those again that have not stopped.
        drop(timeout(ANSWER_TIMEOUT, join_all(told.collect::<Vec<_>>())).await);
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
            Cause::Refused(reason) => StopReason::Copied { reason },
            Cause::Unfenced(reason) => StopReason::Unfenced { reason },
            Cause::OldPeer(reason) => StopReason::TooOld { reason },
        };
        self.engine.stop.set(reason);
    }
}

/// Returns whether a refusal would be the same at the next attempt. Founders from DNS or multicast may be others by then.
fn is_final<M: Machine>(inputs: &Inputs, formation: &Formation<M>) -> bool {
    let may_change = matches!(inputs.founding, Founding::Counted(_)) || formation.discovers();
    !may_change
        || inputs
            .found()
            .any(|(_, node)| node.description.cluster_id.is_some())
}
