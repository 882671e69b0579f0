//! The loop of a worker: it starts the attempts of claimed jobs, and decides when to claim, tick and sweep.
//!
//! The worker sleeps until a watch reports a change, or until the first job or tick is due. Not here: the rules of these
//! steps, which `backlog`, `claim`, `end` and `schedule` have.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{Revision, Timestamp};
use concord_query::queue::{PAUSED, SCHEDULE, STOPPED, WAITING, WORKER};
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _};
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use super::attempt::Claim;
use super::backlog::{Backlog, Demand};
use super::claim::{self, ClaimId, Workers};
use super::schedule::Ticker;
use super::stored::{Entry, NEVER, NOW, worker_key};
use super::worker::Shared;
use crate::concord::background::{Standby, TrackedLease, is_history_lost};
use crate::concord::{HeldLease, carried};
use crate::error::{Error, ErrorKind};
use crate::limits::RECIPE_RETRY_PAUSE;
use crate::txn::prefix;
use crate::watch::{ChangeKind, WatchBatch};

/// How often a worker reads the claims without a cause. No watch reports one that an undo has brought back.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// The longest wait for a due time without a look at the leader's clock, which can jump.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// How long a worker relies on its last look at the voters.
const QUORUM_AGE_MAX: Duration = Duration::from_millis(200);
/// The most that a blocked runtime is waited for, whatever the time limit.
const BLOCKED_MAX: Duration = Duration::from_secs(365 * 86_400);
/// The most batches of the watches between two claims.
const BATCHES_MAX: usize = 1_024;

/// Runs a worker until it is stopped, with a new lease after each loss of one.
pub(super) async fn run(shared: Arc<Shared>) -> Result<(), Error> {
    let (db, _working) = (&shared.db, shared.db.delay_release());
    while shared.stopping().now_or_never().is_none() {
        let served = match db.lease(shared.options.ttl).await {
            Ok(lease) => Session::new(Arc::clone(&shared), lease)?.run().await,
            Err(error) => Err(error),
        };
        match served {
            Ok(()) => break,
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::LeaseNotFound | ErrorKind::ConditionFailed
                ) =>
            {
                db.log_retry("a worker", &error);
                tokio::time::sleep(RECIPE_RETRY_PAUSE).await;
            }
            Err(error) => (shared.outlast(error).await)
                .inspect_err(|error| db.log_end("a worker", &shared.keys.name, error))?,
        }
    }
    db.check_running()
}

/// A worker for as long as it has one lease. Dropping it drops its attempts, which then count as crashes.
struct Session {
    shared: Arc<Shared>,
    lease: HeldLease,
    _tracked: TrackedLease,
    standby: Standby,
    /// The last write of its key, which each claim compares.
    written: Option<Revision>,
    /// Whether a claim with an unknown outcome may still be applied.
    is_unsure: bool,
    changes: Option<BoxStream<'static, Result<WatchBatch, Error>>>,
    /// The newest revision that the worker knows of.
    seen: Revision,
    workers: usize,
    is_paused: bool,
    /// Whether it only waits for its running jobs.
    is_draining: bool,
    /// Whether one of its jobs was cancelled.
    has_notices: bool,
    attempts: Attempts,
    backlog: Backlog,
    ticker: Ticker,
    /// Whether the cluster needs this node for its quorum, and when that was found.
    is_needed: Option<(bool, Instant)>,
    /// Whether it could start a suspect at its last claim.
    took_suspect: bool,
    /// `None`: at once.
    next_sweep: Option<Instant>,
}

/// The running attempts.
#[derive(Default)]
struct Attempts {
    tasks: JoinSet<Result<ClaimId, Error>>,
    claims: BTreeMap<ClaimId, Arc<Claim>>,
    has_suspect: bool,
    /// The longest time limit since the worker was last idle.
    longest_limit: Duration,
}

impl Drop for Attempts {
    fn drop(&mut self) {
        self.claims.values().for_each(|claim| claim.mark_ended());
    }
}

