//! The phase of a node's life cycle, as one value that all parts of the node read and wait for.
//!
//! ```text
//!   Outside ◀──▶ Entering ◀──▶ Joining
//!                   │
//!                   ▼
//!    Closing ◀── Member ◀──▶ Held, AwaitsRecord, Frozen ──▶ Restarting
//! ```
//!
//! Of the members, only one in the phase `Member` answers clients, and only while it has its lease, if it needs one. Nor do
//! clients get a read from a directory that has never caught up: it is empty, replays the past, or has entries of another program that were never committed.

pub(crate) mod lease;
pub(crate) mod next_start;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::watch;
use tokio::time::Instant;

use self::lease::Lease;
use self::next_start::Restart;
use crate::mutants::mutant;

const CLOSING: &str = "the last voter of this cluster stops. The next instance continues from the archive";
const FROZEN: &str = "a recovery of the cluster is in progress";
const AWAITS_CHOICE: &str = "a choice between clusters has not finished. If its command has ended, run `concord cluster choose` again";

/// What a node is to its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It belongs to no cluster.
    Outside,
    /// It takes a step towards a cluster, or accepts an invitation. I14: it does nothing else of that kind meanwhile.
    Entering,
    /// A member adds it, and has not answered yet. The leader may connect before that answer.
    Joining,
    Member,
    /// It is a member, but serves no client because of another cluster.
    Held {
        reason: String,
        /// That cluster, while the rank of the two may still change. `None`: only an operator ends the hold (I28).
        other: Option<u128>,
    },
    /// It is a member, but serves no client until the cluster record names its log.
    AwaitsRecord {
        reason: String,
    },
    /// It is the last voter, and closes the cluster record.
    Closing,
    /// It is a member, but appends no entry and gives no vote, so that a recovery can compare its log with others.
    Frozen(Freeze),
    /// It has stopped. Its shutdown prepares the directory for the next start.
    Restarting(Restart),
}

/// The part of a member in a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Freeze {
    pub(crate) attempt: u128,
    pub(crate) since: Instant,
    /// Whether the recovery carries out the choice between two clusters. Such a freeze is recorded, and no timer ends it.
    pub(crate) is_for_choice: bool,
    /// Whether it was frozen for an earlier attempt too, or before its start. That may still take effect, so this attempt cannot
    /// cancel the freeze.
    pub(crate) was_frozen: bool,
    /// The phase before the first freeze.
    pub(crate) before: Box<Phase>,
}

impl Phase {
    /// Returns whether the node has no cluster yet.
    pub(crate) const fn is_outside(&self) -> bool {
        matches!(self, Self::Outside | Self::Entering | Self::Joining)
    }

    /// Returns the phase that a freeze has interrupted, or else this one.
    pub(crate) fn unfrozen(&self) -> &Self {
        let Self::Frozen(freeze) = self else { return self };
        &freeze.before
    }
}

/// How far the data of a node has come. It never goes back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Progress {
    /// The directory has never caught up.
    New,
    /// The directory had caught up before this start.
    Reopened,
    /// A leader has confirmed the state since this start.
    CaughtUp,
    /// The node has been ready since this start.
    Ready,
}

/// The state of the life cycle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) phase: Phase,
    pub(crate) progress: Progress,
    /// Whether the directory was new at this start.
    pub(crate) was_new: bool,
    /// Whether the node has accepted clients since its start.
    pub(crate) has_served: bool,
    /// When the node last asked to join again after its removal.
    pub(crate) rejoined_at: Option<Instant>,
    /// What the node waits for in order to get a cluster, or to find its members again.
    pub(crate) waits_for: Option<String>,
    /// Since when no survey has found a quorum of its cluster.
    pub(crate) without_quorum_since: Option<Instant>,
}

impl State {
    /// Returns why the phase keeps clients away, if it does.
    fn held(&self) -> Option<&str> {
        match &self.phase {
            Phase::Outside | Phase::Entering | Phase::Joining | Phase::Member => None,
            Phase::Held { reason, .. }
            | Phase::AwaitsRecord { reason }
            | Phase::Restarting(Restart { reason, .. }) => Some(reason),
            Phase::Closing => Some(CLOSING),
            Phase::Frozen(freeze) if freeze.is_for_choice => Some(AWAITS_CHOICE),
            Phase::Frozen(_) => Some(FROZEN),
        }
    }

    pub(crate) const fn is_frozen(&self) -> bool {
        matches!(self.phase, Phase::Frozen(_))
    }

    pub(crate) const fn awaits_choice(&self) -> bool {
        matches!(&self.phase, Phase::Frozen(freeze) if freeze.is_for_choice)
    }
}

/// The owner of the state.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    state: watch::Sender<State>,
    /// Whether the state lets clients in. Every read loads it.
    is_open: AtomicBool,
    /// Whether the settings let a removed node join again.
    rejoins: bool,
    /// Only a node whose cluster may be taken over has one.
    lease: OnceLock<Lease>,
}

impl Lifecycle {
    pub(crate) fn new(is_member: bool, rejoins: bool) -> Self {
        let is_open = mutant!("new-directory-answers-reads");
        let state = State {
            phase: if is_member { Phase::Member } else { Phase::Outside },
            progress: if is_open {
                Progress::Reopened
            } else {
                Progress::New
            },
            was_new: true,
            has_served: false,
            rejoined_at: None,
            waits_for: None,
            without_quorum_since: None,
        };
        Self {
            state: watch::Sender::new(state),
            is_open: AtomicBool::new(is_open),
            rejoins,
            lease: OnceLock::new(),
        }
    }

