//! Lists, retries and deletes dead jobs.

use std::time::SystemTime;

use concord_core::ids::Timestamp;
use concord_core::value::Value;
use concord_query::queue::{AT_ONCE, DEAD, JOB};

use super::Queue;
use super::find::{JobInfo, JobState};
use super::stored::{Entry, State, succeeded};
use crate::concord::retried::has_write_id;
use crate::error::{Error, ErrorKind};
use crate::txn::{Transaction, key};

/// The number of writes with which [`Queue::retry_dead`] tries to fit a job into a full store.
const RETRY_WRITES_MAX: u32 = 3;

/// A job that no worker tries again.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeadJob {
    /// The id.
    pub id: String,
    /// The stored value, which need not fit the type of the queue. `None` if it was deleted by hand.
    pub value: Option<Value>,
    /// The number of attempts.
    pub attempts: u32,
    /// Why the last attempt has failed: up to 512 bytes, and fewer if the store was full.
    pub error: String,
    /// When the last attempt has failed. `None` if the store was full.
    pub failed_at: Option<SystemTime>,
}

/// One page of dead jobs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeadJobs {
    /// The jobs, in the order of their ids.
    pub jobs: Vec<DeadJob>,
    /// The id after which the next page starts, or `None` after the last page.
    pub next: Option<String>,
}

impl<T> Queue<T> {
    /// Returns up to 100 dead jobs whose ids follow `after`. Pass `None` for the first page.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`](crate::Concord::scan).
    pub async fn dead_jobs(&self, after: Option<&str>) -> Result<DeadJobs, Error> {
        let page = self.jobs(JobState::Dead, after).await?;
        let dead = |job: JobInfo| DeadJob {
            id: job.id,
            value: job.value,
            attempts: job.attempts,
            error: job.error.unwrap_or_default(),
            failed_at: job.failed_at,
        };
        Ok(DeadJobs {
            jobs: page.jobs.into_iter().map(dead).collect(),
            next: page.next,
        })
    }

    /// Makes a dead job due at once, with all of its attempts. A full store accepts this.
    ///
    /// # Errors
    ///
    /// `not_found` if the queue has no dead job with this id; otherwise those of [`Concord::put`](crate::Concord::put).
    pub async fn retry_dead(&self, id: &str) -> Result<(), Error> {
        let Some(entry) = self.dead_entry(id).await? else {
            return self.answer_without_job(id).await;
        };
        let to = self
            .keys()?
            .numbered(AT_ONCE, self.concord.clock().await?.at.get(), id);
        let retry = async |state: State| self.change_dead(id, entry.moved(&to, &state)).await;
        let is_full = |done: &Result<(), Error>| {
            done.as_ref()
                .is_err_and(|error| error.kind() == ErrorKind::QuotaExceeded)
        };
        let state = State::new(entry.state.due, entry.state.limit_ms.flatten());
        let mut done = retry(state.clone()).await;
        // The key of a waiting job is longer. In a full store, its state gives up as many bytes.
        for due in [state.due, Timestamp::new(0)] {
            if is_full(&done) {
                done = retry(State {
                    due,
                    ..state.clone().without_nulls()
                })
                .await;
            }
        }
        done
    }

    /// Deletes a dead job, and frees its id.
    ///
    /// # Errors
    ///
    /// Those of [`Queue::retry_dead`].
    pub async fn delete_dead(&self, id: &str) -> Result<(), Error> {
        let Some(entry) = self.dead_entry(id).await? else {
            return self.answer_without_job(id).await;
        };
        let removal = entry.removal();
        self.change_dead(id, removal.then(key(self.keys()?.of(JOB, id)).delete()))
            .await
    }

    async fn dead_entry(&self, id: &str) -> Result<Option<Entry>, Error> {
        let keys = self.keys()?;
        let dead = crate::Key::new(keys.of(DEAD, id))?;
        let found = self.concord.get(&dead).await?.data;
        Ok(found.map(|found| Entry::of(keys, DEAD, &found.to_record(dead))))
    }

    /// Fails with `not_found`, unless an earlier attempt of the same request has removed the job.
    async fn answer_without_job(&self, id: &str) -> Result<(), Error> {
        let keys = self.keys()?;
        if !has_write_id() {
            return Err(no_dead_job(&keys.name, id));
        }
        let mut writes = 1;
        loop {
            // An empty transaction gets the reply of that attempt.
            match self.concord.txn().await {
                // Only a write of the first attempt can have lacked room. That attempt has then tried a smaller one.
                Err(error) if error.kind() == ErrorKind::QuotaExceeded && writes < RETRY_WRITES_MAX => {
                    writes += 1
                }
                done => {
                    return succeeded(&done?, 0)
                        .then_some(())
                        .ok_or_else(|| no_dead_job(&keys.name, id));
                }
            }
        }
    }

    async fn change_dead(&self, id: &str, change: Transaction) -> Result<(), Error> {
        match succeeded(&self.concord.txn().then(change).await?, 0) {
            true => Ok(()),
            false => Err(no_dead_job(&self.keys()?.name, id)),
        }
    }
}

fn no_dead_job(queue: &str, id: &str) -> Error {
    Error::new(
        ErrorKind::NotFound,
        format!("the queue {queue} has no dead job {id:?}"),
    )
}
