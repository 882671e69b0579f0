//! Task groups. The tasks of one node's consensus run in turn, as a single task of the runtime.
//!
//! ```text
//!   socket, log, timer, caller ── wake ──▶ group: proposer ⇄ openraft ⇄ replication ⇄ connections of peers
//! ```
//!
//! An entry passes through about ten tasks on each node, and each does a few microseconds of work. A runtime with several
//! threads wakes another thread for most of these steps, which costs more than the steps. In a group, a task that wakes
//! another one only adds it to a list.
//!
//! The thread of the log runs the group itself after a sync (`TaskGroup::continue_after`). A follower thus syncs and answers
//! in one step.
//!
//! A caller that writes alone runs the group in the same way.
//!
//! The tasks of a group delay each other. A task that may compute for long calls `leave` first, and may `rejoin` afterwards.

mod signal;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::fmt;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker, ready};

use futures::future::{BoxFuture, select};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::runtime::Runtime;
pub use signal::Signal;

/// How often a group polls its woken tasks before other tasks of the runtime get their turn.
const ROUNDS_MAX: usize = 32;

tokio::task_local! {
    /// The group that [`spawn`] adds tasks to.
    static CURRENT: TaskGroup;
}

thread_local! {
    /// The way that the task which is being polled can move.
    static MAY_MOVE: Cell<Move> = const { Cell::new(Move::None) };
    /// Whether this thread has run the [`Driver`] of a group.
    static HAS_DRIVEN: Cell<bool> = const { Cell::new(false) };
}

/// A move of a task between its group and the runtime.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Move {
    None,
    Leave,
    Return,
    /// The task has asked for its move.
    Requested,
}

/// Spawns a task in the group of the calling task. Outside a group, spawns a task of the runtime.
///
/// A [`Transport`](crate::ports::Transport) uses this for the connections that consensus opens, so that a message reaches
/// its socket without a switch between threads.
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    match TaskGroup::current() {
        Some(group) => group.add(task.boxed()),
        None => drop(spawn_alone(task)),
    }
}

/// Spawns a task of the runtime, outside any group. `tokio::spawn` would compile its code anew for each type of future.
#[doc(hidden)]
pub fn spawn_alone(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(task.boxed())
}

#[inline(never)]
fn spawn_boxed(task: BoxFuture<'static, ()>) -> JoinHandle<()> {
    tokio::spawn(task)
}

/// Continues the calling task as a task of its own, which another thread can run. Has no effect outside a group.
pub(crate) async fn leave() {
    request(Move::Leave).await;
}

/// Continues the calling task in the group that it has left. Has no effect on any other task.
pub(crate) async fn rejoin() {
    request(Move::Return).await;
}

fn request(wanted: Move) -> impl Future<Output = ()> {
    poll_fn(move |_| {
        if MAY_MOVE.get() != wanted {
            return Poll::Ready(());
        }
        // No waker is needed: a moved task begins with a poll.
        MAY_MOVE.set(Move::Requested);
        Poll::Pending
    })
}

/// Returns whether a runtime has run a group in the calling thread.
pub(crate) fn has_driven_a_group() -> bool {
    HAS_DRIVEN.get()
}

/// A group of tasks. Cheap to clone. Its tasks continue when it is dropped.
#[derive(Clone)]
pub(crate) struct TaskGroup(Arc<Shared>);

struct Shared {
    queue: Mutex<Queue>,
    /// The tasks that run. The thread that polls them holds the lock.
    running: Mutex<Option<Running>>,
    signal: Arc<Signal>,
    /// The source of the seeds that openraft takes its random numbers from.
    seed: u64,
    seeds_used: AtomicU64,
}

#[derive(Default)]
struct Queue {
    /// The tasks that do not run yet.
    new: Vec<BoxFuture<'static, ()>>,
    /// Whether a task of the runtime runs the group. It ends with the last task of the group.
    is_running: bool,
}

impl fmt::Debug for TaskGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskGroup").finish_non_exhaustive()
    }
}

