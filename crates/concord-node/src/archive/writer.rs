//! Copies committed entries from the log to the archive.
//!
//! The leader writes once a tick. A follower looks at the end of the archive every few ticks, and writes what it had
//! applied at its previous look if that is still missing. So a follower replaces a leader that cannot write, and a node
//! with a directory of its own has a complete archive there. Each node keeps its log until it has seen the entries in
//! the archive, so a new leader continues without a gap.

use std::sync::Arc;
use std::time::Duration;

use concord_core::Store;
use concord_core::ids::{LogIndex, NodeId, Timestamp};
use concord_core::machine::Machine as _;
use concord_core::view::ReadView;
use concord_raft::archive::{Archive, Mark, PART_BYTES, SeriesId};
use concord_raft::{NodeStatus, Published, ReadConsistency, StorageError};
use tokio::time::{Instant, MissedTickBehavior};

use super::Past;
use super::upkeep::Upkeep;
use crate::error::{Error, ErrorKind};
use crate::limits::REQUEST_TIMEOUT;
use crate::surroundings::Surroundings;

/// The ticks between two looks at the end of the archive.
const LOOK_TICKS: u32 = 5;
/// How many ticks a leader that cannot continue the archive waits for a follower that can. A follower needs two looks.
/// A follower waits twice as long.
const GRACE_TICKS: u32 = 3 * LOOK_TICKS;

type State = Arc<Published<ReadView>>;

/// Why a node cannot continue the archive.
#[derive(Clone, Copy)]
enum Obstacle {
    Empty,
    /// The log no longer has the entries after its end.
    Purged(SeriesId, Mark),
    /// The archive has entries that the cluster has lost.
    OtherHistory(SeriesId, Mark),
}

pub(super) struct Writer {
    past: Past,
    upkeep: Upkeep,
    tick: Duration,
    /// The wall clock at the start. It stands in for the replicated clock before the first write.
    started_at: Timestamp,
    /// The state at the start, until the archive is known. A new archive begins with it, and so lacks no early write.
    first: Option<State>,
    /// The end of the archive. `None` until it is known to be of the history of this cluster.
    end: Option<(SeriesId, Mark)>,
    /// When the node last compared the archive with its state, and what it had applied then.
    looked: Option<(Instant, LogIndex)>,
    /// Whether the last round wrote as the leader. Otherwise another node may have written since.
    is_current: bool,
    /// Since when an obstacle exists, while no other node has written.
    stuck_since: Option<Instant>,
}

impl Writer {
    pub(super) fn new(past: Past, keep: Duration, around: &dyn Surroundings) -> Self {
        let tick = around.archive_tick();
        Self {
            upkeep: Upkeep::new(past.clone(), keep, tick),
            tick,
            started_at: around.clock().now(),
            first: Some(past.0.node.published()),
            end: None,
            looked: None,
            is_current: false,
            stuck_since: None,
            past,
        }
    }

    pub(super) async fn run(mut self) {
        let past = self.past.clone();
        let mut stopped = past.0.node.stopped();
        tokio::select! {
            biased; // a node that has stopped writes nothing more
            _ = stopped.wait_for(Option::is_some) => {}
            () = self.keep_writing() => {}
        }
        if let Some(archive) = past.0.archive.get() {
            archive.close();
        }
    }

