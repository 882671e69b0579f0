//! One attempt of a job, from its claim to its end.
//!
//! Every end deletes the key of the claim, and only if that key is unchanged. So an attempt has at most one end.

use std::fmt;
use std::ops::Deref;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use concord_core::key::Key;
use futures::FutureExt as _;

use super::stored::{DEAD, Entry, FORMAT, JOB, State, WAITING, cut, later, system_time};
use super::worker::Shared;
use crate::concord::Concord;
use crate::error::{Error, ErrorKind};
use crate::limits::{JOB_CRASHES_MAX, JOB_ERROR_BYTES_MAX};
use crate::table::{Attempts, Completion, Holder, Tx};
use crate::txn::{Transaction, key};

/// The shortest pause after a crash. A follower needs this long to notice that another one is gone.
pub(super) const CRASH_PAUSE: Duration = Duration::from_secs(5);

/// The key of a dead job is at least this much shorter than that of a running one, with room for a longer length.
const DEAD_SAVES_BYTES: usize = 16;

/// The error of an attempt. `?` converts any error to it. A dead job keeps its text.
pub type JobError = Box<dyn std::error::Error + Send + Sync>;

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
    entry: Entry,
    job: Key,
    worker: Key,
    is_completed: AtomicBool,
    has_ended: AtomicBool,
}

impl<T> Job<T> {
    pub(super) fn new(claim: Arc<Claim>, value: T) -> Self {
        let Entry { id, state, .. } = &claim.entry;
        let (id, attempt, due) = (id.clone(), state.attempts, system_time(state.due));
        Self {
            id,
            value,
            attempt,
            due,
            claim,
        }
    }

    /// Runs a [transaction](Concord::transaction) whose commit also completes the job. Its writes happen exactly once,
    /// however often the job runs. After a commit, the result of the worker's closure no longer matters.
    ///
    /// If the answer to the commit is lost, it waits for the cluster and finds out the outcome.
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
        let Claim {
            db,
            entry,
            job,
            worker,
            has_ended,
            ..
        } = &*self.claim;
        // I29: the commit compares and deletes the claim, so only one can succeed.
        let holder = Holder {
            name: "the claim of the job",
            key: &entry.key,
            token: entry.revision,
            completion: Some(Completion {
                job,
                worker,
                has_ended,
            }),
        };
        let committed = Attempts::new(db, db.request_timeout(), Some(holder))
            .run(body)
            .await?;
        self.claim.is_completed.store(true, Ordering::SeqCst);
        Ok(committed.value)
    }
}

impl<T> Deref for Job<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entry.key.fmt(f)
    }
}

/// The reason of a failure, and whether the job is dead.
type Failure<'a> = (&'a str, bool);

/// How an attempt ends.
pub(super) enum End {
    Done,
    /// The attempt does not count.
    Released,
    Failed(String),
    /// No attempt can succeed.
    Unfit(String),
    Crashed,
}

impl Shared {
    /// Runs a claimed job, and records its end.
    pub(super) async fn attempt(&self, entry: Entry, worker: Key) -> Result<(), Error> {
        let limit = entry
            .state
            .limit_ms
            .map_or(self.options.time_limit, Duration::from_millis);
        let (db, job) = (self.db.clone(), Key::new(self.keys.of(JOB, &entry.id))?);
        let (is_completed, has_ended) = Default::default();
        let claim = Arc::new(Claim {
            db,
            entry,
            job,
            worker,
            is_completed,
            has_ended,
        });
        let work = AssertUnwindSafe(self.work_on(&claim)).catch_unwind();
        let end = tokio::select! {
            biased;
            // First, because a shutdown also fails the requests of the job, which must not count.
            () = self.cancelled() => End::Released,
            // Before the work, which could use up the budget of the task in each poll.
            () = self.db.sleep_until(later(self.db.timestamp(), limit)) => {
                End::Failed(format!("the time limit of {limit:?} has passed"))
            }
            ended = work => ended.unwrap_or_else(|panic| {
                let text = panic.downcast_ref::<String>().map(String::as_str);
                let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or_default();
                Ok(End::Failed(format!("panicked: {text}")))
            })?,
        };
        claim.has_ended.store(true, Ordering::SeqCst);
        match claim.is_completed.load(Ordering::SeqCst) {
            true => Ok(()),
            false => self.end(&claim.entry, &end).await,
        }
    }

