//! The options of a worker, and what all its tasks share.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use concord_core::record::Record;
use concord_value::UnfitValue;
use futures::future::{BoxFuture, FutureExt as _};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::attempt::{Claim, Job};
use super::end::Retries;
use super::signals::JobError;
use super::stored::{Entry, Keys, typed};
use super::{Queue, dispatch};
use crate::concord::{Concord, carried, spans};
use crate::error::{Error, ErrorKind};
use crate::limits::{
    JOB_ATTEMPTS_MAX, JOB_CONCURRENCY_MAX, RECIPE_LOOK_PAUSE, RECIPE_RETRY_PAUSE, RECIPE_TTL_DEFAULT,
};

/// A longer time limit is as good as none, and could overflow an instant.
const LIMIT_MAX: Duration = Duration::from_secs(100 * 365 * 86_400);

impl<T> Queue<T> {
    /// Returns a worker, which [`Worker::run`] starts. A queue can have any number of them, on any instances.
    pub fn worker(&self) -> Worker<T> {
        Worker(self.clone(), Options::DEFAULT)
    }
}

/// Runs the jobs of a queue, and the ticks of its schedules: see [`Queue::worker`].
#[derive(Debug)]
#[must_use = "nothing happens until it runs"]
pub struct Worker<T>(Queue<T>, Options);

#[derive(Clone, Copy, Debug)]
pub(super) struct Options {
    pub(super) concurrency: usize,
    pub(super) retries: Retries,
    pub(super) time_limit: Duration,
    pub(super) ttl: Duration,
}

impl<T: DeserializeOwned + Send + 'static> Worker<T> {
    /// Sets how many jobs run at a time, each in a task of its own: 8 by default, 1 to 10,000.
    pub fn concurrency(mut self, jobs: usize) -> Self {
        self.1.concurrency = jobs;
        self
    }

    /// Sets after how many failed attempts a job is dead: 10 by default, 1 to 100.
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.1.retries.attempts = attempts;
        self
    }

    /// Sets the pause after the first failure, which doubles up to `longest`: 5 seconds and 1 hour by default. Each pause
    /// is shortened by up to a quarter, at random.
    pub fn backoff(mut self, first: Duration, longest: Duration) -> Self {
        self.1.retries.backoff = (first, longest);
        self
    }

    /// Sets after what elapsed time an attempt is dropped and has failed: 10 minutes by default. That does not stop its
    /// threads of `spawn_blocking`, or its child processes.
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.1.time_limit = limit;
        self
    }

    /// Sets how long after a crash of this worker the others take over its jobs: 10 seconds by default.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.1.ttl = ttl;
        self
    }

    /// Also retries a job whose worker has crashed while the cluster needs this node for its quorum. By default such a job
    /// waits, because it may have caused the crash.
    pub fn risk_quorum(mut self) -> Self {
        self.1.retries.risks_quorum = true;
        self
    }

    /// Runs a clone of the closure for each job. `Ok` completes the job. An error or a panic is a failed attempt,
    /// except for the errors [`Snooze`](super::Snooze) and [`GiveUp`](super::GiveUp).
    ///
    /// The worker outlasts outages. If you drop this future or shut the handle down, it drops the running attempts, and
    /// returns their jobs to the queue without counting them.
    ///
    /// # Errors
    ///
    /// `invalid_request` or `invalid_ttl` for an option, `shutting_down`, `unauthorized` and `forbidden`.
    pub async fn run<F: Future<Output = Result<(), JobError>> + Send + 'static>(
        self,
        work: impl FnOnce(Job<T>) -> F + Clone + Send + Sync + 'static,
    ) -> Result<(), Error> {
        self.run_until(pending(), work).await
    }

    /// Does the same until `stop` completes. It then takes no further job, and returns when the running ones have ended.
    ///
    /// # Errors
    ///
    /// Those of [`Worker::run`].
    pub async fn run_until<F: Future<Output = Result<(), JobError>> + Send + 'static>(
        self,
        stop: impl Future<Output = ()>,
        work: impl FnOnce(Job<T>) -> F + Clone + Send + Sync + 'static,
    ) -> Result<(), Error> {
        let Self(Queue { concord, keys, .. }, options) = self;
        options.check()?;
        let work: Work = Box::new(move |claim, record| {
            let value = typed(&record.value).map_err(|error| error.of_key(&record.key))?;
            Ok(work.clone()(Job::new(claim, value)).boxed())
        });
        let (keys, (drain, draining)) = (keys?, watch::channel(false));
        let shared = Shared {
            db: concord,
            keys,
            options,
            work,
            draining,
        };
        // In a task, so that it can return its jobs after this future was dropped.
        let mut task = tokio::spawn(spans::untraced(carried(dispatch::run(Arc::new(shared)))));
        let ended = tokio::select! {
            biased;
            ended = &mut task => ended,
            () = stop => {
                drain.send_replace(true);
                task.await
            }
        };
        ended.map_err(|error| {
            Error::new(
                ErrorKind::ShuttingDown,
                format!("the worker has stopped: {error}"),
            )
        })?
    }
}

