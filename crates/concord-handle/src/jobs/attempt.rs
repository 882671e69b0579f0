//! One attempt of a job in a Rust program: what its closure gets, and how the result of the closure ends it.

use std::fmt;
use std::ops::Deref;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use concord_core::key::Key;
use concord_query::queue::JOB;
use futures::FutureExt as _;
use tokio::sync::SetOnce;
use tokio::time::Instant;

use super::claim::{ClaimId, read_value};
use super::end::End;
use super::signals::{JobError, cause_of, end_of};
use super::stored::{Entry, Keys, stopped_key, system_time, worker_key};
use super::worker::{Shared, outlast};
use crate::concord::background::LeaseTrust;
use crate::concord::{Concord, spans};
use crate::error::Error;
use crate::limits::{JOB_CANCEL_GRACE, RECIPE_RETRY_PAUSE};
use crate::table::{Attempts, Completion, Holder, Tx};

/// A job that a worker runs. Dereferences to its value.
#[derive(Debug)]
pub struct Job<T> {
    /// The id, which is the same in all attempts. Give it to other services as an idempotency key.
    pub id: String,
    /// The value.
    pub value: T,
    /// The number of this attempt, from 1.
    pub attempt: u32,
    /// When the job was first due. For a schedule, it is the time of the tick.
    pub due: SystemTime,
    claim: Arc<Claim>,
}

pub(super) struct Claim {
    db: Concord,
    keys: Keys,
    pub(super) entry: Entry,
    job: Key,
    pub(super) limit: Duration,
    deadline: Instant,
    lease: Arc<LeaseTrust>,
    cancelled: SetOnce<()>,
    is_completed: AtomicBool,
    has_ended: AtomicBool,
}

impl<T> Job<T> {
    pub(super) fn new(claim: Arc<Claim>, value: T) -> Self {
        Self {
            id: claim.entry.id.clone(),
            value,
            attempt: claim.entry.state.attempts,
            due: system_time(claim.entry.state.due),
            claim,
        }
    }

    /// Runs a [transaction](Concord::transaction) whose commit also completes the job. Its writes happen exactly once,
    /// however often the job runs. After a commit, the result of the worker's closure no longer matters.
    ///
    /// During an outage, it runs the closure again until the time limit, or until the job is lost. If the answer
    /// to the commit is lost, it waits for the cluster and finds out the outcome.
    ///
    /// # Errors
    ///
    /// The error of the closure, or an [`Error`]:
    ///
    /// - `condition_failed` with the detail `token` if this attempt no longer has the job, or has completed it.
    /// - `outcome_unknown` if the outcome cannot be found out. The job is then complete, or will run again.
    /// - Otherwise those of [`Concord::transaction`].
    pub async fn complete<R>(
        &self,
        body: impl AsyncFnOnce(&Tx) -> Result<R, JobError> + Clone,
    ) -> Result<R, JobError> {
        let claim = &*self.claim;
        let (db, keys, entry) = (&claim.db, &claim.keys, &claim.entry);
        let worker = Key::new(worker_key(keys, entry.number))?;
        let stopped = Key::new(stopped_key(keys, entry.number, entry.revision, &entry.id))?;
        loop {
            // I29: the commit compares and deletes the claim, so only one can succeed.
            let holder = Holder {
                name: "the claim of the job",
                key: &entry.key,
                token: entry.revision,
                completion: Some(Completion {
                    job: &claim.job,
                    worker: &worker,
                    stopped: &stopped,
                    has_ended: &claim.has_ended,
                }),
            };
            let attempts = Attempts::new(db, db.request_timeout(), Some(holder)).waiting_for_rate();
            let (done, last_outage) = db.with_last_outage(attempts.run(body.clone())).await;
            let error = match done {
                Ok(committed) => {
                    claim.is_completed.store(true, Ordering::SeqCst);
                    return Ok(committed.value);
                }
                Err(error) => error,
            };
            // A timeout after conflicts has the number of their attempts, and is no outage.
            let is_outage = |cause: &&Error| db.is_outage(cause) && cause.number("attempts").is_none();
            // An error of `anyhow` hides the type of its cause.
            match cause_of::<Error>(&error)
                .or(last_outage.as_ref())
                .filter(is_outage)
            {
                Some(outage) if claim.is_open() => db.log_retry("the completion of a job", outage),
                Some(_) | None => return Err(error),
            }
            tokio::time::sleep(RECIPE_RETRY_PAUSE).await;
        }
    }

