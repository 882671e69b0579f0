//! What a worker knows of its queue, and the two watches that keep this up to date.
//!
//! The loop of a Rust worker and the dispatcher of hosted workers both use it, so neither polls the store, except for a job that
//! [a notice](super::notices) holds back.

use std::time::Duration;

use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_query::queue::{PAUSED, SCHEDULE, STOPPED, WAITING, WORKER};
use futures::stream::{self, Select};
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::Instant;

use super::backlog::Backlog;
use super::claim::Workers;
use super::schedule::Ticker;
use super::stored::{Keys, NEVER, NOW};
use crate::concord::Concord;
use crate::error::Error;
use crate::watch::{ChangeKind, WatchBatch, Watcher};

/// How often a worker reads the claims without a cause. No watch reports one that an undo has brought back.
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// The longest wait for a due time without a look at the leader's clock, which can jump.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);
/// The most batches of the watches between two claims.
const BATCHES_MAX: usize = 1_024;

type Batch = Result<WatchBatch, Error>;

pub(super) struct Monitor {
    keys: Keys,
    /// The lease whose cancelled claims cause a sweep.
    lease: Option<LeaseId>,
    /// The watch of added keys, and that of lost workers.
    changes: Option<Box<Select<Watcher, Watcher>>>,
    /// The newest revision that the worker knows of.
    pub(super) seen: Revision,
    pub(super) workers: usize,
    pub(super) is_paused: bool,
    /// Whether one of its jobs was cancelled.
    pub(super) has_notices: bool,
    pub(super) backlog: Backlog,
    pub(super) ticker: Ticker,
    /// `None`: at once.
    pub(super) next_sweep: Option<Instant>,
}

impl Monitor {
    pub(super) fn new(keys: &Keys, lease: Option<LeaseId>) -> Self {
        Self {
            keys: keys.clone(),
            lease,
            changes: None,
            seen: Revision::EMPTY,
            workers: 1,
            is_paused: false,
            has_notices: false,
            backlog: Backlog::new(keys),
            ticker: Ticker::new(keys),
            next_sweep: None,
        }
    }

    /// Opens the watches, unless they are open.
    pub(super) async fn open(&mut self, db: &Concord) -> Result<(), Error> {
        if self.changes.is_none() {
            let keys = &self.keys;
            let upto_pause = |part| db.watch().between(keys.of(part, ""), keys.of(PAUSED, "\0"));
            let added = upto_pause(SCHEDULE).kinds(&[ChangeKind::Put]);
            let lost = upto_pause(WORKER).kinds(&[ChangeKind::Delete, ChangeKind::Expire]);
            self.changes = Some(Box::new(stream::select(added.whole().await?, lost.await?)));
            self.next_sweep = None;
        }
        Ok(())
    }

    pub(super) fn close(&mut self) {
        self.changes = None;
    }

    pub(super) fn needs_sweep(&self, db: &Concord) -> bool {
        self.next_sweep.is_none_or(|at| at <= db.instant())
    }

    /// Takes note of a sweep, and forgets what it knows of waiting work.
    pub(super) fn note_sweep(&mut self, db: &Concord, workers: &Workers) {
        self.workers = workers.count();
        self.is_paused = workers.is_paused;
        self.seen = workers.revision;
        self.backlog = Backlog::new(&self.keys);
        self.ticker.forget();
        self.next_sweep = Some(db.instant() + SWEEP_INTERVAL);
    }

    /// Makes the next search find every job that can be claimed at this revision, even if the watch is behind it.
    #[cfg(feature = "embedded")]
    pub(super) fn recall_upto(&mut self, revision: Revision) {
        self.seen = self.seen.max(revision);
        let added = self.changes.as_ref().map(|changes| changes.get_ref().0);
        if added.and_then(Watcher::complete) < Some(revision) {
            // A job that is not reported yet may lie among those that were passed.
            self.backlog.forget_notices();
        }
        self.backlog.recall_all();
    }

    /// Returns the leader's time, or [`NOW`] if nothing waits for one.
    pub(super) async fn now(&mut self, db: &Concord) -> Result<Timestamp, Error> {
        match self.backlog.needs_clock() || self.ticker.next_due() != NEVER {
            true => Ok(db.clock().await?.at),
            false => Ok(NOW),
        }
    }

    /// Returns when the next job can be claimed.
    pub(super) fn next_job(&self, has_room: bool) -> Timestamp {
        match has_room && !self.is_paused {
            true => self.backlog.next_due(),
            false => NEVER,
        }
    }

    /// Returns when there is more to do if nothing changes. `None`: at once. With `must_look`, that is soon in any case.
    pub(super) async fn next_work(
        &mut self,
        db: &Concord,
        has_room: bool,
        must_look: bool,
    ) -> Result<Option<Instant>, Error> {
        self.backlog.recall_held(db);
        let next = self.next_job(has_room).min(self.ticker.next_due());
        let now = self.now(db).await?;
        if next <= now {
            return Ok(None);
        }
        let left = Duration::from_millis(next.since(now).get()).min(LOOK_INTERVAL);
        let look_at = (next != NEVER || must_look).then(|| db.instant() + left);
        let look_at = look_at.into_iter().chain(self.backlog.notices.next_look).min();
        Ok(self
            .next_sweep
            .map(|sweep| look_at.map_or(sweep, |at| at.min(sweep))))
    }

    /// Waits for a batch of the watches. Pass it to [`Monitor::note_changes`].
    pub(super) async fn changed(&mut self) -> Option<Batch> {
        let batch = self.changes.as_mut()?.next().await;
        if batch.is_none() {
            self.close();
        }
        batch
    }

    /// Takes note of this batch, and of all that are ready. After an error, the watches are closed.
    pub(super) fn note_changes(&mut self, first: Option<Batch>) -> Result<(), Error> {
        let Some(mut changes) = self.changes.take() else {
            return Ok(());
        };
        let ready = std::iter::from_fn(|| changes.next().now_or_never().flatten());
        for batch in first.into_iter().chain(ready.take(BATCHES_MAX)) {
            self.note(&batch?);
        }
        self.changes = Some(changes);
        Ok(())
    }

    fn note(&mut self, batch: &WatchBatch) {
        let keys = &self.keys;
        self.seen = self.seen.max(batch.revision);
        for event in &batch.events {
            let key = event.key.as_bytes();
            match &event.record {
                Some(record) if keys.rest(WAITING, key).is_some() => self.backlog.note(record),
                Some(record) if keys.rest(SCHEDULE, key).is_some() => self.ticker.note(record),
                Some(_) if keys.rest(STOPPED, key).is_some() => {
                    self.backlog.notices.note_notice(keys, &event.key);
                    if self.lease == Some(LeaseId::new(keys.parse(STOPPED, key).0)) {
                        self.has_notices = true;
                        self.next_sweep = None;
                    }
                }
                Some(_) | None => self.next_sweep = None,
            }
        }
        if !batch.is_complete() {
            // I31: the rest of the revision may have the notice for one of its jobs, so the next search reads the notices.
            self.backlog = Backlog::new(keys);
        }
    }
}

#[cfg(test)]
mod tests;
