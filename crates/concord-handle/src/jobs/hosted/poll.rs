//! The long poll of a hosted worker: it waits in its pool for an offer, claims those jobs, and reads their values.
//!
//! The request writes the claim itself, so the audit log and the traces show its caller.

use std::time::{Duration, SystemTime};

use concord_core::WriteId;
use concord_core::limits::TXN_OPERATIONS_MAX;
use concord_core::value::Value;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use super::pool::{Member, Offer, Pool, Waiter};
use super::{ClaimToken, HostedWorker, memory, worker_ended};
use crate::concord::write_id::{next_write_id, with_write_id};
use crate::error::{Error, ErrorKind};
use crate::jobs::claim;
use crate::jobs::stored::{Entry, system_time};
use crate::limits::{JOB_CONCURRENCY_MAX, REQUEST_TIMEOUT_MAX};

/// An answer takes no further job when its values have this size.
const ANSWER_BYTES: usize = 1 << 20;
/// A watch can be behind. So a claim with a shorter wait asks the leader before it says that no job is due.
const BRIEF_WAIT: Duration = Duration::from_secs(1);

/// A job that a hosted worker has claimed.
#[derive(Debug)]
#[non_exhaustive]
pub struct ClaimedJob {
    /// The name of this attempt.
    pub claim: ClaimToken,
    /// The value.
    pub value: Value,
    /// The number of this attempt, from 1.
    pub attempt: u32,
    /// When the job was first due.
    pub due: SystemTime,
    /// After this time, the attempt has failed.
    pub time_limit: Duration,
}

impl HostedWorker {
    /// Claims up to `jobs` jobs as soon as one is due. Returns none if `wait` passes first.
    pub async fn claim(&self, jobs: usize, wait: Duration) -> Result<Vec<ClaimedJob>, Error> {
        if !(1..=TXN_OPERATIONS_MAX).contains(&jobs) {
            return Err(Error::invalid_request(format!(
                "a claim takes 1 to {TXN_OPERATIONS_MAX} jobs"
            )));
        }
        if wait > REQUEST_TIMEOUT_MAX {
            return Err(Error::invalid_request("a claim waits for at most 10 minutes"));
        }
        let request = next_write_id();
        // A retry chooses other jobs, so the replies of the first attempt would not fit its writes.
        with_write_id(None, async {
            let pool = Box::pin(self.pool()).await?;
            let _memory = memory::reserve(&self.keys)?;
            let ticket = pool.state.lock().next_ticket(self.lease, request);
            let poll = Poll {
                worker: self,
                pool: &pool,
                ticket,
                request,
            };
            poll.run(jobs, wait).await
        })
        .await
    }
}

struct Poll<'a> {
    worker: &'a HostedWorker,
    pool: &'a Pool,
    /// Its position among the waiters, which it keeps if another worker was faster.
    ticket: u64,
    request: Option<WriteId>,
}

impl Drop for Poll<'_> {
    fn drop(&mut self) {
        self.pool.state.lock().waiters.remove(&self.ticket);
    }
}

