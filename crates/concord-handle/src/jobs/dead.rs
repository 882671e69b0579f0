//! What operators do with queues: count their jobs, and list, retry and delete the dead ones.

use std::time::SystemTime;

use concord_core::key::KeyRange;
use concord_core::value::Value;
use concord_value::ToDoc as _;

use super::Queue;
use super::dispatch::succeeded;
use super::stored::{
    DEAD, Entry, FORMAT, JOB, RUNNING, SCHEDULE, State, WAITING, WORKER, root_of, system_time,
};
use crate::concord::Concord;
use crate::error::{Error, ErrorKind};
use crate::limits::{DEAD_JOBS_PAGE_MAX, QUEUES_LISTED_MAX};
use crate::txn::{Transaction, key};

/// A page of dead jobs ends when its values have this size.
const PAGE_BYTES: usize = 1 << 20;

/// The numbers of a queue, at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueStatus {
    /// The name of the queue.
    pub name: String,
    /// The jobs that are due, delayed, or between two attempts.
    pub waiting: u64,
    /// The jobs that a worker has claimed.
    pub running: u64,
    /// The jobs that no worker tries again.
    pub dead: u64,
    /// The workers whose leases have not expired.
    pub workers: u64,
    /// The schedules.
    pub schedules: u64,
}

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

impl Concord {
    /// Returns the first 1,000 queues whose names have this prefix. `ID#` selects those of a tenant.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`].
    pub async fn queues(&self, prefix: &str) -> Result<Vec<QueueStatus>, Error> {
        let ((root, bare), mut found) = (root_of(prefix)?, Vec::new());
        let tenant = prefix.strip_suffix(bare).unwrap_or_default();
        let mut range = KeyRange::prefix(format!("{root}{bare}"));
        for _ in 0..QUEUES_LISTED_MAX {
            let mut records =
                std::pin::pin!(self.scan().within(range.clone()).keys_only().limit(1).records());
            let Some(first) = futures::TryStreamExt::try_next(&mut records).await? else {
                break;
            };
            let stem = first
                .key
                .as_bytes()
                .split(|byte| *byte == b'#')
                .next()
                .unwrap_or_default();
            let name = String::from_utf8_lossy(stem.get(root.len()..).unwrap_or_default());
            let queue = self.queue::<()>(format!("{tenant}{name}"));
            if queue.keys.is_ok() {
                found.push(queue.status().await?);
            }
            let next = if stem == first.key.as_bytes() { b"\0" } else { b"$" };
            range = range.intersection(&KeyRange::from([stem, next].concat()));
        }
        Ok(found)
    }
}

impl<T> Queue<T> {
    /// Counts the jobs, workers and schedules.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`].
    pub async fn status(&self) -> Result<QueueStatus, Error> {
        let keys = self.keys()?;
        let count = |part| self.concord.scan().prefix(keys.of(part, "")).count();
        let waiting = count(WAITING).await?;
        let count = |part| {
            count(part)
                .eventual()
                .min_revision(waiting.revision)
                .revision(waiting.revision)
        };
        Ok(QueueStatus {
            name: keys.name.to_string(),
            waiting: waiting.count,
            running: count(RUNNING).await?.count,
            dead: count(DEAD).await?.count,
            workers: count(WORKER).await?.count,
            schedules: count(SCHEDULE).await?.count,
        })
    }

    /// Returns up to 100 dead jobs whose ids follow `after`. Pass `None` for the first page.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::scan`].
    pub async fn dead_jobs(&self, after: Option<&str>) -> Result<DeadJobs, Error> {
        let (db, keys) = (&self.concord, self.keys()?);
        let start = keys.of(DEAD, &after.map(|id| format!("{id}\0")).unwrap_or_default());
        let range = KeyRange::prefix(keys.of(DEAD, "")).intersection(&KeyRange::from(start));
        let page = db.scan().within(range).limit(DEAD_JOBS_PAGE_MAX).await?;
        let (mut jobs, mut bytes) = (Vec::new(), 0);
        for record in &page.records {
            let id = String::from_utf8_lossy(keys.rest(DEAD, &record.key).unwrap_or_default()).into_owned();
            let read = db.get(keys.of(JOB, &id)).eventual().min_revision(page.revision);
            let value = read.await?.data.map(|entry| entry.to_value());
            let State {
                attempts,
                error,
                failed_at,
                ..
            } = record.parse().unwrap_or_default();
            bytes += value.as_ref().map_or(0, |value| value.bytes().len());
            jobs.push(DeadJob {
                id,
                value,
                attempts,
                error,
                failed_at: failed_at.map(system_time),
            });
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        let has_more = page.cursor.is_some() || jobs.len() < page.records.len();
        let next = jobs.last().filter(|_| has_more).map(|job| job.id.clone());
        Ok(DeadJobs { jobs, next })
    }

    /// Makes a dead job due at once, with all of its attempts.
    ///
    /// # Errors
    ///
    /// `not_found` if the queue has no dead job with this id; otherwise those of [`Concord::put`].
    pub async fn retry_dead(&self, id: &str) -> Result<(), Error> {
        let to = self.keys()?.numbered(WAITING, self.concord.timestamp().get(), id);
        self.change_dead(id, |entry| {
            let State { due, limit_ms, .. } = entry.state;
            entry.moved(
                &to,
                &State {
                    format: FORMAT,
                    due,
                    limit_ms,
                    ..State::default()
                },
            )
        })
        .await
    }

    /// Deletes a dead job, and frees its id.
    ///
    /// # Errors
    ///
    /// Those of [`Queue::retry_dead`].
    pub async fn delete_dead(&self, id: &str) -> Result<(), Error> {
        let job = self.keys()?.of(JOB, id);
        self.change_dead(id, |entry| entry.removal().then(key(&job).delete()))
            .await
    }

    async fn change_dead(&self, id: &str, change: impl FnOnce(&Entry) -> Transaction) -> Result<(), Error> {
        let (db, keys) = (&self.concord, self.keys()?);
        let dead = crate::Key::new(keys.of(DEAD, id))?;
        if let Some(found) = db.get(&dead).await?.data {
            let change = change(&keys.entry(DEAD, &found.to_record(dead)));
            if succeeded(&db.txn().then(change).await?, 0) {
                return Ok(());
            }
        }
        Err(Error::new(
            ErrorKind::NotFound,
            format!("the queue {} has no dead job {id:?}", keys.name),
        ))
    }
}
