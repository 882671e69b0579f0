//! What operators do with whole queues: list them, count their jobs, and pause them.

use std::time::Duration;

use concord_query::queue::PAUSED;
use futures::TryStreamExt as _;
use serde::{Serialize, Serializer};

use super::Queue;
use super::stored::{Keys, millis};
use crate::concord::Concord;
use crate::concord::retried::has_write_id;
use crate::error::{Error, ErrorKind};
use crate::limits::QUEUES_LISTED_MAX;
use crate::txn::{StepResult, key};

/// The numbers of a queue, at one revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct QueueStatus {
    /// The name of the queue.
    pub name: String,
    /// The jobs that are due, delayed, or between two attempts.
    pub waiting: u64,
    /// The waiting jobs that a worker may claim.
    pub due: u64,
    /// The other waiting jobs.
    pub delayed: u64,
    /// The jobs that a worker has claimed.
    pub running: u64,
    /// The jobs that no worker tries again.
    pub dead: u64,
    /// The workers whose leases have not expired.
    pub workers: u64,
    /// The schedules.
    pub schedules: u64,
    /// The schedules whose ticks are more than a minute late.
    pub overdue_schedules: u64,
    /// For how long the oldest due job has been due. Zero if none is due. Serialized as `oldest_due_ms`.
    #[serde(rename = "oldest_due_ms", serialize_with = "as_millis")]
    pub oldest_due: Duration,
    /// Whether [`Queue::pause`] keeps the workers from claiming jobs.
    pub is_paused: bool,
}

concord_core::wire_structs! {
    QueueStatus {
        name, waiting, due, delayed, running, dead, workers, schedules, overdue_schedules, oldest_due, is_paused,
    }
}

fn as_millis<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(millis(*time))
}

impl Concord {
    /// Returns the first 1,000 queues whose names have this prefix, and those of tenants last. `ID#` selects those of one
    /// tenant.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`].
    pub async fn queues(&self, prefix: &str) -> Result<Vec<QueueStatus>, Error> {
        self.queue_statuses(prefix, None).await
    }

    /// Does the same for any number of queues: for the command line.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`].
    #[doc(hidden)]
    pub async fn all_queues(&self, prefix: &str) -> Result<Vec<QueueStatus>, Error> {
        let mut all: Vec<QueueStatus> = Vec::new();
        loop {
            let after = all.last().map(|last| last.name.clone());
            let page = self.queue_statuses(prefix, after).await?;
            let is_last = page.len() < QUEUES_LISTED_MAX;
            all.extend(page);
            if is_last {
                return Ok(all);
            }
        }
    }
}

impl<T> Queue<T> {
    /// Counts the jobs, workers and schedules.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`].
    pub async fn status(&self) -> Result<QueueStatus, Error> {
        self.concord.queue_status(self.keys()?).await
    }

    /// Keeps all workers from claiming jobs until [`Queue::resume`]. Running jobs continue, and new jobs and ticks wait
    /// in the queue. Returns `false` if the queue was paused already.
    ///
    /// # Errors
    ///
    /// `not_found` if the queue has no job, worker or schedule; otherwise those of [`Concord::put`].
    pub async fn pause(&self) -> Result<bool, Error> {
        let paused = self.keys()?.of(PAUSED, "");
        let mut pause = self.concord.txn();
        if self.exists_for_change().await? {
            pause = pause.when(key(&paused).is_absent()).then(key(&paused).put(""));
        }
        match pause.await? {
            done if done.succeeded && done.results.is_empty() => Err(no_queue(self.keys()?)),
            done => Ok(done.succeeded),
        }
    }

    /// Ends a pause. Returns `false` if the queue was not paused.
    ///
    /// # Errors
    ///
    /// Those of [`Queue::pause`].
    pub async fn resume(&self) -> Result<bool, Error> {
        let (keys, mut resume) = (self.keys()?, self.concord.txn());
        if self.exists_for_change().await? {
            resume = resume.then(key(keys.of(PAUSED, "")).delete());
        }
        match resume.await?.results.first() {
            Some(deleted) => Ok(matches!(deleted, StepResult::Deleted { count: 1, .. })),
            None => Err(no_queue(keys)),
        }
    }

    /// Does the same as [`Queue::check_exists`], but returns `false` to a request with a write id. That must still write,
    /// to get the reply of its first attempt.
    async fn exists_for_change(&self) -> Result<bool, Error> {
        match self.check_exists().await {
            Err(error) if error.kind() == ErrorKind::NotFound && has_write_id() => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    /// Fails with `not_found` if the queue has no key. Its name is then probably misspelled.
    #[doc(hidden)]
    pub async fn check_exists(&self) -> Result<(), Error> {
        let keys = self.keys()?;
        let scan = self.concord.scan().within(keys.range("")).listing();
        let mut records = std::pin::pin!(scan.keys_only().limit(1).records());
        if records.try_next().await?.is_some() {
            return Ok(());
        }
        Err(no_queue(keys))
    }
}

fn no_queue(keys: &Keys) -> Error {
    let message = format!(
        "the queue {} has no jobs, workers or schedules: check its name",
        keys.name
    );
    Error::new(ErrorKind::NotFound, message)
}
