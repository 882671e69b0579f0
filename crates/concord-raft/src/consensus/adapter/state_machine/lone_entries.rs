//! Detects that writes come one at a time. Their entries are then applied in the task group (ADR 110).
//!
//! The thread that has synced such an entry also applies it and answers its caller. Concurrent writes are applied
//! outside the group, where they overlap with the next sync. Safety does not depend on this choice.

use std::any::TypeId;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Waker;

use concord_core::Store;
use concord_core::machine::Machine;
use futures::task::AtomicWaker;

use crate::limits;

/// Returns whether entries of this machine may be applied in the group. Another machine may block in `apply`, and would
/// then delay consensus.
pub(crate) fn is_possible<M: Machine>() -> bool {
    TypeId::of::<M>() == TypeId::of::<Store>()
}

/// Counts the entries that come alone. The state machine shares it with the callers of its node.
#[derive(Debug, Default)]
pub(crate) struct LoneEntries {
    in_a_row: AtomicU32,
    caller: AtomicWaker,
}

impl LoneEntries {
    /// Counts an entry with so many requests. `entries` is the size of its burst so far, including it. Returns whether it
    /// and the last ones were alone.
    pub(super) fn count(&self, entries: usize, requests: usize) -> bool {
        let is_alone = entries == 1 && requests <= 1;
        let before = self.in_a_row.load(Ordering::Relaxed);
        let now = if is_alone { before.saturating_add(1) } else { 0 };
        self.in_a_row.store(now, Ordering::Relaxed);
        self.is_series()
    }

    /// Returns whether the last entries were alone.
    pub(crate) fn is_series(&self) -> bool {
        self.in_a_row.load(Ordering::Relaxed) >= limits::ALONE_IN_A_ROW
    }

    /// Sets the task that the next [`LoneEntries::wake_caller`] wakes.
    pub(crate) fn register_caller(&self, caller: &Waker) {
        self.caller.register(caller);
    }

    /// Wakes the caller of a committed entry, so that its thread wakes up while the entry is applied. This is no answer: a
    /// caller that comes too early waits again.
    pub(super) fn wake_caller(&self) {
        self.caller.wake();
    }
}
