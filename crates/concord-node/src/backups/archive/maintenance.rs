//! Makes the bases of the archive, merges its parts, removes old files and checks the result. This runs beside the
//! writer, because a base or a check can take minutes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{LogIndex, Millis, Timestamp};
use concord_raft::StorageError;
use concord_raft::archive::{Archive, Base, Catalog, Mark, PART_BYTES, Part, Series, SeriesId};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::Past;
use super::cut::Cut;
use crate::error::{Error, ErrorKind};

/// The ticks between two runs.
const UPKEEP_TICKS: u32 = 30;
/// A run is due earlier if it would find more new parts than this, which a start would have to read. Callers that wait for
/// the archive make parts faster than the ticks do.
const NEW_PARTS_MAX: u32 = 40;
/// The least time between two such runs.
const MERGE_PAUSE_MIN: Duration = Duration::from_secs(2);
/// The ticks after which a failed run is repeated.
const RETRY_TICKS: u32 = 5;
/// How often the pause doubles while each new base is damaged again.
const REPAIR_DOUBLINGS_MAX: u32 = 10;
/// A base is due after this many bytes of entries, so that a replay is short, unless the state is large.
const BASE_AFTER_BYTES: u64 = 512 << 20;
/// A base is due only after this multiple of the size of the state, so that bases cost less than entries.
const BASE_AFTER_STATES: u64 = 4;
/// A base is due after this time, or after a quarter of the retention, so that old files can be removed.
const BASE_AFTER: Duration = Duration::from_secs(86_400);

/// Decides when the upkeep runs.
pub(super) struct Maintenance {
    past: Past,
    known: Arc<Mutex<Known>>,
    /// The last run, its start and its series.
    last: Option<(JoinHandle<()>, Instant, SeriesId)>,
}

/// What earlier runs have found.
#[derive(Default)]
struct Known {
    damaged: BTreeSet<Part>,
    /// The base of the last check, and the end of that check.
    checked: Option<(Base, Instant)>,
    /// Counts the checks. It begins with the time, so that a restart does not begin with the same old files.
    turn: Option<usize>,
    /// The bases that were written because of damage, since the last check without damage.
    repairs: u32,
    /// The end of the last listing, and its time.
    listed: Option<(LogIndex, Instant)>,
    /// The time in which [`NEW_PARTS_MAX`] parts appear, at the rate before that listing.
    merge_after: Option<Duration>,
}

impl Known {
    fn note_listing(&mut self, series: &Series) {
        let before = self.listed.replace((series.end.index, Instant::now()));
        self.merge_after = before.and_then(|(end, at)| {
            let new_parts = u32::try_from(series.parts_after(end).len()).ok()?;
            Some(
                (at.elapsed() * NEW_PARTS_MAX)
                    .checked_div(new_parts)?
                    .max(MERGE_PAUSE_MIN),
            )
        });
    }
}

/// One run.
struct Run {
    past: Past,
    series: SeriesId,
    /// The position of the state. The series has all entries up to it.
    mark: Mark,
}

impl Maintenance {
    pub(super) fn new(past: Past) -> Self {
        Self {
            past,
            known: Arc::default(),
            last: None,
        }
    }

    /// Returns whether a run is in progress, or has just failed.
    pub(super) fn is_busy(&self) -> bool {
        let has_failed = self.past.read(|progress| progress.upkeep_error.is_some());
        self.last.as_ref().is_some_and(|(task, began, _)| {
            !task.is_finished() || (has_failed && began.elapsed() < self.past.0.plan.tick * UPKEEP_TICKS)
        })
    }

    /// Starts a run if one is due.
    pub(super) fn offer(&mut self, series: SeriesId, state: Cut) {
        if self.last.as_ref().is_some_and(|(task, ..)| !task.is_finished())
            || state.mark.index < series.origin
        {
            return;
        }
        let pause = self.pause();
        if self
            .last
            .as_ref()
            .is_none_or(|(_, began, last)| *last != series || began.elapsed() >= pause)
        {
            self.start(series, state);
        }
    }

    /// Forgets the results, when another node has taken over. They would become outdated.
    pub(super) fn retire(&mut self) {
        if self.last.take_if(|(task, ..)| task.is_finished()).is_some() {
            self.known.lock().checked = None;
            self.past.update(|progress| {
                (progress.proof, progress.unreplayed, progress.upkeep_error) = (None, None, None);
                (progress.histories, progress.lacks_base) = (0, false);
            });
        }
    }

