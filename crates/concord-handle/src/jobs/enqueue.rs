//! Adds jobs to a queue, alone or as part of a transaction.

use std::fmt::{self, Display};
use std::future::IntoFuture;
use std::time::{Duration, SystemTime};

use concord_core::ids::Timestamp;
use concord_core::key::Key;
use concord_core::value::Value;
use concord_query::queue::{AT_ONCE, DEAD, JOB, WAITING};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::Queue;
use super::find::{find_in, state_removal};
use super::stored::{Keys, State, millis};
use crate::concord::{Concord, IntoValue as _, Operation};
use crate::error::{Error, ErrorKind};
use crate::limits::JOB_ID_BYTES_MAX;
use crate::table::{Edit, Tx};
use crate::txn::key;

impl<T: Serialize + DeserializeOwned> Queue<T> {
    /// Adds a job, which is due at once unless an option delays it.
    ///
    /// Errors are those of [`Table::put`](crate::Table::put), with `quota_exceeded` if the store is full. After
    /// `outcome_unknown`, only a job with an [`Enqueue::id`] can be enqueued again without a duplicate.
    pub fn enqueue(&self, job: &T) -> Enqueue<'_> {
        let value = concord_value::row::changed(None, job).map_err(Error::from);
        Enqueue::new(
            &self.concord,
            self.keys().and_then(|keys| Ok((keys.clone(), value?))),
        )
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
    job: Result<(Keys, Value), Error>,
    id: Option<String>,
    due: Due,
    limit_ms: Option<u64>,
    replaces: bool,
}

#[derive(Clone, Copy)]
enum Due {
    After(Duration),
    At(Timestamp),
    /// The leader's clock has reached this time already.
    Since(Timestamp),
}

/// The answer to [`Queue::enqueue`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Enqueued {
    /// The id of the job.
    pub id: String,
    /// `false` if the queue already has a job with this id. That job stays as it is, unless it is replaced.
    pub is_new: bool,
    /// Whether this job has replaced that one: a dead one, or with [`Enqueue::replace`] any.
    pub is_replaced: bool,
}

impl Enqueued {
    /// Returns the answer to an enqueue that has made this many writes. A replacement also deletes the old state.
    pub(super) const fn after(id: String, writes: usize) -> Self {
        Self {
            id,
            is_new: writes == 2,
            is_replaced: writes > 2,
        }
    }
}

impl<'a> Enqueue<'a> {
    pub(super) fn new(concord: &'a Concord, job: Result<(Keys, Value), Error>) -> Self {
        Self {
            concord,
            tx: None,
            job,
            id: None,
            due: Due::After(Duration::ZERO),
            limit_ms: None,
            replaces: false,
        }
    }

    pub(super) fn within(mut self, tx: &'a Tx) -> Self {
        self.job = tx.check_store(self.concord).and(self.job);
        self.concord = tx.concord();
        self.tx = Some(tx);
        self
    }

    /// Makes the job that of a tick. It is due whatever any clock says later.
    pub(super) fn of_tick(mut self, time: Timestamp) -> Self {
        self.due = Due::Since(time);
        self
    }

    /// Makes the job due after this delay, by the wall clock of the leader.
    pub fn after(mut self, delay: Duration) -> Self {
        self.due = Due::After(delay);
        self
    }

    /// Makes the job due at this time of `std`, `jiff`, `chrono` or `time`. A time in the past is due at once.
    pub fn at(mut self, time: impl TryInto<SystemTime>) -> Self {
        match time
            .try_into()
            .map(|time| time.duration_since(SystemTime::UNIX_EPOCH))
        {
            Ok(since) => self.due = Due::At(Timestamp::new(millis(since.unwrap_or_default()))),
            Err(_) => {
                self.job = Err(Error::invalid_request(
                    "this system cannot represent the time of the job",
                ))
            }
        }
        self
    }

    /// Sets the id, of 1 to 255 bytes. Nothing is added while a waiting or running job has it.
    ///
    /// A dead job with this id is replaced, which needs the right to delete it. For a caller that may not read dead jobs,
    /// nothing is added then either.
    pub fn id(mut self, id: impl Display) -> Self {
        self.id = Some(id.to_string());
        self
    }

    /// Sets the time limit of each attempt, instead of [`Worker::time_limit`](super::Worker::time_limit).
    pub fn time_limit(mut self, limit: Duration) -> Self {
        self.limit_ms = Some(millis(limit));
        self
    }