    /// Returns `false` if this attempt has ended, has reached its time limit, or its job was cancelled, as far as the
    /// worker knows. If the worker cannot renew its lease, this is `false` before another worker can start the job. It
    /// becomes `true` again if the lease has survived the outage.
    ///
    /// Work on another thread can ask this between its steps. Only [`Job::complete`] is fenced.
    pub fn is_held(&self) -> bool {
        self.claim.is_open() && self.claim.lease.is_alive()
    }

    /// Completes when the job is [cancelled](super::Queue::cancel). The closure then has five seconds to clean up, before
    /// the worker drops it. Its result no longer matters.
    pub async fn cancelled(&self) {
        self.claim.cancelled.wait().await;
    }
}

impl<T> Deref for Job<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl Claim {
    pub(super) fn new(shared: &Shared, entry: Entry, lease: Arc<LeaseTrust>) -> Result<Self, Error> {
        let limit = shared.options.limit_of(&entry);
        Ok(Self {
            db: shared.db.clone(),
            keys: shared.keys.clone(),
            job: Key::new(shared.keys.of(JOB, &entry.id))?,
            entry,
            limit,
            deadline: shared.db.instant() + limit,
            lease,
            cancelled: SetOnce::new(),
            is_completed: AtomicBool::new(false),
            has_ended: AtomicBool::new(false),
        })
    }

    pub(super) fn id(&self) -> ClaimId {
        (self.entry.key.clone(), self.entry.revision)
    }

    pub(super) fn cancel(&self) {
        // It may have been set before.
        _ = self.cancelled.set(());
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.cancelled.initialized()
    }

    /// Call it before this process may delete the claim.
    pub(super) fn mark_ended(&self) {
        self.has_ended.store(true, Ordering::SeqCst);
    }

    /// Returns whether a completion can still succeed, as far as the worker knows.
    fn is_open(&self) -> bool {
        let is_over = self.has_ended.load(Ordering::SeqCst) || self.is_completed.load(Ordering::SeqCst);
        !is_over && !self.is_cancelled() && self.db.instant() < self.deadline
    }
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.entry.key, f)
    }
}

impl Shared {
    /// Runs a claimed job, and records its end.
    pub(super) async fn attempt(&self, claim: &Arc<Claim>) -> Result<(), Error> {
        let work = AssertUnwindSafe(self.work_on(claim)).catch_unwind();
        let grace = async {
            claim.cancelled.wait().await;
            self.db.sleep_until(self.db.instant() + JOB_CANCEL_GRACE).await;
        };
        let end = tokio::select! {
            biased;
            // First, because a shutdown also fails the requests of the job, which must not count.
            () = self.abandoned() => End::Released,
            // Before the work, which could use up the budget of the task in each poll.
            () = self.db.sleep_until(claim.deadline) => End::overdue(claim.limit),
            () = grace => End::Released,
            ended = work => ended.unwrap_or_else(|panic| {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
                Ok(End::Failed(format!("panicked: {text}")))
            })?,
        };
        claim.mark_ended();
        if claim.is_completed.load(Ordering::SeqCst) || claim.is_cancelled() {
            return Ok(());
        }
        while let Err(error) = self
            .options
            .retries
            .end(&self.db, &self.keys, &claim.entry, &end)
            .await
        {
            outlast(&self.db, error).await?;
        }
        Ok(())
    }

    async fn work_on(&self, claim: &Arc<Claim>) -> Result<End, Error> {
        let (db, entry) = (&self.db, &claim.entry);
        let value = match db.patiently(|| read_value(db, &self.keys, entry)).await? {
            Ok(value) => value,
            Err(end) => return Ok(end),
        };
        let work = match (self.work)(Arc::clone(claim), &value) {
            Ok(work) => work,
            // A worker with a newer type may take the next attempt.
            Err(unfit) => return Ok(End::Failed(format!("the job does not fit its type: {unfit}"))),
        };
        drop(value);
        let ended = spans::of_application(work).await;
        Ok(ended.map_or_else(|error| end_of(&error), |()| End::Done))
    }
}