impl Options {
    pub(super) const DEFAULT: Self = Self {
        concurrency: 8,
        retries: Retries {
            attempts: 10,
            backoff: (Duration::from_secs(5), Duration::from_secs(3_600)),
            risks_quorum: false,
        },
        time_limit: Duration::from_secs(600),
        ttl: RECIPE_TTL_DEFAULT,
    };

    /// Returns the time limit of an attempt.
    pub(super) fn limit_of(&self, entry: &Entry) -> Duration {
        let own = entry.state.limit_ms.flatten().map(Duration::from_millis);
        own.unwrap_or(self.time_limit).min(LIMIT_MAX)
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        Err(Error::invalid_request(
            if !(1..=JOB_CONCURRENCY_MAX).contains(&self.concurrency) {
                format!("the concurrency of a worker must be 1 to {JOB_CONCURRENCY_MAX}")
            } else if !(1..=JOB_ATTEMPTS_MAX).contains(&self.retries.attempts) {
                format!("the attempts of a job must be 1 to {JOB_ATTEMPTS_MAX}")
            } else if self.retries.backoff.0 > self.retries.backoff.1 {
                "the first pause of a backoff must not exceed the longest one".to_owned()
            } else if self.time_limit.is_zero() {
                "the time limit of a job must not be zero".to_owned()
            } else {
                return Ok(());
            },
        ))
    }
}

/// Reads the value of a job, and starts the closure of the program.
type Work = Box<
    dyn Fn(Arc<Claim>, &Record) -> Result<BoxFuture<'static, Result<(), JobError>>, UnfitValue> + Send + Sync,
>;

pub(super) struct Shared {
    pub(super) db: Concord,
    pub(super) keys: Keys,
    pub(super) options: Options,
    pub(super) work: Work,
    /// Becomes true if the running jobs should finish. It closes if the program no longer waits for them.
    draining: watch::Receiver<bool>,
}

impl Shared {
    /// Completes when the worker should take no further job.
    pub(super) async fn stopping(&self) {
        self.signalled(|is_draining| *is_draining).await;
    }

    /// Completes when the worker should drop its running jobs.
    pub(super) async fn abandoned(&self) {
        self.signalled(|_| false).await;
    }

    async fn signalled(&self, is_enough: fn(&bool) -> bool) {
        let mut draining = self.draining.clone();
        tokio::select! {
            biased;
            _ = self.db.shutdown_begun() => {}
            _ = draining.wait_for(is_enough) => {}
        }
    }
}

/// Pauses after an error that a worker outlasts, and returns any other one.
pub(super) async fn outlast(db: &Concord, error: Error) -> Result<(), Error> {
    if error.kind() != ErrorKind::QuotaExceeded {
        return db.retry_after("a worker", error, RECIPE_RETRY_PAUSE).await;
    }
    db.log_retry("a worker", &error);
    tokio::time::sleep(RECIPE_LOOK_PAUSE).await;
    Ok(())
}
