//! The long poll of a hosted worker: it waits in its pool for an offer, reads the values of those jobs, and claims them.
//!
//! The values come first, so that nothing can fail between the claim and its answer. The request writes the claim itself,
//! so the audit log and the traces show its caller.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use concord_core::WriteId;
use concord_core::limits::TXN_OPERATIONS_MAX;
use concord_core::value::Value;
use concord_node::rates::counted_once;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::pool::{Member, Offer, Pool, Waiter};
use super::{ClaimToken, HostedWorker, memory, worker_ended};
use crate::concord::request_memory;
use crate::concord::write_id::{next_write_id, with_write_id};
use crate::error::{Error, ErrorKind};
use crate::jobs::claim;
use crate::jobs::end::End;
use crate::jobs::stored::{Entry, system_time};
use crate::jobs::suspects::Group;
use crate::jobs::worker::Options;
use crate::limits::{JOB_CONCURRENCY_MAX, REQUEST_TIMEOUT_MAX};
use crate::queue_name::split_name;

/// An answer takes no further job when its values have this size.
const ANSWER_BYTES: usize = 1 << 20;
/// A watch can be behind. So a claim with a shorter wait asks the leader before it says that no job is due.
const BRIEF_WAIT: Duration = Duration::from_secs(1);
/// How often the claim of an overdue worker looks for a renewal, which can arrive at any node.
const RENEWAL_LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// A job with its value, or with the end of an attempt that cannot run.
type Loaded = (Entry, Result<Value, End>);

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
        let claim = async {
            if split_name(&self.keys.name)?.0.is_some() {
                // The one read that counts against the rate of a tenant, also if no job is due.
                self.db.exists(self.key()).eventual().await?;
            }
            let pool = Box::pin(self.pool()).await?;
            let _memory = memory::reserve(&self.keys)?;
            let ticket = pool.state.lock().next_ticket(self.lease, request);
            let poll = Poll {
                worker: self,
                pool: &pool,
                ticket,
                request,
                arrived: self.db.instant(),
            };
            poll.run(jobs, wait).await
        };
        // A retry chooses other jobs, so the replies of the first attempt would not fit its writes.
        with_write_id(None, counted_once(claim)).await
    }
}