    fn pause(&self) -> Duration {
        let (tick, repairs, check) = (
            self.past.0.plan.tick,
            self.known.lock().repairs,
            self.past.check_pause(),
        );
        let merge_after = self.known.lock().merge_after.unwrap_or(Duration::MAX);
        self.past.read(|progress| {
            let repair = tick * (1_u32 << repairs.min(REPAIR_DOUBLINGS_MAX));
            if progress.upkeep_error.is_some() {
                repair.max(tick * RETRY_TICKS)
            } else if progress.damage.is_some() || progress.is_suspect {
                repair
            } else if progress
                .bytes_max
                .is_some_and(|limit| progress.added_bytes > limit / 8)
            {
                Duration::ZERO
            } else {
                check.min(tick * UPKEEP_TICKS).min(merge_after)
            }
        })
    }

    /// Waits for the current run, and forgets what it has found: the archive begins again.
    pub(super) async fn reset(&mut self) {
        if let Some((task, ..)) = self.last.take() {
            drop(task.await);
        }
        self.known = Arc::default();
        self.past.update(|progress| progress.proof = None);
    }

    /// Starts a run. None may be in progress.
    pub(super) fn start(&mut self, series: SeriesId, state: Cut) {
        let (past, known) = (self.past.clone(), Arc::clone(&self.known));
        let run = Run {
            past: past.clone(),
            series,
            mark: state.mark,
        };
        past.update(|progress| progress.is_tidy = false);
        let task = tokio::spawn(async move {
            let done = past
                .work(move |archive| run.perform(archive, state, &mut known.lock()))
                .await;
            past.note(done.as_ref().err(), |progress| &mut progress.upkeep_error);
        });
        self.last = Some((task, Instant::now(), series));
    }
}

impl Run {
    fn perform(self, archive: &Archive, mut state: Cut, known: &mut Known) -> Result<(), Error> {
        let (past, (mut catalog, mut series)) = (&self.past, self.list(archive)?);
        if archive.fork(&series)?.is_some() {
            past.update(|progress| (progress.is_forked, progress.proof) = (true, None));
            return Ok(());
        }
        known.note_listing(&series);
        self.find_damage(&catalog, &series, known);
        past.make_room(archive, self.series.history)?;
        let is_damaged = past.read(|progress| progress.damage.is_some());
        let mut based = Ok(());
        if is_damaged || self.needs_base(&series, state.bytes) {
            // Without a new base, the files that exist must still be checked and expire.
            based = self.write_base(archive, &mut state);
            known.repairs += u32::from(is_damaged && based.is_ok());
            (catalog, series) = self.list(archive)?;
        }
        let Some(base) = series.bases.last().copied() else {
            return based.and(Err(unlisted(archive)));
        };
        let is_due = is_damaged
            || past.read(|progress| progress.is_suspect)
            || known
                .checked
                .is_none_or(|(last, at)| last != base || at.elapsed() >= past.check_pause());
        let is_due = is_due && base.mark.index <= self.mark.index;
        // The end of a short run waits for the first merge, and must not wait for the checksum of the state as well.
        let first = known
            .checked
            .is_none()
            .then(|| self.tidy(archive, &catalog, &series, known));
        // Either way, the state is freed here.
        let witness = is_due
            .then_some(state.chunks)
            .map(|chunks| chunks.witness(self.mark));
        let tidied = first.unwrap_or_else(|| self.tidy(archive, &catalog, &series, known));
        if let Some(witness) = witness.transpose()? {
            let (catalog, series) = self.list(archive)?;
            past.prove(archive, &catalog, (&series, base), witness)?;
            past.update(|progress| progress.is_suspect = false);
            let turn = known
                .turn
                .unwrap_or_else(|| usize::try_from(self.mark.at.get()).unwrap_or(0));
            past.read_old_files(archive, &catalog, base, turn);
            (known.checked, known.turn) = (Some((base, Instant::now())), Some(turn.wrapping_add(1)));
            if past.read(|progress| progress.damage.is_none()) {
                known.repairs = 0;
                self.look_around(archive)?;
            }
        }
        based.and(tidied)
    }

