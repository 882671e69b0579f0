//! The task of a pool: it offers due jobs to the waiting claims, makes the ticks, and ends lost and overdue attempts.
//!
//! It reads the queue once for all its workers, and wakes only those that get a job. It ends with its last worker.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::limits::TXN_OPERATIONS_MAX;
use concord_query::queue::PAUSED;
use futures::future::try_join_all;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::pool::{Offer, Pool, State};
use super::{ClaimToken, HostedWorker};
use crate::concord::background::is_history_lost;
use crate::error::{Error, ErrorKind};
use crate::jobs::backlog::Demand;
use crate::jobs::claim::Workers;
use crate::jobs::end::End;
use crate::jobs::monitor::Monitor;
use crate::jobs::stored::Entry;
use crate::jobs::suspects::Group;
use crate::jobs::worker::{Options, outlast};

/// How long the next offers wait for the claims of the last ones. A request that stalls must not stop the others.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Dispatcher {
    pool: Arc<Pool>,
    monitor: Monitor,
    /// Whether a waiter could take a suspect at the last step.
    took_suspect: bool,
    /// The expired waiters for which the leader was asked.
    confirmed: Vec<u64>,
}

impl Drop for Dispatcher {
    fn drop(&mut self) {
        self.pool
            .close(Some(Error::new(ErrorKind::ShuttingDown, "this node is stopping")));
    }
}

impl Dispatcher {
    pub(super) fn new(pool: Arc<Pool>) -> Self {
        Self {
            monitor: Monitor::new(&pool.keys, None),
            pool,
            took_suspect: false,
            confirmed: Vec::new(),
        }
    }

    pub(super) async fn run(mut self) {
        let pool = Arc::clone(&self.pool);
        let served = tokio::select! {
            biased;
            error = pool.db.shutdown_begun() => Err(error),
            served = self.serve() => served,
        };
        if let Err(error) = served {
            pool.db
                .log_end("the dispatcher of a queue", &pool.keys.name, &error);
            pool.close(Some(error));
        }
    }

    async fn serve(&mut self) -> Result<(), Error> {
        loop {
            let worked = self.work().await;
            if self.pool.close(None) {
                return Ok(());
            }
            let stepped = match worked {
                Ok(wake_at) => self.wait(wake_at).await,
                Err(error) => Err(error),
            };
            match stepped {
                Err(error) if is_history_lost(&error) => self.monitor.close(),
                Err(error) => {
                    // The clients can try another node.
                    self.pool.state.lock().fail_waiters(&error);
                    outlast(&self.pool.db, error).await?;
                }
                Ok(()) => {}
            }
        }
    }

    /// Returns when there is more to do if nothing changes. `None`: at once.
    async fn work(&mut self) -> Result<Option<Instant>, Error> {
        let pool = Arc::clone(&self.pool);
        let db = &pool.db;
        self.monitor.open(db).await?;
        if self.monitor.needs_sweep(db) {
            self.sweep().await?;
        }
        end_overdue_attempts(&pool).await?;
        let now = self.monitor.now(db).await?;
        self.monitor.ticker.tick_some(db, now).await?;
        let demand = self.demand(now);
        if demand.takes_suspect && !self.took_suspect {
            self.monitor.backlog.recall_suspects();
        }
        self.took_suspect = demand.takes_suspect;
        // While it has jobs to offer, it does not reach `next_work`.
        self.monitor.backlog.recall_held(db);
        if self.monitor.next_job(demand.jobs > 0) <= now {
            self.offer(demand).await?;
            return Ok(None);
        }
        // A waiter that has arrived since the demand was counted has not been served.
        if demand.jobs > 0 && self.answer_expired().await? {
            return Ok(None);
        }
        let wake_at = self.monitor.next_work(db, demand.jobs > 0, false).await?;
        let deadline = pool.state.lock().next_deadline;
        Ok(wake_at.map(|at| deadline.map_or(at, |deadline| deadline.min(at))))
    }

    async fn wait(&mut self, until: Option<Instant>) -> Result<(), Error> {
        let mut batch = None;
        match until {
            Some(until) => tokio::select! {
                // Each of them leads to the same step.
                biased;
                () = self.pool.changed.notified() => {}
                first = self.monitor.changed() => batch = first,
                () = self.pool.db.sleep_until(until) => {}
            },
            None => tokio::task::coop::consume_budget().await,
        }
        self.monitor.note_changes(batch)
    }

    /// Counts a crash for the claims of lost workers, by the options of the newest one here, and forgets those workers.
    async fn sweep(&mut self) -> Result<(), Error> {
        let pool = &*self.pool;
        let workers = Workers::read(&pool.db, &pool.keys).await?;
        let options = {
            let state = pool.state.lock();
            let newest = state.members.values().max_by_key(|member| member.written);
            newest.map_or(Options::DEFAULT, |member| member.options)
        };
        // Only its client knows whether a claim is abandoned. But each needs a timer, also after an unknown outcome.
        let track = |entry: &Entry| {
            pool.track(entry, None);
            false
        };
        workers.end_lost_claims(&pool.db, &options.retries, track).await?;
        workers
            .stop_cancelled(&pool.db, LeaseId::new(0), |_| false)
            .await?;
        let State { members, waiters, .. } = &mut *pool.state.lock();
        members.retain(|lease, member| member.written > workers.revision || workers.has(lease.get()));
        waiters.retain(|_, waiter| members.contains_key(&waiter.lease));
        self.monitor.note_sweep(&pool.db, &workers);
        Ok(())
    }

