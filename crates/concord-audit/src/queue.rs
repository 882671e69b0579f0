//! The bounded queue between requests and the writer thread. Adding a line never waits.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use super::body::Event;
use super::refusals::{Refusal, RefusalCounts};
use crate::limits::{AUDIT_QUEUE_BYTES_MAX, AUDIT_WRITE_BYTES};

/// How often the number of rejected requests without their own lines is recorded.
pub(super) const REFUSALS_INTERVAL: Duration = Duration::from_secs(10);

/// Receives `true` when a line is on disk, and `false` if it could not be written.
pub(super) type Waiter = oneshot::Sender<bool>;

/// A task for the writer thread.
#[derive(Debug)]
pub(super) enum Item {
    /// Writes a line from the next `bytes` bytes. Notifies the waiter when the line is on disk.
    Event {
        event: Event,
        bytes: usize,
        waiter: Option<Waiter>,
    },
    /// Records that `count` lines were lost, the first of them at the time `since`.
    Lost { count: u64, since: u64 },
    /// Records that `count` rejected requests did not get their own lines, the first of them at the time
    /// `since`.
    Refused {
        refusal: Refusal,
        count: u64,
        since: u64,
    },
    /// Notifies the waiter when everything before is written.
    Barrier(Waiter),
}

/// The queue of the writer thread.
#[derive(Debug)]
pub(super) struct Queue {
    state: Mutex<State>,
    wake: Condvar,
    lines_max: usize,
}

#[derive(Debug, Default)]
struct State {
    items: VecDeque<Item>,
    /// The bytes of all events in `items`, in their order.
    bytes: Vec<u8>,
    bytes_max: usize,
    /// The memory of the items that the thread is writing.
    taken_bytes: usize,
    lost: u64,
    lost_since: u64,
    refusals: RefusalCounts,
    is_urgent: bool,
    is_idle: bool,
    is_closed: bool,
}

/// Items that the thread has taken from the queue but not written yet. When the backlog is empty, it swaps
/// its memory with the queue.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    pub(super) items: VecDeque<Item>,
    /// The bytes of all events in `items`, after those that were already written.
    pub(super) bytes: Vec<u8>,
    pub(super) written: usize,
}

impl Backlog {
    /// Removes the written items with their bytes. Returns their waiters.
    pub(super) fn drain(&mut self, count: usize) -> impl Iterator<Item = Waiter> {
        let written = &mut self.written;
        self.items.drain(..count).filter_map(|item| match item {
            Item::Event { bytes, waiter, .. } => {
                *written += bytes;
                waiter
            }
            Item::Barrier(waiter) => Some(waiter),
            Item::Lost { .. } | Item::Refused { .. } => None,
        })
    }

    /// Takes everything in the queue.
    fn take(&mut self, state: &mut State) {
        if self.items.is_empty() {
            self.bytes.clear();
            self.written = 0;
            // Frees the extra memory that was used while the disk was slow.
            self.bytes.shrink_to(AUDIT_WRITE_BYTES);
            self.items.shrink_to(AUDIT_WRITE_BYTES / size_of::<Item>());
            std::mem::swap(&mut self.items, &mut state.items);
            std::mem::swap(&mut self.bytes, &mut state.bytes);
        } else {
            self.items.append(&mut state.items);
            self.bytes.append(&mut state.bytes);
        }
    }
}

impl Queue {
    pub(super) fn new(lines_max: usize) -> Self {
        Self {
            state: Mutex::new(State {
                bytes_max: AUDIT_QUEUE_BYTES_MAX,
                ..State::default()
            }),
            wake: Condvar::new(),
            lines_max,
        }
    }

    pub(super) fn limit_bytes(&self, bytes_max: usize) {
        self.state.lock().bytes_max = bytes_max.min(AUDIT_QUEUE_BYTES_MAX);
    }

    /// Returns the memory of the lines that are not written yet.
    pub(super) fn held_bytes(&self) -> usize {
        let state = self.state.lock();
        state.queued_bytes() + state.taken_bytes
    }