struct Poll<'a> {
    worker: &'a HostedWorker,
    pool: &'a Pool,
    /// Its position among the waiters, which it keeps if another worker was faster.
    ticket: u64,
    request: Option<WriteId>,
    arrived: Instant,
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
        let mut claimed = Box::pin(self.deliver_again()).await?;
        while claimed.is_empty()
            && let Some(offer) = self.offer(jobs, deadline, wait < BRIEF_WAIT).await?
        {
            if !Box::pin(self.is_overdue()).await? {
                claimed = Box::pin(self.accept(offer)).await?;
                continue;
            }
            // The dispatcher offers the jobs to the next waiter.
            drop(offer);
            while Box::pin(self.is_overdue()).await? {
                if Instant::now() >= deadline {
                    return Ok(Vec::new());
                }
                sleep_until(deadline.min(Instant::now() + RENEWAL_LOOK_INTERVAL)).await;
            }
        }
        Ok(claimed)
    }

    /// Returns whether the worker has missed a renewal since this request arrived. Its process may be gone, and a job
    /// that it got would count a crash.
    async fn is_overdue(&self) -> Result<bool, Error> {
        let HostedWorker { db, lease, .. } = self.worker;
        let ttl = self.options()?.ttl;
        // A worker renews after a third of its TTL.
        let silence_max = ttl / 8 * 3;
        if db.instant() < self.arrived + silence_max {
            return Ok(false);
        }
        let found = match db.lease_info(*lease).limit(1).eventual().await {
            Err(error) if error.kind() == ErrorKind::LeaseNotFound => return Err(worker_ended()),
            found => found?,
        };
        let left = Duration::from_millis(found.data.lease.expires_at.since(found.now).get());
        Ok(left + silence_max < ttl)
    }

    fn options(&self) -> Result<Options, Error> {
        self.pool.member(self.worker.lease, |member| member.options)
    }

    /// Returns the jobs that an earlier attempt of this request has claimed here, and releases those that it cannot return.
    async fn deliver_again(&self) -> Result<Vec<ClaimedJob>, Error> {
        let (mut entries, options) = (self.earlier_claims().await?, self.options()?);
        let loaded = self.load(&mut entries).await;
        self.worker.release(&entries).await.map_err(undelivered)?;
        Ok(self.deliver(loaded?, options).await)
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
        let mut answer = pool
            .db
            .unless_cut_off(timeout_at(deadline, &mut answered))
            .await?;
        if answer.is_err() {
            Box::pin(pool.db.check_has_cluster()).await?;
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

    /// Claims the offered jobs that fit into the answer, and that no other worker has taken.
    async fn accept(&self, mut offer: Offer) -> Result<Vec<ClaimedJob>, Error> {
        let HostedWorker { db, keys, lease } = self.worker;
        if offer.jobs.iter().any(|entry| entry.state.is_suspect()) {
            // The worker may have got suspects from another node.
            let running = self.pool.read_claims(self.worker).await?;
            let mut group = Group::of(running.iter().filter_map(|entry| entry.state.group_size()), false);
            offer.jobs.retain(|entry| group.admit(&entry.state));
        }
        let (options, written) = self
            .pool
            .member(*lease, |member| (member.options, member.written))?;
        // The claim compares the state of each job, which changes with its value.
        let loaded = self.load(&mut offer.jobs).await?;
        let jobs = loaded.iter().map(|(entry, _)| entry.clone()).collect();
        let claimed = claim::claim(db, keys, (*lease, written), jobs).await?;
        // The dispatcher may have stopped to wait.
        _ = offer.claimed.send(claimed.revision);
        let Some(entries) = claimed.entries else {
            return match self.worker.read_options().await? {
                // The queue is paused.
                Some((_, at)) if at == written => Ok(Vec::new()),
                Some(_) | None => Err(worker_ended()),
            };
        };
        let mut values: BTreeMap<_, _> = loaded
            .into_iter()
            .map(|(entry, value)| (entry.id, value))
            .collect();
        let with_value = |entry: Entry| values.remove(&entry.id).map(|value| (entry, value));
        let won = entries.into_iter().filter_map(with_value).collect();
        Ok(self.deliver(won, options).await)
    }

    /// Reads the values of the first jobs, as many as fit into an answer. The others stay in `entries`.
    async fn load(&self, entries: &mut Vec<Entry>) -> Result<Vec<Loaded>, Error> {
        entries.sort_by_cached_key(|entry| (entry.state.due, entry.id.clone()));
        let (mut values, mut bytes) = (Vec::new(), 0);
        for entry in &*entries {
            match self.read_value(entry).await {
                Ok(value) => {
                    bytes += value.as_ref().map_or(0, |value| value.bytes().len());
                    values.push(value);
                }
                Err(error) if values.is_empty() => return Err(error),
                Err(_) => break,
            }
            if bytes >= ANSWER_BYTES {
                break;
            }
        }
        Ok(entries.drain(..values.len()).zip(values).collect())
    }

    async fn read_value(&self, entry: &Entry) -> Result<Result<Value, End>, Error> {
        let read = claim::read_value(&self.worker.db, &self.worker.keys, entry).await?;
        request_memory::keep(read.as_ref().map_or(0, |record| record.bytes().len())).await?;
        Ok(read.map(|record| record.value))
    }

    /// Starts the timers of claims, and ends the claims that cannot run.
    async fn deliver(&self, claims: Vec<Loaded>, options: Options) -> Vec<ClaimedJob> {
        let HostedWorker { db, keys, lease } = self.worker;
        claims
            .iter()
            .for_each(|(entry, _)| self.pool.track(entry, self.request));
        let mut jobs = Vec::new();
        for (entry, value) in claims {
            match value {
                Ok(value) => jobs.push(ClaimedJob {
                    claim: ClaimToken::of(&entry),
                    value,
                    attempt: entry.state.attempts,
                    due: system_time(entry.state.due),
                    time_limit: options.limit_of(&entry),
                }),
                Err(end) => match options.retries.end(db, keys, &entry, &end).await {
                    Ok(_) => self.pool.forget(*lease, &ClaimToken::of(&entry)),
                    // The other jobs are still delivered. A renewal releases this one.
                    Err(error) => db.log_retry("the end of a job that cannot run", &error),
                },
            }
        }
        jobs
    }
}

fn undelivered(cause: Error) -> Error {
    let message = format!("jobs were claimed but not delivered, and return to the queue: {cause}");
    Error::new(ErrorKind::OutcomeUnknown, message)
}