impl TaskGroup {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Arc::new(Shared {
            queue: Mutex::default(),
            running: Mutex::default(),
            signal: Arc::default(),
            seed,
            seeds_used: AtomicU64::new(0),
        }))
    }

    /// Returns the group that the calling task belongs to, or whose [`TaskGroup::scope`] it is in.
    pub(crate) fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }

    /// Runs a future that calls openraft, in the calling task. Tasks that it spawns belong to this group.
    pub(crate) fn scope<F: Future>(&self, future: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), Runtime::scope(self.next_seed(), future))
    }

    /// Spawns a task in this group.
    pub(crate) fn spawn<F>(&self, future: F) -> Task<F::Output>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let (future, task) = joinable(future);
        self.add(future.boxed());
        task
    }

    /// Runs a future in this group, and drops it if the returned future is dropped.
    pub(crate) async fn run(self, future: BoxFuture<'static, ()>) {
        let (_wanted, unwanted) = oneshot::channel::<()>();
        // The future has ended, in whatever way.
        let _ = self.spawn(select(unwanted, future).map(drop)).await;
    }

    fn add(&self, task: BoxFuture<'static, ()>) {
        let was_running = {
            let mut queue = self.0.queue.lock();
            queue.new.push(task);
            std::mem::replace(&mut queue.is_running, true)
        };
        if was_running {
            self.0.signal.wake_by_ref();
            return;
        }
        let mut driver = Driver {
            group: self.clone(),
            has_ended: false,
        };
        tokio::spawn(poll_fn(move |context| driver.poll(context)));
    }

    /// Calls `wake`, and then runs the tasks that it has woken in the calling thread, unless another thread runs the group.
    /// This saves two switches between threads.
    ///
    /// A caller inside a runtime must yield before it blocks: a task that yields continues only when that runtime has a turn.
    pub(crate) fn continue_after(&self, wake: impl FnOnce()) {
        let Some(mut place) = self.0.running.try_lock() else {
            return wake();
        };
        let Some(running) = place.as_mut() else {
            return wake();
        };
        // The runtime cannot end meanwhile: it first drops the driver, which waits for the lock.
        let runtime = running.runtime.clone();
        let _entered = runtime.enter();
        self.0.signal.begin_round();
        wake();
        if running.poll().is_ready() {
            *place = None;
            self.0.signal.wake_task();
        }
    }

    /// Continues a task that has left this group as a task of the runtime, until it ends or returns.
    fn run_outside(&self, task: BoxFuture<'static, ()>) {
        let (group, mut task) = (Arc::downgrade(&self.0), Member(Some(task)));
        let outside = poll_fn(move |context| {
            let home = group.upgrade();
            let may_move = home.as_ref().map_or(Move::None, |_| Move::Return);
            if let (Some(task), Some(home)) = (ready!(task.poll_moving(context, may_move)), home) {
                Self(home).add(task);
            }
            Poll::Ready(())
        });
        tokio::spawn(Runtime::scope(self.next_seed(), outside));
    }

    /// Returns a seed that was not returned before.
    fn next_seed(&self) -> u64 {
        // Odd multiples of the golden ratio give very different seeds for consecutive numbers.
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let number = self.0.seeds_used.fetch_add(1, Ordering::Relaxed);
        self.0.seed ^ number.wrapping_mul(STEP)
    }
}

/// The task of the runtime that runs a group, from its first task to its last.
struct Driver {
    group: TaskGroup,
    has_ended: bool,
}

impl Driver {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let shared = &*self.group.0;
        HAS_DRIVEN.set(true);
        shared.signal.register(context.waker());
        let mut place = shared.running.lock();
        ready!(place.get_or_insert_with(|| Running::new(&self.group)).poll());
        *place = None;
        let mut queue = shared.queue.lock();
        if !queue.new.is_empty() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        (queue.is_running, self.has_ended) = (false, true);
        Poll::Ready(())
    }
}

