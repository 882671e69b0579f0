//! The lone write: a caller that writes alone runs consensus, the sync and apply in its own thread (ADR 110).
//!
//! ```text
//!   usual:  caller ──▶ task group ──▶ the log's thread ──▶ apply ──▶ task group ──▶ caller
//!   lone:   caller: task group, sync, task group with apply
//! ```
//!
//! The steps and their order are the same, and only their thread differs. So safety does not depend on the conditions
//! here. They keep a caller from blocking others, and concurrent writes from losing their shared sync. The conditions
//! of the log are in `storage/log/shared_writer.rs`.

use std::any::TypeId;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use concord_core::Store;
use concord_core::machine::Machine;
use futures::FutureExt as _;
use tokio::runtime::{self, Handle, RuntimeFlavor};
use tokio::task::coop::unconstrained;

use super::Inner;
use crate::host::Host;
use crate::{limits, tasks};

/// How many writes in a row must have met no other write. The first of a few concurrent writes would otherwise sync
/// without the others.
const ALONE_IN_A_ROW: u32 = 4;

/// What a node knows about its callers.
#[derive(Debug)]
pub(super) struct LoneWrites {
    /// The runtime of the node. `None` if no caller may lead a write.
    runtime: Option<runtime::Id>,
    alone_in_a_row: AtomicU32,
    /// Whether a caller has led a write and has not returned.
    has_leader: AtomicBool,
}

/// Ends [`LoneWrites::has_leader`] when it is dropped.
struct Leading<'a>(&'a AtomicBool);

impl Drop for Leading<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

impl LoneWrites {
    /// Must be called in the runtime of the node.
    pub(super) fn new<M: Machine>(host: Host) -> Self {
        // Another machine may block in `apply`, and would then delay consensus.
        let is_possible = host == Host::Thread && TypeId::of::<M>() == TypeId::of::<Store>();
        Self {
            runtime: is_possible.then(|| Handle::current().id()),
            alone_in_a_row: AtomicU32::new(0),
            has_leader: AtomicBool::new(false),
        }
    }

    /// Returns whether the calling thread runs no tasks. That is `main` of a runtime with workers, or a thread that
    /// waits for a runtime on another thread, as the blocking handle does.
    fn may_block(&self) -> bool {
        let Some(own) = self.runtime.filter(|_| tokio::task::try_id().is_none()) else {
            return false;
        };
        Handle::try_current().is_ok_and(|current| {
            current.runtime_flavor() == RuntimeFlavor::MultiThread
                || (current.id() == own && !tasks::has_driven_a_group())
        })
    }

    /// Counts a write. Returns whether it and the last ones were alone.
    fn count(&self, has_others: bool) -> bool {
        let is_alone = !has_others && !self.has_leader.load(Ordering::Relaxed);
        let before = self.alone_in_a_row.load(Ordering::Relaxed);
        let now = if is_alone {
            ALONE_IN_A_ROW.min(before + 1)
        } else {
            0
        };
        self.alone_in_a_row.store(now, Ordering::Relaxed);
        now == ALONE_IN_A_ROW
    }
}

impl<M: Machine> Inner<M> {
    /// Returns whether the caller should try to [lead](Self::lead) the write of a request.
    pub(super) fn is_lone_write(&self, request_bytes: usize) -> bool {
        self.lone_writes.may_block()
            && self.engine.sole_voter.decides()
            && self.lone_writes.count(self.server.proposer.waiting().0 > 0)
            && request_bytes <= limits::LONE_WRITE_BYTES_MAX
    }

    /// Awaits a proposal. If the log allows it, the first poll does all of the work in the calling thread.
    pub(super) async fn lead<T>(&self, mut proposal: Pin<&mut impl Future<Output = T>>) -> T {
        let mut early = None;
        let first_poll = &mut || early = proposal.as_mut().now_or_never();
        let has_led = self.run_in_caller(first_poll);
        if has_led {
            // Other futures of the caller get their poll now. If they write, they find that they are not alone.
            self.lone_writes.has_leader.store(true, Ordering::Relaxed);
            let _leading = Leading(&self.lone_writes.has_leader);
            tokio::task::yield_now().await;
        }
        match early {
            Some(outcome) => outcome,
            None => proposal.await,
        }
    }

    fn run_in_caller(&self, first_poll: &mut dyn FnMut()) -> bool {
        let group = &self.engine.tasks;
        let append = &mut || group.continue_after(&mut *first_poll);
        let write = async { group.lead(|| self.log.write_in_caller(append)) };
        // The tasks of the group must not run out of the caller's budget for cooperative scheduling.
        unconstrained(write).now_or_never() == Some(true)
    }
}
