//! What operators do with whole queues: list them, count their jobs, and pause them.

use std::time::Duration;

use concord_core::ids::{Revision, Timestamp};
use concord_core::key::{Key, KeyRange};
use concord_query::queue::{self, DEAD, PAUSED, RUNNING, SCHEDULE, WAITING, WORKER};
use futures::TryStreamExt as _;
use serde::{Serialize, Serializer};

use super::Queue;
use super::stored::{Keys, millis, split_name};
use crate::concord::retried::has_write_id;
use crate::concord::{Concord, Scan};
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
        self.first_queues(prefix, QUEUES_LISTED_MAX).await
    }

    /// Does the same for any number of queues: for the command line.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`].
    #[doc(hidden)]
    pub async fn all_queues(&self, prefix: &str) -> Result<Vec<QueueStatus>, Error> {
        self.first_queues(prefix, usize::MAX).await
    }

    async fn first_queues(&self, prefix: &str, count_max: usize) -> Result<Vec<QueueStatus>, Error> {
        let ((tenant, bare), mut found) = (split_name(prefix)?, Vec::new());
        self.add_queues(tenant, bare, count_max, &mut found).await?;
        let mut stems = Vec::from_iter(tenant.is_none().then(|| prefix.to_owned()));
        while let Some(stem) = stems.pop() {
            let mut tenants = self.tenants_with_queues(&stem).await?;
            // A full list may lack tenants, and has no cursor. So each next character of an id gets a list of its own.
            if tenants.len() == QUEUES_LISTED_MAX && count_max > QUEUES_LISTED_MAX {
                tenants.retain(|id| *id == stem);
                stems.extend(('-'..='z').rev().map(|next| format!("{stem}{next}")));
            }
            for tenant in tenants {
                self.add_queues(Some(&tenant), "", count_max, &mut found).await?;
            }
        }
        Ok(found)
    }

    async fn add_queues(
        &self,
        tenant: Option<&str>,
        prefix: &str,
        count_max: usize,
        found: &mut Vec<QueueStatus>,
    ) -> Result<(), Error> {
        let root = queue::root(tenant);
        let mut range = KeyRange::prefix(format!("{root}{prefix}"));
        for _ in found.len()..count_max {
            let Some(first) = first_key(self.scan().within(range.clone())).await? else {
                break;
            };
            let (bare, rest) = queue::split_first(&root, first.as_bytes());
            let name =
                bare.map(|bare| tenant.map_or_else(|| bare.to_owned(), |tenant| format!("{tenant}#{bare}")));
            if let Some(queue) = name
                .map(|name| self.queue::<()>(name))
                .filter(|queue| queue.keys.is_ok())
            {
                found.push(queue.status().await?);
            }
            range = range.intersection(&rest);
        }
        Ok(())
    }
}

async fn first_key(scan: Scan<'_>) -> Result<Option<Key>, Error> {
    let mut records = std::pin::pin!(scan.listing().keys_only().limit(1).records());
    Ok(records.try_next().await?.map(|record| record.key))
}

impl<T> Queue<T> {
    /// Counts the jobs, workers and schedules.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`].
    pub async fn status(&self) -> Result<QueueStatus, Error> {
        status(&self.concord, self.keys()?).await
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
        if first_key(self.concord.scan().within(keys.range("")))
            .await?
            .is_some()
        {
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

async fn status(db: &Concord, keys: &Keys) -> Result<QueueStatus, Error> {
    let waiting = db.scan().listing().within(keys.range(WAITING)).count().await?;
    let now = db.clock().await?.at;
    let scan = |range| scan_at(db, range, waiting.revision);
    let count = async |range| scan(range).count().await.map(|page| page.count);
    let mut oldest = now;
    for range in [keys.at_once(), keys.timed()] {
        let first = first_key(scan(range)).await?;
        oldest = oldest.min(first.map_or(now, |key| Timestamp::new(keys.parse(WAITING, key.as_bytes()).0)));
    }
    let delayed = count(keys.delayed(now)).await?;
    let schedules = super::schedule::list(keys, scan(keys.range(SCHEDULE)), now).await?;
    Ok(QueueStatus {
        name: keys.name.to_string(),
        waiting: waiting.count,
        due: waiting.count.saturating_sub(delayed),
        delayed,
        running: count(keys.range(RUNNING)).await?,
        dead: count(keys.range(DEAD)).await?,
        workers: count(keys.range(WORKER)).await?,
        schedules: schedules.len() as u64,
        overdue_schedules: schedules.iter().filter(|schedule| schedule.is_overdue).count() as u64,
        oldest_due: Duration::from_millis(now.since(oldest).get()),
        is_paused: count(keys.range(PAUSED)).await? > 0,
    })
}

fn scan_at(db: &Concord, range: KeyRange, revision: Revision) -> Scan<'_> {
    db.scan()
        .listing()
        .within(range)
        .eventual()
        .min_revision(revision)
        .revision(revision)
}
