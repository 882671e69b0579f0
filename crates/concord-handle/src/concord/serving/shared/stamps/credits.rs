//! Decides which reads of a guest ask for a stamp (ADR 149). The cache of the Python package has the same rule.
//!
//! A read with a stamp is slower, and so is the next write to its key. So each stamp costs one credit, and hits earn
//! credits. This affects only speed, and so does a race between threads.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

pub(super) const CREDITS_FIRST: u32 = 256;
/// About as many answers as fit into a cache.
const CREDITS_MAX: u32 = 16_384;
/// A hit saves the time of at least this many stamps.
const CREDITS_PER_HIT: u32 = 3;
/// Without credits, one of this many reads asks for a stamp, so that hits can begin again.
pub(super) const PROBE_INTERVAL: u32 = 31;

#[derive(Debug)]
pub(super) struct Credits {
    left: AtomicU32,
    reads_without_credit: AtomicU32,
}

impl Credits {
    pub(super) const fn new() -> Self {
        Self {
            left: AtomicU32::new(CREDITS_FIRST),
            reads_without_credit: AtomicU32::new(0),
        }
    }

    pub(super) fn note_hit(&self) {
        // At the limit, the hits of several threads write no shared memory here.
        if self.left.load(Relaxed) < CREDITS_MAX {
            self.left.fetch_add(CREDITS_PER_HIT, Relaxed);
        }
    }

    /// Returns whether a read that was no hit asks for a stamp.
    pub(super) fn spend(&self) -> bool {
        let spent = self.left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1));
        if spent.is_ok() {
            return true;
        }
        self.reads_without_credit.fetch_add(1, Relaxed) % PROBE_INTERVAL == PROBE_INTERVAL - 1
    }
}
