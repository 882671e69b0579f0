//! The loop of a worker: it starts the attempts of claimed jobs, and decides when to claim, tick and sweep.
//!
//! The worker sleeps until a watch reports a change, or until the first job or tick is due. Not here: the rules of these
//! steps, which `backlog`, `claim`, `end`, `monitor` and `schedule` have.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{Revision, Timestamp};
use concord_query::queue::STOPPED;
use futures::FutureExt as _;
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use super::attempt::Claim;
use super::backlog::Demand;
use super::claim::{self, ClaimId, Workers};
use super::monitor::Monitor;
use super::stored::{Entry, worker_key};
use super::suspects::Group;
use super::worker::{Shared, outlast};
use crate::concord::background::{LeaseKeeper, TrackedLease, is_history_lost};
use crate::concord::{HeldLease, carried, spans};
use crate::error::{Error, ErrorKind};
use crate::limits::RECIPE_RETRY_PAUSE;
use crate::txn::prefix;

/// How long a worker relies on its last look at the voters.
const QUORUM_AGE_MAX: Duration = Duration::from_millis(200);
/// The most that a blocked runtime is waited for, whatever the time limit.
const BLOCKED_MAX: Duration = Duration::from_secs(365 * 86_400);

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
            Err(error) => outlast(db, error)
                .await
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
    lease_keeper: LeaseKeeper,
    /// The last write of its key, which each claim compares.
    written: Option<Revision>,
    /// Whether a claim with an unknown outcome may still be applied.
    is_unsure: bool,
    monitor: Monitor,
    /// Whether it only waits for its running jobs.
    is_draining: bool,
    attempts: Attempts,
    /// Whether the cluster needs this node for its quorum, and when that was found.
    is_needed: Option<(bool, Instant)>,
    /// Whether it could start a suspect at its last claim.
    took_suspect: bool,
}

/// The running attempts.
#[derive(Default)]
struct Attempts {
    tasks: JoinSet<Result<ClaimId, Error>>,
    claims: BTreeMap<ClaimId, Arc<Claim>>,
    /// The sizes of the groups that the suspects among them allow.
    suspects: BTreeMap<ClaimId, u32>,
    /// Whether a suspect waits for the end of one of these.
    has_refused: bool,
    /// The longest time limit since the worker was last idle.
    longest_limit: Duration,
}

