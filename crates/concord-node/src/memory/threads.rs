//! Bounds the threads that requests start. Work waits for a turn, in the order of arrival.
//!
//! Short work and searches have separate turns, so that a long query delays no read of one key. All nodes of a process
//! share the turns. Not here: work that waits for a disk or a bucket, which its callers bound.

use std::sync::LazyLock;
use std::thread;

use tokio::sync::Semaphore;

use super::room::process_plan;
use crate::error::{Error, ErrorKind};
use crate::limits::SEARCH_THREADS_MAX;

static COMPUTING: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(computing_turns()));
static SEARCHING: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(process_plan().threads.min(SEARCH_THREADS_MAX)));

/// One turn for each processor, and one more. Further threads would be no faster.
fn computing_turns() -> usize {
    let processors = thread::available_parallelism().map_or(1, usize::from);
    process_plan().threads.min(processors + 1)
}

/// Runs short work that only needs a processor, such as the conversion of a large value, on a separate thread.
///
/// # Errors
///
/// `shutting_down` if the runtime is stopping.
pub async fn computing<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    in_turn(&COMPUTING, work).await
}

/// Runs a read that may visit much of the store on a separate thread.
///
/// # Errors
///
/// `shutting_down` if the runtime is stopping.
pub async fn searching<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    in_turn(&SEARCHING, work).await
}

async fn in_turn<T: Send + 'static>(
    turns: &'static Semaphore,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let turn = turns.acquire().await;
    // The work keeps its turn even if its caller gives up.
    let done = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    done.await
        .map_err(|_| Error::new(ErrorKind::ShuttingDown, "the runtime is shutting down"))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn many_large_requests_share_few_threads() {
        let (gate, started) = (Arc::new(Semaphore::new(0)), Arc::new(AtomicUsize::new(0)));
        let turns = computing_turns();
        let work = |number| {
            let (gate, started) = (Arc::clone(&gate), Arc::clone(&started));
            computing(move || {
                started.fetch_add(1, Ordering::SeqCst);
                drop(tokio::runtime::Handle::current().block_on(gate.acquire()));
                number
            })
        };
        let mut all: Vec<_> = (0..4 * turns).map(|number| work(number).boxed()).collect();
        for one in &mut all {
            assert!(one.now_or_never().is_none());
        }
        let searched = searching(|| 7).await;
        let (free, begun) = (COMPUTING.available_permits(), started.load(Ordering::SeqCst));
        gate.close();
        assert!(
            free == 0 && begun <= turns,
            "{free} turns are free, {begun} began"
        );
        assert_eq!(searched.unwrap(), 7);
        let done = futures::future::try_join_all(all).await.unwrap();
        assert!(done.into_iter().eq(0..4 * turns));
    }
}
