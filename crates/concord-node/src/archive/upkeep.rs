//! Makes the bases of the archive, merges its parts and removes old files. This runs beside the writer, because a base
//! can take minutes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use concord_core::Store;
use concord_core::ids::{Millis, Timestamp};
use concord_core::machine::Machine as _;
use concord_core::view::ReadView;
use concord_raft::archive::{Archive, Mark, Part, Replay, Series, SeriesId};
use concord_raft::{Published, StorageError};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Past;
use crate::backup_header::header_of;
use crate::error::Error;

/// The ticks between two runs.
const UPKEEP_TICKS: u32 = 30;
/// The ticks after which a failed run is repeated.
const RETRY_TICKS: u32 = 5;
/// A base is due after this many bytes of entries, so that a replay is short, unless the state is large.
const BASE_AFTER_BYTES: u64 = 512 << 20;
/// A base is due only after this multiple of the size of the state, so that bases cost less than entries.
const BASE_AFTER_STATES: u64 = 4;
/// A base is due after this time, or after a quarter of the retention, so that old files can be removed.
const BASE_AFTER: Duration = Duration::from_secs(86_400);

/// Decides when the upkeep runs.
pub(super) struct Upkeep {
    past: Past,
    keep: Duration,
    tick: Duration,
    damaged: Arc<Mutex<Damaged>>,
    /// The last run, and its start.
    last: Option<(JoinHandle<()>, Instant)>,
    /// Whether this node has written a part since.
    has_written: bool,
}

/// The damage that was reported.
#[derive(Default)]
struct Damaged {
    parts: BTreeSet<Part>,
    base: Option<String>,
    missing: Vec<String>,
}

/// One run.
struct Run {
    past: Past,
    keep: Duration,
    series: SeriesId,
    /// The position of `state`. The series has all entries up to it.
    mark: Mark,
    state: Arc<Published<ReadView>>,
}

impl Upkeep {
    pub(super) fn new(past: Past, keep: Duration, tick: Duration) -> Self {
        Self {
            past,
            keep,
            tick,
            damaged: Arc::default(),
            last: None,
            has_written: false,
        }
    }

    /// Starts a run if one is due. The node that writes the parts also does the upkeep.
    pub(super) fn offer(
        &mut self,
        series: SeriesId,
        mark: Mark,
        state: Arc<Published<ReadView>>,
        wrote: bool,
        leads: bool,
    ) {
        self.has_written |= wrote;
        let has_failed = self.past.0.progress.borrow().upkeep_error.is_some();
        let is_due = match &self.last {
            None => self.has_written || leads,
            Some((task, _)) if !task.is_finished() => false,
            Some((_, began)) if has_failed => began.elapsed() >= self.tick * RETRY_TICKS,
            Some((_, began)) => self.has_written && began.elapsed() >= self.tick * UPKEEP_TICKS,
        };
        if is_due && mark.index >= series.origin {
            self.start(series, mark, state);
        }
    }

    /// Starts the run that makes the base of a new series.
    pub(super) async fn begin(&mut self, series: SeriesId, mark: Mark, state: Arc<Published<ReadView>>) {
        if let Some((task, _)) = self.last.take() {
            drop(task.await);
        }
        self.start(series, mark, state);
    }

    fn start(&mut self, series: SeriesId, mark: Mark, state: Arc<Published<ReadView>>) {
        let (past, damaged) = (self.past.clone(), Arc::clone(&self.damaged));
        let run = Run {
            past: past.clone(),
            keep: self.keep,
            series,
            mark,
            state,
        };
        let task = tokio::spawn(async move {
            let done = past
                .work(move |archive| run.perform(archive, &mut damaged.lock()))
                .await;
            past.note(done.as_ref().err(), |progress| &mut progress.upkeep_error);
        });
        (self.last, self.has_written) = (Some((task, Instant::now())), false);
    }
}

impl Run {
    fn perform(self, archive: &Archive, damaged: &mut Damaged) -> Result<(), Error> {
        let (catalog, status) = (archive.catalog()?, self.past.0.node.status());
        let Some(series) = catalog.series().iter().find(|series| series.id == self.series) else {
            return Ok(());
        };
        damaged.parts.retain(|part| series.parts.contains(part));
        let reported = std::mem::replace(&mut damaged.missing, catalog.missing());
        for missing in damaged
            .missing
            .iter()
            .filter(|missing| !reported.contains(missing))
        {
            self.past.report(missing.clone());
        }
        if self.needs_base(series, &damaged.parts) {
            let mut header = header_of(archive.cluster_id(), &status, &self.state, self.mark.at);
            let bytes = Store::size_of(&self.state.view).unwrap_or_default();
            header
                .counts
                .push((Replay::<Store>::STATE_BYTES.to_owned(), bytes));
            archive.write_base::<Store>(self.series, &header, &self.state.view)?;
        }
        drop(self.state);
        for damage in archive.merge(status.node_id, series, &mut damaged.parts)? {
            self.past.report(damage.with_cause());
        }
        // The replicated clock decides, because the wall clock of one node can be wrong.
        let oldest = Timestamp::new(self.mark.at.get().saturating_sub(millis(self.keep).get()));
        match archive.expire(&catalog, oldest) {
            // The older files still lead to all states. They go when the next base is old enough.
            Err(error @ StorageError::Corrupt { .. }) => {
                let damage = error.with_cause();
                if damaged.base.replace(damage.clone()).as_ref() != Some(&damage) {
                    self.past.report(damage);
                }
                Ok(())
            }
            expired => Ok(expired?),
        }
    }

    fn needs_base(&self, series: &Series, damaged: &BTreeSet<Part>) -> bool {
        let Some(base) = series.bases.last() else {
            return true;
        };
        if base.mark.index >= self.mark.index {
            return false;
        }
        let parts = series.parts_after(base.mark.index);
        let bytes = parts
            .iter()
            .fold(0_u64, |sum, part| sum.saturating_add(part.bytes));
        let state_bytes = Store::size_of(&self.state.view).unwrap_or_default();
        !series.holes_after(base).is_empty()
            || parts.iter().any(|part| damaged.contains(part))
            || bytes >= BASE_AFTER_BYTES.max(state_bytes.saturating_mul(BASE_AFTER_STATES))
            || self.mark.at.since(base.mark.at) >= millis(BASE_AFTER.min(self.keep / 4))
    }
}

fn millis(time: Duration) -> Millis {
    Millis::new(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}
