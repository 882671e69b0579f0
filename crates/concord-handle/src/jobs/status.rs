//! What operators do with whole queues: list them, count their jobs, and pause them.

use concord_query::queue::PAUSED;
use futures::TryStreamExt as _;

use super::Queue;
use super::stored::Keys;
use crate::concord::Concord;
use crate::concord::retried::has_write_id;
use crate::error::{Error, ErrorKind};
use crate::limits::QUEUES_LISTED_MAX;
use crate::queue_status::QueueStatus;
use crate::txn::{StepResult, key};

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
