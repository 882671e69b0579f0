//! Ends a run in which the tasks of a node never wait. Simulated time advances only while all tasks wait, so such a run
//! would never end.

use std::cell::Cell;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::Notify;

use crate::panics;

/// Far more polls than any node needs in one millisecond.
#[cfg(tokio_unstable)]
const POLLS_MAX: u32 = 2_000_000;

thread_local! {
    static POLLS: Cell<u32> = const { Cell::new(0) };
    static EXCEEDED: std::rc::Rc<Notify> = std::rc::Rc::default();
}

/// Counts the poll of a task. Tokio reports polls only in a build with `--cfg tokio_unstable`.
#[cfg(tokio_unstable)]
pub(crate) fn count_poll() {
    if POLLS.replace(POLLS.get().saturating_add(1)) == POLLS_MAX {
        EXCEEDED.with(|exceeded| exceeded.notify_waiters());
    }
}

/// Runs a node for one millisecond, or reports a violation.
pub(crate) fn run_for_a_millisecond(runtime: &Runtime, number: usize) {
    POLLS.set(0);
    let exceeded = EXCEEDED.with(Clone::clone);
    runtime.block_on(async {
        tokio::select! {
            biased;
            () = exceeded.notified() => panics::violated(format!("liveness: a task of node {number} never waits")),
            () = tokio::time::sleep(Duration::from_millis(1)) => {}
        }
    });
}
