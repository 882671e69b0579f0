//! Empties a queue, with one write for each batch of jobs.

use std::time::Duration;

use concord_core::error::RETRY_AFTER_MS;
use concord_core::ids::Revision;
use concord_core::key::KeyRange;
use concord_core::limits::TXN_OPERATIONS_MAX;
use concord_query::queue::JOB;
use tokio::time::{Instant, sleep};

use super::Queue;
use super::find::JobState;
use super::stored::{Entry, Keys, succeeded};
use crate::concord::Concord;
use crate::concord::retried::has_write_id;
use crate::concord::write_id::{next_write_id, reuse_write_id, with_write_id};
use crate::error::{Error, ErrorKind};
use crate::txn::{key, prefix};

impl<T> Queue<T> {
    /// Deletes all jobs in these states, and returns their number. The states are waiting and dead. Running jobs
    /// continue, and schedules stay. So does a job that is added or moves during the call. A full store accepts this.
    ///
    /// # Errors
    ///
    /// `invalid_request` for [`JobState::Running`]; otherwise those of [`Concord::delete`]. The call is not atomic: after
    /// `outcome_unknown`, some of the jobs may be deleted, and the fact `deleted` has their least number.
    pub async fn clear(&self, states: &[JobState]) -> Result<u64, Error> {
        if states.contains(&JobState::Running) {
            return Err(Error::invalid_request(
                "only waiting and dead jobs can be cleared: cancel a running job by its id",
            ));
        }
        let keys = self.keys()?;
        // This branch never runs. A caller that sees no job because it lacks rights must not be told that there is none.
        let rights = self.concord.txn().otherwise(prefix(keys.prefix()).get_first(1));
        with_write_id(None, async {
            rights.otherwise(key(keys.of(JOB, "")).delete()).await
        })
        .await?;
        let mut clearing = Clearing {
            db: &self.concord,
            keys,
            ranges: states
                .iter()
                .map(|state| (*state, keys.range(state.part())))
                .collect(),
            began: None,
            deleted: 0,
        };
        match clearing.run().await {
            Ok(()) => Ok(clearing.deleted),
            Err(error) if clearing.deleted == 0 => Err(error),
            Err(error) => {
                let deleted = clearing.deleted;
                let message = format!("the queue is only partly cleared, after {deleted} jobs: {error}");
                Err(Error::new(ErrorKind::OutcomeUnknown, message).with("deleted", deleted))
            }
        }
    }
}

struct Clearing<'a> {
    db: &'a Concord,
    keys: &'a Keys,
    /// The keys that may still have jobs to delete. The last range comes first.
    ranges: Vec<(JobState, KeyRange)>,
    /// The revision of the first read or reply. Later jobs stay, so that no producer keeps the call from ending.
    began: Option<Revision>,
    deleted: u64,
}

impl Clearing<'_> {
    /// Runs all steps, and waits for the rate of a tenant between them.
    async fn run(&mut self) -> Result<(), Error> {
        let mut deadline = Instant::now() + self.db.request_timeout();
        loop {
            let id = next_write_id();
            match self.step().await {
                Ok(true) => deadline = Instant::now() + self.db.request_timeout(),
                Ok(false) => return Ok(()),
                Err(error) if error.kind() == ErrorKind::RateLimited => {
                    let pause = Duration::from_millis(error.number(RETRY_AFTER_MS).unwrap_or(1));
                    if Instant::now() + pause > deadline {
                        return Err(error);
                    }
                    reuse_write_id(id);
                    sleep(pause).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Deletes one batch, and returns whether another one may follow.
    ///
    /// I33: a request with a write id ends with an empty transaction. Its retry counts the stored replies up to that one,
    /// and so deletes no later job.
    async fn step(&mut self) -> Result<bool, Error> {
        let batch = self.next_batch().await?;
        if batch.is_empty() && !has_write_id() {
            return Ok(false);
        }
        let removals = batch.iter().fold(self.db.txn(), |txn, entry| {
            txn.then(entry.removal().then(key(self.keys.of(JOB, &entry.id)).delete()))
        });
        let done = removals.await?;
        // A retry has begun later than its first attempt. The stored reply tells it when that one has begun to delete.
        self.began = self.began.map(|began| began.min(done.revision));
        self.deleted += (0..done.results.len()).filter(|at| succeeded(&done, *at)).count() as u64;
        Ok(!done.results.is_empty())
    }

    /// Returns the first jobs that are to be deleted. It returns them again if they are still there.
    async fn next_batch(&mut self) -> Result<Vec<Entry>, Error> {
        while let Some((state, range)) = self.ranges.last_mut() {
            let scan = self.db.scan().within(range.clone()).keys_only();
            let page = scan.limit(TXN_OPERATIONS_MAX).await?;
            let began = *self.began.get_or_insert(page.revision);
            let old = page.records.iter().filter(|record| record.mod_revision <= began);
            let batch: Vec<Entry> = old
                .map(|record| Entry::of(self.keys, state.part(), record))
                .collect();
            if !batch.is_empty() {
                return Ok(batch);
            }
            match page.records.last().filter(|_| page.cursor.is_some()) {
                Some(last) => {
                    *range = range.intersection(&KeyRange::from([last.key.as_bytes(), b"\0"].concat()));
                }
                None => drop(self.ranges.pop()),
            }
        }
        Ok(Vec::new())
    }
}
