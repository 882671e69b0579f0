//! Reads the archive back as a restore would, and compares the result with the live state (ADR 80). All calls block.

use std::time::Duration;

use concord_core::Store;
use concord_raft::archive::{Archive, Base, Catalog, Replay, Series, Witness};
use tokio::time::Instant;

use super::{Past, Proof};
use crate::error::{Error, ErrorKind};

const WORK: &str = "the check of the archive";
/// The ticks between two checks, for each MiB that a check reads.
const CHECK_TICKS_PER_MIB: u32 = 60;
/// The longest pause between two checks, unless a setting makes it longer.
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// The time that a check may take before the last proof no longer counts.
const CHECK_TIME_MAX: Duration = Duration::from_secs(600);
/// How many files from before the newest base each check reads.
const OLD_FILES_PER_CHECK: usize = 2;

impl Past {
    /// Returns the time between two checks.
    pub(super) fn check_pause(&self) -> Duration {
        let usage = self.read(|progress| progress.usage);
        let mib = u32::try_from((usage.base_bytes + usage.tail_bytes) >> 20).unwrap_or(u32::MAX);
        let least = self.0.plan.tick * CHECK_TICKS_PER_MIB;
        let by_size = least.saturating_mul(mib).min(CHECK_PAUSE_MAX).max(least);
        self.0.plan.check_interval.unwrap_or(by_size)
    }

    /// Replays from a base up to a live state, and records the result. Without the memory for that, it only reads the
    /// files.
    pub(super) fn prove(
        &self,
        archive: &Archive,
        catalog: &Catalog,
        (series, base): (&Series, Base),
        mut witness: Witness,
    ) -> Result<(), Error> {
        let parts = series.parts_after(base.mark.index).iter();
        let budget = self.0.budget.clone();
        let _part = budget.buffer(parts.map(|part| part.bytes).max().unwrap_or(0));
        // With its history, a copyable store fills exactly half of its part, and a little more between two compactions.
        let borrowed_bytes = budget.plan().map_or(0, |plan| plan.writes_bytes / 4);
        let replayed = budget.try_reserve(WORK, 0).and_then(|mut reserved| {
            let _borrowed = budget.buffer(borrowed_bytes);
            let room = move |bytes: u64| {
                let needed = bytes.saturating_sub(borrowed_bytes);
                let reason = if needed > budget.bytes_max() {
                    format!(
                        "the store of {} MiB does not fit twice into its memory",
                        bytes >> 20
                    )
                } else if budget.is_wanted() || reserved.resize(needed).is_err() {
                    "requests needed the memory".to_owned()
                } else {
                    return Ok(());
                };
                Err(Error::new(ErrorKind::Overloaded, reason))
            };
            Replay::<Store>::within(archive, base, Box::new(room))?.prove(catalog, &witness)
        });
        let lack = replayed
            .as_ref()
            .err()
            .filter(|error| error.kind() == ErrorKind::Overloaded);
        let unreplayed = lack.map(|error| error.message().to_owned());
        let checked = match unreplayed {
            Some(_) => archive.read_back(catalog, series, &base),
            None => replayed,
        };
        match checked {
            Err(error) if error.kind() == ErrorKind::Corrupt => self.found_damage(error.message()),
            Err(error) => {
                self.end_proof(&error);
                return Err(error);
            }
            Ok(()) => {
                witness.is_proven = unreplayed.is_none();
                let lasts = self
                    .check_pause()
                    .saturating_mul(2)
                    .saturating_add(CHECK_TIME_MAX);
                let proof = witness.is_proven.then(|| Proof {
                    mark: witness.mark,
                    at: Instant::now(),
                    lasts,
                });
                let unreplayed = unreplayed.map(|reason| (reason, Instant::now(), lasts));
                self.update(|progress| {
                    if progress.damage.take().is_some() {
                        tracing::info!("the archive can restore {} again", witness.mark);
                    }
                    (progress.proof, progress.unreplayed) = (proof.or(progress.proof), unreplayed);
                });
            }
        }
        Ok(archive.record(self.0.node.status().node_id, catalog, &base, &witness)?)
    }

    /// Reads some files from before a base. Each `turn` reads the next ones.
    pub(super) fn read_old_files(&self, archive: &Archive, catalog: &Catalog, newest: Base, turn: usize) {
        let (all, before) = (catalog.lineage(), newest.mark.index);
        let bases = all.iter().flat_map(|series| &series.bases);
        let bases: Vec<_> = bases.filter(|base| base.mark.index < before).collect();
        let parts = all.iter().flat_map(|series| &series.parts);
        let parts: Vec<_> = parts.filter(|part| part.end.index <= before).collect();
        let count = bases.len() + parts.len();
        for step in 0..OLD_FILES_PER_CHECK.min(count) {
            let number = (turn % count * OLD_FILES_PER_CHECK + step) % count;
            let error = match number.checked_sub(bases.len()) {
                None => bases
                    .get(number)
                    .and_then(|base| archive.open_base(base).and_then(|file| file.verify(|_| {})).err()),
                Some(number) => parts.get(number).and_then(|part| {
                    let _part = self.0.budget.buffer(part.bytes);
                    archive.last_entry(part).err()
                }),
            };
            if let Some(error @ concord_raft::StorageError::Corrupt { .. }) = error {
                self.report(error.with_cause());
            }
        }
    }
}