    /// Adds an event with its bytes. Returns `false` if the queue is full and the line is lost.
    pub(super) fn push(&self, event: Event, bytes: &[u8], waiter: Option<Waiter>) -> bool {
        let mut state = self.state.lock();
        if state.is_closed || state.is_full(self.lines_max) {
            if state.lost == 0 {
                state.lost_since = event.time();
            }
            state.lost += 1;
            return false;
        }
        state.bytes.extend_from_slice(bytes);
        state.is_urgent |= waiter.is_some();
        let bytes = bytes.len();
        state.items.push_back(Item::Event { event, bytes, waiter });
        self.rouse(&mut state);
        true
    }

    /// Counts a rejected request that does not get its own line.
    pub(super) fn count(&self, refusal: Refusal, time: u64) {
        let mut state = self.state.lock();
        // After the first one, the thread wakes up by itself whenever the count is due.
        if !state.is_closed && state.refusals.add(refusal, time) && state.is_idle {
            state.is_idle = false;
            self.wake.notify_one();
        }
    }

    /// Returns whether the next line would be lost.
    pub(super) fn is_full(&self) -> bool {
        self.state.lock().is_full(self.lines_max)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    pub(super) fn barrier(&self, waiter: Waiter) {
        let mut state = self.state.lock();
        state.is_urgent = true;
        // While the disk hangs, barriers whose callers have given up must not fill the queue.
        while matches!(state.items.back(), Some(Item::Barrier(earlier)) if earlier.is_closed()) {
            state.items.pop_back();
        }
        state.items.push_back(Item::Barrier(waiter));
        self.rouse(&mut state);
    }

    /// Closes the queue. The thread writes the remaining items and ends.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.is_urgent = true;
        self.rouse(&mut state);
    }

    fn rouse(&self, state: &mut State) {
        // A lingering thread wakes up by itself. Under load, adding a line therefore needs no system call.
        if state.is_idle || state.is_urgent {
            state.is_idle = false;
            self.wake.notify_one();
        }
    }

    /// Waits for an item, at most for `patience`. Then waits for `linger`, so that many lines are written at
    /// once, unless a request waits for its line. Returns whether the queue is closed.
    pub(super) fn take(&self, patience: Duration, linger: Duration, backlog: &mut Backlog) -> bool {
        let mut state = self.state.lock();
        if backlog.items.is_empty() {
            state.taken_bytes = 0;
        }
        if state.items.is_empty() && state.lost == 0 && !state.is_closed {
            state.is_idle = true;
            let patience = match state.refusals.is_pending() {
                true => patience.min(REFUSALS_INTERVAL),
                false => patience,
            };
            self.wake.wait_for(&mut state, patience);
            state.is_idle = false;
        }
        if !state.is_urgent && !linger.is_zero() && !state.items.is_empty() {
            self.wake.wait_for(&mut state, linger);
        }
        state.is_urgent = false;
        state.taken_bytes += state.queued_bytes();
        backlog.take(&mut state);
        let items = &mut backlog.items;
        if state.lost > 0 {
            items.push_back(Item::Lost {
                count: state.lost,
                since: state.lost_since,
            });
            state.lost = 0;
        }
        let is_closed = state.is_closed;
        for (refusal, count, since) in state.refusals.due(Instant::now(), is_closed) {
            items.push_back(Item::Refused {
                refusal,
                count,
                since,
            });
        }
        is_closed
    }

    /// Waits for this time or until the queue is closed, because lines cannot be written now.
    pub(super) fn pause(&self, patience: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.is_closed {
            self.wake.wait_for(&mut state, patience);
        }
        state.is_closed
    }
}

impl State {
    /// The last line can exceed the limit by its own size.
    fn is_full(&self, lines_max: usize) -> bool {
        self.items.len() >= lines_max || self.queued_bytes() >= self.bytes_max
    }

    fn queued_bytes(&self) -> usize {
        self.bytes.len() + self.items.len() * size_of::<Item>()
    }
}
