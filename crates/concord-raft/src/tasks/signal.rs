//! A waker for futures that one task polls in rounds.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Wake, Waker};

use futures::task::AtomicWaker;

const WOKEN: u8 = 0;
const POLLED: u8 = 1;
const WAITING: u8 = 2;

/// Records whether a future was woken. It wakes the task that polls the future only between rounds, because the runtime
/// would otherwise wake another thread for a task that already runs.
///
/// A new signal is woken.
#[derive(Debug, Default)]
pub struct Signal {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Signal {
    /// Sets the task that polls the futures.
    pub fn register(&self, task: &Waker) {
        self.task.register(task);
    }

    /// Begins a round. Returns whether a future was woken since the last one began.
    pub fn begin_round(&self) -> bool {
        self.state.swap(POLLED, Ordering::SeqCst) == WOKEN
    }

    /// Returns whether a future was woken since the round began.
    pub fn is_woken(&self) -> bool {
        self.state.load(Ordering::SeqCst) == WOKEN
    }

    /// Ends the round. Returns `false` if a future was woken during it: the task must then begin another one.
    pub fn end_round(&self) -> bool {
        self.state
            .compare_exchange(POLLED, WAITING, Ordering::SeqCst, Ordering::SeqCst)
            .is_ok()
    }

    /// Wakes the task, also during a round.
    pub(super) fn wake_task(&self) {
        self.task.wake();
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, Ordering::SeqCst) == WAITING {
            self.task.wake();
        }
    }
}
