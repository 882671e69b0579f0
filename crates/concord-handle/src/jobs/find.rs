//! Finds and cancels a job by its id.

use std::time::SystemTime;

use concord_core::ids::Timestamp;
use concord_core::key::Key;
use concord_core::mutant;
use concord_core::value::Value;
use concord_query::queue::{DEAD, JOB, RUNNING, WAITING};
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use super::Queue;
use super::stored::{Entry, Keys, cut, stopped_key, system_time, typed, worker_key};
use crate::concord::Operation;
use crate::error::{Error, ErrorKind};
use crate::limits::JOB_ID_BYTES_MAX;
use crate::table::{Edit, Tx};

/// The state of a job. A job that is complete or cancelled no longer exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobState {
    /// It is due, delayed, or between two attempts.
    Waiting,
    /// A worker has claimed it.
    Running,
    /// No worker tries it again.
    Dead,
}

impl JobState {
    /// Returns the name that interfaces show.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Dead => "dead",
        }
    }

    pub(super) const fn part(self) -> &'static str {
        match self {
            Self::Waiting => WAITING,
            Self::Running => RUNNING,
            Self::Dead => DEAD,
        }
    }

    pub(super) fn of(keys: &Keys, key: &Key) -> Self {
        let has = |state: &Self| keys.rest(state.part(), key.as_bytes()).is_some();
        [Self::Waiting, Self::Running]
            .into_iter()
            .find(has)
            .unwrap_or(Self::Dead)
    }
}

/// A job in its queue: see [`Queue::get`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JobInfo {
    /// The id.
    pub id: String,
    /// The state.
    pub state: JobState,
    /// The stored value, which need not fit the type of the queue: see [`Queue::value_of`]. `None` if it was deleted by
    /// hand.
    pub value: Option<Value>,
    /// The number of attempts, with one that is running.
    pub attempts: u32,
    /// When a waiting job is due next. For another job, when it was first due.
    pub due: SystemTime,
    /// Why the last failed attempt has failed: up to 512 bytes, and fewer or none if the store was full.
    pub error: Option<String>,
    /// When that attempt has failed. `None` also if the store was full.
    pub failed_at: Option<SystemTime>,
}

impl JobInfo {
    pub(super) fn new(state: JobState, entry: Entry, value: Option<Value>) -> Self {
        let due = match state {
            JobState::Waiting => Timestamp::new(entry.number),
            JobState::Running | JobState::Dead => entry.state.due,
        };
        Self {
            id: entry.id,
            state,
            value,
            attempts: entry.state.attempts,
            due: system_time(due),
            error: Some(entry.state.error).filter(|error| !error.is_empty()),
            failed_at: entry.state.failed_at.flatten().map(system_time),
        }
    }
}

impl<T> Queue<T> {
    /// Returns a job, or `None` if it is complete, was cancelled, or has never existed.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::get`](crate::Concord::get). It needs `read` for all keys of the queue.
    pub async fn get(&self, id: &str) -> Result<Option<JobInfo>, Error> {
        let (db, keys) = (&self.concord, self.keys()?);
        let deadline = Instant::now() + db.request_timeout();
        while is_possible(id)
            && let (Some(key), _) = db.locate_job(keys, id, None).await?
        {
            let found = db.get_many([&key, &Key::new(keys.of(JOB, id))?]).await?.data;
            if let [Some(stored), value] = found.as_slice() {
                let state = JobState::of(keys, &key);
                let entry = Entry::of(keys, state.part(), &stored.to_record(key));
                let value = value.as_ref().map(|value| value.to_value());
                return Ok(Some(JobInfo::new(state, entry, value)));
            }
            if Instant::now() >= deadline {
                return Err(Error::new(
                    ErrorKind::Timeout,
                    "the job has moved during every read",
                ));
            }
        }
        Ok(None)
    }

    /// Deletes a job, frees its id, and returns the state that it had. A full store accepts this.
    ///
    /// A running job can no longer complete. Its worker tells it so, and drops it five seconds later: see
    /// [`Job::cancelled`](super::Job::cancelled). A new job with its id starts only after that attempt has ended.
    ///
    /// # Errors
    ///
    /// `not_found` if the queue has no job with this id; otherwise those of
    /// [`Concord::transaction`](crate::Concord::transaction).
    pub async fn cancel(&self, id: &str) -> Result<JobState, Error> {
        let keys = self.keys()?;
        self.concord
            .inner_transaction(async |tx| cancel(tx, keys, id).await)
            .await
    }
}

impl<T: DeserializeOwned + 'static> Queue<T> {
    /// Returns the value of a job as the type of the queue, as a worker gets it. `None`: it was deleted by hand.
    ///
    /// # Errors
    ///
    /// `invalid_value` if the value does not fit the type.
    pub fn value_of(&self, job: &JobInfo) -> Result<Option<T>, Error> {
        Ok(job.value.as_ref().map(typed).transpose()?)
    }
}