    /// Lets the node serve only while it has this lease.
    pub(crate) fn require_lease(&self, lease: Lease) {
        self.lease.get_or_init(|| lease);
    }

    pub(crate) fn lease(&self) -> Option<&Lease> {
        self.lease.get()
    }

    /// I27: returns whether another instance may have taken the cluster over.
    #[inline]
    pub(crate) fn has_lease_ended(&self) -> bool {
        self.lease().is_some_and(|lease| lease.left().is_zero()) && !mutant!("cluster-serves-without-a-lease")
    }

    /// Reads the state. `read` must be short.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.state.borrow())
    }

    /// Changes the state in one step.
    pub(crate) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut outcome = None;
        self.state.send_if_modified(|state| {
            let before = state.clone();
            outcome = Some(change(state));
            let is_open = state.progress > Progress::New && state.held().is_none();
            self.is_open.store(is_open, Ordering::Release);
            *state != before
        });
        outcome.expect("the channel always calls the function")
    }

    /// Enters a phase if `is_from` accepts the present one. Returns whether it has.
    pub(crate) fn enter(&self, is_from: impl FnOnce(&Phase) -> bool, next: Phase) -> bool {
        self.change(|state| is_from(&state.phase).then(|| state.phase = next).is_some())
    }

    /// Does the same until the result is dropped. The earlier phase then returns, unless a later one has begun.
    pub(crate) fn enter_briefly(&self, from: Phase, next: Phase) -> Option<Visit<'_>> {
        self.enter(|now| *now == from, next.clone()).then(|| Visit {
            lifecycle: self,
            from,
            visited: next,
        })
    }

    /// Waits until the state meets a condition.
    pub(crate) async fn until(&self, condition: impl FnMut(&State) -> bool) {
        // This value owns the sender, so the wait cannot fail.
        drop(self.state.subscribe().wait_for(condition).await);
    }

    /// Records that the data has come at least this far.
    pub(crate) fn reach(&self, progress: Progress) {
        if self.progress() < progress {
            self.change(|state| state.progress = state.progress.max(progress));
        }
    }

    pub(crate) fn progress(&self) -> Progress {
        self.read(|state| state.progress)
    }

    #[inline]
    pub(crate) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Acquire) && !self.has_lease_ended()
    }

    /// Returns whether the node joins again if it learns of its removal. A node that has worked since its start does not:
    /// the removal is meant to stop it.
    pub(crate) fn may_rejoin(&self) -> bool {
        self.rejoins && self.progress() < Progress::CaughtUp
    }

    /// Returns why the life cycle keeps clients away, if it does.
    #[inline]
    pub(crate) fn held(&self) -> Option<String> {
        if self.is_open() {
            return None;
        }
        self.read(|state| {
            let why = match state.progress < Progress::CaughtUp {
                true => lease::AWAITED,
                false => lease::ENDED,
            };
            let has_ended = || (state.phase == Phase::Member && self.has_lease_ended()).then_some(why);
            state.held().or_else(has_ended).map(str::to_owned)
        })
    }

    /// Returns whether only an operator can end the hold of this node.
    #[inline]
    pub(crate) fn is_held_for_good(&self) -> bool {
        let is_lasting = |state: &State| matches!(state.phase.unfrozen(), Phase::Held { other: None, .. });
        !self.is_open.load(Ordering::Acquire) && self.read(is_lasting)
    }

    /// Waits until the life cycle keeps clients away.
    pub(crate) async fn until_held(&self) {
        self.until(|state| state.held().is_some()).await;
    }
}

/// A phase that ends with this value, also if its work is cancelled.
pub(crate) struct Visit<'a> {
    lifecycle: &'a Lifecycle,
    from: Phase,
    visited: Phase,
}

impl Drop for Visit<'_> {
    fn drop(&mut self) {
        self.lifecycle
            .enter(|now| *now == self.visited, self.from.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// I14.
    #[test]
    fn one_step_at_a_time_leads_into_a_cluster() {
        let lifecycle = Lifecycle::new(false, false);
        let enter = || lifecycle.enter_briefly(Phase::Outside, Phase::Entering);
        let first = enter();
        assert!(first.is_some() && enter().is_none());
        drop(first);
        let second = enter();
        assert!(lifecycle.enter(|now| *now == Phase::Entering, Phase::Member));
        drop(second);
        assert_eq!(lifecycle.read(|state| state.phase.clone()), Phase::Member);
    }

    #[test]
    fn clients_need_data_that_has_caught_up_and_a_phase_that_serves() {
        let lifecycle = Lifecycle::new(true, true);
        assert!(!lifecycle.is_open());
        lifecycle.reach(Progress::Reopened);
        assert!(lifecycle.is_open() && lifecycle.may_rejoin());
        let reason = "another cluster".to_owned();
        lifecycle.enter(|_| true, Phase::Held { reason, other: None });
        lifecycle.reach(Progress::CaughtUp);
        assert_eq!(lifecycle.held().as_deref(), Some("another cluster"));
        assert!(!lifecycle.may_rejoin());
    }
}
