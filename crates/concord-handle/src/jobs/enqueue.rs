//! Adds jobs to a queue, alone or as part of a transaction.

use std::fmt::{self, Display};
use std::future::IntoFuture;
use std::time::{Duration, SystemTime};

use concord_core::ids::Timestamp;
use concord_core::key::Key;
use concord_core::value::Value;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Queue;
use super::stored::{FORMAT, JOB, Keys, State, WAITING, later, millis};
use crate::concord::{Concord, IntoValue as _, Operation};
use crate::error::Error;
use crate::limits::JOB_ID_BYTES_MAX;
use crate::table::Tx;
use crate::txn::key;

impl<T: Serialize + DeserializeOwned> Queue<T> {
    /// Adds a job, which is due at once unless an option delays it.
    ///
    /// Errors are those of [`Table::put`](crate::Table::put), with `quota_exceeded` if the store is full. After
    /// `outcome_unknown`, only a job with an [`Enqueue::id`] can be enqueued again without a duplicate.
    pub fn enqueue(&self, job: &T) -> Enqueue<'_> {
        let value = concord_value::row::changed(None, job).map_err(Error::from);
        Enqueue::new(&self.concord, self.keys().and_then(|keys| Ok((keys, value?))))
    }
}

impl Tx {
    /// Adds a job if the transaction commits: see [`Queue::enqueue`]. Await it inside the closure.
    pub fn enqueue<'a, T: Serialize + DeserializeOwned>(
        &'a self,
        queue: &'a Queue<T>,
        job: &T,
    ) -> Enqueue<'a> {
        queue.enqueue(job).within(self)
    }
}

/// A new job, which is added when this is awaited: see [`Queue::enqueue`].
#[must_use = "nothing happens until it is awaited"]
pub struct Enqueue<'a> {
    concord: &'a Concord,
    tx: Option<&'a Tx>,
    job: Result<(&'a Keys, Value), Error>,
    id: Option<String>,
    due: Timestamp,
    limit_ms: Option<u64>,
}

/// The answer to [`Queue::enqueue`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Enqueued {
    /// The id of the job.
    pub id: String,
    /// `false` if the queue already has a job with this id. That job stays as it is.
    pub is_new: bool,
}

impl<'a> Enqueue<'a> {
    pub(super) fn new(concord: &'a Concord, job: Result<(&'a Keys, Value), Error>) -> Self {
        let (tx, id, due, limit_ms) = (None, None, concord.timestamp(), None);
        Self {
            concord,
            tx,
            job,
            id,
            due,
            limit_ms,
        }
    }

    pub(super) fn within(mut self, tx: &'a Tx) -> Self {
        self.tx = Some(tx);
        self
    }

    /// Makes the job due this long after [`Concord::now`].
    pub fn after(mut self, delay: Duration) -> Self {
        self.due = later(self.concord.timestamp(), delay);
        self
    }

    /// Makes the job due at this time of `std`, `jiff`, `chrono` or `time`. A time in the past is due at once.
    pub fn at(mut self, time: impl TryInto<SystemTime>) -> Self {
        match time
            .try_into()
            .map(|time| time.duration_since(SystemTime::UNIX_EPOCH))
        {
            Ok(since) => self.due = Timestamp::new(millis(since.unwrap_or_default())),
            Err(_) => {
                self.job = Err(Error::invalid_request(
                    "this system cannot represent the time of the job",
                ))
            }
        }
        self
    }

    /// Sets the id, of 1 to 255 bytes. Nothing is added while a waiting, running or dead job has it.
    pub fn id(mut self, id: impl Display) -> Self {
        self.id = Some(id.to_string());
        self
    }

    /// Sets the time limit of each attempt, instead of [`Worker::time_limit`](super::Worker::time_limit).
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.limit_ms = Some(millis(limit));
        self
    }

    async fn run(self) -> Result<Enqueued, Error> {
        let ((keys, value), db, has_id) = (self.job?, self.concord, self.id.is_some());
        let id = match self.id {
            Some(id) if (1..=JOB_ID_BYTES_MAX).contains(&id.len()) => id,
            Some(_) => {
                let message = format!("the id of a job must have 1 to {JOB_ID_BYTES_MAX} bytes");
                return Err(Error::invalid_request(message));
            }
            // The number keeps the order of the jobs that a handle adds in one millisecond.
            None => format!(
                "{:010x}{:022x}",
                db.next_job_number(),
                u128::from_le_bytes(db.random()?) >> 40
            ),
        };
        if self.limit_ms == Some(0) {
            return Err(Error::invalid_request("the time limit of a job must not be zero"));
        }
        let (format, due, limit_ms) = (FORMAT, self.due, self.limit_ms);
        let state = crate::Doc(State {
            format,
            due,
            limit_ms,
            ..State::default()
        })
        .into_value()?;
        let (job, waiting) = (keys.of(JOB, &id), keys.numbered(WAITING, due.get(), &id));
        let is_new = match self.tx {
            None => {
                let add = db.txn().when(key(&job).is_absent()).then(key(&job).put(value));
                add.then(key(waiting).put(state)).await?.succeeded
            }
            Some(tx) if has_id && tx.expiry(&db.table::<()>(&job), "").await?.is_some() => false,
            Some(tx) => {
                tx.set(Key::new(job)?, value)?;
                tx.set(Key::new(waiting)?, state)?;
                true
            }
        };
        Ok(Enqueued { id, is_new })
    }
}

impl<'a> IntoFuture for Enqueue<'a> {
    type Output = Result<Enqueued, Error>;
    type IntoFuture = Operation<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Operation::waiting(self.run())
    }
}

impl fmt::Debug for Enqueue<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Enqueue")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}