    async fn keep_writing(&mut self) {
        let mut ticks = tokio::time::interval(self.tick);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let is_hurried = tokio::select! {
                biased; // a hurried round does all that another one does
                () = self.past.0.hurry.notified() => true,
                _ = ticks.tick() => false,
            };
            self.past.forget_unused_state();
            let (status, state) = (self.past.0.node.status(), self.past.0.node.published());
            if status.cluster_id.is_none() || state.applied.get() == 0 || !Store::has_data(&state.view) {
                if is_hurried {
                    // The request stays until the node has a state.
                    tokio::time::sleep(self.tick / 50).await;
                    self.past.0.hurry.notify_one();
                }
                continue;
            }
            let done = self.round(&status, state, is_hurried).await;
            if done.is_err() {
                (self.first, self.stuck_since, self.is_current) = (None, None, false);
            }
            if !matches!(done, Ok(false)) {
                self.past
                    .note(done.as_ref().err(), |progress| &mut progress.write_error);
            }
        }
    }

    /// Returns whether it has found out that the archive works.
    async fn round(&mut self, status: &NodeStatus, state: State, is_hurried: bool) -> Result<bool, Error> {
        let (began, leads) = (Instant::now(), status.leader == Some(status.node_id));
        let is_due = self
            .looked
            .is_none_or(|(at, _)| at.elapsed() >= self.tick * LOOK_TICKS);
        let (mut obstacle, mut writes) = (None, leads || is_hurried);
        self.is_current &= leads;
        if self.has(state.applied) {
            self.looked = Some((began, state.applied));
        } else if is_due || (writes && !self.is_current) {
            obstacle = self.look(status.node_id).await?;
            let previous = self.looked.replace((began, state.applied));
            match previous.filter(|(_, applied)| self.has(*applied)) {
                Some((at, _)) => self.complete(at),
                None => writes |= previous.is_some(),
            }
            if !writes {
                return Ok(previous.is_some());
            }
        } else if !writes {
            return Ok(false);
        }
        let mut wrote = false;
        if obstacle.is_none() && !self.has(state.applied) {
            obstacle = self.append(status.node_id, self.mark(&state)).await?;
            wrote = true;
        }
        if let Some(obstacle) = obstacle {
            self.is_current = false;
            if !self.gives_up(obstacle, status, is_hurried) {
                return Ok(false);
            }
            return self.begin(status.node_id, obstacle, state).await.map(|()| true);
        }
        (self.is_current, self.stuck_since) = (leads && (wrote || self.is_current), None);
        self.complete(began);
        if let Some((series, _)) = self.end {
            self.upkeep.offer(series, self.mark(&state), state, wrote, leads);
        }
        Ok(true)
    }

    fn has(&self, index: LogIndex) -> bool {
        self.end.is_some_and(|(_, end)| end.index >= index)
    }

    fn mark(&self, state: &State) -> Mark {
        let mark = Mark::of::<Store>(state);
        let at = if mark.at.get() == 0 {
            self.started_at
        } else {
            mark.at
        };
        Mark { at, ..mark }
    }

    fn complete(&self, at: Instant) {
        let later = |progress: &mut super::Progress| progress.complete_at = progress.complete_at.max(at);
        self.past.0.progress.send_modify(later);
    }

    fn advance(&mut self, series: SeriesId, end: Mark) {
        (self.end, self.first, self.stuck_since) = (Some((series, end)), None, None);
        self.past.0.node.release_entries(end.index);
        self.past
            .0
            .progress
            .send_modify(|progress| progress.end = Some(end));
    }

    /// Learns the end of the archive.
    async fn look(&mut self, writer: NodeId) -> Result<Option<Obstacle>, Error> {
        if let Some(known) = self.end {
            match self
                .past
                .work(move |archive| Ok(archive.end_after(known)?))
                .await?
            {
                None => return Ok(None),
                Some((series, end)) if series.history == known.0.history => {
                    self.advance(series, end);
                    return Ok(None);
                }
                Some(_) => self.end = None,
            }
        }
        let list = move |archive: &Archive| {
            let catalog = archive.catalog()?;
            archive.remove_drafts(&catalog, writer)?;
            let mut parts = catalog
                .series()
                .last()
                .into_iter()
                .flat_map(|series| &series.parts);
            let last = match parts
                .rfind(|part| part.bytes > 0)
                .map(|part| archive.last_entry(part))
            {
                // The upkeep reports damage.
                None | Some(Err(StorageError::Corrupt { .. })) => None,
                Some(entry) => entry?,
            };
            Ok((catalog.end(), last))
        };
        let (Some((series, end)), last) = self.past.work(list).await? else {
            return Ok(Some(Obstacle::Empty));
        };
        let node = self.past.0.node.clone();
        // The archive has only committed entries, so a view of the leader has them unless they are lost.
        if node.published().applied < end.index {
            let fresh = node.read(ReadConsistency::Leader, Instant::now() + REQUEST_TIMEOUT);
            if fresh.await?.applied < end.index {
                return Ok(Some(Obstacle::OtherHistory(series, end)));
            }
        }
        let differs = move |_: &_| {
            Ok(last.is_some_and(|last| {
                let own = node.committed_entries(LogIndex::new(last.index.get() - 1), last.index, usize::MAX);
                own.ok().flatten().is_some_and(|(own, _)| own != [last])
            }))
        };
        if self.past.work(differs).await? {
            return Ok(Some(Obstacle::OtherHistory(series, end)));
        }
        self.advance(series, end);
        Ok(None)
    }

    /// Writes the entries up to `upto`.
    async fn append(&mut self, writer: NodeId, upto: Mark) -> Result<Option<Obstacle>, Error> {
        while let Some((series, end)) = self.end.filter(|(_, end)| end.index < upto.index) {
            let node = self.past.0.node.clone();
            let write = move |archive: &Archive| {
                let (entries, last) = match node.committed_entries(end.index, upto.index, PART_BYTES) {
                    Ok(Some(read)) => read,
                    Ok(None) | Err(StorageError::Corrupt { .. }) => return Ok(None),
                    Err(error) => return Err(Error::new(ErrorKind::BackupFailed, error.with_cause())),
                };
                let reached = match last == upto.index {
                    true => (upto, true),
                    false => (Mark { index: last, ..end }, false),
                };
                Ok(Some(
                    archive.write_part(writer, series, end.index, reached, &entries)?,
                ))
            };
            match self.past.work(write).await? {
                Some(part) => self.advance(series, part.end),
                None => return Ok(Some(Obstacle::Purged(series, end))),
            }
        }
        Ok(if self.end.is_none() {
            Some(Obstacle::Empty)
        } else {
            None
        })
    }

    /// Returns whether no other node will overcome the obstacle, so that this one must begin a series.
    fn gives_up(&mut self, obstacle: Obstacle, status: &NodeStatus, is_hurried: bool) -> bool {
        let leads = status.leader == Some(status.node_id);
        let is_certain = match obstacle {
            Obstacle::Empty => leads || is_hurried,
            Obstacle::OtherHistory(..) => leads,
            Obstacle::Purged(..) => status.members.len() == 1,
        };
        let grace = self.tick * GRACE_TICKS * if leads { 1 } else { 2 };
        is_certain || self.stuck_since.get_or_insert_with(Instant::now).elapsed() >= grace
    }

    /// Begins a series with an empty part, which tells other nodes of it while its base is written.
    async fn begin(&mut self, writer: NodeId, obstacle: Obstacle, state: State) -> Result<(), Error> {
        let purged = self.past.0.node.status().purged_index;
        let first = self.first.take().filter(|first| first.applied >= purged);
        let (history, state) = match obstacle {
            Obstacle::Empty => (1, first.unwrap_or(state)),
            Obstacle::OtherHistory(series, _) => (series.history + 1, first.unwrap_or(state)),
            Obstacle::Purged(series, _) => (series.history, state),
        };
        let (mark, origin) = (self.mark(&state), state.applied);
        let series = SeriesId { history, origin };
        let write =
            move |archive: &Archive| Ok(archive.write_part(writer, series, origin, (mark, true), &[])?);
        self.past.work(write).await?;
        match obstacle {
            Obstacle::Empty => tracing::info!("the archive begins with {mark}"),
            Obstacle::Purged(_, end) => self.past.report(format!(
                "the log no longer has the changes after {end}, so a new base begins with {mark}"
            )),
            Obstacle::OtherHistory(_, end) => self.past.report(format!(
                "it ends with {end}, which the cluster does not have, as when a data directory is replaced by an \
                 older copy. History {history} begins with {mark}"
            )),
        }
        self.upkeep.begin(series, mark, state).await;
        self.advance(series, mark);
        self.past.0.hurry.notify_one();
        Ok(())
    }
}
