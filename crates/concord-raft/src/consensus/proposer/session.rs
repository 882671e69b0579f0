//! The proposer's side of a session. It tracks the number of each request, the requests in flight, and the callers
//! that still wait for an answer.
//!
//! This is pure bookkeeping without I/O. The proposer task transmits the groups and replies.
//!
//! ```text
//!   enqueue ─> waiting ── next_group ─> slots (numbered) ── answer ─> caller
//!                              ▲            │
//!                              └── reset ───┘   the stream broke: send all of them again, in order
//! ```
//!
//! This module upholds the proposer's half of I7. A request keeps its number while its outcome is unknown. It gets a
//! new number only if the state machine has reported that the session is gone *and* the request was sent only once,
//! so that no other copy of it can be applied.

use std::collections::VecDeque;
use std::mem;

use bytes::Bytes;
use concord_core::batch::Group;
use concord_core::ids::SessionId;
use concord_core::machine::Machine;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::consensus::proposer::{Permit, ProposeError};
use crate::limits;
use crate::mutants::mutant;

/// An unanswered request from a caller.
#[derive(Debug)]
pub(super) struct Pending<R> {
    pub(super) request: Bytes,
    pub(super) accepted_at: Instant,
    pub(super) deadline: Instant,
    pub(super) reply: oneshot::Sender<Result<R, ProposeError>>,
    /// The request's share of the node's limits.
    pub(super) permit: Permit,
}

impl<R> Pending<R> {
    fn answer(self, answer: Result<R, ProposeError>) {
        // Release the permit first: a caller may send its next request as soon as it has the answer.
        drop(self.permit);
        // The send fails if the caller has stopped waiting.
        let _ = self.reply.send(answer);
    }

    fn fail(self, now: Instant, error: impl FnOnce(u64) -> ProposeError) {
        let waited = now.saturating_duration_since(self.accepted_at);
        let waited_ms = u64::try_from(waited.as_millis()).unwrap_or(u64::MAX);
        self.answer(Err(error(waited_ms)));
    }

    fn is_unwanted(&self) -> bool {
        self.reply.is_closed()
    }
}

/// A numbered request, which was sent at least once. `None` once it was answered or abandoned.
#[derive(Debug)]
struct Slot<R> {
    pending: Option<Pending<R>>,
    /// How often the request was sent. An attempt that was provably not delivered is subtracted again.
    attempts: u32,
}

/// A group that was sent on the current stream.
#[derive(Clone, Copy, Debug)]
struct Sent {
    first: u64,
    requests: usize,
    answered: usize,
}

/// The remaining capacity of a group.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) bytes: usize,
    pub(super) requests: usize,
    /// Whether a single request may exceed `bytes`.
    pub(super) oversize: bool,
}

impl Budget {
    /// The capacity of a whole entry or forwarded group.
    pub(super) const FULL: Self = Self {
        bytes: limits::ENTRY_BYTES_MAX,
        requests: limits::ENTRY_REQUESTS_MAX,
        oversize: true,
    };

    /// The room of a further group, which must add little to the memory of the leader.
    pub(super) const SMALL: Self = Self {
        bytes: 128 << 10,
        oversize: false,
        ..Self::FULL
    };

    /// Reserves space for a request of this size. Returns `false` if it does not fit.
    fn take(&mut self, request_bytes: usize) -> bool {
        if self.requests == 0 || (request_bytes > self.bytes && !self.oversize) {
            return false;
        }
        self.bytes = self.bytes.saturating_sub(request_bytes);
        self.requests -= 1;
        self.oversize = false;
        true
    }

    /// Reserves space for a whole group. Returns `false` if it does not fit.
    pub(super) fn take_group(&mut self, requests: usize, bytes: usize) -> bool {
        let fits = requests <= self.requests && bytes <= self.bytes;
        if !fits && !self.oversize {
            return false;
        }
        self.bytes = self.bytes.saturating_sub(bytes);
        self.requests = self.requests.saturating_sub(requests);
        self.oversize = false;
        true
    }
}

/// The other side violated the protocol, so its answer cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Unexpected;

