//! Bounds the threads that requests start. Work waits for a turn, in the order of arrival.
//!
//! Short work and searches have separate turns, so that a long query delays no read of one key. A search waits only
//! until its deadline. A tenant has at most half of the turns for searches, and its further ones wait in a line of its own,
//! so others need not wait behind them. All nodes of a process share the turns. Not here: work that waits for a disk or a
//! bucket, which its callers bound.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, Weak};
use std::thread;

use futures::TryFutureExt as _;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};

use super::room::process_plan;
use crate::error::{Error, ErrorKind};
use crate::limits::SEARCH_THREADS_MAX;

static COMPUTING: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(computing_turns()));
static SEARCHING: LazyLock<Searches> =
    LazyLock::new(|| Searches::new(process_plan().threads.min(SEARCH_THREADS_MAX)));

/// For whom a search runs, and how long it may wait for a thread.
#[derive(Clone, Debug)]
pub struct Search {
    tenant: Option<Box<[u8]>>,
    deadline: Instant,
}

impl Search {
    /// Describes the search of a tenant, or of a caller that belongs to none.
    pub fn new(tenant: Option<&[u8]>, deadline: Instant) -> Self {
        let tenant = tenant.map(Box::from);
        Self { tenant, deadline }
    }
}

/// The turns for searches.
struct Searches {
    turns: Arc<Semaphore>,
    /// The most turns that one tenant holds or waits for.
    share: usize,
    tenants: Mutex<HashMap<Box<[u8]>, Weak<Semaphore>>>,
}

impl Searches {
    fn new(threads: usize) -> Self {
        Self {
            turns: Arc::new(Semaphore::new(threads)),
            share: threads / 2,
            tenants: Mutex::default(),
        }
    }

    fn share_of(&self, tenant: Box<[u8]>) -> Arc<Semaphore> {
        let mut tenants = self.tenants.lock();
        tenants.get(&tenant).and_then(Weak::upgrade).unwrap_or_else(|| {
            tenants.retain(|_, share| share.strong_count() > 0);
            let share = Arc::new(Semaphore::new(self.share));
            tenants.insert(tenant, Arc::downgrade(&share));
            share
        })
    }

    /// Waits for a turn, which lasts until the result is dropped.
    async fn turn(&self, Search { tenant, deadline }: Search) -> Result<impl Send + use<>, Error> {
        let wait = |turns: Arc<Semaphore>, cause: &'static str| {
            timeout_at(deadline, turns.acquire_owned()).map_err(move |_| {
                let message = format!(
                    "the read has found no free thread within its timeout, because {cause}: try again, or run fewer \
                     scans and queries at once"
                );
                Error::new(ErrorKind::Overloaded, message)
            })
        };
        let own = match tenant {
            Some(tenant) => Some(wait(self.share_of(tenant), "this tenant uses its whole share").await?),
            None => None,
        };
        Ok((own, wait(Arc::clone(&self.turns), "other reads use all").await?))
    }
}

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
    in_turn(COMPUTING.acquire().await, work).await
}

/// Runs a read that may visit much of the store on a separate thread.
///
/// # Errors
///
/// `overloaded` if no thread is free before the deadline; `shutting_down` if the runtime is stopping.
pub async fn searching<T: Send + 'static>(
    search: Search,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    in_turn(SEARCHING.turn(search).await?, work).await
}

async fn in_turn<T: Send + 'static>(
    turn: impl Send + 'static,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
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
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::time::Duration;

    use futures::FutureExt;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    fn search(tenant: Option<&str>) -> Search {
        Search::new(tenant.map(str::as_bytes), Instant::now() + TIMEOUT)
    }

    #[tokio::test(start_paused = true)]
    async fn a_search_waits_until_its_deadline_and_not_behind_another_tenant() {
        let (searches, began) = (Searches::new(2), Instant::now());
        let turn = |tenant| searches.turn(search(tenant)).boxed();
        let greedy = turn(Some("greedy")).await.unwrap();
        let mut further = turn(Some("greedy"));
        assert!((&mut further).now_or_never().is_none());
        let other = turn(Some("other")).now_or_never().unwrap().unwrap();
        let refused = tokio::join!(further, turn(None));
        for (refused, cause) in [(refused.0, "its whole share"), (refused.1, "other reads")] {
            let error = refused.err().unwrap();
            assert!(
                error.kind() == ErrorKind::Overloaded && error.message().contains(cause),
                "{error}"
            );
        }
        assert_eq!(began.elapsed(), TIMEOUT);
        drop((greedy, other));
        // A free thread is used even after the deadline, and tenants without searches cost no memory.
        assert!(searches.turn(Search::new(Some(b"late"), began)).await.is_ok());
        assert_eq!(searches.tenants.lock().len(), 1);
    }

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
        let searched = searching(search(None), || 7).await;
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
