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
//!
//! A task must not block, so its lone write takes the usual path. It [wakes the next thread early](Inner::wake_early).

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use concord_core::machine::Machine;
use futures::FutureExt as _;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::coop::unconstrained;
use tokio::task::yield_now;
use tokio::time::Instant;

use super::Inner;
use crate::consensus::adapter::state_machine::lone_entries;
use crate::consensus::proposer::ProposeError;
use crate::host::Host;
use crate::{limits, tasks};

/// How long a queued write waits for the next poll of its caller. After that, it takes the usual path.
const POLL_TIMEOUT: Duration = Duration::from_millis(10);

/// What a node knows about its callers.
#[derive(Debug)]
pub(super) struct LoneWrites {
    /// The runtime of the node.
    runtime: Handle,
    /// Whether any caller may lead a write.
    is_possible: bool,
    /// Whether two threads can run at once. A runtime has a worker for each processor, unless it was given fewer.
    is_parallel: bool,
    alone_in_a_row: AtomicU32,
}

/// Wakes the proposer when it is dropped, also if the caller gives up its write.
struct Wakeup(Waker);

impl Drop for Wakeup {
    fn drop(&mut self) {
        self.0.wake_by_ref();
    }
}

impl LoneWrites {
    /// Must be called in the runtime of the node.
    pub(super) fn new<M: Machine>(host: Host) -> Self {
        let runtime = Handle::current();
        Self {
            is_parallel: runtime.metrics().num_workers() > 1,
            runtime,
            is_possible: host == Host::Thread && lone_entries::is_possible::<M>(),
            alone_in_a_row: AtomicU32::new(0),
        }
    }

    /// Returns whether the calling thread runs no tasks. That is `main` of a runtime with workers, or a thread that
    /// waits for a runtime on another thread, as the blocking handle does.
    fn may_block(&self) -> bool {
        self.is_possible
            && tokio::task::try_id().is_none()
            && Handle::try_current().is_ok_and(|current| {
                current.runtime_flavor() == RuntimeFlavor::MultiThread
                    || (current.id() == self.runtime.id() && !tasks::has_driven_a_group())
            })
    }

    /// Counts a write. Returns whether it and the last ones were alone.
    fn count(&self, is_alone: bool) -> bool {
        let before = self.alone_in_a_row.load(Ordering::Relaxed);
        let now = if is_alone {
            limits::ALONE_IN_A_ROW.min(before + 1)
        } else {
            0
        };
        self.alone_in_a_row.store(now, Ordering::Relaxed);
        now == limits::ALONE_IN_A_ROW
    }

    /// Lets the other futures of the caller have a poll. Wakes the proposer if this one gets no further poll.
    async fn let_others_begin(&self, proposer: &Waker) {
        let timeout = {
            let _entered = self.runtime.enter();
            tokio::time::sleep(POLL_TIMEOUT)
        };
        let mut timeout = pin!(unconstrained(timeout));
        if timeout
            .poll_unpin(&mut Context::from_waker(proposer))
            .is_pending()
        {
            yield_now().await;
        }
    }
}

impl<M: Machine> Inner<M> {
    /// Returns whether the caller should try to [write alone](Self::write_alone).
    pub(super) fn is_lone_write(&self, request_bytes: usize) -> bool {
        self.lone_writes.may_block()
            && self.engine.sole_voter.decides()
            && self.lone_writes.count(self.server.proposer.waiting().0 == 0)
            && request_bytes <= limits::LONE_WRITE_BYTES_MAX
    }

    /// Returns whether a write that its caller does not lead should [wake threads early](Self::wake_early).
    ///
    /// Concurrent or large writes take longer to reach the log, so its thread would sleep again before they arrive. In a
    /// cluster, a write waits for a follower and not for this log.
    pub(super) fn should_wake_early(&self, request_bytes: usize) -> bool {
        self.lone_writes.is_possible
            && self.lone_writes.is_parallel
            && self.engine.lone_entries.is_series()
            && self.engine.sole_voter.decides()
            && self.server.proposer.waiting().0 == 0
            && request_bytes <= limits::LONE_WRITE_BYTES_MAX
    }

    /// Wakes the log's thread for the write that the caller proposes next, and lets apply wake the caller. It never waits.
    ///
    /// A thread takes about as long to wake up as the task group takes to build the entry, or to apply it. So both happen at
    /// once. A thread that comes too early sleeps again, and the entry or the answer wakes it as usual.
    pub(super) fn wake_early(&self) -> impl Future<Output = ()> {
        poll_fn(move |context| {
            self.log.wake_writer();
            self.engine.lone_entries.register_caller(context.waker());
            Poll::Ready(())
        })
    }

    /// Proposes a request, and does all of the work in the calling thread if the log allows it.
    ///
    /// The first poll queues the request, as for any write. The other futures of a `join!` or `select!` get a poll before
    /// the thread blocks, and one afterwards. So they can add writes to the same sync, and miss no signal.
    pub(super) async fn write_alone(
        &self,
        request: Bytes,
        deadline: Instant,
    ) -> Result<M::Reply, ProposeError> {
        let (answer, proposer) = self.server.proposer.propose_quietly(request, deadline)?;
        let wakeup = Wakeup(proposer);
        self.lone_writes.let_others_begin(&wakeup.0).await;
        let has_led = self.server.proposer.waiting().0 == 1 && self.run_in_caller(&wakeup.0);
        drop(wakeup);
        if has_led {
            // The first one ends this poll, in which the others may have come earlier.
            yield_now().await;
            yield_now().await;
        }
        answer.await
    }

    fn run_in_caller(&self, proposer: &Waker) -> bool {
        let group = &self.engine.tasks;
        let append = &mut || group.continue_after(|| proposer.wake_by_ref());
        let write = async { self.log.write_in_caller(append) };
        // The tasks of the group must not run out of the caller's budget for cooperative scheduling.
        unconstrained(write).now_or_never() == Some(true)
    }
}