/// The session of one proposer.
pub(super) struct Session<M: Machine> {
    id: SessionId,
    /// The state machine has confirmed the session.
    opened: bool,
    /// The state machine has dropped the session. Nothing more is sent under it.
    expired: bool,
    waiting: VecDeque<Pending<M::Reply>>,
    /// The number of the first slot. All lower numbers have been answered.
    base: u64,
    slots: VecDeque<Slot<M::Reply>>,
    /// The position of the first slot that was not sent on the current stream.
    cursor: usize,
    sent: VecDeque<Sent>,
}

impl<M: Machine> std::fmt::Debug for Session<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session")
            .field("opened", &self.opened)
            .field("waiting", &self.waiting.len())
            .field("slots", &self.slots.len())
            .field("groups_sent", &self.sent.len())
            .finish_non_exhaustive()
    }
}

impl<M: Machine> Session<M> {
    /// Creates a session with a new random id.
    pub(super) fn new(id: SessionId) -> Self {
        Self {
            id,
            opened: false,
            expired: false,
            waiting: VecDeque::new(),
            base: 1,
            slots: VecDeque::new(),
            cursor: 0,
            sent: VecDeque::new(),
        }
    }

    /// Adds a request from a caller.
    pub(super) fn enqueue(&mut self, pending: Pending<M::Reply>) {
        self.waiting.push_back(pending);
    }

    /// Returns whether any caller waits, so that deadlines must be checked.
    pub(super) fn has_callers(&self) -> bool {
        !self.waiting.is_empty() || !self.slots.is_empty()
    }

    /// Returns the number of groups that were sent on the current stream and are not fully answered.
    pub(super) fn groups_in_flight(&self) -> usize {
        self.sent.len()
    }

    /// Returns the approximate number of requests that could be sent. It includes answered and abandoned requests,
    /// and the opening of the session, which happens before the first request.
    pub(super) fn unsent(&self) -> usize {
        let opening = usize::from(!self.opened && self.sent.is_empty());
        self.slots.len() - self.cursor + self.waiting.len() + opening
    }

    /// Returns the next group to send, if there is one, and counts it as sent.
    ///
    /// `fresh_id` is called if the session must be replaced.
    pub(super) fn next_group(
        &mut self,
        budget: &mut Budget,
        now: Instant,
        fresh_id: impl FnOnce() -> SessionId,
    ) -> Option<Group> {
        if self.expired {
            if !self.sent.is_empty() {
                return None;
            }
            self.renew(fresh_id(), now);
        }
        if !self.opened {
            return self.opening_group(budget);
        }
        self.skip_finished();
        let (first, requests) = if self.cursor < self.slots.len() {
            self.take_unsent(budget)
        } else {
            self.take_waiting(budget)
        };
        if requests.is_empty() {
            return None;
        }
        self.sent.push_back(Sent {
            first,
            requests: requests.len(),
            answered: 0,
        });
        Some(self.group(false, first, requests))
    }

    /// Returns the group that opens the session. It is sent first and alone: see [`Group::opens`].
    fn opening_group(&mut self, budget: &mut Budget) -> Option<Group> {
        if !self.sent.is_empty() || budget.requests == 0 {
            return None;
        }
        self.sent.push_back(Sent {
            first: self.base,
            requests: 0,
            answered: 0,
        });
        Some(self.group(true, self.base, Vec::new()))
    }

    fn group(&self, opens: bool, first_sequence: u64, requests: Vec<Bytes>) -> Group {
        Group {
            session: self.id,
            opens,
            acked_below: self.base,
            first_sequence,
            requests,
        }
    }

    fn skip_finished(&mut self) {
        while self
            .slots
            .get(self.cursor)
            .is_some_and(|slot| slot.pending.is_none())
        {
            self.cursor += 1;
        }
    }

    /// Takes requests that an earlier stream lost, up to the first finished number.
    fn take_unsent(&mut self, budget: &mut Budget) -> (u64, Vec<Bytes>) {
        let first = self.sequence_at(self.cursor);
        let mut requests = Vec::new();
        while let Some(slot) = self.slots.get_mut(self.cursor) {
            let Some(pending) = &slot.pending else { break };
            if !budget.take(pending.request.len()) {
                break;
            }
            requests.push(pending.request.clone());
            slot.attempts = slot.attempts.saturating_add(1);
            self.cursor += 1;
        }
        (first, requests)
    }

