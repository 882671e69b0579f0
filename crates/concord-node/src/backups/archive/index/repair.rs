//! Fills the holes of the index by a replay, newest first. An archive of an earlier release is one large hole.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use concord_core::Store;
use concord_core::ids::Revision;
use concord_core::view::rewind::Position;
use concord_raft::archive::{Archive, Point};

use super::chain::{Chain, files};
use super::runs::{Rows, Runs, Taken};
use crate::backups::archive::Past;
use crate::error::{Error, ErrorKind};

/// The ticks between two looks at whether a repair is needed. They double after each failure, up to the second number.
const REPAIR_TICKS: (u32, u32) = (5, 3_600);

impl Past {
    pub(super) async fn keep_repairing(&self, tick: Duration) {
        let (index, mut ticks) = (&self.0.index, REPAIR_TICKS.0);
        let (mut handled, mut barrier) = (0, None);
        loop {
            tokio::time::sleep(tick * ticks).await;
            let replays = index.replays.load(Relaxed);
            let is_due = replays != handled || index.may_have_hole.load(Relaxed) && self.leads();
            let compacted = self.0.node.published().view.compact_revision();
            if !is_due || compacted <= Revision::EMPTY || self.confirmed().is_none() {
                continue;
            }
            self.confirm(compacted).await;
            // A client that has just used a replayed state will probably ask again, and end the repair.
            let Some(turn) = Arc::clone(&self.0.rebuilt).try_lock_owned().ok().filter(|state| {
                (**state)
                    .as_ref()
                    .is_none_or(|(_, used)| used.elapsed() >= tick * REPAIR_TICKS.0)
            }) else {
                continue;
            };
            let (past, had_hole) = (self.clone(), index.may_have_hole.swap(false, Relaxed));
            let repair = move |archive: &Archive| {
                let _turn = turn;
                past.repair_index(archive, barrier, replays)
            };
            match self.work(repair).await {
                Ok(found) => (handled, barrier, ticks) = (replays, found, REPAIR_TICKS.0),
                Err(error) => {
                    tracing::info!(%error, "the index of the archive is incomplete: trying again later");
                    index.may_have_hole.fetch_or(had_hole, Relaxed);
                    if index.replays.load(Relaxed) == replays {
                        ticks = (ticks * 2).min(REPAIR_TICKS.1);
                    }
                }
            }
        }
    }

    /// Returns the revision that no replay can index, if there is one: a restore has no changes.
    fn repair_index(
        &self,
        archive: &Archive,
        mut tried: Option<Revision>,
        replays: u64,
    ) -> Result<Option<Revision>, Error> {
        loop {
            let present = self.0.node.published().view.clone();
            let chain = Chain::new(self, archive, &present, Revision::EMPTY, Revision::EMPTY)?;
            let (upto, is_whole, catalog) = (chain.begins, chain.is_whole(), chain.catalog.clone());
            let is_restore = present.restores().iter().any(|restore| restore.revision == upto);
            drop(chain);
            drop(present);
            let Some(catalog) = catalog.filter(|_| !is_whole && !is_restore && tried != Some(upto)) else {
                return Ok(tried.filter(|tried| *tried == upto));
            };
            catalog.start_for(Point::Revision(upto))?;
            let (series, base) =
                catalog.start_for(Point::Revision(Position::first(upto).complete_revision()))?;
            let (mut replay, _memory) = self.load(archive, base)?;
            let (view, mut runs) = (replay.view(), Runs::default());
            let start = match series.bases.first() == Some(&base) {
                true => view.first_row(),
                false => Position::after(view.revision()),
            };
            let ends = files(self, &catalog).into_iter().map(|link| link.positions.end);
            runs.seal(
                ends.filter(|end| *end <= Position::first(upto))
                    .fold(start, Position::max),
            );
            let mut done = self.index_rows(
                archive,
                &mut runs,
                &|from, visit| view.rows(from, visit),
                view.revision(),
            );
            drop(view);
            replay.run(&catalog, None, &mut |store: &Store, revision| {
                if self.0.index.replays.load(Relaxed) != replays || self.0.budget.is_wanted() {
                    done = Err(later());
                } else if done.is_ok() {
                    done = self.index_rows(
                        archive,
                        &mut runs,
                        &|from, visit| store.rows(from, visit),
                        revision,
                    );
                }
                done.is_ok() && revision < upto
            })?;
            done?;
            runs.seal(runs.next());
            self.write_runs(archive, &mut runs)?;
            tried = Some(upto);
        }
    }

    /// Takes the changes up to `newest`, and writes each run that is full.
    fn index_rows(
        &self,
        archive: &Archive,
        runs: &mut Runs,
        rows: Rows<'_>,
        newest: Revision,
    ) -> Result<(), Error> {
        loop {
            match runs.take(rows, newest, &self.0.budget) {
                Taken::All => return self.write_runs(archive, runs),
                Taken::Hole => runs.seal(Position::after(newest)),
                Taken::Some if runs.sealed.is_empty() => return Err(later()),
                Taken::Some => self.write_runs(archive, runs)?,
            }
        }
    }

    fn write_runs(&self, archive: &Archive, runs: &mut Runs) -> Result<(), Error> {
        while let Some(run) = runs.sealed.pop_front() {
            if !self.write_run(archive, &run)? {
                return Err(later());
            }
        }
        Ok(())
    }
}

fn later() -> Error {
    Error::new(ErrorKind::Overloaded, "other work goes first")
}
