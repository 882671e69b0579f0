//! Finds and cancels a job by its id, and lists the jobs of a state.

use std::time::SystemTime;

use concord_core::ids::Timestamp;
use concord_core::key::{Key, KeyRange};
use concord_core::mutant;
use concord_core::value::Value;
use concord_query::queue::{DEAD, JOB, RUNNING, WAITING};
use tokio::time::Instant;

use super::Queue;
use super::stored::{Entry, Keys, stopped_key, system_time, worker_key};
use crate::concord::Operation;
use crate::error::{Error, ErrorKind};
use crate::limits::{DEAD_JOBS_PAGE_MAX, JOB_ID_BYTES_MAX};
use crate::table::{Edit, Tx};

/// A page of jobs ends when its values have this size.
const PAGE_BYTES: usize = 1 << 20;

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

    const fn part(self) -> &'static str {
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
    /// The stored value, which need not fit the type of the queue. `None` if it was deleted by hand.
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
    fn new(state: JobState, entry: Entry, value: Option<Value>) -> Self {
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

/// One page of jobs: see [`Queue::jobs`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct JobPage {
    /// The jobs.
    pub jobs: Vec<JobInfo>,
    /// The position after which the next page starts, or `None` after the last page.
    pub next: Option<String>,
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
            && let Some(key) = db.locate_job(keys, id).await?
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
    /// [`Job::cancelled`](super::Job::cancelled).
    ///
    /// # Errors
    ///
    /// `not_found` if the queue has no job with this id; otherwise those of
    /// [`Concord::transaction`](crate::Concord::transaction).
    pub async fn cancel(&self, id: &str) -> Result<JobState, Error> {
        let keys = self.keys()?;
        self.concord
            .transaction(async |tx| cancel(tx, keys, id).await)
            .await
    }

    /// Returns up to 100 jobs in a state. Pass `None` for the first page, and then [`JobPage::next`].
    ///
    /// Waiting jobs without a delay come first, and then the others by their due times. Dead jobs are ordered by their ids.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`](crate::Concord::scan).
    pub async fn jobs(&self, state: JobState, after: Option<&str>) -> Result<JobPage, Error> {
        let (db, keys, part) = (&self.concord, self.keys()?, state.part());
        let start = keys.of(part, &after.map(|last| format!("{last}\0")).unwrap_or_default());
        let range = keys.range(part).intersection(&KeyRange::from(start));
        let page = db.scan().within(range).limit(DEAD_JOBS_PAGE_MAX).await?;
        let (mut jobs, mut bytes, mut last) = (Vec::new(), 0, None);
        for record in &page.records {
            let entry = Entry::of(keys, part, record);
            let read = db
                .get(keys.of(JOB, &entry.id))
                .eventual()
                .min_revision(page.revision);
            let value = read.await?.data.map(|value| value.to_value());
            bytes += value.as_ref().map_or(0, |value| value.bytes().len());
            jobs.push(JobInfo::new(state, entry, value));
            last = keys.rest(part, record.key.as_bytes());
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        let has_more = page.cursor.is_some() || jobs.len() < page.records.len();
        let next = last
            .filter(|_| has_more)
            .map(|last| String::from_utf8_lossy(last).into_owned());
        Ok(JobPage { jobs, next })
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
        let keys = queue.keys();
        Operation::waiting(async move { cancel(self, keys?, id).await })
    }
}

fn is_possible(id: &str) -> bool {
    id.len() <= JOB_ID_BYTES_MAX
}

async fn cancel(tx: &Tx, keys: &Keys, id: &str) -> Result<JobState, Error> {
    let (state, edits) = cancellation(tx, keys, id)
        .await?
        .ok_or_else(|| no_such_job(keys, id))?;
    tx.edit(edits).map(|()| state)
}

pub(super) fn no_such_job(keys: &Keys, id: &str) -> Error {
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
    if let (JobState::Running, Some(claim)) = (state, tx.stored(&key)) {
        if mutant!("cancel-leaves-the-claim") {
            return Ok(Some((state, edits)));
        }
        let lease = keys.parse(RUNNING, key.as_bytes()).0;
        if tx.value(Ok(Key::new(worker_key(keys, lease))?)).await?.is_some() {
            let notice = Key::new(stopped_key(keys, lease, claim.mod_revision, id))?;
            edits.push((notice, Some(Value::text(""))));
        }
    }
    // I31: a completion compares this key too, so only one of them commits.
    edits.push((key, None));
    Ok(Some((state, edits)))
}

/// Returns the state of a job as a transaction sees it, and its key. The commit requires that the job has not moved.
pub(super) async fn find_in(tx: &Tx, keys: &Keys, id: &str) -> Result<Option<(JobState, Key)>, Error> {
    if !is_possible(id) || tx.value(Ok(Key::new(keys.of(JOB, id))?)).await?.is_none() {
        return Ok(None);
    }
    let has_id = |key: &Key| keys.parse(WAITING, key.as_bytes()).1 == id;
    if let Some(key) = tx.find_put(&keys.range(WAITING), has_id) {
        return Ok(Some((JobState::Waiting, key)));
    }
    // If the job has ended since the revision of the transaction, the compare of its value fails.
    let Some(key) = tx.concord().locate_job(keys, id).await? else {
        return Ok(None);
    };
    match tx.value(Ok(key.clone())).await? {
        Some(_) => Ok(Some((JobState::of(keys, &key), key))),
        None => Err(tx.conflict()),
    }
}