    /// Removes the expired archives of earlier takeovers. Without a cluster record, reports the archive of a lost cluster.
    fn look_around(&self, archive: &Archive) -> Result<(), Error> {
        if self.past.0.plan.has_record {
            return Ok(archive.expire_replaced(self.oldest())?);
        }
        let found = archive
            .predecessor()?
            .map(|(other, newest)| (other.location(), newest));
        let is_new = self.past.read(|progress| progress.predecessor != found);
        self.past.update(|progress| progress.predecessor = found);
        if let Some((risk, advice)) = self.past.predecessor_risk().filter(|_| is_new) {
            tracing::warn!("this node {risk}: {advice}");
        }
        Ok(())
    }

    /// Returns the time of the oldest state to keep. The replicated clock decides, because that of one node can be wrong.
    fn oldest(&self) -> Timestamp {
        Timestamp::new(
            self.mark
                .at
                .get()
                .saturating_sub(millis(self.past.0.plan.keep).get()),
        )
    }

    fn list(&self, archive: &Archive) -> Result<(Catalog, Series), Error> {
        let unread = |error: Error| {
            self.past.end_proof(&error);
            error
        };
        let catalog = archive.catalog().map_err(|error| unread(error.into()))?;
        let catalog = catalog.of_history(self.series.history);
        self.past
            .update(|progress| progress.histories = catalog.tips().count());
        let series = catalog
            .series()
            .iter()
            .find(|series| series.id == self.series)
            .cloned()
            .ok_or_else(|| unread(unlisted(archive)))?;
        self.past
            .update(|progress| progress.lacks_base = series.bases.is_empty());
        Ok((catalog, series))
    }

    /// Reports the damage that the names of the files show.
    fn find_damage(&self, catalog: &Catalog, series: &Series, known: &mut Known) {
        known.damaged.retain(|part| series.parts.contains(part));
        let (missing, newest) = (catalog.missing(), series.bases.last());
        for missing in &missing {
            self.past.report(missing.clone());
        }
        if let Some((lost, _)) = known
            .checked
            .filter(|(base, _)| base.series == series.id && Some(base) > newest)
        {
            self.past.found_damage(&format!("its base {lost} is missing"));
        } else if let Some(missing) = missing.last()
            && newest.is_some_and(|base| !series.holes_after(base).is_empty())
        {
            self.past.found_damage(missing);
        }
    }

    fn write_base(&self, archive: &Archive, state: &mut Cut) -> Result<(), Error> {
        self.past.check_base_room(archive)?;
        state.header.cluster_id = archive.cluster_id();
        state.header.term = self.past.0.node.status().term;
        archive.write_base_from(self.series, &state.header, &mut state.chunks)?;
        self.past.make_room(archive, self.series.history)
    }

    fn tidy(
        &self,
        archive: &Archive,
        catalog: &Catalog,
        series: &Series,
        known: &mut Known,
    ) -> Result<(), Error> {
        match archive.expire(catalog, self.oldest()) {
            // The older files still lead to all states. They go when the next base is old enough.
            Err(error @ StorageError::Corrupt { .. }) => self.past.suspect(&error.with_cause()),
            expired => expired?,
        }
        if !self.past.read(|progress| progress.is_full) {
            let all_bytes: u64 = series.parts.iter().map(|part| part.bytes).sum();
            let _merged = self.past.0.budget.buffer(all_bytes.min(PART_BYTES as u64));
            for damage in archive.merge(self.past.0.node.status().node_id, series, &mut known.damaged)? {
                self.past.suspect(&damage.with_cause());
            }
        }
        self.past.update(|progress| progress.is_tidy = true);
        Ok(())
    }

    fn needs_base(&self, series: &Series, state_bytes: u64) -> bool {
        let Some(base) = series.bases.last() else {
            return true;
        };
        if base.mark.index >= self.mark.index {
            return false;
        }
        let parts = series.parts_after(base.mark.index).iter();
        let bytes = parts.fold(0_u64, |sum, part| sum.saturating_add(part.bytes));
        let (usage, limit) = self.past.read(|progress| (progress.usage, progress.bytes_max));
        limit.is_some_and(|limit| usage.tail_bytes >= limit / 4)
            || bytes >= BASE_AFTER_BYTES.max(state_bytes.saturating_mul(BASE_AFTER_STATES))
            || self.mark.at.since(base.mark.at) >= millis(BASE_AFTER.min(self.past.0.plan.keep / 4))
    }
}

fn unlisted(archive: &Archive) -> Error {
    let message = format!(
        "the listing of {} lacks the files that were written",
        archive.location().display()
    );
    Error::new(ErrorKind::BackupFailed, message)
}

fn millis(time: Duration) -> Millis {
    Millis::new(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}
