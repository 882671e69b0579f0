//! The one rule for mirrors, watches, renewals, registrations, campaigns and waiting recipes.
//!
//! | a request fails with | the work | the log |
//! | --- | --- | --- |
//! | an [error that passes](Concord::is_passing) | tries again | a warning, at a limited rate |
//! | [lost history](is_history_lost) | reads the current state; a plain watch ends | |
//! | any other error | ends, and its next use returns the error | an error, unless the handle was shut down |
//!
//! Not here: the attempts within one request (`concord-remote`).

mod abandoned;
mod backoff;
#[cfg(feature = "embedded")]
mod feeds;
mod lease_keeper;
mod release;
mod shared_watch;

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

pub(crate) use self::backoff::Backoff;
#[cfg(feature = "embedded")]
pub(crate) use self::feeds::FeedReader;
pub(crate) use self::lease_keeper::{LeaseKeeper, LeaseTrust};
pub(crate) use self::release::TrackedLease;
use super::{Chains, Concord, Reservations, Turns, by_backend, carried, spans};
use crate::error::{Error, ErrorKind};
use crate::limits::{OUTAGE_CAUSE_AGE_MAX, OUTAGE_WARNING_INTERVAL, RECIPE_RETRY_PAUSE};

/// What the background work of a handle and all its clones shares, whatever their tokens.
#[derive(Default)]
pub(super) struct Background {
    leases: release::Leases,
    abandoned: abandoned::Leases,
    watches: shared_watch::Watches,
    turns: Turns,
    reservations: Reservations,
    chains: Chains,
    pub(super) table_indexes: super::table_indexes::TableIndexes,
    pub(super) unfinished: super::unfinished::Unfinished,
    /// The number of ids that the handle has made for jobs.
    pub(super) job_ids: std::sync::atomic::AtomicU64,
    pub(super) clock: super::clock::LeaderClock,
    #[cfg(feature = "embedded")]
    pub(super) job_index: Mutex<super::local::jobs::JobIndex>,
    /// The pools of hosted workers, whose type is in a module above this one.
    #[cfg(feature = "embedded")]
    job_pools: std::sync::OnceLock<Box<dyn std::any::Any + Send + Sync>>,
    warned_at: Mutex<Option<Instant>>,
    /// Signals each failure after which work tries again.
    retries: Notify,
    /// When a node that serves calls has last found that it is not cut off.
    #[cfg(feature = "embedded")]
    pub(super) connected_at: Mutex<Option<Instant>>,
    /// When a node has last found that it receives all changes.
    #[cfg(feature = "embedded")]
    pub(super) current_at: Mutex<Option<Instant>>,
    /// The lists that the observers of a node share.
    #[cfg(feature = "embedded")]
    feeds: feeds::Feeds,
    /// The stamps that the owner of a shared directory has granted.
    #[cfg(feature = "embedded")]
    pub(super) stamps: super::shared::Issuer,
}

impl fmt::Debug for Background {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Background").finish_non_exhaustive()
    }
}

/// Returns whether the history no longer continues a position: after compaction or a restore, or in another cluster.
pub(crate) fn is_history_lost(error: &Error) -> bool {
    matches!(error.kind(), ErrorKind::Compacted | ErrorKind::FutureRevision)
}

impl Concord {
    pub(super) fn background(&self) -> &Background {
        by_backend!(self, local => local.handle_state(), remote => &remote.background)
    }

    /// Returns the queues of conflicting transactions.
    pub(crate) fn turns(&self) -> &Turns {
        &self.background().turns
    }

    /// Returns the keys that starving transactions have reserved.
    #[inline]
    pub(crate) fn reservations(&self) -> &Reservations {
        &self.background().reservations
    }

    /// Returns the rows that are being updated.
    pub(crate) fn chains(&self) -> &Chains {
        &self.background().chains
    }

    /// Returns a number that is greater than the earlier ones of this handle.
    pub(crate) fn next_job_number(&self) -> u64 {
        let ids = &self.background().job_ids;
        ids.fetch_add(1, std::sync::atomic::Ordering::Relaxed)
    }

