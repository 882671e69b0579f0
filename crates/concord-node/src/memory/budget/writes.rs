//! Admits writes by their memory.
//!
//! Every voter holds copies of a write, so its largest size follows the smallest voter. The node that receives it
//! reserves as much as the leader needs.

use std::sync::atomic::Ordering::SeqCst;

use bytes::Bytes;
use concord_core::view::ReadView;
use concord_core::{Command, CommandKind};
use tokio::time::{Instant, timeout_at};

use super::footprint::Footprint;
use super::{Budget, Part, Reserved};
use crate::error::{Error, ErrorKind};
use crate::limits::{WRITE_BYTES_ALWAYS, WRITE_COPIES, WRITE_FREE_MEMORY_BYTES};

impl Budget {
    /// The leader has one more copy for each other member.
    fn copies(&self) -> u64 {
        WRITE_COPIES + self.0.members.load(SeqCst).saturating_sub(1)
    }

    /// Returns the size of the largest write that every voter can hold beside the store, and beside `held_bytes`.
    pub fn write_bytes_max(&self, view: &ReadView, held_bytes: u64) -> u64 {
        self.write_bytes_beside(view, held_bytes.saturating_add(self.excess_bytes(view)))
    }

    /// The same beside a store that fits twice, however much smaller the present one is.
    fn write_bytes_beside(&self, view: &ReadView, held_bytes: u64) -> u64 {
        self.smallest_copyable(view).map_or(u64::MAX, |copyable| {
            // The body and its first copies are in the budget for requests, so this may exceed the part for writes.
            let memory = (copyable + copyable / 8).saturating_sub(held_bytes) + copyable / 2;
            (((memory / self.copies()) >> 20) << 20).max(WRITE_BYTES_ALWAYS)
        })
    }

    /// Returns the size of one batch of an undo. It fits beside any replay, and leaves room for other writes.
    pub fn batch_bytes_max(&self, view: &ReadView) -> u64 {
        let own = self.plan().map_or(u64::MAX, |plan| plan.writes_bytes);
        self.smallest_copyable(view)
            .map_or(u64::MAX, |copyable| own.min(copyable / 2) / 4 * 3 / self.copies())
    }

    /// Returns what a command must pass. `None` for a small one.
    pub(crate) fn admission(&self, command: &Command, view: &ReadView) -> Option<Admission> {
        let footprint = Footprint::of(command, view);
        (footprint.memory(self.copies()) > WRITE_FREE_MEMORY_BYTES).then(|| {
            let kind = command.facts().kind;
            // Their own limits are small, and no caller can divide them.
            let is_exempt = matches!(kind, CommandKind::Restore | CommandKind::EditPolicy);
            let [bytes_max, bytes_now] = match is_exempt {
                true => [u64::MAX; 2],
                false => [self.write_bytes_beside(view, 0), self.write_bytes_max(view, 0)],
            };
            Admission {
                budget: self.clone(),
                footprint,
                bytes_max,
                bytes_now,
                refusal: if kind == CommandKind::Put {
                    ErrorKind::ValueTooLarge
                } else {
                    ErrorKind::BatchTooLarge
                },
            }
        })
    }
}

/// A large write before it is proposed.
pub(crate) struct Admission {
    budget: Budget,
    footprint: Footprint,
    bytes_max: u64,
    /// The limit beside the present data.
    bytes_now: u64,
    refusal: ErrorKind,
}

impl Admission {
    /// Waits for the memory, in the order of arrival. A write that needs more than there is runs alone.
    pub(crate) async fn reserve(&self, deadline: Instant) -> Result<Reserved, Error> {
        let budget = &self.budget;
        let memory = self.footprint.memory(budget.copies());
        // At the deadline, the write tries once without its turn.
        let _first = timeout_at(deadline, budget.0.line.lock()).await;
        let mut reserved = budget.nothing("the write", Part::Writes);
        reserved.wait(memory, deadline).await?;
        Ok(reserved)
    }

    /// Checks the size of the encoded request. The result keeps the memory until the proposer drops it, also if the
    /// caller has left.
    pub(crate) fn pass(&self, bytes: Bytes, reserved: Reserved) -> Result<Bytes, Error> {
        let (size, limit) = (self.footprint.size(bytes.len()), self.bytes_max);
        if size > limit {
            self.budget.0.refused.fetch_add(1, SeqCst);
            let message = format!(
                "the write has {size} bytes, and the memory of the smallest node allows {limit}: write \
                 less at once, or give the nodes more memory"
            );
            return Err(Error::new(self.refusal, message)
                .with("size_bytes", size)
                .with("limit_bytes", limit));
        }
        if size > self.bytes_now {
            self.budget.0.refused.fetch_add(1, SeqCst);
            let limit = self.bytes_now;
            let message = format!(
                "the write has {size} bytes, and the store is so full that the smallest node has memory for \
                 {limit}: write less at once, delete data, or give the nodes more memory"
            );
            // Not a final refusal: an earlier attempt of this write may be what has filled the store.
            return Err(Error::new(ErrorKind::Overloaded, message)
                .with("size_bytes", size)
                .with("limit_bytes", limit));
        }
        Ok(Bytes::from_owner(Admitted {
            bytes,
            _reserved: reserved,
        }))
    }
}

struct Admitted {
    bytes: Bytes,
    _reserved: Reserved,
}

impl AsRef<[u8]> for Admitted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
