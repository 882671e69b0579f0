//! Decides when the waiting requests become an entry, or a group for the leader.

use concord_core::machine::Machine;
use tokio::time::Instant;

use super::{Route, Task};
use crate::consensus::interface::Consensus;
use crate::consensus::proposer::pace::{Load, Pace, SLOW, WELL_FILLED_REQUESTS, YIELDS_MAX};
use crate::consensus::proposer::session::Budget;
use crate::limits;

impl<M: Machine, C: Consensus<M>> Task<M, C> {
    /// Returns the number of requests that the task has taken and not sent.
    pub(super) fn waiting(&self) -> usize {
        self.entries.waiting(self.session.unsent())
    }

    fn pace(&self) -> Pace {
        self.entries.load().pace(self.decided_at)
    }

    /// Returns how many requests must wait before they alone wake the task. This is the number at which the task
    /// would send something. Any other event, including a deadline, also makes the task take waiting requests.
    pub(super) fn enough_requests(&self) -> usize {
        let waiting = self.waiting();
        // The first request starts the timer for its deadline, or for the end of its wait.
        let has_timed_wait = self.linger.until().is_some() || self.pace().overlap_at.is_some();
        if !self.session.has_callers() || (waiting == 0 && has_timed_wait) {
            return 1;
        }
        let wanted = match &self.route {
            // The requests wait for an event of another kind.
            Route::Nowhere { .. } | Route::Inheriting(_) | Route::Connecting(_) => return usize::MAX,
            Route::Local => self.entry_requests_wanted(),
            Route::Connected(_) => self.group_requests_wanted(),
        };
        wanted.saturating_sub(waiting).max(1)
    }

    /// Returns how many requests must wait before this leader proposes another entry.
    pub(super) fn entry_requests_wanted(&self) -> usize {
        self.pace().requests.max(self.requests_expected())
    }

    /// Returns how many requests must wait before another group goes to the leader.
    fn group_requests_wanted(&self) -> usize {
        match self.session.groups_in_flight() {
            0 | 1 => self.requests_expected(),
            limits::ENTRIES_IN_FLIGHT_MAX.. => usize::MAX,
            _ => WELL_FILLED_REQUESTS,
        }
    }

    fn requests_expected(&self) -> usize {
        self.linger.requests_wanted().min(WELL_FILLED_REQUESTS)
    }

    /// Returns the room of the next group to the leader, if one is due.
    pub(super) fn next_group_budget(&self, now: Instant) -> Option<Budget> {
        let unsent = self.session.unsent();
        if unsent >= self.group_requests_wanted() {
            return Some(Budget::FULL);
        }
        if self.linger.until().is_some() {
            return None;
        }
        // The leader is slow. Requests that waited here for its answer would miss its next entry, and with it a whole sync.
        let is_late = unsent > 0 && now.duration_since(self.last_group_at) >= SLOW;
        let has_room = self.session.groups_in_flight() < limits::FORWARDED_GROUPS_PER_PEER_MAX;
        (is_late && has_room).then_some(Budget::SMALL)
    }

    /// Lets requests linger for the callers that are about to get their answers.
    pub(super) fn expect_callers(&mut self, answered: usize, load: &Load, now: Instant) {
        if let Some(length) = load.pace(now).linger {
            // After the answers, the queue may already have the next requests of these callers.
            self.take_requests();
            self.linger.answered(answered, self.waiting(), length, now);
        }
    }

    /// Returns until when requests linger, if any do.
    pub(super) fn lingers_until(&self) -> Option<Instant> {
        let until = self.linger.until()?;
        (self.waiting() > 0).then_some(until)
    }

    /// Returns when waiting requests become a second entry in flight, if that time is still to come.
    pub(super) fn second_entry_at(&self) -> Option<Instant> {
        let at = self.pace().overlap_at?;
        (at > self.decided_at && self.waiting() > 0).then_some(at)
    }

    /// Takes the waiting requests from the queue.
    ///
    /// Under load the task first yields to callers that are about to send. An answered entry wakes many callers, and
    /// their next requests then share one entry. If no entry is in flight, the task yields again as long as that brings
    /// more requests. It never waits for a timer.
    pub(super) async fn gather(&mut self) {
        let is_loaded = self.session.has_callers() || self.entries.has_many_callers();
        let may_repeat = is_loaded && matches!(self.route, Route::Local) && !self.entries.has_in_flight();
        for _ in 0..YIELDS_MAX {
            if is_loaded {
                tokio::task::yield_now().await;
            }
            let has_more = self.take_requests();
            if !may_repeat || !has_more || self.session.unsent() >= WELL_FILLED_REQUESTS {
                return;
            }
        }
    }

    /// Moves the requests of the queue into the session. Returns whether there were any.
    pub(super) fn take_requests(&mut self) -> bool {
        self.requests.take(&mut self.request_buffer);
        let has_any = !self.request_buffer.is_empty();
        for pending in self.request_buffer.drain(..) {
            self.session.enqueue(pending);
        }
        has_any
    }
}
