//! The leader's entry builder. It combines groups of this node and of other nodes into log entries.
//!
//! Only a few entries are in flight at a time, and new groups are collected meanwhile. Under load an entry therefore
//! carries many requests, while an idle leader proposes the first request immediately. `pace.rs` decides when an
//! entry begins.

use std::collections::VecDeque;
use std::time::Duration;

use concord_core::batch::{Batch, Group};
use concord_core::ids::SessionId;
use concord_core::machine::Machine;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::forward::{ForwardedGroup, ForwardedReplies};
use super::pace::{Load, WELL_FILLED_REQUESTS};
use super::session::{Budget, Session};
use super::time::Stamp;
use crate::consensus::interface::{AppendError, AppendOutcome, BatchReplies};
use crate::limits;

/// The destination of the replies to a group.
#[derive(Debug)]
pub(super) enum Origin<M: Machine> {
    /// This node's session.
    Local,
    /// The stream of another node.
    Forwarded(mpsc::UnboundedSender<ForwardedReplies<M>>),
}

/// An entry in flight: its groups, and a future for its outcome.
pub(super) struct Entry<M: Machine> {
    groups: Vec<(Origin<M>, usize)>,
    outcome: AppendOutcome<M>,
    began: Instant,
    bytes: usize,
}

/// The outcome of an entry.
pub(super) struct Finished<M: Machine> {
    /// The groups in the entry, each with its number of requests.
    pub(super) groups: Vec<(Origin<M>, usize)>,
    pub(super) outcome: Result<BatchReplies<M>, AppendError>,
}

/// Builds entries and tracks those in flight, in log order.
pub(super) struct Entries<M: Machine> {
    in_flight: VecDeque<Entry<M>>,
    /// Groups from other nodes, in order of arrival.
    forwarded: VecDeque<ForwardedGroup<M>>,
    /// Whether the next entry begins with this node's group. The sides alternate, so that neither can always take all
    /// the space.
    local_first: bool,
    /// How long the answers to the last two entries have taken, the newest first.
    took: [Duration; 2],
    /// How long a sync of this node took at the last answer.
    sync_time: Duration,
    /// The size of the newest entry.
    newest_bytes: usize,
    /// The requests of the last entry, or half of this number before it, whichever is more.
    recent_requests: usize,
}

/// A batch that is ready to be proposed, and the origins of its groups.
pub(super) struct Built<M: Machine> {
    pub(super) batch: Batch,
    pub(super) groups: Vec<(Origin<M>, usize)>,
}

impl<M: Machine> Entries<M> {
    pub(super) fn new() -> Self {
        Self {
            in_flight: VecDeque::new(),
            forwarded: VecDeque::new(),
            local_first: true,
            took: [Duration::ZERO; 2],
            sync_time: Duration::ZERO,
            newest_bytes: 0,
            recent_requests: 0,
        }
    }

    /// Adds a group from another node.
    pub(super) fn enqueue(&mut self, group: ForwardedGroup<M>) {
        self.forwarded.push_back(group);
    }

    /// Returns how many more groups from other nodes can be accepted now.
    pub(super) fn room(&self) -> usize {
        limits::FORWARDED_GROUPS_MAX.saturating_sub(self.forwarded.len())
    }