impl Tx {
    /// Cancels a job if the transaction commits: see [`Queue::cancel`], also for the errors. After `not_found`, the
    /// transaction can continue.
    pub fn cancel<'a, T>(
        &'a self,
        queue: &'a Queue<T>,
        id: &'a str,
    ) -> Operation<'a, Result<JobState, Error>> {
        let keys = self.check_store(&queue.concord).and_then(|()| queue.keys());
        Operation::waiting(async move { cancel(self, keys?, id).await })
    }

    /// Does the same as [`Tx::cancel`], but returns `None` if the queue has no job with this id.
    pub fn cancel_if_exists<'a, T>(
        &'a self,
        queue: &'a Queue<T>,
        id: &'a str,
    ) -> Operation<'a, Result<Option<JobState>, Error>> {
        let keys = self.check_store(&queue.concord).and_then(|()| queue.keys());
        Operation::waiting(async move { cancel_if_exists(self, keys?, id).await })
    }
}

fn is_possible(id: &str) -> bool {
    id.len() <= JOB_ID_BYTES_MAX
}

async fn cancel(tx: &Tx, keys: &Keys, id: &str) -> Result<JobState, Error> {
    let state = cancel_if_exists(tx, keys, id).await?;
    state.ok_or_else(|| no_such_job(keys, id))
}

async fn cancel_if_exists(tx: &Tx, keys: &Keys, id: &str) -> Result<Option<JobState>, Error> {
    let Some((state, edits)) = cancellation(tx, keys, id).await? else {
        return Ok(None);
    };
    tx.edit(edits).map(|()| Some(state))
}

pub(super) fn no_such_job(keys: &Keys, id: &str) -> Error {
    let id = cut(id, JOB_ID_BYTES_MAX);
    Error::new(
        ErrorKind::NotFound,
        format!("the queue {} has no job {id:?}", keys.name),
    )
}

/// Returns the state of a job, and the writes that cancel it.
pub(super) async fn cancellation(
    tx: &Tx,
    keys: &Keys,
    id: &str,
) -> Result<Option<(JobState, Vec<Edit>)>, Error> {
    let mut found = find_in(tx, keys, id).await?;
    if found.is_none() && is_possible(id) {
        // A job whose value was deleted by hand is dead.
        let dead = Key::new(keys.of(DEAD, id))?;
        found = tx.value(Ok(dead)).await?.map(|(key, _)| (JobState::Dead, key));
    }
    let Some((state, key)) = found else {
        return Ok(None);
    };
    let mut edits = vec![(Key::new(keys.of(JOB, id))?, None)];
    edits.extend(state_removal(tx, keys, id, state, key).await?);
    Ok(Some((state, edits)))
}

/// Returns the writes that delete the state of a job, which is stored at `key`, and tell its worker if it is running.
pub(super) async fn state_removal(
    tx: &Tx,
    keys: &Keys,
    id: &str,
    state: JobState,
    key: Key,
) -> Result<Vec<Edit>, Error> {
    let mut edits = Vec::new();
    if let (JobState::Running, Some(claim)) = (state, tx.stored(&key)) {
        if mutant!("cancel-leaves-the-claim") {
            return Ok(edits);
        }
        let lease = keys.parse(RUNNING, key.as_bytes()).0;
        if tx.has(Key::new(worker_key(keys, lease))?).await? {
            let notice = Key::new(stopped_key(keys, lease, claim.mod_revision, id))?;
            edits.push((notice, Some(Value::text(""))));
        }
    }
    // I31: a completion compares this key too, so only one of them commits.
    edits.push((key, None));
    Ok(edits)
}

/// Returns the state of a job as a transaction sees it, and its key. The commit requires that the job has not moved.
pub(super) async fn find_in(tx: &Tx, keys: &Keys, id: &str) -> Result<Option<(JobState, Key)>, Error> {
    if !is_possible(id) {
        return Ok(None);
    }
    let (db, job) = (tx.concord(), Key::new(keys.of(JOB, id))?);
    if !tx.has(job.clone()).await? {
        return Ok(None);
    }
    if let Some(key) = tx.job_state(&job) {
        return Ok(Some((JobState::Waiting, key)));
    }
    // I5: the index shows a later revision. The closure may end without a commit, so no compare can be relied on.
    let (located, revision) = tx.within_rate(|| db.locate_job(keys, id, tx.revision())).await?;
    let Some(key) = located else {
        let value = || {
            db.exists(job.clone())
                .min_revision(revision)
                .revision(revision)
                .into_future()
        };
        return match tx.within_rate(value).await {
            // Its state was deleted by hand.
            Ok(value) if value.data || mutant!("ended-job-is-not-found") => Ok(None),
            Err(error) if error.kind() != ErrorKind::Compacted => Err(error),
            Ok(_) | Err(_) => Err(tx.conflict()),
        };
    };
    match tx.value(Ok(key.clone())).await? {
        Some(_) => Ok(Some((JobState::of(keys, &key), key))),
        None => Err(tx.conflict()),
    }
}
