//! Timestamps of entries: the leader advances the replicated clock by its own uptime.
//!
//! ```text
//!   newest view: the replicated clock, and when it got there ── this node's uptime ──▶ timestamp
//!                                       this node's wall clock ── corrects it by 1 % ──────┘
//! ```
//!
//! Wall clocks can jump or be wrong, but uptime is monotonic. A change of leader or an adjusted clock therefore
//! ends no lease early. The replicated clock is set forward to a wall clock only after the
//! whole cluster was stopped, when no node has measured the time. That jump extends all leases, unless none of their
//! holders can be alive. ADR 24 gives the reasons. A clock that is ahead of the wall clock is set forward by the time
//! since the stop, if the node knows that (ADR 143).
//!
//! A new leader counts from the last entry of its predecessors, so it stamps nothing before it has applied that entry.

use std::time::Duration;

use crate::mutants::mutant;
use concord_core::batch::{Batch, Group};
use concord_core::ids::{Millis, Timestamp};
use concord_core::limits::sole_voter_rest_ms;

/// The largest difference between two clocks that count as equal.
const FAR: Millis = Millis::new(1_000);
/// The largest difference that is not logged. A new leader can be late by a rest or a slow sync, although all clocks are right.
const REPORTED: Millis = Millis::new(5_000);
/// The time in which the replicated clock is corrected by at most a millisecond. So it runs at most 1 % faster or slower
/// than real time.
const STEP: Duration = Duration::from_millis(100);
/// The longest delay of an entry that counts against leases. It covers an election. After a longer one, the cluster
/// had no majority or no working leader, so no holder could renew.
const OUTAGE: Millis = Millis::new(3_000);
/// The time between entries while a deadline is near.
const TICK: Millis = Millis::new(100);
/// The longest time between entries while something can expire.
const REST_MAX: Millis = Millis::new(300_000);
/// The clock rests at least for this part of the time until the first deadline. If a new leader is late by such a rest, its
/// correction of 1 % makes up for that before the deadline.
const REST_PART: u64 = 200;

/// A time, and this node's uptime at that time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Mark {
    pub(super) at: Timestamp,
    pub(super) uptime: Duration,
}

impl Mark {
    /// Returns the time at another uptime.
    fn carried(self, uptime: Duration) -> Timestamp {
        self.at.plus(self.until(uptime))
    }

    fn until(self, uptime: Duration) -> Millis {
        let passed = uptime.saturating_sub(self.uptime);
        Millis::new(u64::try_from(passed.as_millis()).unwrap_or(u64::MAX))
    }
}

/// The timestamp of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) at: Timestamp,
    /// Whether the cluster had stopped. Leases are then extended by the time that this entry adds.
    pub(super) resumes: bool,
}

impl Stamp {
    /// Returns an entry that only advances the clock.
    pub(super) fn batch(self) -> Batch {
        Batch {
            proposed_at: self.at,
            groups: self.resumes.then(Group::resumption).into_iter().collect(),
        }
    }
}

/// The clocks that a node can read at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    /// The uptime of the node.
    pub(super) uptime: Duration,
    /// The wall clock of the node.
    pub(super) wall: Timestamp,
    /// The replicated clock in the newest view, and when it reached that value.
    pub(super) shown: Mark,
    /// Whether the state machine extends leases when the clock is set forward.
    pub(super) keeps_leases: bool,
    /// The first deadline. While there is one, a working cluster has an entry after each rest.
    pub(super) deadline: Option<Timestamp>,
}

/// The replicated clock as this node advances it. Entries use it while the node leads.
#[derive(Debug, Default)]
pub(super) struct LeaderTime {
    /// When the clock was last seen to advance.
    seen: Mark,
    /// Whether a leader has advanced the clock since this node started. If not, uptime does not show how long it had
    /// stopped.
    is_live: bool,
    /// The point from which this leader advances the clock, with all corrections since.
    from: Mark,
    latest: Timestamp,
    /// The last timestamp whose entry may be in the log.
    written: Timestamp,
    /// The value of `written` when an entry was last applied.
    confirmed: Timestamp,
    /// The uptime at the last timestamp.
    stamped: Duration,
    /// The corrections so far have used up the time until this uptime.
    corrected: Duration,
    /// Whether the first entry of this leader must check if the clock had stopped.
    may_have_stood: bool,
    /// Whether entries report that the cluster had stopped. Each entry does so until one entry of this leader is
    /// applied.
    resumes: bool,
    /// Whether the time before the start of this node counts against leases.
    counts_downtime: bool,
    /// How far the replicated clock was ahead of the wall clock before that time.
    ahead: Millis,
    is_far: bool,
}