    /// Takes requests that were never sent, and numbers them.
    fn take_waiting(&mut self, budget: &mut Budget) -> (u64, Vec<Bytes>) {
        let first = self.sequence_at(self.slots.len());
        let mut requests = Vec::with_capacity(self.waiting.len().min(budget.requests));
        while self.slots.len() < limits::PROPOSALS_SENT_MAX {
            let Some(pending) = self.waiting.front() else {
                break;
            };
            if pending.is_unwanted() {
                self.waiting.pop_front();
                continue;
            }
            if !budget.take(pending.request.len()) {
                break;
            }
            requests.push(pending.request.clone());
            let pending = self.waiting.pop_front();
            self.slots.push_back(Slot { pending, attempts: 1 });
        }
        self.cursor = self.slots.len();
        (first, requests)
    }

    fn sequence_at(&self, slot: usize) -> u64 {
        self.base.saturating_add(u64::try_from(slot).unwrap_or(u64::MAX))
    }

    fn slot_mut(&mut self, sequence: u64) -> Option<&mut Slot<M::Reply>> {
        let offset = usize::try_from(sequence.checked_sub(self.base)?).ok()?;
        self.slots.get_mut(offset)
    }

    /// Processes the next replies. They arrive in the order in which the requests were sent.
    ///
    /// # Errors
    ///
    /// Returns [`Unexpected`] if there are more replies than requests in the oldest group.
    pub(super) fn answer(
        &mut self,
        replies: impl IntoIterator<Item = M::Reply>,
        now: Instant,
    ) -> Result<(), Unexpected> {
        let mut retries = Vec::new();
        let mut outcome = Ok(());
        for reply in replies {
            let Some(group) = self
                .sent
                .front_mut()
                .filter(|group| group.answered < group.requests)
            else {
                outcome = Err(Unexpected);
                break;
            };
            let offset = u64::try_from(group.answered).unwrap_or(u64::MAX);
            let sequence = group.first.saturating_add(offset);
            group.answered += 1;
            self.answer_one(sequence, reply, now, &mut retries);
        }
        // Put these requests in front of all waiting ones, in their original order.
        for pending in retries.into_iter().rev() {
            self.waiting.push_front(pending);
        }
        self.drop_finished();
        outcome
    }

    fn answer_one(
        &mut self,
        sequence: u64,
        reply: M::Reply,
        now: Instant,
        retries: &mut Vec<Pending<M::Reply>>,
    ) {
        let expired = M::is_session_expired(&reply);
        self.expired |= expired;
        let Some(slot) = self.slot_mut(sequence) else {
            return;
        };
        let Some(pending) = slot.pending.take() else {
            return;
        };
        if !expired {
            pending.answer(Ok(reply));
        } else if slot.attempts <= 1 {
            // I7: this was the only attempt, and it wrote nothing. A new number in a new session therefore cannot
            // apply the request twice.
            retries.push(pending);
        } else {
            pending.fail(now, |waited_ms| ProposeError::OutcomeUnknown { waited_ms });
        }
    }

    /// Completes the oldest group.
    ///
    /// # Errors
    ///
    /// Returns [`Unexpected`] if replies are missing.
    pub(super) fn end_group(&mut self) -> Result<(), Unexpected> {
        let group = self.sent.pop_front().ok_or(Unexpected)?;
        if group.answered < group.requests {
            return Err(Unexpected);
        }
        if group.requests == 0 {
            self.opened = true;
        }
        Ok(())
    }

    /// Subtracts the attempts of the oldest group, which was provably not delivered.
    pub(super) fn take_back_oldest(&mut self) {
        self.take_back(self.sent.front().copied());
    }

    /// Subtracts the attempts of the newest group, which was provably not delivered.
    pub(super) fn take_back_newest(&mut self) {
        self.take_back(self.sent.back().copied());
    }