    pub(super) fn has_in_flight(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns whether several callers have been writing at once.
    pub(super) const fn has_many_callers(&self) -> bool {
        self.recent_requests > 2
    }

    /// Records how long a sync of this node takes.
    pub(super) const fn note_sync_time(&mut self, sync_time: Duration) {
        self.sync_time = sync_time;
    }

    pub(super) fn load(&self) -> Load {
        Load {
            entries: self.in_flight.len(),
            bytes: self.in_flight.iter().map(|entry| entry.bytes).sum(),
            oldest_began: self.in_flight.front().map(|entry| entry.began),
            newest_bytes: self.newest_bytes,
            took: self.took,
            sync_time: self.sync_time,
        }
    }

    /// Returns the number of waiting requests, given that of the unsent local ones.
    pub(super) fn waiting(&self, local_unsent: usize) -> usize {
        let forwarded = self
            .forwarded
            .iter()
            .map(|group| group.group.requests.len().max(1));
        forwarded.sum::<usize>() + local_unsent
    }

    /// Collects waiting groups into a batch, which may be empty.
    pub(super) fn build(
        &mut self,
        session: &mut Session<M>,
        stamp: Stamp,
        now: Instant,
        fresh_id: impl FnOnce() -> SessionId,
    ) -> Built<M> {
        let mut budget = Budget::FULL;
        if self.forwarded.is_empty() {
            budget.requests = budget.requests.min(self.share(session.unsent()));
        }
        let mut built = Built {
            batch: stamp.batch(),
            groups: Vec::new(),
        };
        let local_first = self.local_first;
        self.local_first = !local_first;
        if !local_first {
            self.take_forwarded(&mut budget, &mut built);
        }
        if let Some(group) = session.next_group(&mut budget, now, fresh_id) {
            built.push(Origin::Local, group);
        }
        if local_first {
            self.take_forwarded(&mut budget, &mut built);
        }
        built
    }

    /// Returns how many of the waiting requests the next entry may take.
    ///
    /// Many requests are divided among the entries that can be proposed now. The callers of the first entry then continue
    /// on another core while the next one is applied. Each entry is well filled, so no request stays behind.
    fn share(&self, waiting: usize) -> usize {
        let free = limits::ENTRIES_IN_FLIGHT_MAX.saturating_sub(self.in_flight.len());
        match free.min(waiting / WELL_FILLED_REQUESTS) {
            0 | 1 => usize::MAX,
            entries => waiting.div_ceil(entries),
        }
    }

    fn take_forwarded(&mut self, budget: &mut Budget, built: &mut Built<M>) {
        while let Some(next) = self.forwarded.front() {
            if !budget.take_group(next.group.requests.len(), next.request_bytes) {
                return;
            }
            let Some(next) = self.forwarded.pop_front() else {
                return;
            };
            built.push(Origin::Forwarded(next.replies), next.group);
        }
    }

    /// Records that consensus has accepted the entry.
    pub(super) fn begun(
        &mut self,
        groups: Vec<(Origin<M>, usize)>,
        bytes: usize,
        outcome: AppendOutcome<M>,
        began: Instant,
    ) {
        let requests: usize = groups.iter().map(|(_, requests)| requests).sum();
        self.recent_requests = requests.max(self.recent_requests / 2);
        self.newest_bytes = bytes;
        self.in_flight.push_back(Entry {
            groups,
            outcome,
            began,
            bytes,
        });
    }

    /// Waits for the oldest entry to finish. Cancel safe.
    pub(super) async fn finished(&mut self) -> Finished<M> {
        let Some(oldest) = self.in_flight.front_mut() else {
            return std::future::pending().await;
        };
        let outcome = (&mut oldest.outcome).await;
        let [last, _] = self.took;
        self.took = [oldest.began.elapsed(), last];
        let groups = self
            .in_flight
            .pop_front()
            .map(|entry| entry.groups)
            .unwrap_or_default();
        Finished { groups, outcome }
    }

    /// Abandons all entries and notifies the other nodes. The caller resets this node's session.
    pub(super) fn abandon(&mut self) {
        for entry in self.in_flight.drain(..) {
            close(entry.groups);
        }
        for group in self.forwarded.drain(..) {
            // The send fails if the stream has already ended.
            let _ = group.replies.send(None);
        }
    }
}

impl<M: Machine> Built<M> {
    fn push(&mut self, origin: Origin<M>, group: Group) {
        self.groups.push((origin, group.requests.len()));
        self.batch.groups.push(group);
    }
}

/// Returns whether one of the groups belongs to this node's session.
pub(super) fn has_local<M: Machine>(groups: &[(Origin<M>, usize)]) -> bool {
    groups.iter().any(|(origin, _)| matches!(origin, Origin::Local))
}

/// Notifies other nodes that this node will not answer their groups.
pub(super) fn close<M: Machine>(groups: Vec<(Origin<M>, usize)>) {
    for (origin, _) in groups {
        if let Origin::Forwarded(replies) = origin {
            // The send fails if the stream has already ended.
            let _ = replies.send(None);
        }
    }
}
