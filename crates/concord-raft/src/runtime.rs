//! The runtime of openraft's tasks: tokio, with [task groups](crate::tasks), random numbers from a seed, a cheaper
//! [`watch`] channel, and without openraft's own log events.

mod library_events;
mod watch;

use std::time::Duration;

use openraft::OptionalSend;
use openraft_rt::AsyncRuntime;
use openraft_rt::deterministic_rng::DeterministicRng;
use openraft_rt_tokio::TokioRuntime;

pub(crate) use self::library_events::{
    hide as hide_library_events, without_events as without_library_events,
};
use self::watch::Watch;
use crate::tasks::{self, Task, TaskError, TaskGroup};

/// Tokio, with random numbers from a seed in a task-local scope, so that a simulated cluster is reproducible. In
/// production the seed comes from `Entropy`.
type Seeded = DeterministicRng<TokioRuntime>;

/// The runtime that openraft's tasks run on.
#[derive(Debug)]
pub struct Runtime(Seeded);

impl Runtime {
    /// Runs a future that calls openraft. Tasks that openraft spawns in it take their random numbers from `seed`.
    pub fn scope<F: Future>(seed: u64, future: F) -> impl Future<Output = F::Output> + use<F> {
        hide_library_events(Seeded::scope(seed, future))
    }
}

/// A debug build copies a future into each frame on its way to the heap. That of openraft's core would fill a small stack.
const UNBOXED_BYTES_MAX: usize = 4 << 10;

fn spawn<F: Future<Output: Send> + Send + 'static>(future: F) -> Task<F::Output> {
    if let Some(group) = TaskGroup::current() {
        return group.spawn(future);
    }
    let (future, task) = tasks::joinable(future);
    drop(Seeded::spawn(futures::FutureExt::boxed(hide_library_events(
        future,
    ))));
    task
}

impl AsyncRuntime for Runtime {
    type JoinError = TaskError;
    type JoinHandle<T: OptionalSend + 'static> = Task<T>;
    type Sleep = <Seeded as AsyncRuntime>::Sleep;
    type Instant = <Seeded as AsyncRuntime>::Instant;
    type TimeoutError = <Seeded as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = <Seeded as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = <Seeded as AsyncRuntime>::ThreadLocalRng;
    type Mpsc = <Seeded as AsyncRuntime>::Mpsc;
    type Watch = Watch;
    type Oneshot = <Seeded as AsyncRuntime>::Oneshot;
    type Mutex<T: OptionalSend + 'static> = <Seeded as AsyncRuntime>::Mutex<T>;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        match size_of::<T>() > UNBOXED_BYTES_MAX {
            true => spawn(Box::pin(future)),
            false => spawn(future),
        }
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Seeded::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Seeded::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Seeded::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Seeded::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        *join_error == TaskError::Panicked
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Seeded::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(Seeded::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
