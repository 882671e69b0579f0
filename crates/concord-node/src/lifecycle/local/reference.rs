//! A counted reference from which each thread derives its own.
//!
//! A service makes a handle for each request. If all handles counted on one `Arc`, the threads would contend for it.
//!
//! ```text
//!   the application's handle ─▶ Reference ─┬─▶ Reference of a thread ◀─ the handles of its requests
//!                                   │      └─▶ Reference of a thread ◀─ ...
//!                                   ▼              │
//!                                 value ◀──────────┘
//! ```
//!
//! No reference points to its parent, so the value is dropped with the last handle.

use std::ops::Deref;
use std::sync::{Arc, Weak};

use crate::sharded::Sharded;

/// An interface derives its handle from the application's, and those of requests from that. The limit bounds the memory
/// of a program that derives each handle from the last one.
const GENERATIONS_MAX: u8 = 2;

/// Aligned, so that its count has a cache line to itself.
#[repr(align(128))]
pub(super) struct Reference<T> {
    value: Arc<T>,
    generation: u8,
    of_threads: Sharded<Arc<Self>>,
}

impl<T> Reference<T> {
    pub(super) fn new(value: Arc<T>) -> Arc<Self> {
        Self::of_generation(value, 0)
    }

    fn of_generation(value: Arc<T>, generation: u8) -> Arc<Self> {
        Arc::new(Self {
            value,
            generation,
            of_threads: Sharded::default(),
        })
    }

    /// Returns a reference to the same value, whose count other threads do not use.
    pub(super) fn for_this_thread(self: &Arc<Self>) -> Arc<Self> {
        if self.generation == GENERATIONS_MAX {
            return Arc::clone(self);
        }
        let create = || Self::of_generation(Arc::clone(&self.value), self.generation + 1);
        Arc::clone(self.of_threads.own_or(create))
    }

    pub(super) fn downgrade(&self) -> Weak<T> {
        Arc::downgrade(&self.value)
    }
}

impl<T> Deref for Reference<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn derived_references_change_no_shared_count_and_the_last_one_drops_the_value() {
        let first = Reference::new(Arc::new(7));
        let value = first.downgrade();
        let derived: Vec<_> = (0..10).map(|_| first.for_this_thread()).collect();
        assert_eq!(Arc::strong_count(&first), 1);
        assert_eq!(value.strong_count(), 2);
        let last = (0..10).fold(first.for_this_thread(), |last, _| last.for_this_thread());
        assert_eq!(value.strong_count(), 1 + usize::from(GENERATIONS_MAX));
        drop((first, derived));
        assert_eq!(**last, 7);
        drop(last);
        assert_eq!(value.strong_count(), 0);
    }
}