impl Drop for Driver {
    /// Drops all tasks with the runtime, also those that have not started. They may refer to their group.
    fn drop(&mut self) {
        if self.has_ended {
            return;
        }
        // Each is dropped outside its lock, because a task may spawn another one when it is dropped.
        let running = self.group.0.running.lock().take();
        drop(running);
        let queue = std::mem::take(&mut *self.group.0.queue.lock());
        drop(queue);
    }
}

/// The tasks of a group that have started.
struct Running {
    runtime: Handle,
    /// Polls the tasks, and ends with the last one. It wakes the [`Driver`] through the [`Signal`].
    rounds: BoxFuture<'static, ()>,
}

impl Running {
    fn new(group: &TaskGroup) -> Self {
        let (own, mut tasks) = (group.clone(), FuturesUnordered::new());
        let waker = Waker::from(Arc::clone(&group.0.signal));
        let rounds = poll_fn(move |_| poll_rounds(&own, &mut tasks, &mut Context::from_waker(&waker)));
        Self {
            runtime: Handle::current(),
            rounds: group.scope(rounds).boxed(),
        }
    }

    fn poll(&mut self) -> Poll<()> {
        self.rounds.poll_unpin(&mut Context::from_waker(Waker::noop()))
    }
}

/// Polls new and woken tasks until all of them wait.
fn poll_rounds(
    group: &TaskGroup,
    tasks: &mut FuturesUnordered<Member>,
    context: &mut Context<'_>,
) -> Poll<()> {
    let Shared { queue, signal, .. } = &*group.0;
    for _ in 0..ROUNDS_MAX {
        signal.begin_round();
        tasks.extend(queue.lock().new.drain(..).map(|task| Member(Some(task))));
        while let Poll::Ready(ended) = tasks.poll_next_unpin(context) {
            match ended {
                Some(Some(left)) => group.run_outside(left),
                Some(None) => {}
                None => return Poll::Ready(()),
            }
        }
        if signal.end_round() {
            return Poll::Pending;
        }
    }
    signal.wake_task();
    Poll::Pending
}

/// A task of a group. Its result is the task itself, if it moves.
struct Member(Option<BoxFuture<'static, ()>>);

impl Future for Member {
    type Output = Option<BoxFuture<'static, ()>>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll_moving(context, Move::Leave)
    }
}

impl Member {
    fn poll_moving(
        &mut self,
        context: &mut Context<'_>,
        may_move: Move,
    ) -> Poll<Option<BoxFuture<'static, ()>>> {
        let Some(task) = &mut self.0 else {
            return Poll::Ready(None);
        };
        let outer = MAY_MOVE.replace(may_move);
        // Like a task of the runtime, a task that panics does not end the others.
        let polled = catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(context)));
        let moves = MAY_MOVE.replace(outer) == Move::Requested;
        match polled {
            Ok(Poll::Pending) if moves => Poll::Ready(self.0.take()),
            Ok(Poll::Pending) => Poll::Pending,
            Ok(Poll::Ready(())) | Err(_) => Poll::Ready(None),
        }
    }
}

/// Waits for the result of a task. The task continues when this is dropped.
#[derive(Debug)]
pub struct Task<T>(oneshot::Receiver<Result<T, TaskError>>);

/// Why a task has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TaskError {
    /// The task panicked.
    #[error("the task panicked")]
    Panicked,
    /// The task was dropped with its runtime.
    #[error("the task was dropped with its runtime")]
    Dropped,
}

impl<T> Future for Task<T> {
    type Output = Result<T, TaskError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Poll::Ready(ready!(self.0.poll_unpin(context)).unwrap_or(Err(TaskError::Dropped)))
    }
}

/// Returns a future to spawn, and its handle.
pub(crate) fn joinable<F: Future>(future: F) -> (impl Future<Output = ()>, Task<F::Output>) {
    let (sender, result) = oneshot::channel();
    let future = AssertUnwindSafe(future).catch_unwind().map(|result| {
        // The send fails if the handle was dropped.
        drop(sender.send(result.map_err(|_| TaskError::Panicked)));
    });
    (future, Task(result))
}