impl Attempts {
    fn group(&self) -> Group {
        Group::of(self.suspects.values().copied(), self.has_refused)
    }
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
            lease_keeper: LeaseKeeper::start(&shared.db, &lease, shared.options.ttl),
            monitor: Monitor::new(&shared.keys, Some(lease.id())),
            shared,
            lease,
            written: None,
            is_unsure: false,
            is_draining: false,
            attempts: Attempts::default(),
            is_needed: None,
            took_suspect: false,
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
        if self.monitor.has_notices {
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
            Err(error) if is_history_lost(&error) => self.monitor.close(),
            Err(error) => outlast(&self.shared.db, error).await?,
            Ok(()) => {}
        }
        Ok(())
    }

    /// Returns when there is more to do if nothing changes. `None`: at once.
    async fn work(&mut self) -> Result<Option<Instant>, Error> {
        let db = &self.shared.db.clone();
        self.extend_keeper();
        self.register().await?;
        if self.monitor.needs_sweep(db) {
            self.sweep().await?;
        }
        if self.is_draining {
            return Ok(self.monitor.next_sweep);
        }
        // A look at the voters is not cheap, so `claim` takes the first one when it meets a suspect.
        let was_needed = self.is_needed.is_some_and(|(is_needed, _)| is_needed);
        let takes_suspect = self.attempts.group().is_open() && !(was_needed && self.is_needed());
        if takes_suspect && !self.took_suspect {
            self.monitor.backlog.recall_suspects();
        }
        self.took_suspect = takes_suspect;
        // Ticks and claims alternate, so that neither starves the other.
        let now = self.monitor.now(db).await?;
        self.monitor.ticker.tick_some(db, now).await?;
        if self.monitor.next_job(self.has_room()) <= now {
            self.claim(takes_suspect, now).await?;
        }
        let waits_for_quorum =
            !takes_suspect && self.attempts.group().is_open() && self.monitor.backlog.has_suspects();
        let has_room = self.has_room();
        self.monitor.next_work(db, has_room, waits_for_quorum).await
    }

    fn has_room(&self) -> bool {
        self.attempts.claims.len() < self.shared.options.concurrency
    }

    /// If a job blocks the runtime from now on, the lease lasts until its time limit.
    fn extend_keeper(&self) {
        let limit = self.shared.options.time_limit.max(self.attempts.longest_limit);
        self.lease_keeper
            .renew_until(Instant::now() + limit.min(BLOCKED_MAX));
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
            self.monitor.next_sweep = None;
        }
        self.monitor.open(db).await
    }

    async fn wait(&mut self, until: Option<Instant>) -> Result<(), Error> {
        let (shared, is_draining) = (Arc::clone(&self.shared), self.is_draining);
        let (mut batch, mut ended) = (None, None);
        if let Some(until) = until {
            tokio::select! {
                // Whichever comes first, the rest is collected below, so that one claim fills all free slots.
                biased;
                () = shared.stopping(), if !is_draining => {}
                () = shared.abandoned(), if is_draining => {}
                first = self.monitor.changed() => batch = first,
                Some(first) = self.attempts.tasks.join_next() => ended = Some(first),
                () = shared.db.sleep_until(until) => {}
            }
        } else {
            tokio::task::coop::consume_budget().await;
        }
        let noted = self.monitor.note_changes(batch);
        self.note_ends(ended).and(noted)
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
            if attempts.suspects.remove(&claim.id()).is_some() {
                attempts.has_refused = false;
            }
            if claim.is_cancelled() {
                // The sweep deletes its notice.
                self.monitor.next_sweep = None;
            }
        }
        if attempts.claims.is_empty() {
            attempts.longest_limit = Duration::ZERO;
        }
        Ok(())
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
        self.monitor.note_sweep(db, &workers);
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
            workers: self.monitor.workers,
            seen: self.monitor.seen,
            now,
        };
        let mut found = self.monitor.backlog.find(db, demand).await?;
        if !found.passed.is_empty() && self.is_needed() {
            claim::report_wait_for_voter(db, keys, &found.passed).await;
        }
        if found.claimable.iter().any(|entry| entry.state.is_suspect()) && self.is_needed() {
            // The next step passes over the suspects.
            return Ok(());
        }
        if takes_suspect {
            let mut group = self.attempts.group();
            found.claimable.retain(|entry| group.admit(&entry.state));
            self.attempts.has_refused = group.has_refused;
        }
        let (Some(written), false) = (self.written, found.claimable.is_empty()) else {
            return Ok(());
        };
        let claimed = claim::claim(db, keys, (self.lease.id(), written), found.claimable).await;
        let claimed = claimed.inspect_err(|error| self.is_unsure = error.may_have_written())?;
        self.monitor.seen = self.monitor.seen.max(claimed.revision);
        self.is_unsure = claimed.entries.is_none();
        for entry in claimed.entries.into_iter().flatten() {
            self.start(Arc::new(Claim::new(&shared, entry, self.lease_keeper.trust())?));
        }
        Ok(())
    }

    fn start(&mut self, claim: Arc<Claim>) {
        if let Some(size) = claim.entry.state.group_size() {
            self.attempts.suspects.insert(claim.id(), size);
        }
        if claim.limit > self.attempts.longest_limit {
            self.attempts.longest_limit = claim.limit;
            self.extend_keeper();
        }
        self.attempts.claims.insert(claim.id(), Arc::clone(&claim));
        let shared = Arc::clone(&self.shared);
        let attempt = async move { shared.attempt(&claim).await.map(|()| claim.id()) };
        self.attempts.tasks.spawn(spans::untraced(carried(attempt)));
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