impl Session {
    fn new(shared: Arc<Shared>, lease: HeldLease) -> Result<Self, Error> {
        Ok(Self {
            _tracked: shared.db.track_lease(lease.id())?,
            standby: Standby::start(&shared.db, &lease, shared.options.ttl),
            backlog: Backlog::new(&shared.keys),
            ticker: Ticker::new(&shared.keys),
            shared,
            lease,
            written: None,
            is_unsure: false,
            changes: None,
            seen: Revision::EMPTY,
            workers: 1,
            is_paused: false,
            is_draining: false,
            has_notices: false,
            attempts: Attempts::default(),
            is_needed: None,
            took_suspect: false,
            next_sweep: None,
        })
    }

    /// Returns `Ok` after a stop, and `lease_not_found` or `condition_failed` after the loss of the key.
    async fn run(mut self) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        while shared.stopping().now_or_never().is_none() {
            self.step().await?;
        }
        // The running jobs must still learn of cancellations.
        self.is_draining = true;
        while !self.attempts.tasks.is_empty() && shared.abandoned().now_or_never().is_none() {
            self.step().await?;
            self.note_ends(None)?;
        }
        while let Some(ended) = self.attempts.tasks.join_next().await {
            self.note_ends(Some(ended))?;
        }
        // If one of these fails, the lease expires, and another worker deletes the notices.
        if self.has_notices {
            let notices = shared.keys.numbered(STOPPED, self.lease.id().get(), "");
            drop(shared.db.txn().then(prefix(notices).delete()).await);
        }
        drop(self.lease.revoke().await);
        Ok(())
    }

    /// Does what is due, and waits for a reason to do more. Fails only if the session must end.
    async fn step(&mut self) -> Result<(), Error> {
        let stepped = match self.work().await {
            Ok(wake_at) => self.wait(wake_at).await,
            Err(error) => Err(error),
        };
        match stepped {
            Err(error) if is_history_lost(&error) => self.changes = None,
            Err(error) => self.shared.outlast(error).await?,
            Ok(()) => {}
        }
        Ok(())
    }

    /// Returns when there is more to do if nothing changes. `None`: at once.
    async fn work(&mut self) -> Result<Option<Instant>, Error> {
        let db = &self.shared.db.clone();
        self.extend_standby();
        self.register().await?;
        if self.next_sweep.is_none_or(|at| at <= db.instant()) {
            self.sweep().await?;
        }
        if self.is_draining {
            return Ok(self.next_sweep);
        }
        // A look at the voters is not cheap, so `claim` takes the first one when it meets a suspect.
        let was_needed = self.is_needed.is_some_and(|(is_needed, _)| is_needed);
        let takes_suspect = !self.attempts.has_suspect && !(was_needed && self.is_needed());
        if takes_suspect && !self.took_suspect {
            self.backlog.recall_suspects();
        }
        self.took_suspect = takes_suspect;
        // Ticks and claims alternate, so that neither starves the other.
        let now = self.now().await?;
        self.ticker.tick_some(db, now).await?;
        if self.next_job() <= now {
            self.claim(takes_suspect, now).await?;
        }
        let (next, now) = (self.next_job().min(self.ticker.next_due()), self.now().await?);
        if next <= now {
            return Ok(None);
        }
        let left = Duration::from_millis(next.since(now).get()).min(LOOK_INTERVAL);
        let waits_for_quorum = !takes_suspect && !self.attempts.has_suspect && self.backlog.has_suspects();
        let look_at = (next != NEVER || waits_for_quorum).then(|| db.instant() + left);
        Ok(look_at.into_iter().chain(self.next_sweep).min())
    }

    /// Returns the leader's time, or [`NOW`] if nothing waits for one.
    async fn now(&mut self) -> Result<Timestamp, Error> {
        match self.backlog.needs_clock() || self.ticker.next_due() != NEVER {
            true => Ok(self.shared.db.clock().await?.at),
            false => Ok(NOW),
        }
    }

    fn next_job(&self) -> Timestamp {
        match self.is_paused || self.attempts.claims.len() >= self.shared.options.concurrency {
            true => NEVER,
            false => self.backlog.next_due(),
        }
    }

    /// If a job blocks the runtime from now on, the lease lasts until its time limit.
    fn extend_standby(&self) {
        let limit = self.shared.options.time_limit.max(self.attempts.longest_limit);
        self.standby.renew_until(Instant::now() + limit.min(BLOCKED_MAX));
    }

    /// Writes the key of the worker and opens its watches, if that is necessary.
    async fn register(&mut self) -> Result<(), Error> {
        let Shared { db, keys, .. } = &*self.shared;
        if self.written.is_none() || self.is_unsure {
            // After this write, no earlier claim can be applied, and the sweep finds those that were.
            let put = db
                .put(worker_key(keys, self.lease.id().get()), "")
                .lease(self.lease.id());
            let put = if self.written.is_some() {
                put.if_present()
            } else {
                put
            };
            self.written = Some(put.await?.revision);
            self.is_unsure = false;
            self.next_sweep = None;
        }
        if self.changes.is_none() {
            let upto_pause = |part| db.watch().between(keys.of(part, ""), keys.of(PAUSED, "\0"));
            let added = upto_pause(SCHEDULE).kinds(&[ChangeKind::Put]);
            let lost = upto_pause(WORKER).kinds(&[ChangeKind::Delete, ChangeKind::Expire]);
            self.changes = Some(stream::select(added.whole().await?, lost.await?).boxed());
            self.next_sweep = None;
        }
        Ok(())
    }

    async fn wait(&mut self, until: Option<Instant>) -> Result<(), Error> {
        let (shared, is_draining) = (Arc::clone(&self.shared), self.is_draining);
        let Some(mut changes) = self.changes.take() else {
            return Ok(());
        };
        let (mut batch, mut ended) = (None, None);
        if let Some(until) = until {
            tokio::select! {
                // Whichever comes first, the rest is collected below, so that one claim fills all free slots.
                biased;
                () = shared.stopping(), if !is_draining => {}
                () = shared.abandoned(), if is_draining => {}
                first = changes.next() => batch = first,
                Some(first) = self.attempts.tasks.join_next() => ended = Some(first),
                () = shared.db.sleep_until(until) => {}
            }
        } else {
            tokio::task::coop::consume_budget().await;
        }
        self.note_ends(ended)?;
        let ready = std::iter::from_fn(|| changes.next().now_or_never().flatten());
        for batch in batch.into_iter().chain(ready.take(BATCHES_MAX)) {
            self.note_changes(&batch?);
        }
        self.changes = Some(changes);
        Ok(())
    }

    /// Frees the slots of all attempts that have ended. `first` is one that was awaited.
    fn note_ends(
        &mut self,
        mut first: Option<Result<Result<ClaimId, Error>, JoinError>>,
    ) -> Result<(), Error> {
        let stopped = |error| {
            Error::new(
                ErrorKind::ShuttingDown,
                format!("the task of a job has stopped: {error}"),
            )
        };
        let attempts = &mut self.attempts;
        while let Some(ended) = first.take().or_else(|| attempts.tasks.try_join_next()) {
            let Some(claim) = attempts.claims.remove(&ended.map_err(stopped)??) else {
                continue;
            };
            if claim.entry.state.is_suspect() {
                attempts.has_suspect = false;
            }
            if claim.is_cancelled() {
                // The sweep deletes its notice.
                self.next_sweep = None;
            }
        }
        if attempts.claims.is_empty() {
            attempts.longest_limit = Duration::ZERO;
        }
        Ok(())
    }

    fn note_changes(&mut self, batch: &WatchBatch) {
        let keys = &self.shared.keys;
        self.seen = self.seen.max(batch.revision);
        for event in &batch.events {
            let key = event.key.as_bytes();
            match &event.record {
                Some(record) if keys.rest(WAITING, key).is_some() => self.backlog.note(record),
                Some(record) if keys.rest(SCHEDULE, key).is_some() => self.ticker.note(record),
                Some(_) if keys.rest(STOPPED, key).is_some() => {
                    if keys.parse(STOPPED, key).0 == self.lease.id().get() {
                        self.has_notices = true;
                        self.next_sweep = None;
                    }
                }
                Some(_) | None => self.next_sweep = None,
            }
        }
    }

    /// Ends the claims that no worker runs, stops cancelled attempts, and forgets what it knows of waiting work.
    async fn sweep(&mut self) -> Result<(), Error> {
        let Shared {
            db, keys, options, ..
        } = &*self.shared;
        let (workers, lease, claims) = (
            Workers::read(db, keys).await?,
            self.lease.id(),
            &self.attempts.claims,
        );
        if !workers.has(lease.get()) {
            return Err(Error::new(
                ErrorKind::LeaseNotFound,
                "the lease of the worker has ended",
            ));
        }
        let is_abandoned = |entry: &Entry| {
            entry.number == lease.get() && !claims.contains_key(&(entry.key.clone(), entry.revision))
        };
        workers
            .end_lost_claims(db, &options.retries, is_abandoned)
            .await?;
        let stop = |id: &ClaimId| claims.get(id).inspect(|claim| claim.cancel()).is_some();
        workers.stop_cancelled(db, lease, stop).await?;
        self.workers = workers.count();
        self.is_paused = workers.is_paused;
        self.seen = workers.revision;
        self.backlog = Backlog::new(keys);
        self.ticker.forget();
        self.next_sweep = Some(db.instant() + SWEEP_INTERVAL);
        Ok(())
    }

    async fn claim(&mut self, takes_suspect: bool, now: Timestamp) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let Shared {
            db, keys, options, ..
        } = &*shared;
        let demand = Demand {
            jobs: options.concurrency - self.attempts.claims.len(),
            takes_suspect,
            workers: self.workers,
            seen: self.seen,
            now,
        };
        let found = self.backlog.find(db, demand).await?;
        if !found.passed.is_empty() && self.is_needed() {
            claim::report_wait_for_voter(db, keys, &found.passed).await;
        }
        if found.claimable.iter().any(|entry| entry.state.is_suspect()) && self.is_needed() {
            // The next step passes over the suspects.
            return Ok(());
        }
        let (Some(written), false) = (self.written, found.claimable.is_empty()) else {
            return Ok(());
        };
        let claimed = claim::claim(db, keys, (self.lease.id(), written), found.claimable).await;
        let claimed = claimed.inspect_err(|error| self.is_unsure = error.may_have_written())?;
        self.seen = self.seen.max(claimed.revision);
        self.is_unsure = claimed.entries.is_none();
        for entry in claimed.entries.into_iter().flatten() {
            self.start(Arc::new(Claim::new(&shared, entry)?));
        }
        Ok(())
    }

    fn start(&mut self, claim: Arc<Claim>) {
        if claim.entry.state.is_suspect() {
            self.attempts.has_suspect = true;
            self.took_suspect = false;
        }
        if claim.limit > self.attempts.longest_limit {
            self.attempts.longest_limit = claim.limit;
            self.extend_standby();
        }
        self.attempts.claims.insert(claim.id(), Arc::clone(&claim));
        let shared = Arc::clone(&self.shared);
        let attempt = async move { shared.attempt(&claim).await.map(|()| claim.id()) };
        self.attempts.tasks.spawn(carried(attempt));
    }

    /// Returns whether a suspect must wait, because another crash would end a quorum that normally survives one.
    fn is_needed(&mut self) -> bool {
        let now = self.shared.db.instant();
        let known = self.is_needed.filter(|(_, at)| now < *at + QUORUM_AGE_MAX);
        let found = known.unwrap_or_else(|| (needs_this_node(&self.shared), now));
        self.is_needed.insert(found).0
    }
}

fn needs_this_node(shared: &Shared) -> bool {
    #[cfg(feature = "embedded")]
    let is_needed = shared
        .db
        .unrestricted()
        .and_then(|db| db.status().ok())
        .is_some_and(|status| {
            let votes = status.voters().any(|voter| voter.node_id == status.node_id);
            votes && status.voters().count() >= 3 && status.failures_tolerated() == 0
        });
    #[cfg(not(feature = "embedded"))]
    let is_needed = false;
    is_needed && !shared.options.retries.risks_quorum
}
