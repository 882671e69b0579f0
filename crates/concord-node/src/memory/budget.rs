//! The budget of a node for work whose memory grows with the data: large writes, undos, and replays of the archive.
//!
//! ```text
//!   0                                           `stores_bytes`        + `writes_bytes`
//!   | the store | work of any kind ....................... | only writes ........ |
//! ```
//!
//! Work reserves its memory before it starts. Writes have a part of their own, so that a long replay does not stop
//! them. Not here: the bodies and answers of clients ([`crate::memory::room`]), whose pace the clients decide.

mod footprint;
mod old_view;
#[cfg(test)]
mod tests;
mod voters;
mod writes;

use std::fmt;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, OnceLock, Weak};

use concord_audit::Recorder;
use concord_core::memory::MemoryPlan;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout_at};

pub use self::old_view::{OldView, Underway, UndoName, Undos};
use crate::error::{Error, ErrorKind};

const MIB: u64 = 1 << 20;

/// Returns the size with which a buffer counts. The memory of a node without data includes the small ones.
pub(crate) const fn if_large(bytes: u64) -> u64 {
    if bytes > MIB { bytes } else { 0 }
}

/// What a reservation is for.
#[derive(Clone, Copy, Debug)]
enum Part {
    /// Replays and old views.
    Long,
    Writes,
}

/// The budget of one node. Cloning is cheap.
#[derive(Clone)]
pub struct Budget(Arc<Shared>);

struct Shared {
    /// Returns the counted size of the store.
    store_bytes: Box<dyn Fn() -> u64 + Send + Sync>,
    /// The memory of this node. 0: it is not known.
    memory: AtomicU64,
    /// Whether the store must stay within the capacity of this node, also if its limit is higher.
    is_guarded: AtomicBool,
    members: AtomicU64,
    /// The reserved bytes of each [`Part`].
    long: AtomicU64,
    writes: AtomicU64,
    /// What snapshots, checksums and backups keep of replaced data. They take it without a reservation.
    old_views: AtomicU64,
    /// The [`Buffer`]s of uploads and of the archive. They borrow from the part for writes.
    buffers: AtomicU64,
    /// The most that large writes and long work have reserved at once.
    peak: AtomicU64,
    /// Returns the memory of the audit lines that wait for the disk. They borrow from it too.
    audit_bytes: OnceLock<Box<dyn Fn() -> u64 + Send + Sync>>,
    /// Writes get their memory in order, so that a large one is not passed for ever.
    line: Mutex<()>,
    undos: Undos,
    waiting: AtomicU64,
    refused: AtomicU64,
    freed: Notify,
}

impl fmt::Debug for Budget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Budget")
            .field("used", &self.used_bytes())
            .finish_non_exhaustive()
    }
}