    /// Returns the pools of hosted workers.
    #[cfg(feature = "embedded")]
    pub(crate) fn job_pools<T: Default + Send + Sync + 'static>(&self) -> &T {
        let pools = self.background().job_pools.get_or_init(|| Box::<T>::default());
        pools.downcast_ref().expect("one module keeps its pools here")
    }

    /// Returns whether two clones of a handle have shown the same credentials.
    #[cfg(feature = "embedded")]
    pub(crate) fn has_caller_of(&self, other: &Self) -> bool {
        by_backend! { self,
            one => by_backend!(other, other => one.caller() == other.caller(), _ => false),
            one => by_backend!(other, _ => false, other => one.calls.is_same_caller(&other.calls)),
        }
    }

    /// Returns whether both handles come from one call of `open` or `connect`.
    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        by_backend! { self,
            one => by_backend!(other, other => std::ptr::eq(one.running(), other.running()), _ => false),
            one => by_backend!(other, _ => false, other => one.calls.shares_connections(&other.calls)),
        }
    }

    /// Returns the id of the cluster, if this handle knows it yet.
    #[doc(hidden)]
    pub fn known_cluster_id(&self) -> Option<u128> {
        by_backend! { self.answering(),
            local => local.service().node().cluster_id(),
            remote => remote.calls.cluster_id(),
        }
    }

    /// Returns how often another cluster has begun to answer this handle.
    #[doc(hidden)]
    pub fn cluster_changes(&self) -> u64 {
        by_backend!(self, _ => 0, remote => remote.calls.cluster_changes())
    }

    /// Fails with lost history unless [`Concord::cluster_changes`] is still `changes`.
    #[doc(hidden)]
    pub fn check_cluster(&self, changes: u64) -> Result<(), Error> {
        by_backend!(self, _ => Ok(()), remote => remote.calls.check_cluster(changes))
    }

    /// Returns whether the error says only that no node can answer now. An embedded node that stops does not come
    /// back, but a remote handle has other servers, and a server can restart.
    pub(crate) fn is_outage(&self, error: &Error) -> bool {
        let kind = error.kind();
        let is_of_server = matches!(
            kind,
            ErrorKind::ShuttingDown | ErrorKind::StorageFailed | ErrorKind::Corrupt
        );
        matches!(
            kind,
            ErrorKind::Timeout | ErrorKind::NoQuorum | ErrorKind::NotReady
        ) || (is_of_server && self.is_remote() && !self.is_shutting_down())
    }

    /// Returns whether a retry may succeed. A retry is safe for a put that recognizes its own earlier attempts.
    pub(crate) fn is_passing(&self, error: &Error) -> bool {
        let kind = error.kind();
        self.is_outage(error)
            || kind == ErrorKind::OutcomeUnknown
            || (kind.is_retryable() && kind != ErrorKind::ShuttingDown)
    }

    /// Applies the rule to a failure of `work`: waits for `pause` if the work should try again.
    ///
    /// # Errors
    ///
    /// The same error, if it ends the work.
    pub(crate) async fn retry_after(&self, work: &str, error: Error, pause: Duration) -> Result<(), Error> {
        if !self.is_passing(&error) {
            return Err(error);
        }
        self.log_retry(work, &error);
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Logs that `work` tries again. An outage hits all work of a handle at once, so most lines are for debugging.
    pub(crate) fn log_retry(&self, work: &str, error: &Error) {
        self.background().retries.notify_waiters();
        let mut warned_at = self.background().warned_at.lock();
        if warned_at.is_some_and(|at| at.elapsed() < OUTAGE_WARNING_INTERVAL) {
            tracing::debug!(%error, "{work} has failed, and tries again");
        } else {
            *warned_at = Some(Instant::now());
            tracing::warn!(%error, "{work} has failed, and tries again");
        }
    }

    /// Waits until background work has failed and tries again. This is for programs that show no log.
    #[doc(hidden)]
    pub async fn next_retry(&self) {
        self.background().retries.notified().await;
    }

    /// Logs the end of `work` for which no caller may be waiting.
    pub(crate) fn log_end(&self, work: &str, name: &dyn fmt::Display, error: &dyn fmt::Display) {
        if self.is_shutting_down() {
            tracing::debug!(%name, %error, "{work} has ended");
        } else {
            tracing::error!(%name, %error, "{work} has ended");
        }
    }

    /// Repeats a request until it succeeds or fails for good.
    pub(crate) async fn patiently<T, L>(&self, mut ask: impl FnMut() -> L) -> Result<T, Error>
    where
        // With an async closure, the compiler cannot prove that the whole future is `Send`.
        L: Future<Output = Result<T, Error>>,
    {
        loop {
            let error = match ask().await {
                Err(error) => error,
                answer => return answer,
            };
            self.retry_after("a recipe", error, RECIPE_RETRY_PAUSE).await?;
        }
    }

    /// Repeats a release for up to `timeout` while the rate of a tenant refuses it. Other clients wait for that release.
    pub(crate) async fn within_rate<T, W>(timeout: Duration, release: impl Fn() -> W) -> Result<T, Error>
    where
        W: IntoFuture<Output = Result<T, Error>>,
    {
        let deadline = Instant::now() + timeout;
        loop {
            match release().await {
                Err(error) if error.kind() == ErrorKind::RateLimited => {
                    let pause = error
                        .number("retry_after_ms")
                        .map_or(RECIPE_RETRY_PAUSE, Duration::from_millis);
                    if pause >= deadline.saturating_duration_since(Instant::now()) {
                        return Err(error);
                    }
                    tokio::time::sleep(pause).await;
                }
                done => return done,
            }
        }
    }

    /// Repeats a read while no node can answer. Unlike [`Concord::patiently`], it reports a limit that is reached.
    pub(crate) async fn through_outages<T, L>(&self, mut ask: impl FnMut() -> L) -> Result<T, Error>
    where
        L: Future<Output = Result<T, Error>>,
    {
        loop {
            let error = match ask().await {
                Err(error) if self.is_outage(&error) => error,
                answer => return answer,
            };
            self.retry_after("a recipe", error, RECIPE_RETRY_PAUSE).await?;
        }
    }

    /// Runs the work of a program, and also returns the passing error that one of its requests had shortly before its
    /// end. The work's own error has a type that the handle cannot inspect.
    pub(crate) async fn with_last_outage<T>(&self, work: impl Future<Output = T>) -> (T, Option<Error>) {
        let noted = async { (work.await, LAST_FAILURE.with(Cell::take)) };
        let (done, failure) = LAST_FAILURE.scope(Cell::new(None), noted).await;
        let recent =
            failure.filter(|(at, error)| at.elapsed() < OUTAGE_CAUSE_AGE_MAX && self.is_passing(error));
        (done, recent.map(|(_, error)| error))
    }
}