impl LeaderTime {
    /// Returns the clock of a node that has just started.
    pub(super) fn new(counts_downtime: bool, ahead: Millis) -> Self {
        Self {
            counts_downtime,
            ahead,
            ..Self::default()
        }
    }

    /// Records the replicated clock. `was_led` says that a leader has advanced it until now.
    pub(super) fn observe(&mut self, shown: Mark, was_led: bool) {
        if shown.at > self.seen.at {
            self.seen = shown;
            self.is_live |= was_led && !self.may_have_stood;
        }
    }

    /// Starts the leadership of this node, which has applied all entries of earlier leaders. `shown` is the clock after
    /// them, and `heard` the uptime at the last message of a leader.
    pub(super) fn begin(&mut self, shown: Mark, heard: Duration) {
        self.observe(shown, false);
        // I25: an inherited entry can be applied long after it was stamped, but not be stamped after it was received.
        // To count from an earlier entry instead would add the difference between the leaders' clocks in one step.
        let uptime = self.seen.uptime.min(heard.max(self.stamped));
        self.continue_at(self.seen.at);
        self.count_from(Mark { uptime, ..self.seen });
        (self.may_have_stood, self.resumes) = (!self.is_live, false);
    }

    /// Sets the timestamp from which the delay of the next entry counts.
    fn continue_at(&mut self, at: Timestamp) {
        (self.latest, self.written, self.confirmed) = (at, at, at);
    }

    fn count_from(&mut self, from: Mark) {
        self.from = from;
        (self.stamped, self.corrected) = (from.uptime, from.uptime);
    }

    /// Records that an entry of this leader was applied.
    pub(super) fn applied(&mut self) {
        self.resumes = false;
        self.confirmed = self.written;
    }

    /// Records that a timestamp has not reached the log. A leader without a majority refuses entries, and its attempts must
    /// not hide that outage (I25).
    pub(super) fn not_written(&mut self) {
        self.written = self.confirmed;
    }

    /// Ends the leadership of this node.
    pub(super) fn end(&mut self) {
        self.may_have_stood = false;
    }

    /// Returns the present value of the replicated clock if no entry advances it.
    pub(super) fn present(&self, uptime: Duration) -> Timestamp {
        self.from.carried(uptime)
    }

    /// Returns how long the log may go without an entry after one with this timestamp.
    fn rest(last: Timestamp, deadline: Timestamp) -> Millis {
        let left = deadline.since(last).get();
        // A new leader can be late by one rest, which prolongs leases and never shortens them (ADR 24).
        Millis::new(sole_voter_rest_ms(left).max(left / REST_PART)).clamp(TICK, REST_MAX)
    }

    /// Returns whether the first deadline is so distant that no entry is due yet.
    pub(super) fn may_rest(&self, uptime: Duration, deadline: Timestamp) -> bool {
        let rest = Self::rest(self.latest, deadline);
        rest > TICK && self.present(uptime).since(self.latest) < rest
    }

    /// Returns whether an entry must set the clock forward even without a request, because tokens expire by it.
    pub(super) fn has_stood(&self, uptime: Duration, wall: Timestamp) -> bool {
        let carried = self.from.carried(uptime);
        self.may_have_stood && self.from.at.get() > 0 && self.after_stop(carried, wall).since(carried) > FAR
    }

    /// Returns the time at which the clock continues after a stop.
    fn after_stop(&self, carried: Timestamp, wall: Timestamp) -> Timestamp {
        // I36: the wall clock still measures the stop. It may have been wrong before, so its distance limits the step.
        let stop = wall.plus(self.ahead).since(carried).min(carried.since(wall));
        wall.max(carried.plus(Millis::new(stop.get() - stop.get() / 100)))
    }

