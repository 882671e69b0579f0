//! The memory of uploads. All uploads of a node share a few parts, and wait for them in order.
//!
//! An upload holds a part while it fills it, and until the bucket has it. A part that is sent ends by itself, so uploads
//! cannot wait for each other in a circle.

use std::sync::{Arc, OnceLock};

use concord_core::memory::MemoryPlan;
use concord_raft::os::usable_memory_bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::limits::S3_PART_BYTES;
use crate::memory::budget::{Budget, Buffer};

#[derive(Debug)]
pub(super) struct Buffers {
    /// Empty for a command without a node.
    budget: Arc<OnceLock<Budget>>,
    /// The size of a part, and the free parts. Some servers require that all parts of an object have one size.
    parts: OnceLock<(usize, Arc<Semaphore>)>,
}

/// The right to hold one part in memory.
#[derive(Debug)]
pub(super) struct Permit {
    _counted: Option<Buffer>,
    _permit: OwnedSemaphorePermit,
}

impl Buffers {
    pub(super) const fn new(budget: Arc<OnceLock<Budget>>) -> Self {
        let parts = OnceLock::new();
        Self { budget, parts }
    }

    fn parts(&self) -> &(usize, Arc<Semaphore>) {
        self.parts.get_or_init(|| {
            let memory = self
                .budget
                .get()
                .map_or_else(usable_memory_bytes, Budget::memory_bytes);
            let plan = MemoryPlan::of(memory.unwrap_or(u64::MAX));
            let bytes = usize::try_from(plan.upload_part_bytes).unwrap_or(S3_PART_BYTES);
            let count = usize::try_from(plan.upload_parts).unwrap_or(1);
            (bytes, Arc::new(Semaphore::new(count)))
        })
    }

    pub(super) fn part_bytes(&self) -> usize {
        self.parts().0
    }

    /// Counts a buffer in the budget of the node.
    pub(super) fn count(&self, bytes: u64) -> Option<Buffer> {
        self.budget.get().map(|budget| budget.buffer(bytes))
    }

    /// Waits for a free part.
    pub(super) async fn acquire(&self) -> Permit {
        let (bytes, free) = self.parts();
        let permit = Arc::clone(free).acquire_owned().await;
        Permit {
            _permit: permit.expect("the semaphore is never closed"),
            _counted: self.count(*bytes as u64),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_small_node_holds_three_small_parts_and_counts_them() {
        let budget = Budget::new(Some(256 << 20), || 90 << 20);
        let buffers = Buffers::new(Arc::new(OnceLock::from(budget.clone())));
        let mut held = Vec::from_iter(std::iter::from_fn(|| buffers.acquire().now_or_never()));
        assert_eq!((held.len(), budget.used_bytes()), (3, 15 << 20));
        held.pop();
        assert_eq!(budget.used_bytes(), 10 << 20);
        assert!(buffers.acquire().now_or_never().is_some());
    }
}
