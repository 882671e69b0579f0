//! Keeps the index up to date: takes changes from the store, and writes runs as files. Old files go with their parts.
//!
//! Every node takes all changes, so that the loss of a leader leaves no hole. The leader writes them. Another node
//! writes only if its runs pile up and no file arrives, as when it has a directory of its own.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use concord_core::Store;
use concord_core::machine::Machine as _;
use concord_core::view::rewind::Position;
use concord_raft::archive::Archive;
use concord_raft::log::Host;
use tokio::time::{Instant, sleep, timeout};

use super::chain::{connect, files};
use super::runs::{RUNS_MAX, Run, Taken};
use crate::backups::archive::Past;
use crate::error::Error;
use crate::requests::compression::blocking;

/// The pause after changes were taken. It lets one round take the changes of many entries.
const TAKE_PAUSE: Duration = Duration::from_millis(40);
/// The pause between two looks for states that nobody uses.
const FORGET_PAUSE: Duration = Duration::from_millis(500);
/// A run ends after this time. The default history lasts twice as long, so a crash loses no change.
const RUN_TIME: Duration = Duration::from_secs(1_800);
/// For how many ticks after another node's file a follower leaves the writing to that node.
const GRACE_TICKS: u32 = 10;
/// The ticks between two listings that only look for the oldest revision, and after a failure.
const LISTING_TICKS: u32 = 30;

/// Decides when a node lists the index and writes to it.
struct Updater {
    past: Past,
    tick: Duration,
    /// The last listing, and the beginning of the open run then.
    listed: (Instant, Position),
    /// The end of the index.
    end: Position,
    /// When another node was last seen to extend it.
    others_wrote: Option<Instant>,
}

impl Past {
    /// Keeps the index until the node stops.
    pub(in crate::backups::archive) fn start_index(&self, tick: Duration) {
        let (past, view) = (self.clone(), &self.0.node.published().view);
        self.0.index.runs.lock().seal(view.first_row());
        view.hold_rows_after(view.oldest_revision());
        let end = Position::default();
        let mut keeper = Updater {
            past: past.clone(),
            tick,
            listed: (Instant::now(), end),
            end,
            others_wrote: None,
        };
        tokio::spawn(async move {
            let mut stopped = past.0.node.stopped();
            tokio::select! {
                biased; // a node that has stopped writes nothing more
                _ = stopped.wait_for(Option::is_some) => {}
                () = past.keep_forgetting() => {}
                () = past.keep_taking() => {}
                () = keeper.keep_storing(), if !past.0.node.only_reads() => {}
                () = past.keep_repairing(tick), if !past.0.node.only_reads() => {}
            }
        });
    }

    /// Writes the runs before a shutdown, unless the store still has their changes at the next start.
    pub(in crate::backups::archive) async fn flush_index(&self) {
        let compacted = Position::after(self.0.node.published().view.oldest_revision());
        loop {
            self.take_changes(true);
            let waiting = self.0.index.runs.lock().sealed.front().map(|run| run.name);
            let Some(first) = waiting.filter(|first| first.from < compacted) else {
                return;
            };
            self.confirm(first.to.begun_revision()).await;
            let past = self.clone();
            let stored = self.work(move |archive| past.store(archive, &|_| true)).await;
            if stored.is_err() || self.0.index.runs.lock().sealed.front().map(|run| run.name) == waiting {
                return;
            }
        }
    }

    async fn keep_forgetting(&self) {
        loop {
            sleep(FORGET_PAUSE).await;
            self.forget_unused_state();
        }
    }

    pub(super) fn leads(&self) -> bool {
        let status = self.0.node.status();
        status.leader == Some(status.node_id)
    }

    async fn keep_taking(&self) {
        let (mut views, mut due) = (self.0.node.views(), Instant::now() + RUN_TIME);
        loop {
            let (past, seals) = (self.clone(), Instant::now() >= due);
            if seals {
                due = Instant::now() + RUN_TIME;
            }
            // The view before the first entry belongs to no store, so it cannot pass on the request to hold changes.
            let has_store = views.load().applied.get() > 0;
            let has_all = match self.0.host {
                Host::Task => past.take_changes(seals),
                Host::Thread => blocking(move || past.take_changes(seals)).await.unwrap_or(true),
            };
            if has_store || !has_all {
                sleep(TAKE_PAUSE).await;
            }
            if has_all && tokio::time::timeout_at(due, views.changed()).await == Ok(false) {
                return;
            }
        }
    }

    /// Returns whether it has taken all changes so far.
    fn take_changes(&self, seals: bool) -> bool {
        let (index, mut runs) = (&self.0.index, self.0.index.runs.lock());
        let (view, sealed) = (&self.0.node.published().view, runs.sealed.len());
        if !Store::has_data(view) {
            return true;
        }
        let taken = runs.take(
            &|from, visit| view.rows(from, visit),
            view.revision(),
            &self.0.budget,
        );
        if taken == Taken::Hole {
            index.may_have_hole.store(true, Relaxed);
            runs.seal(view.first_row());
        } else if seals {
            let next = runs.next();
            runs.seal(next);
        }
        view.hold_rows_after(runs.next().complete_revision());
        if runs.sealed.len() > sealed {
            index.sealed.notify_one();
        }
        taken == Taken::All
    }

