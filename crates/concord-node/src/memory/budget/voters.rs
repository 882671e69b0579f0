//! What the smallest voter can hold beside the store. Every voter holds each write and each restore.

use concord_core::memory::MemoryPlan;
use concord_core::reply::{Quota, Rejection};
use concord_core::view::ReadView;
use concord_core::{Machine as _, Store};

use super::{Budget, MIB};
use crate::error::Error;

impl Budget {
    /// Returns the capacity of the smallest voter, or of this node if that is less.
    fn smallest_capacity(&self, view: &ReadView) -> Option<u64> {
        let reported = view.capacities().map(|(_, bytes)| bytes);
        reported.chain(self.capacity()).min()
    }

    /// Returns the size of a store that fits twice into every voter, and into this node.
    pub(super) fn smallest_copyable(&self, view: &ReadView) -> Option<u64> {
        let reported = view.capacities().map(|(_, bytes)| bytes);
        reported.chain(self.capacity()).map(MemoryPlan::copyable_of).min()
    }

    /// Whether an operator has set a limit above the capacity, and so states that there is more memory.
    fn is_overruled(&self, view: &ReadView) -> bool {
        view.size().limit_bytes > self.smallest_capacity(view)
    }

    /// Returns the data beyond a store that fits twice. It takes memory that large work has otherwise.
    pub(super) fn excess_bytes(&self, view: &ReadView) -> u64 {
        let copyable = self.smallest_copyable(view).filter(|_| !self.is_overruled(view));
        copyable.map_or(0, |bytes| {
            view.size().data_bytes.saturating_sub(bytes + bytes / 8)
        })
    }

    /// Checks that every voter can hold the data that a restore has sent so far, beside the store.
    ///
    /// # Errors
    ///
    /// `quota_exceeded`, with the ways that need less memory.
    pub(crate) fn check_restore(&self, view: &ReadView) -> Result<(), Error> {
        let voters = view.capacities().map(|(_, bytes)| MemoryPlan::copyable_of(bytes));
        let Some(copyable) = voters.min() else {
            return Ok(());
        };
        let size = view.size();
        let configured = size.limit_bytes.filter(|_| size.limited_by.is_none());
        if configured > view.capacities().map(|(_, bytes)| bytes).min() {
            return Ok(());
        }
        // A limit that an operator has set may also use the memory of writes.
        let limit = (copyable.max(configured.unwrap_or(0)) / 4 * 9).min(copyable / 4 * 11);
        if Store::size_of(view).unwrap_or(0) <= limit {
            return Ok(());
        }
        let store = size.data_bytes + size.history_bytes;
        let message = format!(
            "the backup does not fit into memory beside the current data: the store takes {} MiB, and the smallest \
             voter can spare {} MiB more. The cluster keeps its data. Restore into empty data directories with \
             `concord backup restore --data-dir`, or delete data and run `concord cluster compact` first, or give the voters \
             more memory",
            store / MIB,
            limit.saturating_sub(store) / MIB
        );
        let quota = Quota::StoreBytes;
        Err(Error::from(Rejection::QuotaExceeded { quota, limit }).with_message(message))
    }
}