    /// Returns whether this node, if it began to lead now, would set the clock forward to its wall clock.
    pub(super) fn finds_a_stop(&self, uptime: Duration, wall: Timestamp) -> bool {
        !self.is_live && self.seen.at.get() > 0 && wall.since(self.seen.carried(uptime)) > FAR
    }

    /// Returns the timestamp for an entry proposed now. The timestamps of one leader never decrease.
    pub(super) fn stamp(&mut self, moment: Moment) -> Stamp {
        let Moment {
            uptime,
            wall,
            shown,
            keeps_leases,
            deadline,
        } = moment;
        if mutant!("leader-uses-its-wall-clock") {
            self.latest = self.latest.max(wall);
            let (at, resumes) = (self.latest, false);
            return Stamp { at, resumes };
        }
        // This leader did not create that timestamp: a restored backup set the clock, before machine version 3.
        if shown.at > self.latest.max(self.from.carried(shown.uptime)) {
            self.count_from(shown);
        }
        // I25: do not use the wall clock, which may differ from the clock by which a lease was granted.
        let carried = self.from.carried(uptime);
        // While nothing can expire, a clock that is ahead waits for the wall clock.
        let resumed = deadline.map_or(wall, |_| self.after_stop(carried, wall));
        if std::mem::take(&mut self.may_have_stood) && resumed.since(carried) > FAR {
            // The clock of a new cluster starts here.
            if self.from.at.get() > 0 {
                tracing::info!(
                    from = %carried, to = %resumed,
                    "no node was running for a while: the cluster's clock was set forward"
                );
            }
            self.count_from(Mark { at: resumed, uptime });
            self.resumes = keeps_leases && !self.counts_downtime;
            // The jump itself is no overdue entry.
            self.continue_at(resumed);
        }
        self.correct(uptime, wall);
        let at = self.latest.max(self.from.carried(uptime));
        let due = |deadline| self.written.plus(Self::rest(self.written, deadline));
        let is_overdue = |deadline| at.plus(TICK).since(due(deadline)) > OUTAGE;
        self.resumes |= keeps_leases && deadline.is_some_and(is_overdue);
        (self.latest, self.written) = (at, at);
        self.report(wall);
        Stamp {
            at: self.latest,
            resumes: self.resumes,
        }
    }

    /// Moves the clock towards the wall clock. Time in which the two agreed allows no larger correction later, which would
    /// end short leases early (I25).
    fn correct(&mut self, uptime: Duration, wall: Timestamp) {
        let unused = self
            .stamped
            .saturating_sub(STEP.saturating_sub(Duration::from_millis(1)));
        self.corrected = self.corrected.max(unused);
        self.stamped = uptime;
        let room = uptime.saturating_sub(self.corrected).as_millis() / STEP.as_millis();
        let room = Millis::new(u64::try_from(room).unwrap_or(u64::MAX));
        let carried = self.from.carried(uptime);
        let (ahead, behind) = (wall.since(carried).min(room), carried.since(wall).min(room));
        let at = self.from.at.plus(ahead).get().saturating_sub(behind.get());
        self.from.at = Timestamp::new(at);
        let steps = u32::try_from(ahead.max(behind).get()).unwrap_or(u32::MAX);
        self.corrected = self.corrected.saturating_add(STEP.saturating_mul(steps));
    }

    /// Logs when the clocks start to differ, and when they agree again.
    fn report(&mut self, wall: Timestamp) {
        let (ahead, behind) = (wall.since(self.latest), self.latest.since(wall));
        let is_far = ahead.max(behind) > REPORTED;
        if std::mem::replace(&mut self.is_far, is_far) == is_far {
            return;
        }
        if is_far {
            tracing::warn!(
                ahead_ms = ahead.get(),
                behind_ms = behind.get(),
                "this node's wall clock differs from the cluster's clock, which approaches it by 1 % of the \
                 elapsed time. Check the wall clocks of all nodes"
            );
        } else {
            tracing::info!("this node's wall clock and the cluster's clock agree again");
        }
    }
}

#[cfg(test)]
mod tests;