    /// Drops the runs that the index has. Writes the others if `writes` agrees, given the end of the index. Returns that
    /// end, and the end of the last run that was written or dropped.
    fn store(
        &self,
        archive: &Archive,
        writes: &dyn Fn(Position) -> bool,
    ) -> Result<(Position, Option<Position>), Error> {
        let (index, _turn) = (&self.0.index, self.0.index.storing.lock());
        let catalog = self.list(archive)?;
        let own = catalog
            .index_files()
            .filter(|file| file.history == catalog.history());
        let end = own.map(|file| file.to).max().unwrap_or_default();
        let (waiting, mut stored) = (index.runs.lock().sealed.clone(), None);
        for run in waiting {
            let links = connect(files(self, &catalog), run.name.to);
            let is_there = links
                .first()
                .is_some_and(|link| link.positions.start <= run.name.from);
            if !(is_there || writes(end) && self.write_run(archive, &run)?) {
                break;
            }
            stored = index.runs.lock().sealed.pop_front().map(|run| run.name.to);
        }
        Ok((end, stored))
    }

    /// Returns `false` while a copy of this node could still give these revisions other changes in the same history.
    pub(super) fn write_run(&self, archive: &Archive, run: &Run) -> Result<bool, Error> {
        let Some((history, _)) = self
            .confirmed()
            .filter(|(_, upto)| run.name.to <= Position::after(*upto))
        else {
            return Ok(false);
        };
        let bytes = run.rows.len() as u64;
        let fits = || {
            let (used, added) = self.read(|progress| (progress.usage.bytes, progress.added_bytes));
            self.limit(archive, used)
                .is_none_or(|limit| used + added + bytes < limit)
        };
        if !fits() {
            self.make_room(archive, history)?;
        }
        // Without room the run is dropped, because a restore needs the space for parts.
        if fits() {
            let mut name = run.name;
            name.history = history;
            archive.write_index(self.0.node.status().node_id, &name, &run.rows)?;
            self.update(|progress| progress.added_bytes += bytes);
        }
        Ok(true)
    }
}

impl Updater {
    async fn keep_storing(&mut self) {
        let (past, mut has_failed) = (self.past.clone(), false);
        loop {
            match self.round().await {
                Ok(true) => has_failed = false,
                Ok(false) => drop(timeout(self.tick, past.0.index.sealed.notified()).await),
                Err(error) => {
                    if !has_failed && past.error().is_none() {
                        tracing::warn!(%error, "cannot write the index of the archive: trying again");
                    }
                    sleep(self.tick * if has_failed { LISTING_TICKS } else { 1 }).await;
                    has_failed = true;
                }
            }
        }
    }

    /// Returns whether a run has left memory.
    async fn round(&mut self) -> Result<bool, Error> {
        let (past, index) = (self.past.clone(), &self.past.0.index);
        let (first, waiting, open) = {
            let runs = index.runs.lock();
            let is_urgent = runs.sealed.iter().any(|run| run.is_oversized());
            let first = runs.sealed.front().map(|run| run.name.to.begun_revision());
            (
                first,
                if is_urgent { RUNS_MAX } else { runs.sealed.len() },
                runs.open.name.from,
            )
        };
        let (leads, is_pressed) = (past.leads(), waiting >= RUNS_MAX - 1);
        let is_alone = self
            .others_wrote
            .is_none_or(|at| at.elapsed() >= self.tick * GRACE_TICKS);
        let writes = leads && waiting > 0 || is_pressed && is_alone;
        if let Some(first) = first.filter(|_| writes && waiting > 1) {
            past.confirm(first).await;
        }
        let Some((_, confirmed)) = past.confirmed() else {
            return Ok(false);
        };
        let pause = self.tick
            * if index.oldest.load(Relaxed) == 0 {
                1
            } else {
                LISTING_TICKS
            };
        let is_due = match writes {
            true => first <= Some(confirmed),
            false => is_pressed || waiting > 1 && self.listed.1 != open,
        };
        if !(is_due || index.wants_listing.load(Relaxed) && self.listed.0.elapsed() >= pause) {
            return Ok(false);
        }
        self.listed = (Instant::now(), open);
        let known = self.end;
        let store = move |archive: &Archive| past.store(archive, &|end| leads || writes && end <= known);
        let (end, stored) = self.past.work(store).await?;
        if end > known {
            self.others_wrote = Some(Instant::now());
        }
        self.end = end.max(stored.unwrap_or_default());
        Ok(stored.is_some())
    }
}