tokio::task_local! {
    /// The last failed request within [`Concord::with_last_outage`].
    static LAST_FAILURE: Cell<Option<(Instant, Error)>>;
}

/// Records the failure of a request for [`Concord::with_last_outage`].
pub(crate) fn note_failure(error: &Error) {
    // Most tasks do not ask for it.
    _ = LAST_FAILURE.try_with(|last| last.set(Some((Instant::now(), error.clone()))));
}

/// Runs a request in a task of its own. If the caller no longer waits, the task drops the answer, which can then undo
/// what the request has done.
///
/// # Errors
///
/// `shutting_down` if the runtime ends first.
pub async fn detached<T: Send + 'static>(
    request: impl Future<Output = T> + Send + 'static,
) -> Result<T, Error> {
    let (sender, receiver) = oneshot::channel();
    let request = spans::inherited(request);
    tokio::spawn(carried(async move { drop(sender.send(request.await)) }));
    let gone = |_| Error::new(ErrorKind::ShuttingDown, "the runtime is shutting down");
    receiver.await.map_err(gone)
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_remote_handle_outlasts_a_server_that_stops_but_not_its_own_shutdown() {
        let db = Concord::connect(["localhost"]).unwrap();
        let ask = async |errors: &[ErrorKind]| {
            let mut errors = errors.iter().map(|kind| Error::new(*kind, "not now"));
            let asked = db.patiently(|| ready(errors.next().map_or(Ok(()), Err)));
            asked.await.map_err(|error| error.kind())
        };
        let outage = [ErrorKind::NoQuorum, ErrorKind::Timeout, ErrorKind::ShuttingDown];
        assert_eq!(ask(&outage).await, Ok(()));
        assert_eq!(ask(&[ErrorKind::Forbidden]).await, Err(ErrorKind::Forbidden));
        db.shutdown().await.unwrap();
        assert_eq!(ask(&outage).await, Err(ErrorKind::ShuttingDown));
    }
}
