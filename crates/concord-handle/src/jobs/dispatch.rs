//! The loop of a worker: it claims due jobs, makes the ticks of schedules, and returns the jobs of lost workers.
//!
//! A worker has one key on a lease. The key of a claim names that lease, but is not attached to it: the job must outlast
//! its worker. The worker sleeps until a watch reports a change, or until the first job or tick is due.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{Revision, Timestamp};
use concord_core::key::Key;
use concord_core::limits::TXN_OPERATIONS_MAX;
use concord_core::record::Record;
use futures::stream::{self, BoxStream};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use tokio::task::{JoinError, JoinSet};

use super::attempt::{CRASH_PAUSE, End};
use super::schedule;
use super::stored::{Entry, RUNNING, SCHEDULE, WAITING, WORKER, later};
use super::worker::Shared;
use crate::concord::background::{TrackedLease, is_history_lost};
use crate::concord::{HeldLease, carried};
use crate::error::{Error, ErrorKind};
use crate::limits::{RECIPE_RETRY_PAUSE, SCAN_PAGE_DEFAULT};
use crate::txn::{StepResult, Transacted, key};
use crate::watch::{ChangeKind, WatchBatch};

/// How often a worker reads the claims without a cause. No watch reports one that an undo has brought back.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

/// The most batches of the watches between two claims.
const BATCHES_MAX: usize = 1_024;

const NOW: Timestamp = Timestamp::new(0);
pub(super) const NEVER: Timestamp = Timestamp::new(u64::MAX);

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
    key: Key,
    /// The last write of the key, which each claim compares.
    written: Option<Revision>,
    /// Whether a claim with an unknown outcome may still be applied.
    is_unsure: bool,
    changes: Option<BoxStream<'static, Result<WatchBatch, Error>>>,
    /// The newest revision that the worker knows of.
    seen: Revision,
    workers: usize,
    tasks: JoinSet<Result<(Key, Revision), Error>>,
    claims: BTreeSet<(Key, Revision)>,
    next_job: Timestamp,
    next_tick: Timestamp,
    next_sweep: Timestamp,
}

impl Session {
    fn new(shared: Arc<Shared>, lease: HeldLease) -> Result<Self, Error> {
        Ok(Self {
            _tracked: shared.db.track_lease(lease.id())?,
            // A full store takes a key that ends with its lease, as it does for locks.
            key: Key::new(shared.keys.of(WORKER, &format!("{:016x}", lease.id().get())))?,
            shared,
            lease,
            written: None,
            is_unsure: false,
            changes: None,
            seen: Revision::EMPTY,
            workers: 1,
            tasks: JoinSet::new(),
            claims: BTreeSet::new(),
            next_job: NOW,
            next_tick: NOW,
            next_sweep: NOW,
        })
    }

    /// Returns `Ok` after a stop, and `lease_not_found` or `condition_failed` after the loss of the key.
    async fn run(mut self) -> Result<(), Error> {
        while self.shared.stopping().now_or_never().is_none() {
            match self.step().await {
                Ok(()) => {}
                Err(error) if is_history_lost(&error) => self.changes = None,
                Err(error) => self.shared.outlast(error).await?,
            }
        }
        while let Some(ended) = self.tasks.join_next().await {
            self.note_end(ended)?;
        }
        // If this fails, the lease expires.
        drop(self.lease.revoke().await);
        Ok(())
    }

