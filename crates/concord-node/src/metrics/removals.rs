//! Counts the members that this node has removed because they were silent.

use std::sync::atomic::{AtomicU64, Ordering};

/// The number of members that this node has removed.
#[derive(Debug, Default)]
pub struct Removals(AtomicU64);

impl Removals {
    pub(crate) fn note(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number since the node started.
    pub fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
