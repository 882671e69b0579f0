//! The size of the budget, its parts, and the reservations in them.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use concord_core::memory::MemoryPlan;
use concord_raft::os::usable_memory_bytes;
use tokio::sync::{Mutex, Notify};

use crate::limits::REQUEST_TIMEOUT;
use crate::memory::budget::{Budget, WeakBudget};

/// The memory of a process whose system does not report it.
const ASSUMED_MEMORY_BYTES: u64 = 4 << 30;

/// One budget for the whole process, because the process shares its memory. 0: no setting has given it.
static BUDGET: AtomicUsize = AtomicUsize::new(0);
/// The budget without a setting. 0: it is not determined yet.
static PLANNED: AtomicUsize = AtomicUsize::new(0);
/// The node with listeners that was opened last.
static SERVING: parking_lot::Mutex<Option<WeakBudget>> = parking_lot::Mutex::new(None);

/// The number of shares of all parts.
const SHARES: usize = 16;

/// Large answers, until their clients have read them.
pub(super) static ANSWERS: Part = Part::new("answers", 6);
/// Large bodies, from their start to the end of their requests.
pub(super) static BODIES: Part = Part::new("bodies", 4);
/// The copies of large bodies that a request makes until it is committed.
pub(super) static WORK: Part = Part::new("work", 4);
/// Small bodies that are not complete.
pub(super) static SMALL_BODIES: Part = Part::new("small_bodies", 1);
/// The requests of connections without an authenticated request.
pub(super) static WITHOUT_TOKEN: Part = Part::new("without_token", 1);
/// The events that watchers have read ahead. This share is in addition to the budget.
pub(super) static WATCH_PAGES: Part = Part::new("watch_pages", 1);

/// Lets the budget of this process follow the memory of a node that serves clients.
pub(crate) fn follow(node: &Budget) {
    *SERVING.lock() = Some(node.downgrade());
    PLANNED.store(0, Ordering::SeqCst);
}

/// Returns the plan for the memory of this process.
pub(crate) fn process_plan() -> MemoryPlan {
    plan_and_store().0
}

/// Returns that plan, and the size of the store that it serves.
pub(super) fn plan_and_store() -> (MemoryPlan, u64) {
    let serving = SERVING.lock().as_ref().and_then(WeakBudget::look);
    serving.unwrap_or_else(|| {
        (
            MemoryPlan::of(usable_memory_bytes().unwrap_or(ASSUMED_MEMORY_BYTES)),
            0,
        )
    })
}

/// Sets the budget of this process, in place of the default that follows its memory.
pub fn set_budget(bytes: usize) {
    BUDGET.store(bytes, Ordering::SeqCst);
    for part in [&ANSWERS, &BODIES, &WORK] {
        part.freed.notify_one();
    }
}

fn budget() -> usize {
    match (BUDGET.load(Ordering::SeqCst), PLANNED.load(Ordering::SeqCst)) {
        (0, 0) => {
            let planned = usize::try_from(process_plan().requests_bytes).unwrap_or(usize::MAX);
            PLANNED.store(planned, Ordering::SeqCst);
            planned
        }
        (0, bytes) | (bytes, _) => bytes,
    }
}

/// The use of a part of the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// The name of the part, such as `answers`.
    pub part: &'static str,
    /// The bytes in use.
    pub bytes: usize,
    /// The size of the part. A single request or answer may be larger.
    pub bytes_max: usize,
    /// The number of requests that were refused, or connections that were closed, because the part was full.
    pub refused: u64,
}

/// A part of the budget.
#[derive(Debug)]
pub(super) struct Part {
    name: &'static str,
    shares: usize,
    used: AtomicUsize,
    /// The most that was in use at once.
    peak: AtomicUsize,
    /// The number of requests in `line`.
    waiting: AtomicUsize,
    /// Requests get their memory in the order of their arrival, so that a large one is not passed for ever.
    line: Mutex<()>,
    /// Wakes the first request in `line`.
    freed: Notify,
    /// How often a request that does not wait found no memory.
    missed: AtomicU64,
    refused: AtomicU64,
}