    async fn work_on(&self, claim: &Arc<Claim>) -> Result<End, Error> {
        if claim.entry.state.format != FORMAT {
            return Ok(End::Unfit(
                "the state of the job has an unknown format".to_owned(),
            ));
        }
        let read = || {
            self.db
                .get(claim.job.clone())
                .eventual()
                .min_revision(claim.entry.revision)
                .into_future()
        };
        let Some(value) = self.db.patiently(read).await?.data else {
            return Ok(End::Unfit("the value of the job was deleted".to_owned()));
        };
        let work = match (self.work)(Arc::clone(claim), &value.to_record(claim.job.clone())) {
            Ok(work) => work,
            Err(unfit) => return Ok(End::Unfit(format!("the job does not fit its type: {unfit}"))),
        };
        drop(value);
        let Err(error) = work.await else {
            return Ok(End::Done);
        };
        let causes = std::iter::successors(Some(&*error as &dyn std::error::Error), |error| error.source());
        Ok(End::Failed(
            causes
                .take(8)
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(": "),
        ))
    }

    /// Ends an attempt, unless it has ended already. So it is safe to repeat after an unknown outcome.
    pub(super) async fn end(&self, entry: &Entry, end: &End) -> Result<(), Error> {
        let mut is_full = false;
        loop {
            let (change, failure) = self.change(entry, end, is_full)?;
            match self.db.txn().then(change).compress(false).await {
                Err(error) if error.kind() == ErrorKind::QuotaExceeded && !is_full => is_full = true,
                Err(error) => self.outlast(error).await?,
                Ok(done) => {
                    if let Some((error, is_dead)) = failure.filter(|_| super::dispatch::succeeded(&done, 0)) {
                        let (queue, attempt) = (&*self.keys.name, entry.state.attempts);
                        tracing::warn!(
                            queue,
                            id = entry.id,
                            attempt,
                            is_dead,
                            error,
                            "an attempt of a job has failed"
                        );
                    }
                    return Ok(());
                }
            }
        }
    }

    /// Returns the writes of an end.
    fn change<'a>(
        &self,
        entry: &Entry,
        end: &'a End,
        is_full: bool,
    ) -> Result<(Transaction, Option<Failure<'a>>), Error> {
        let (
            Entry {
                id, state: before, ..
            },
            now,
        ) = (entry, self.db.timestamp());
        let mut state = before.clone();
        let (reason, is_final) = match end {
            End::Done => return Ok((entry.removal().then(key(self.keys.of(JOB, id)).delete()), None)),
            End::Released => {
                state.attempts = state.attempts.saturating_sub(1);
                return Ok((
                    entry.moved(&self.keys.numbered(WAITING, state.due.get(), id), &state),
                    None,
                ));
            }
            End::Failed(reason) => (cut(reason, JOB_ERROR_BYTES_MAX), false),
            End::Unfit(reason) => (cut(reason, JOB_ERROR_BYTES_MAX), true),
            End::Crashed => {
                state.crashes = state.crashes.saturating_add(1);
                (
                    "worker lost: its process has ended, or could not reach the cluster",
                    state.crashes >= JOB_CRASHES_MAX,
                )
            }
        };
        let is_dead = is_final || state.attempts >= self.options.attempts;
        // A full store takes no more bytes than the state has had.
        let room = before.error.len() + if is_dead { DEAD_SAVES_BYTES } else { 0 };
        state.error = cut(reason, if is_full { room } else { usize::MAX }).to_owned();
        state.failed_at = Some(now).filter(|_| !is_full || before.failed_at.is_some());
        let to = match is_dead {
            true => self.keys.of(DEAD, id),
            false => self
                .keys
                .numbered(WAITING, later(now, self.pause(&state, end)?).get(), id),
        };
        Ok((entry.moved(&to, &state), Some((reason, is_dead))))
    }

    fn pause(&self, state: &State, end: &End) -> Result<Duration, Error> {
        let ((first, longest), [share]) = (self.options.backoff, self.db.random()?);
        let pause = first
            .saturating_mul(2_u32.saturating_pow(state.attempts.saturating_sub(1)))
            .min(longest);
        let is_guarded = matches!(end, End::Crashed) && !self.options.risks_quorum;
        Ok((pause - pause / 1_024 * share.into()).max(if is_guarded { CRASH_PAUSE } else { Duration::ZERO }))
    }
}