impl Budget {
    pub(crate) fn new(
        memory_bytes: Option<u64>,
        store_bytes: impl Fn() -> u64 + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(Shared {
            store_bytes: Box::new(store_bytes),
            memory: AtomicU64::new(memory_bytes.unwrap_or(0)),
            is_guarded: AtomicBool::new(false),
            members: AtomicU64::new(1),
            long: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            old_views: AtomicU64::new(0),
            buffers: AtomicU64::new(0),
            peak: AtomicU64::new(0),
            audit_bytes: OnceLock::new(),
            line: Mutex::new(()),
            undos: Undos::default(),
            waiting: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            freed: Notify::new(),
        }))
    }

    pub(crate) fn set_memory(&self, bytes: Option<u64>) {
        self.0.memory.store(bytes.unwrap_or(0), SeqCst);
    }

    /// Bounds the queue of the audit log by the plan, and counts it.
    pub(crate) fn include_audit(&self, audit: &Recorder) {
        let bytes_max = self.plan().map_or(u64::MAX, |plan| plan.audit_queue_bytes);
        self.0
            .audit_bytes
            .get_or_init(|| Box::new(audit.limit_queue(bytes_max)));
    }

    pub(crate) fn set_members(&self, count: usize) {
        self.0.members.store(count as u64, SeqCst);
    }

    pub(crate) fn set_old_views(&self, bytes: u64) {
        if self.0.old_views.swap(bytes, SeqCst) > bytes {
            self.0.freed.notify_waiters();
        }
    }

    /// Returns the memory of this node: what its settings state, or what the system allows if that is less.
    pub fn memory_bytes(&self) -> Option<u64> {
        Some(self.0.memory.load(SeqCst)).filter(|bytes| *bytes > 0)
    }

    pub(crate) fn plan(&self) -> Option<MemoryPlan> {
        self.memory_bytes().map(MemoryPlan::of)
    }

    pub(crate) fn capacity(&self) -> Option<u64> {
        self.plan().map(|plan| plan.capacity_bytes)
    }

    pub(crate) fn set_guarded(&self, is_guarded: bool) {
        self.0.is_guarded.store(is_guarded, SeqCst);
    }

    /// Returns the capacity of this node, if the store must stay within it.
    pub(crate) fn guarded_capacity(&self) -> Option<u64> {
        self.0.is_guarded.load(SeqCst).then(|| self.capacity()).flatten()
    }

    /// Returns a reference that does not keep the store in memory.
    pub(super) fn downgrade(&self) -> WeakBudget {
        WeakBudget(Arc::downgrade(&self.0))
    }

    /// Returns the largest reservation that is possible beside the present store. `u64::MAX`: the memory of the node is
    /// not known.
    pub fn bytes_max(&self) -> u64 {
        self.plan().map_or(u64::MAX, |plan| {
            plan.stores_bytes.saturating_sub((self.0.store_bytes)())
        })
    }

    /// Returns the size of the budget, with the part that only writes get.
    pub(crate) fn total_bytes(&self) -> u64 {
        self.bytes_max().saturating_add(self.writes_bytes())
    }

    fn writes_bytes(&self) -> u64 {
        self.plan().map_or(0, |plan| plan.writes_bytes)
    }

    /// Returns the memory for replays, which is what old views leave.
    fn replay_bytes(&self) -> u64 {
        self.bytes_max().saturating_sub(self.0.old_views.load(SeqCst))
    }

    /// Returns the undos that have more batches to write.
    pub fn undos(&self) -> &Undos {
        &self.0.undos
    }

    /// Returns the bytes that are reserved.
    pub fn used_bytes(&self) -> u64 {
        let parts = [
            self.0.long.load(SeqCst),
            self.0.writes.load(SeqCst),
            self.borrowed_bytes(),
        ];
        parts.into_iter().fold(0, u64::saturating_add)
    }

    /// Returns the most that was reserved at once since the last call, for tests.
    #[doc(hidden)]
    pub fn take_peak(&self) -> u64 {
        self.0.peak.swap(0, SeqCst)
    }

    /// Returns the bytes that were taken without a reservation.
    fn borrowed_bytes(&self) -> u64 {
        let audit = self.0.audit_bytes.get().map_or(0, |bytes| if_large(bytes()));
        let parts = [self.0.old_views.load(SeqCst), self.0.buffers.load(SeqCst), audit];
        parts.into_iter().fold(0, u64::saturating_add)
    }

    /// Returns how often work was refused for lack of memory.
    pub(crate) fn refused(&self) -> u64 {
        self.0.refused.load(SeqCst)
    }

    /// Whether work waits for memory, or old views have taken what is reserved. Caches and work in the background should
    /// then release theirs.
    pub(crate) fn is_wanted(&self) -> bool {
        self.0.waiting.load(SeqCst) > 0
            || (self.0.old_views.load(SeqCst) > 0 && self.0.long.load(SeqCst) > self.replay_bytes())
    }

    /// Reserves memory if it is free now. `work` is the subject of the error's sentence, such as "the replay".
    ///
    /// # Errors
    ///
    /// `overloaded`, with the needed and the free size.
    pub fn try_reserve(&self, work: &'static str, bytes: u64) -> Result<Reserved, Error> {
        let mut reserved = self.nothing(work, Part::Long);
        reserved.resize(bytes)?;
        Ok(reserved)
    }

    /// Reserves memory, and waits for it until the deadline if other work has it.
    ///
    /// # Errors
    ///
    /// `overloaded`, with the needed and the free size.
    pub(crate) async fn reserve(
        &self,
        work: &'static str,
        bytes: u64,
        deadline: Instant,
    ) -> Result<Reserved, Error> {
        if bytes > self.bytes_max() {
            return Err(self.refuse(work, Part::Long, bytes, self.bytes_max()));
        }
        let mut reserved = self.nothing(work, Part::Long);
        reserved.wait(bytes, deadline).await?;
        Ok(reserved)
    }

    /// Counts a buffer whose size has a bound of its own, and which must not fail beside a full store.
    pub(crate) fn buffer(&self, bytes: u64) -> Buffer {
        let bytes = if_large(bytes);
        self.0.buffers.fetch_add(bytes, SeqCst);
        Buffer {
            budget: self.clone(),
            bytes,
        }
    }

    fn nothing(&self, work: &'static str, part: Part) -> Reserved {
        Reserved {
            budget: self.clone(),
            work,
            part,
            bytes: 0,
        }
    }

    fn used(&self, part: Part) -> &AtomicU64 {
        match part {
            Part::Long => &self.0.long,
            Part::Writes => &self.0.writes,
        }
    }

    /// Returns the size of a part if it is alone, and beside what the other one has now.
    fn sizes(&self, part: Part) -> (u64, u64) {
        let (shared, own) = (self.bytes_max(), self.writes_bytes());
        match part {
            Part::Long => (
                shared,
                shared.saturating_sub(self.0.writes.load(SeqCst).saturating_sub(own)),
            ),
            Part::Writes => {
                // Old views and buffers borrow up to half of the part for writes. A write that runs alone does not wait
                // for so few.
                let borrowed = self.borrowed_bytes();
                let free = shared
                    .saturating_sub(self.0.long.load(SeqCst))
                    .saturating_add(own);
                (
                    shared.saturating_add(own) - borrowed.min(own / 2),
                    free.saturating_sub(borrowed).max(own / 2),
                )
            }
        }
    }

    fn refuse(&self, work: &str, part: Part, bytes: u64, free: u64) -> Error {
        self.0.refused.fetch_add(1, SeqCst);
        let remedy = match bytes > self.sizes(part).0 {
            true => "a retry will not help; delete data, or give the node more memory",
            false => "try again when other large requests have ended",
        };
        let (needed, free) = (bytes.div_ceil(MIB), free / MIB);
        let message =
            format!("{work} needs {needed} MiB of memory, and this node can spare {free} MiB: {remedy}");
        Error::new(ErrorKind::Overloaded, message)
    }
}