    fn demand(&self, now: Timestamp) -> Demand {
        let State {
            members,
            waiters,
            expired,
            ..
        } = &mut *self.pool.state.lock();
        expired.retain(|ticket| waiters.contains_key(ticket));
        Demand {
            jobs: waiters
                .values()
                .take(TXN_OPERATIONS_MAX)
                .map(|waiter| waiter.jobs)
                .sum(),
            takes_suspect: waiters
                .values()
                .filter_map(|waiter| members.get(&waiter.lease))
                .any(|member| member.group().is_open()),
            // The workers of a pool do not conflict with each other.
            workers: self.monitor.workers.saturating_sub(members.len()) + 1,
            seen: self.monitor.seen,
            now,
        }
    }

    async fn offer(&mut self, demand: Demand) -> Result<(), Error> {
        let found = self.monitor.backlog.find(&self.pool.db, demand).await?;
        let claims = distribute(&mut self.pool.state.lock(), found.claimable);
        let deadline = Instant::now() + CLAIM_TIMEOUT;
        for claimed in claims {
            if let Ok(Ok(revision)) = timeout_at(deadline, claimed).await {
                self.monitor.seen = self.monitor.seen.max(revision);
            }
        }
        Ok(())
    }

    /// Tells expired waiters that no job is due. Returns whether the queue must first be read again for some of them.
    async fn answer_expired(&mut self) -> Result<bool, Error> {
        let pool = &*self.pool;
        {
            let State { waiters, expired, .. } = &mut *pool.state.lock();
            let is_brief = |ticket: &u64| waiters.get(ticket).is_some_and(|waiter| waiter.is_brief);
            let (brief, long): (Vec<u64>, Vec<u64>) = expired.drain(..).partition(is_brief);
            let ended = std::mem::replace(&mut self.confirmed, brief)
                .into_iter()
                .chain(long);
            for waiter in ended.filter_map(|ticket| waiters.remove(&ticket)) {
                drop(waiter.answer.send(Ok(None)));
            }
        }
        if self.confirmed.is_empty() {
            return Ok(false);
        }
        let pause = pool.db.exists(pool.keys.of(PAUSED, "")).await?;
        self.monitor.is_paused = pause.data;
        self.monitor.recall_upto(pause.revision);
        Ok(true)
    }
}

/// Offers jobs to the waiters that have waited longest. Each gets only the suspects that fit the group of its worker.
fn distribute(state: &mut State, mut jobs: Vec<Entry>) -> Vec<oneshot::Receiver<Revision>> {
    let mut groups: BTreeMap<LeaseId, Group> = BTreeMap::new();
    let mut offers = Vec::new();
    for (ticket, waiter) in &state.waiters {
        if jobs.is_empty() {
            break;
        }
        let Some(member) = state.members.get_mut(&waiter.lease) else {
            continue;
        };
        let group = groups.entry(waiter.lease).or_insert_with(|| member.group());
        let admitted = jobs.extract_if(.., |entry| group.admit(&entry.state));
        let offered: Vec<Entry> = admitted.take(waiter.jobs).collect();
        member.has_refused = group.has_refused;
        if !offered.is_empty() {
            offers.push((*ticket, offered));
        }
    }
    let mut claims = Vec::new();
    for (ticket, jobs) in offers {
        if let Some(waiter) = state.waiters.remove(&ticket) {
            let (claimed, claim) = oneshot::channel();
            drop(waiter.answer.send(Ok(Some(Offer { jobs, claimed }))));
            claims.push(claim);
        }
    }
    claims
}

/// Fails the attempts whose time limits have passed.
async fn end_overdue_attempts(pool: &Pool) -> Result<(), Error> {
    let now = pool.db.instant();
    let mut overdue: Vec<(LeaseId, Options, Vec<ClaimToken>)> = Vec::new();
    {
        let state = pool.state.lock();
        if state.next_deadline.is_none_or(|deadline| deadline > now) {
            return Ok(());
        }
        for (lease, member) in &state.members {
            let late = member.claims.iter().filter(|(_, timer)| timer.deadline <= now);
            let late: Vec<_> = late
                .map(|(claim, _)| claim.clone())
                .take(TXN_OPERATIONS_MAX)
                .collect();
            if !late.is_empty() {
                overdue.push((*lease, member.options, late));
            }
        }
    }
    for (lease, options, late) in overdue {
        let worker = HostedWorker {
            db: pool.db.clone(),
            keys: pool.keys.clone(),
            lease,
        };
        let mut ends = Vec::new();
        for entry in pool.read_claims(&worker).await? {
            if late.contains(&ClaimToken::of(&entry)) {
                ends.push((End::overdue(options.limit_of(&entry)), entry));
            }
        }
        try_join_all(
            ends.iter()
                .map(|(end, entry)| options.retries.end(&pool.db, &pool.keys, entry, end)),
        )
        .await?;
        late.iter().for_each(|claim| pool.forget(lease, claim));
    }
    let mut state = pool.state.lock();
    let timers = state.members.values().flat_map(|member| member.claims.values());
    state.next_deadline = timers.map(|timer| timer.deadline).min();
    Ok(())
}