    /// Replaces any job with this [`Enqueue::id`]: its value, its due time and its attempts. With [`Enqueue::after`], this
    /// is a debounce.
    ///
    /// A running job is [cancelled](Queue::cancel). The new one starts only when that attempt has ended, or its worker is
    /// gone.
    pub fn replace(mut self) -> Self {
        self.replaces = true;
        self
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        let message = match &self.id {
            Some(id) if !(1..=JOB_ID_BYTES_MAX).contains(&id.len()) => {
                format!("the id of a job must have 1 to {JOB_ID_BYTES_MAX} bytes")
            }
            None if self.replaces => "a job can replace another one only if it has an id".to_owned(),
            _ if self.limit_ms == Some(0) => "the time limit of a job must not be zero".to_owned(),
            _ => return Ok(()),
        };
        Err(Error::invalid_request(message))
    }

    pub(super) const fn has_id(&self) -> bool {
        self.id.is_some()
    }

    #[cfg(feature = "embedded")]
    pub(super) fn given_id(&self) -> Option<&str> {
        self.id.as_deref()
    }

    #[cfg(feature = "embedded")]
    pub(super) fn keys(&self) -> Option<&Keys> {
        self.job.as_ref().ok().map(|(keys, _)| keys)
    }

    async fn run(self) -> Result<Enqueued, Error> {
        if let Some(tx) = self.tx {
            // A remote handle may have to read the leader's clock.
            let job = tx.within_rate(|| self.prepare(None)).await?;
            return job.write_in(tx).await;
        }
        let job = self.prepare(None).await?;
        let db = self.concord;
        if job.replaces {
            return db.inner_transaction(async |tx| job.write_in(tx).await).await;
        }
        job.write(db).await
    }

    /// Returns the records of the job. Without an id of its own, it gets `new_id` or a random one.
    pub(super) async fn prepare(&self, new_id: Option<String>) -> Result<NewJob, Error> {
        let ((keys, value), db) = (self.job.clone()?, self.concord);
        self.check()?;
        let id = match self.id.clone().or(new_id) {
            Some(id) => id,
            // The number keeps the order of the jobs that a handle adds in one millisecond.
            None => format!(
                "{:010x}{:022x}",
                db.next_job_number(),
                u128::from_le_bytes(db.random()?) >> 40
            ),
        };
        let (part, due) = match self.due {
            Due::After(Duration::ZERO) => (AT_ONCE, db.clock().await?.at),
            Due::After(delay) => (WAITING, db.clock().await?.after(delay)),
            Due::At(time) => (WAITING, time),
            Due::Since(time) => (AT_ONCE, time),
        };
        Ok(NewJob {
            waiting: Key::new(keys.numbered(part, due.get(), &id))?,
            keys,
            id,
            has_given_id: self.has_id(),
            replaces: self.replaces,
            value,
            state: crate::Doc(State::new(due, self.limit_ms)).into_value()?,
        })
    }
}

/// The records of a job that is not stored yet.
pub(super) struct NewJob {
    keys: Keys,
    pub(super) id: String,
    has_given_id: bool,
    replaces: bool,
    value: Value,
    waiting: Key,
    state: Value,
}

impl NewJob {
    async fn write(self, db: &Concord) -> Result<Enqueued, Error> {
        let job = self.keys.of(JOB, &self.id);
        let add = db
            .txn()
            .when(key(&job).is_absent())
            .then(key(&job).put(self.value.clone()))
            .then(key(&self.waiting).put(self.state.clone()));
        if add.await?.succeeded {
            return Ok(Enqueued {
                id: self.id,
                is_new: true,
                is_replaced: false,
            });
        }
        // The job with this id may be dead. A branch for that case would need rights that a producer may lack.
        db.inner_transaction(async |tx| self.write_in(tx).await).await
    }

    async fn write_in(&self, tx: &Tx) -> Result<Enqueued, Error> {
        let edits = self.edits(tx).await?;
        let answer = Enqueued::after(self.id.clone(), edits.len());
        tx.edit(edits).map(|()| answer)
    }

    /// Returns the writes: none if the queue keeps another job with this id.
    pub(super) async fn edits(&self, tx: &Tx) -> Result<Vec<Edit>, Error> {
        let job = Key::new(self.keys.of(JOB, &self.id))?;
        let mut edits = Vec::new();
        if self.replaces {
            if let Some((state, key)) = find_in(tx, &self.keys, &self.id).await? {
                edits = state_removal(tx, &self.keys, &self.id, state, key).await?;
            }
        } else if self.has_given_id && tx.has(job.clone()).await? {
            let dead = Key::new(self.keys.of(DEAD, &self.id))?;
            match tx.has(dead.clone()).await {
                Ok(true) => edits.push((dead, None)),
                Err(error) if error.kind() != ErrorKind::Forbidden => return Err(error),
                // A caller that may not read dead jobs must not learn that this one is dead.
                Ok(false) | Err(_) => return Ok(edits),
            }
        }
        tx.note_job_state(job.clone(), self.waiting.clone());
        edits.push((job, Some(self.value.clone())));
        edits.push((self.waiting.clone(), Some(self.state.clone())));
        Ok(edits)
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