impl Part {
    pub(super) const fn new(name: &'static str, shares: usize) -> Self {
        Self {
            name,
            shares,
            used: AtomicUsize::new(0),
            peak: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            line: Mutex::const_new(()),
            freed: Notify::const_new(),
            missed: AtomicU64::new(0),
            refused: AtomicU64::new(0),
        }
    }

    pub(super) fn size(&self) -> usize {
        budget() / SHARES * self.shares
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::SeqCst)
    }

    pub(super) fn usage(&self) -> Usage {
        Usage {
            part: self.name,
            bytes: self.used(),
            bytes_max: self.size(),
            refused: self.refused.load(Ordering::Relaxed),
        }
    }

    pub(super) fn take_peak(&self) -> usize {
        self.peak.swap(0, Ordering::Relaxed)
    }

    /// Counts a request that has failed for lack of memory.
    pub(super) fn refuse(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn missed(&self) -> u64 {
        self.missed.load(Ordering::Relaxed)
    }

    /// Whether requests wait for memory, or more is in use than the part has.
    pub(super) fn is_scarce(&self) -> bool {
        self.waiting.load(Ordering::SeqCst) > 0 || self.used() > self.size()
    }

    /// Counts memory that is in use already.
    pub(super) fn count(&'static self, bytes: usize) -> Seat {
        let before = self.used.fetch_add(bytes, Ordering::SeqCst);
        self.peak
            .fetch_max(before.saturating_add(bytes), Ordering::Relaxed);
        Seat { part: self, bytes }
    }

    /// Reserves memory if it is free now.
    pub(super) fn try_take(&'static self, bytes: usize) -> Option<Seat> {
        let mut seat = Seat { part: self, bytes: 0 };
        seat.try_grow(bytes).then_some(seat)
    }

    /// Waits for memory.
    pub(super) async fn take(&'static self, bytes: usize) -> Seat {
        let mut seat = Seat { part: self, bytes: 0 };
        if self.waiting.load(Ordering::SeqCst) > 0 || !seat.grow(bytes) {
            // Boxed, because the future of every read contains this one.
            Box::pin(self.wait(&mut seat, bytes)).await;
        }
        seat
    }

    async fn wait(&self, seat: &mut Seat, bytes: usize) {
        let _waiting = Waiting::new(&self.waiting);
        let _first = self.line.lock().await;
        while !seat.grow(bytes) {
            self.freed.notified().await;
        }
    }

    /// Waits for memory as long as a request may. `None`: the request is refused.
    pub(super) async fn take_in_time(&'static self, bytes: usize) -> Option<Seat> {
        let seat = tokio::time::timeout(REQUEST_TIMEOUT, self.take(bytes)).await;
        seat.inspect_err(|_| self.refuse()).ok()
    }
}

/// Counts a request for as long as it waits.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Reserved memory. Dropping this value releases it.
#[derive(Debug)]
pub struct Seat {
    part: &'static Part,
    bytes: usize,
}

impl Seat {
    pub(super) const fn part(&self) -> &'static Part {
        self.part
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Raises the reservation to `bytes` if the memory is free now. Otherwise, slow clients learn that it is needed.
    pub(super) fn try_grow(&mut self, bytes: usize) -> bool {
        let has_grown = self.grow(bytes);
        if !has_grown {
            self.part.missed.fetch_add(1, Ordering::Relaxed);
        }
        has_grown
    }

    fn grow(&mut self, bytes: usize) -> bool {
        let (more, size) = (bytes.saturating_sub(self.bytes), self.part.size());
        if more == 0 && self.bytes > 0 {
            return true;
        }
        // Every size fits if three quarters of the part are free. So the largest requests and answers run one by one.
        let needed = bytes.min(size / 4 * 3);
        let fits = |used: usize| (used - self.bytes + needed <= size).then(|| used + more);
        let grown = self
            .part
            .used
            .try_update(Ordering::SeqCst, Ordering::SeqCst, fits);
        if let Ok(before) = grown {
            self.part
                .peak
                .fetch_max(before.saturating_add(more), Ordering::Relaxed);
            self.bytes += more;
        }
        grown.is_ok()
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.part.used.fetch_sub(self.bytes, Ordering::SeqCst);
        if self.part.waiting.load(Ordering::SeqCst) > 0 {
            self.part.freed.notify_one();
        }
    }
}