impl Poll<'_> {
    // The steps are boxed, so that a request is small while it waits.
    async fn run(&self, jobs: usize, wait: Duration) -> Result<Vec<ClaimedJob>, Error> {
        let deadline = Instant::now() + wait;
        let mut entries = Box::pin(self.earlier_claims()).await?;
        loop {
            if !entries.is_empty() {
                let claimed = Box::pin(self.read_values(entries)).await.map_err(undelivered)?;
                if !claimed.is_empty() {
                    return Ok(claimed);
                }
            }
            match self.offer(jobs, deadline, wait < BRIEF_WAIT).await? {
                Some(offer) => entries = Box::pin(self.accept(offer)).await?,
                None => return Ok(Vec::new()),
            }
        }
    }

    /// Returns the claims that an earlier attempt of this request has made here.
    async fn earlier_claims(&self) -> Result<Vec<Entry>, Error> {
        let lease = self.worker.lease;
        let earlier: Vec<ClaimToken> = self.pool.member(lease, |member| {
            let claims = member.claims.iter();
            let own = claims.filter(|(_, timer)| self.request.is_some() && timer.request == self.request);
            own.map(|(claim, _)| claim.clone()).collect()
        })?;
        if earlier.is_empty() && !self.pool.member(lease, Member::needs_check)? {
            return Ok(Vec::new());
        }
        let mut entries = self.pool.read_claims(self.worker).await?;
        entries.retain(|entry| earlier.contains(&ClaimToken::of(entry)));
        Ok(entries)
    }

    async fn offer(&self, jobs: usize, deadline: Instant, is_brief: bool) -> Result<Option<Offer>, Error> {
        let (pool, lease) = (self.pool, self.worker.lease);
        let (answer, mut answered) = oneshot::channel();
        let waiter = Waiter {
            lease,
            jobs,
            is_brief,
            answer,
        };
        pool.state.lock().waiters.insert(self.ticket, waiter);
        // After the insert, because a retry and the end of a worker answer only the waiters that they find.
        if pool.member(lease, |member| member.has_retried(self.request, self.ticket))? {
            return Ok(None);
        }
        if pool.member(lease, |member| member.claims.len())? >= JOB_CONCURRENCY_MAX {
            let message = format!("this worker holds {JOB_CONCURRENCY_MAX} claims: end some, and renew");
            return Err(Error::new(ErrorKind::Overloaded, message));
        }
        concord_node::room::leave();
        pool.changed.notify_one();
        let mut answer = timeout_at(deadline, &mut answered).await;
        if answer.is_err() {
            pool.state.lock().expired.push(self.ticket);
            pool.changed.notify_one();
            answer = timeout(pool.db.request_timeout(), answered).await;
        }
        match answer {
            Ok(answer) => answer.map_err(|_| worker_ended())?,
            Err(_) => Err(Error::new(
                ErrorKind::Timeout,
                "the queue could not be read in time; no job was claimed",
            )),
        }
    }

    /// Claims the offered jobs that no other worker has taken.
    async fn accept(&self, mut offer: Offer) -> Result<Vec<Entry>, Error> {
        let HostedWorker { db, keys, lease } = self.worker;
        let is_suspect = |entry: &Entry| entry.state.is_suspect();
        // The worker may have got a suspect from another node.
        if offer.jobs.iter().any(is_suspect)
            && self.pool.read_claims(self.worker).await?.iter().any(is_suspect)
        {
            offer.jobs.retain(|entry| !is_suspect(entry));
        }
        let written = self.pool.member(*lease, |member| member.written)?;
        let claimed = claim::claim(db, keys, (*lease, written), offer.jobs).await?;
        // The dispatcher may have stopped to wait.
        _ = offer.claimed.send(claimed.revision);
        match claimed.entries {
            Some(entries) => Ok(entries),
            // The queue is paused.
            None if self
                .worker
                .read_options()
                .await?
                .is_some_and(|(_, at)| at == written) =>
            {
                Ok(Vec::new())
            }
            None => Err(worker_ended()),
        }
    }

    /// Ends the claims that cannot run, and releases those that do not fit into the answer.
    async fn read_values(&self, mut entries: Vec<Entry>) -> Result<Vec<ClaimedJob>, Error> {
        let HostedWorker { db, keys, lease } = self.worker;
        entries
            .iter()
            .for_each(|entry| self.pool.track(entry, self.request));
        let options = self.pool.member(*lease, |member| member.options)?;
        entries.sort_by_cached_key(|entry| (entry.state.due, entry.id.clone()));
        let mut entries = entries.into_iter();
        let mut jobs = Vec::new();
        let mut bytes = 0;
        while bytes < ANSWER_BYTES
            && let Some(entry) = entries.next()
        {
            match claim::read_value(db, keys, &entry).await? {
                Ok(record) => {
                    bytes += record.value.bytes().len();
                    jobs.push(ClaimedJob {
                        claim: ClaimToken::of(&entry),
                        value: record.value,
                        attempt: entry.state.attempts,
                        due: system_time(entry.state.due),
                        time_limit: options.limit_of(&entry),
                    });
                }
                Err(end) => {
                    options.retries.end(db, keys, &entry, &end).await?;
                    self.pool.forget(*lease, &ClaimToken::of(&entry));
                }
            }
        }
        self.worker.release(entries.as_slice()).await?;
        Ok(jobs)
    }
}

fn undelivered(cause: Error) -> Error {
    let message = format!("jobs were claimed but not delivered, and return to the queue: {cause}");
    Error::new(ErrorKind::OutcomeUnknown, message)
}
