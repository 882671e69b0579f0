//! Counts the members that this node has removed or forgotten because they were silent.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The number of members that this node has removed or forgotten.
#[derive(Debug, Default)]
pub(crate) struct Removals(pub(crate) Arc<AtomicU64>);

impl Removals {
    /// Returns the number since the node started.
    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