/// The budget of a node that may have stopped.
#[derive(Debug)]
pub(super) struct WeakBudget(Weak<Shared>);

impl WeakBudget {
    /// Returns the plan of the node, and the size of its store.
    pub(super) fn look(&self) -> Option<(MemoryPlan, u64)> {
        let budget = Budget(self.0.upgrade()?);
        Some((budget.plan()?, (budget.0.store_bytes)()))
    }
}

/// Counted memory. Dropping this value releases it.
#[derive(Debug)]
#[must_use]
pub(crate) struct Buffer {
    budget: Budget,
    bytes: u64,
}

impl Drop for Buffer {
    fn drop(&mut self) {
        self.budget.0.buffers.fetch_sub(self.bytes, SeqCst);
        self.budget.0.freed.notify_waiters();
    }
}

/// Counts work for as long as it waits.
struct Waiting<'a>(&'a AtomicU64);

impl<'a> Waiting<'a> {
    fn new(count: &'a AtomicU64) -> Self {
        count.fetch_add(1, SeqCst);
        Self(count)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

/// Reserved memory. Dropping this value releases it.
#[derive(Debug)]
#[must_use]
pub struct Reserved {
    budget: Budget,
    work: &'static str,
    part: Part,
    bytes: u64,
}

impl Reserved {
    /// Returns the size of the reservation.
    pub(crate) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Sets the size of the reservation. Never waits, because two reservations could wait for each other. Writes in
    /// flight do not make it fail: they end soon, and the next ones wait.
    ///
    /// # Errors
    ///
    /// `overloaded` if the memory is not free. The reservation then stays as it was.
    pub(crate) fn resize(&mut self, bytes: u64) -> Result<(), Error> {
        if bytes <= self.bytes {
            self.shrink(bytes);
            return Ok(());
        }
        let grown = self.grow(bytes, self.budget.replay_bytes());
        grown.map_err(|free| self.budget.refuse(self.work, self.part, bytes, free))
    }

    /// Waits until the reservation has `bytes`, or all of its part if that is less.
    async fn wait(&mut self, bytes: u64, deadline: Instant) -> Result<(), Error> {
        let budget = self.budget.clone();
        let mut waiting = None;
        loop {
            let mut freed = pin!(budget.0.freed.notified());
            freed.as_mut().enable();
            let (whole, size) = budget.sizes(self.part);
            let bytes = bytes.min(whole);
            if bytes <= self.bytes {
                return Ok(());
            }
            let Err(free) = self.grow(bytes, size) else {
                return Ok(());
            };
            // A write that waits only for other writes is no reason to end a replay.
            if matches!(self.part, Part::Long) || bytes > size {
                waiting.get_or_insert_with(|| Waiting::new(&budget.0.waiting));
            }
            if timeout_at(deadline, freed).await.is_err() {
                return Err(budget.refuse(self.work, self.part, bytes, free));
            }
        }
    }

    /// Raises the reservation if all reservations then fit into `size`. The error is the size that would fit.
    fn grow(&mut self, bytes: u64, size: u64) -> Result<(), u64> {
        let held = self.bytes;
        let fits = |used: u64| (used - held).checked_add(bytes).filter(|sum| *sum <= size);
        let grown = self.budget.used(self.part).try_update(SeqCst, SeqCst, fits);
        let shared = &self.budget.0;
        shared.peak.fetch_max(
            shared
                .long
                .load(SeqCst)
                .saturating_add(shared.writes.load(SeqCst)),
            SeqCst,
        );
        grown.map_err(|used| size.saturating_sub(used - held))?;
        self.bytes = bytes;
        Ok(())
    }

    fn shrink(&mut self, bytes: u64) {
        if bytes < self.bytes {
            self.budget.used(self.part).fetch_sub(self.bytes - bytes, SeqCst);
            self.bytes = bytes;
            self.budget.0.freed.notify_waiters();
        }
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.shrink(0);
    }
}