    fn take_back(&mut self, group: Option<Sent>) {
        let Some(group) = group else { return };
        for offset in group.answered..group.requests {
            let sequence = group
                .first
                .saturating_add(u64::try_from(offset).unwrap_or(u64::MAX));
            if let Some(slot) = self.slot_mut(sequence) {
                slot.attempts = slot.attempts.saturating_sub(1);
            }
        }
    }

    /// Handles a broken stream: all unanswered requests will be sent again, in order.
    pub(super) fn reset(&mut self, now: Instant) {
        if mutant!("retry-gets-a-new-number") {
            let sent = mem::take(&mut self.slots);
            self.base = self.base.saturating_add(sent.len() as u64);
            let unanswered = sent.into_iter().filter_map(|slot| slot.pending);
            self.waiting = unanswered.chain(mem::take(&mut self.waiting)).collect();
        }
        if mutant!("lost-request-counts-as-unsent") {
            for slot in &mut self.slots {
                slot.attempts = 0;
            }
        }
        self.sent.clear();
        self.cursor = 0;
        if self.expired {
            self.abandon_slots(now);
        }
    }

    /// Abandons all slots of a session that is gone. The outcome of requests that were sent is unknown.
    fn abandon_slots(&mut self, now: Instant) {
        for slot in mem::take(&mut self.slots).into_iter().rev() {
            let Some(pending) = slot.pending else { continue };
            if slot.attempts == 0 {
                self.waiting.push_front(pending);
            } else {
                pending.fail(now, |waited_ms| ProposeError::OutcomeUnknown { waited_ms });
            }
        }
        self.cursor = 0;
    }

    /// Answers all requests that are past their deadline. `led` says whether a leader is known.
    pub(super) fn sweep(&mut self, now: Instant, led: bool) {
        for slot in &mut self.slots {
            let Some(pending) = slot.pending.take_if(|pending| pending.deadline <= now) else {
                continue;
            };
            let is_unsent = slot.attempts == 0 || mutant!("sent-request-is-called-unsent");
            pending.fail(now, |waited_ms| match (is_unsent, led) {
                (false, _) => ProposeError::OutcomeUnknown { waited_ms },
                (true, true) => ProposeError::Timeout { waited_ms },
                (true, false) => ProposeError::NoQuorum { waited_ms },
            });
        }
        self.drop_finished();
        if self.waiting.iter().any(|pending| pending.deadline <= now) {
            for pending in mem::take(&mut self.waiting) {
                if pending.deadline > now {
                    self.waiting.push_back(pending);
                } else if led {
                    pending.fail(now, |waited_ms| ProposeError::Timeout { waited_ms });
                } else {
                    pending.fail(now, |waited_ms| ProposeError::NoQuorum { waited_ms });
                }
            }
        }
    }

    /// Answers the callers whose requests were not sent, because the node is shutting down.
    pub(super) fn reject_unsent(&mut self) {
        for slot in &mut self.slots {
            if let Some(pending) = slot.pending.take_if(|_| slot.attempts == 0) {
                pending.answer(Err(ProposeError::ShuttingDown));
            }
        }
        for pending in mem::take(&mut self.waiting) {
            pending.answer(Err(ProposeError::ShuttingDown));
        }
        self.drop_finished();
    }

    /// Answers all callers because the node is shutting down. Each answer says whether the request may have been
    /// applied.
    pub(super) fn shut_down(&mut self, now: Instant) {
        for slot in mem::take(&mut self.slots) {
            let Some(pending) = slot.pending else { continue };
            if slot.attempts == 0 {
                pending.answer(Err(ProposeError::ShuttingDown));
            } else {
                pending.fail(now, |waited_ms| ProposeError::OutcomeUnknown { waited_ms });
            }
        }
        for pending in mem::take(&mut self.waiting) {
            pending.answer(Err(ProposeError::ShuttingDown));
        }
    }

    fn renew(&mut self, id: SessionId, now: Instant) {
        self.abandon_slots(now);
        self.id = id;
        self.opened = false;
        self.expired = false;
        self.base = 1;
    }

    fn drop_finished(&mut self) {
        while self.slots.front().is_some_and(|slot| slot.pending.is_none()) {
            self.slots.pop_front();
            self.base = self.base.saturating_add(1);
            self.cursor = self.cursor.saturating_sub(1);
        }
    }
}