    /// Does what is due, and waits for a reason to do more.
    async fn step(&mut self) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let Shared {
            db, keys, options, ..
        } = &*shared;
        if self.written.is_none() || self.is_unsure {
            // After this write, no earlier claim can be applied, and the sweep finds those that were.
            let put = db.put(&self.key, "").lease(self.lease.id());
            let put = if self.written.is_some() {
                put.if_present()
            } else {
                put
            };
            (self.written, self.is_unsure, self.next_sweep) = (Some(put.await?.revision), false, NOW);
        }
        if self.changes.is_none() {
            let added = db
                .watch()
                .between(keys.of(SCHEDULE, ""), keys.of(WORKER, "~"))
                .kinds(&[ChangeKind::Put]);
            let lost = db
                .watch()
                .prefix(keys.of(WORKER, ""))
                .kinds(&[ChangeKind::Delete, ChangeKind::Expire]);
            self.changes = Some(stream::select(added.whole().await?, lost.await?).boxed());
            self.next_sweep = NOW;
        }
        if self.next_sweep <= db.timestamp() {
            self.sweep().await?;
        }
        if self.next_tick <= db.timestamp() {
            self.next_tick = schedule::tick_all(db, keys).await?;
        }
        if self.next_job <= db.timestamp() && self.claims.len() < options.concurrency {
            self.claim().await?;
        }
        self.wait().await
    }

    async fn wait(&mut self) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let Some(mut changes) = self.changes.take() else {
            return Ok(());
        };
        let next_job = if self.claims.len() < shared.options.concurrency {
            self.next_job
        } else {
            NEVER
        };
        let (mut batch, mut ended) = (None, None);
        tokio::select! {
            // Whichever comes first, the rest is collected below, so that one claim fills all free slots.
            biased;
            () = shared.stopping() => {}
            first = changes.next() => batch = first,
            Some(first) = self.tasks.join_next() => ended = Some(first),
            () = shared.db.sleep_until(next_job.min(self.next_tick).min(self.next_sweep)) => {}
        }
        while let Some(ended) = ended.take().or_else(|| self.tasks.try_join_next()) {
            self.note_end(ended)?;
        }
        let ready = std::iter::from_fn(|| changes.next().now_or_never().flatten());
        for batch in batch.into_iter().chain(ready.take(BATCHES_MAX)) {
            self.note_changes(&batch?);
        }
        self.changes = Some(changes);
        Ok(())
    }

    fn note_end(&mut self, ended: Result<Result<(Key, Revision), Error>, JoinError>) -> Result<(), Error> {
        let stopped = |error| {
            Error::new(
                ErrorKind::ShuttingDown,
                format!("the task of a job has stopped: {error}"),
            )
        };
        self.claims.remove(&ended.map_err(stopped)??);
        Ok(())
    }

    fn note_changes(&mut self, batch: &WatchBatch) {
        let keys = &self.shared.keys;
        self.seen = self.seen.max(batch.revision);
        for event in &batch.events {
            match &event.record {
                Some(record) if keys.rest(WAITING, &event.key).is_some() => {
                    self.next_job = self.next_job.min(Timestamp::new(keys.parse(WAITING, record).0));
                }
                Some(record) if keys.rest(SCHEDULE, &event.key).is_some() => {
                    self.next_tick = self.next_tick.min(schedule::next_of(record));
                }
                Some(_) | None => self.next_sweep = NOW,
            }
        }
    }

    /// Ends the claims that no worker runs.
    async fn sweep(&mut self) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let Shared { db, keys, .. } = &*shared;
        let workers = db.scan().prefix(keys.of(WORKER, "")).all().await?;
        let has = |key: &[u8]| {
            workers
                .records
                .binary_search_by(|worker| worker.key.as_bytes().cmp(key))
                .is_ok()
        };
        if !has(self.key.as_bytes()) {
            return Err(Error::new(
                ErrorKind::LeaseNotFound,
                "the lease of the worker has ended",
            ));
        }
        // At the same revision: a worker that is missing then never returns.
        let mut pages = pin!(
            db.scan()
                .prefix(keys.of(RUNNING, ""))
                .revision(workers.revision)
                .pages()
        );
        while let Some(page) = pages.try_next().await? {
            let mut ends = Vec::new();
            for entry in page.records.iter().map(|record| keys.entry(RUNNING, record)) {
                if !has(keys.of(WORKER, &format!("{:016x}", entry.number)).as_bytes()) {
                    ends.push((entry, End::Crashed));
                } else if entry.number == self.lease.id().get()
                    && !self.claims.contains(&(entry.key.clone(), entry.revision))
                {
                    ends.push((entry, End::Released));
                }
            }
            futures::future::try_join_all(ends.iter().map(|(entry, end)| shared.end(entry, end))).await?;
        }
        (self.workers, self.seen) = (workers.records.len(), workers.revision);
        (self.next_job, self.next_tick, self.next_sweep) = (NOW, NOW, later(db.timestamp(), SWEEP_INTERVAL));
        Ok(())
    }

    /// Returns due jobs for the free slots, or notes when the first one is due.
    async fn candidates(&mut self) -> Result<Vec<Entry>, Error> {
        let Shared {
            db, keys, options, ..
        } = &*self.shared;
        let free = (options.concurrency - self.claims.len()).min(TXN_OPERATIONS_MAX);
        // Workers that all took the first jobs would conflict. So each starts at a random one of the first few.
        let window = (free * (self.workers * 2 - 1)).min(SCAN_PAGE_DEFAULT);
        let scan = db.scan().prefix(keys.of(WAITING, "")).limit(window);
        let records = scan.eventual().min_revision(self.seen).await?.records;
        let now = db.timestamp();
        let due_at = |record: &Record| Timestamp::new(keys.parse(WAITING, record).0);
        let mut due: Vec<_> = records.iter().filter(|record| due_at(record) <= now).collect();
        if due.is_empty() {
            self.next_job = records.first().map_or(NEVER, due_at);
        } else if due.len() > free {
            let start = usize::from(u16::from_le_bytes(db.random()?)) % due.len();
            due.rotate_left(start);
        }
        Ok(due
            .iter()
            .take(free)
            .map(|record| keys.entry(WAITING, record))
            .collect())
    }

    /// Claims jobs with one request. Each has a compare of its own, so a job that another worker has taken costs no other.
    async fn claim(&mut self) -> Result<(), Error> {
        let (shared, mut due) = (Arc::clone(&self.shared), self.candidates().await?);
        let (Shared { db, keys, .. }, Some(written), false) = (&*shared, self.written, due.is_empty()) else {
            return Ok(());
        };
        let mut txn = db
            .txn()
            .when(key(&self.key).mod_revision().is(written))
            .compress(false);
        let is_careful = due.iter().any(|entry| entry.state.crashes > 0) && needs_this_node(&shared);
        let is_put_off = |entry: &Entry| is_careful && entry.state.crashes > 0;
        for entry in &mut due {
            let to = match is_put_off(entry) {
                true => keys.numbered(WAITING, later(db.timestamp(), CRASH_PAUSE).get(), &entry.id),
                false => keys.numbered(RUNNING, self.lease.id().get(), &entry.id),
            };
            entry.state.attempts = entry.state.attempts.saturating_add(u32::from(!is_put_off(entry)));
            txn = txn.then(entry.moved(&to, &entry.state));
            entry.key = Key::new(to)?;
        }
        let done = txn
            .await
            .inspect_err(|error| self.is_unsure = error.may_have_written())?;
        (self.seen, self.is_unsure) = (self.seen.max(done.revision), !done.succeeded);
        for (at, mut entry) in due.into_iter().enumerate() {
            if succeeded(&done, at) && !is_put_off(&entry) {
                entry.revision = done.revision;
                let (shared, worker, claim) = (
                    Arc::clone(&shared),
                    self.key.clone(),
                    (entry.key.clone(), done.revision),
                );
                self.claims.insert(claim.clone());
                self.tasks.spawn(carried(async move {
                    shared.attempt(entry, worker).await.map(|()| claim)
                }));
            }
        }
        Ok(())
    }
}

/// Returns whether the nested transaction at this position has succeeded.
pub(super) fn succeeded(done: &Transacted, at: usize) -> bool {
    matches!(done.results.get(at), Some(StepResult::Transacted(nested)) if nested.succeeded)
}

/// Returns whether a job that has crashed must wait, because another crash would end a quorum that normally survives one.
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
    is_needed && !shared.options.risks_quorum
}
