//! Copies committed entries from the log to the archive.
//!
//! The leader writes once a tick. A follower looks at the end of the archive every few ticks, and writes what it had
//! applied at its previous look if that is still missing. So a follower replaces a leader that cannot write, and a node
//! with a directory of its own has a complete archive there. Each node keeps its log until it has seen the entries in
//! the archive, so a new leader continues without a gap.
//!
//! At each look, a node compares the parts of others with its log. If they differ, a copy of the cluster has written
//! them, and the node continues in a history of its own (ADR 80).

use std::time::Duration;

use concord_core::Store;
use concord_core::ids::{LogIndex, NodeId, Timestamp};
use concord_core::machine::Machine as _;
use concord_core::version::MachineVersion;
use concord_raft::archive::{Archive, Mark, OwnLog, PART_BYTES, Part, SeriesId};
use concord_raft::{NodeStatus, ReadConsistency, StorageError};
use tokio::time::{Instant, MissedTickBehavior};

use super::Past;
use super::cut::Cut;
use super::maintenance::Maintenance;
use crate::error::{Error, ErrorKind};
use crate::limits::REQUEST_TIMEOUT;
use crate::surroundings::Surroundings;

/// The ticks between two looks at the end of the archive.
const LOOK_TICKS: u32 = 5;
/// How many ticks a leader that cannot continue the archive waits for a follower that can. A follower needs two looks.
/// A follower waits twice as long.
const GRACE_TICKS: u32 = 3 * LOOK_TICKS;
/// The least time between the starts of two hurried parts. Callers that come meanwhile share the next one.
const HURRY_PAUSE: Duration = Duration::from_millis(100);

/// Why a node cannot continue the archive.
#[derive(Clone, Copy)]
enum Obstacle {
    Empty,
    /// The log no longer has the entries after its end.
    Purged(SeriesId, Mark),
    /// Only a new base in place of all files makes room.
    Full(SeriesId, Mark),
    /// Each history, up to this one, has entries that are not in the log.
    OtherHistory(u64),
}

pub(super) struct Writer {
    past: Past,
    upkeep: Maintenance,
    tick: Duration,
    /// The wall clock at the start. It stands in for the replicated clock before the first write.
    started_at: Timestamp,
    /// The state at the start, until the archive is known. A new archive begins with it, and so lacks no early write.
    first: Option<Cut>,
    /// The end of the archive. `None` until it is known to be of the history of this cluster.
    end: Option<(SeriesId, Mark)>,
    /// When the node last compared the archive with its state, and what it had applied then.
    looked: Option<(Instant, LogIndex)>,
    /// Whether the last round wrote as the leader. Otherwise another node may have written since.
    is_current: bool,
    /// Since when an obstacle exists, while no other node has written.
    stuck_since: Option<Instant>,
    /// The entry up to which the archive was compared with the log.
    compared: LogIndex,
    /// The newest part that is known to be of this log.
    own_part: Option<Part>,
    /// The highest number of a history at the last full listing.
    last_history: u64,
    /// From when this node does the upkeep, because no other one writes.
    keeps_from: Option<Instant>,
}

impl Writer {
    pub(super) fn new(past: Past, around: &dyn Surroundings) -> Self {
        let (tick, node, started_at) = (past.0.plan.tick, &past.0.node, around.clock().now());
        Self {
            upkeep: Maintenance::new(past.clone()),
            tick,
            started_at,
            first: Some(Cut::of(node, &node.status(), &node.published(), started_at)),
            end: None,
            looked: None,
            is_current: false,
            stuck_since: None,
            compared: LogIndex::new(0),
            own_part: None,
            last_history: 0,
            keeps_from: None,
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

    /// Finds the end of the archive when a read first needs it. A node that only reads does nothing else.
    async fn look_once(&mut self) {
        self.past.0.hurry.notified().await;
        let node = self.past.0.node.clone();
        let state = Cut::of(&node, &node.status(), &node.published(), self.started_at);
        let looked = self.look(node.status().node_id, state.mark, false).await;
        self.past
            .note(looked.as_ref().err(), |progress| &mut progress.write_error);
        self.past.update(|progress| progress.is_final = true);
    }

    async fn keep_writing(&mut self) {
        if self.past.0.node.only_reads() {
            self.look_once().await;
            return std::future::pending().await;
        }
        let mut ticks = tokio::time::interval(self.tick);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut may_hurry_at = Instant::now();
        loop {
            let is_hurried = tokio::select! {
                biased; // a hurried round does all that another one does
                () = self.past.0.hurry.notified() => true,
                _ = ticks.tick() => false,
            };
            if is_hurried && may_hurry_at > Instant::now() {
                tokio::time::sleep_until(may_hurry_at).await;
            }
            let (began, own_part) = (Instant::now(), self.own_part);
            let status = self.past.0.node.status();
            let Some(state) = self.cut(&status) else {
                if is_hurried {
                    // The request stays until the node has a state.
                    tokio::time::sleep(self.tick / 50).await;
                    self.past.0.hurry.notify_one();
                }
                continue;
            };
            let done = self.round(&status, state, is_hurried).await;
            if is_hurried && self.own_part != own_part {
                may_hurry_at = began + HURRY_PAUSE;
            }
            if done.is_err() {
                (self.first, self.stuck_since, self.is_current) = (None, None, false);
            }
            if !matches!(done, Ok(false)) {
                self.past
                    .note(done.as_ref().err(), |progress| &mut progress.write_error);
            }
        }
    }

    /// Returns the present state, if the node has one that it may archive.
    fn cut(&self, status: &NodeStatus) -> Option<Cut> {
        let node = &self.past.0.node;
        let state = node.published();
        let has_state = state.applied.get() > 0 && Store::has_data(&state.view);
        (has_state && status.cluster_id.is_some() && node.may_archive())
            .then(|| Cut::of(node, status, &state, self.started_at))
    }

    /// Returns whether it has found out that the archive works.
    async fn round(&mut self, status: &NodeStatus, state: Cut, is_hurried: bool) -> Result<bool, Error> {
        let (began, leads) = (Instant::now(), status.leader == Some(status.node_id));
        let must_look =
            self.past.0.index.take_wish_to_look() || self.past.read(|progress| progress.is_forked);
        let is_due = must_look
            || self
                .looked
                .is_none_or(|(at, _)| at.elapsed() >= self.tick * LOOK_TICKS);
        let (mut obstacle, mut writes, mark) = (None, leads || is_hurried, state.mark);
        self.is_current &= leads;
        let is_idle = self.has(state.mark.index);
        if is_idle && !must_look && !self.keeps(leads) {
            self.looked = Some((began, state.mark.index));
        } else if is_due || (writes && !is_idle && !self.is_current) {
            obstacle = self.look(status.node_id, mark, leads).await?;
            let previous = self.looked.replace((began, state.mark.index));
            match previous.filter(|(_, applied)| self.has(*applied)) {
                Some((at, _)) => self.complete(at),
                None => writes |= previous.is_some(),
            }
            if !writes {
                self.offer_upkeep(state, leads);
                return Ok(previous.is_some());
            }
        } else if !writes && !is_idle {
            return Ok(false);
        }
        let mut wrote = false;
        if obstacle.is_none() && !self.has(state.mark.index) {
            obstacle = self.append(status.node_id, &state).await?;
            wrote = true;
            // A follower that writes only because a reader waits leaves the upkeep to the leader.
            let delay = if is_hurried { GRACE_TICKS } else { 0 };
            self.keeps_from.get_or_insert(began + self.tick * delay);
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
        self.offer_upkeep(state, leads);
        Ok(true)
    }

    fn keeps(&self, leads: bool) -> bool {
        leads || self.keeps_from.is_some_and(|from| from <= Instant::now())
    }

    fn offer_upkeep(&mut self, state: Cut, leads: bool) {
        let (keeps, is_complete) = (self.keeps(leads), self.has(state.mark.index));
        if !keeps
            && self
                .past
                .read(|progress| progress.damage.is_none() && !progress.is_suspect)
        {
            self.upkeep.retire();
        } else if let Some((series, _)) = self.end.filter(|_| is_complete) {
            self.upkeep.offer(series, state);
        } else if !keeps {
            // A follower that has seen damage needs an archive with its own state to check it.
            self.past.0.hurry.notify_one();
        }
    }

    fn has(&self, index: LogIndex) -> bool {
        self.end.is_some_and(|(_, end)| end.index >= index)
    }

    fn complete(&self, at: Instant) {
        let later =
            |progress: &mut super::Progress| progress.complete_at = progress.complete_at.max(Some(at));
        self.past.0.progress.send_modify(later);
    }

    fn advance(&mut self, series: SeriesId, end: Mark) {
        let is_new_series = self.end.is_none_or(|(known, _)| known != series);
        (self.end, self.first, self.stuck_since) = (Some((series, end)), None, None);
        self.past.update(|progress| {
            progress.restores_from.take_if(|_| is_new_series);
            if progress.history.replace(series.history) != Some(series.history) {
                progress.confirmed = None;
            }
            progress.end = Some(end);
        });
    }

    /// Learns the end of this cluster's history. `own` is the position of the node.
    async fn look(&mut self, writer: NodeId, own: Mark, leads: bool) -> Result<Option<Obstacle>, Error> {
        let (series, end) = match self.look_at_tail(leads).await? {
            Some(end) => end,
            None => match self.look_at_all(writer).await? {
                Ok(end) => end,
                Err(obstacle) => {
                    self.end = None;
                    self.past.update(|progress| {
                        (progress.end, progress.confirmed, progress.proof) = (None, None, None)
                    });
                    return Ok(Some(obstacle));
                }
            },
        };
        if self
            .end
            .is_none_or(|known| (known.0, known.1.index) != (series, end.index))
        {
            (self.keeps_from, self.is_current) = (None, false);
            self.advance(series, end);
        }
        let (compared, node) = (end.min(own), self.past.0.node.clone());
        self.past
            .update(|progress| (progress.confirmed, progress.is_full) = (Some(compared.revision), false));
        if std::mem::replace(&mut self.compared, compared.index) != compared.index {
            // The log keeps one archived entry, by which the node recognizes its history after a restart.
            let link = self
                .past
                .work(move |_| Ok(OwnLog::of(&node).link_at(compared.index)))
                .await?;
            let kept = link.map_or(compared.index, |link| link.index());
            self.past
                .0
                .node
                .release_entries(LogIndex::new(kept.get().saturating_sub(1)));
        }
        Ok(None)
    }

    /// Lists only the newest files. Returns `None` if they are not what this node expects.
    async fn look_at_tail(&mut self, leads: bool) -> Result<Option<(SeriesId, Mark)>, Error> {
        let Some((id, known)) = self
            .end
            .filter(|_| !self.past.read(|progress| progress.is_forked))
        else {
            return Ok(None);
        };
        let (node, own_part, last_history) = (self.past.0.node.clone(), self.own_part, self.last_history);
        let first = self.compared.min(known.index);
        let look = move |archive: &Archive| {
            let tail = archive.tail(id, first)?;
            let (applied, log) = (node.published().applied, OwnLog::of(&node));
            let Some(series) = tail.tips().find(|series| series.id.history == id.history) else {
                return Ok(None);
            };
            let (last, is_ahead) = (series.parts.last().copied(), series.end.index > applied);
            let is_expected = tail.last_history() == last_history
                && series.end.index >= known.index
                && !(leads && (is_ahead || archive.fork(series)?.is_some()))
                && (last == own_part
                    || archive
                        .matches(series, &log)
                        .is_ok_and(|same| same != Some(false)));
            Ok(is_expected.then_some(((series.id, series.end), last.filter(|_| !is_ahead))))
        };
        let found = self.past.work(look).await?;
        self.own_part = found.and_then(|(_, part)| part);
        Ok(found.map(|(end, _)| end))
    }

    /// Lists all files, and finds the history of this cluster.
    async fn look_at_all(&mut self, writer: NodeId) -> Result<Result<(SeriesId, Mark), Obstacle>, Error> {
        let known = self.past.read(|progress| progress.history);
        let may_clean_up = known.is_none() && !self.past.0.node.only_reads();
        let list = move |archive: &Archive| {
            let catalog = archive.catalog()?;
            if may_clean_up {
                archive.remove_drafts(&catalog, writer)?;
            }
            Ok(catalog)
        };
        let (catalog, node) = (self.past.work(list).await?, self.past.0.node.clone());
        let last_history = catalog.last_history();
        // The archive has only committed entries, so a view of the leader has them if they are of this cluster.
        let is_behind = catalog
            .tips()
            .any(|series| series.end.index > node.published().applied);
        if is_behind {
            node.read(ReadConsistency::Leader, Instant::now() + REQUEST_TIMEOUT)
                .await?;
        }
        let choose = move |archive: &Archive| Ok(archive.own_end(&catalog, &OwnLog::of(&node), known)?);
        let end = self.past.work(choose).await?;
        if let Some((known, listed)) = self.end.zip(end)
            && known.0.history == listed.0.history
            && listed.1.index < known.1.index
        {
            self.past.update(|progress| progress.proof = None);
            self.past.suspect(&format!(
                "its files after {} were missing, and are written again",
                listed.1
            ));
        }
        self.last_history = last_history;
        self.past.update(|progress| progress.is_forked = false);
        Ok(end.ok_or(match last_history {
            0 => Obstacle::Empty,
            last => Obstacle::OtherHistory(last),
        }))
    }

    /// Writes the entries up to a state.
    async fn append(&mut self, writer: NodeId, state: &Cut) -> Result<Option<Obstacle>, Error> {
        // Parts have links from machine version 5 on, so that the release of an earlier version can read its archive.
        let links = state.version >= MachineVersion::FIFTH;
        let (upto, mut is_current) = (state.mark, self.is_current);
        while let Some((series, end)) = self.end.filter(|(_, end)| end.index < upto.index) {
            let (past, is_busy) = (self.past.clone(), self.upkeep.is_busy());
            let write = move |archive: &Archive| {
                if !past.has_room(archive, series.history, is_current)? {
                    return match is_busy {
                        true => Err(past.no_room(archive)),
                        false => past
                            .check_renewal(archive)
                            .map(|()| Err(Obstacle::Full(series, end))),
                    };
                }
                let previous = links
                    .then(|| OwnLog::of(&past.0.node).link_at(end.index))
                    .flatten();
                let (entries, last) = match past.0.node.committed_entries(end.index, upto.index, PART_BYTES) {
                    Ok(Some(read)) => read,
                    Ok(None) | Err(StorageError::Corrupt { .. }) => {
                        return Ok(Err(Obstacle::Purged(series, end)));
                    }
                    Err(error) => return Err(Error::new(ErrorKind::BackupFailed, error.with_cause())),
                };
                let _part = past
                    .0
                    .budget
                    .buffer(entries.iter().map(|entry| entry.batch.len() as u64).sum());
                let reached = match last == upto.index {
                    true => (upto, true),
                    false => (Mark { index: last, ..end }, false),
                };
                Ok(Ok(archive.write_linked(
                    writer,
                    series,
                    (end.index, previous),
                    reached,
                    &entries,
                )?))
            };
            let part: Part = match self.past.work(write).await? {
                Ok(part) => part,
                Err(obstacle) => return Ok(Some(obstacle)),
            };
            self.past.update(|progress| progress.added_bytes += part.bytes);
            (self.own_part, is_current) = (Some(part), true);
            self.advance(series, part.end);
        }
        Ok(self.end.is_none().then_some(Obstacle::Empty))
    }

    /// Returns whether no other node will overcome the obstacle, so that this one must begin a series.
    fn gives_up(&mut self, obstacle: Obstacle, status: &NodeStatus, is_hurried: bool) -> bool {
        let leads = status.leader == Some(status.node_id);
        let is_certain = match obstacle {
            Obstacle::Empty => leads || is_hurried,
            Obstacle::OtherHistory(..) => leads,
            Obstacle::Full(..) => leads,
            Obstacle::Purged(..) => status.members.len() == 1,
        };
        let grace = self.tick * GRACE_TICKS * if leads { 1 } else { 2 };
        is_certain || self.stuck_since.get_or_insert_with(Instant::now).elapsed() >= grace
    }

    /// Begins a series with an empty part, which tells other nodes of it while its base is written.
    async fn begin(&mut self, writer: NodeId, obstacle: Obstacle, state: Cut) -> Result<(), Error> {
        self.upkeep.reset().await;
        let node = self.past.0.node.clone();
        let first = self
            .first
            .take()
            .filter(|first| first.mark.index >= node.status().purged_index);
        let (history, state) = match obstacle {
            Obstacle::Empty => (1, first.unwrap_or(state)),
            Obstacle::OtherHistory(last) => (last + 1, first.unwrap_or(state)),
            Obstacle::Purged(series, _) | Obstacle::Full(series, _) => (series.history, state),
        };
        let (mark, origin) = (state.mark, state.mark.index);
        let write = move |archive: &Archive| {
            if matches!(obstacle, Obstacle::OtherHistory(_)) {
                return Ok(match archive.branch_off(writer, history, &OwnLog::of(&node))? {
                    Some(end) => end,
                    None => (archive.begin_history(writer, history, mark)?, mark),
                });
            }
            let series = SeriesId { history, origin };
            archive.write_part(writer, series, origin, (mark, true), &[])?;
            Ok((series, mark))
        };
        let (series, end) = self.past.work(write).await?;
        if let Some(incident) = self.incident(obstacle, end) {
            self.past.report(incident);
        } else {
            tracing::info!("the archive begins with {mark}");
        }
        (self.last_history, self.keeps_from) = (self.last_history.max(history), Some(Instant::now()));
        self.past.update(|progress| progress.lacks_base = true);
        self.advance(series, end);
        // A history that branches off earlier gets its base when it has caught up.
        if end == mark {
            self.upkeep.start(series, state);
        }
        self.past.0.hurry.notify_one();
        Ok(())
    }

    /// Explains why a series begins at `mark`. `None` for the first one.
    fn incident(&self, obstacle: Obstacle, mark: Mark) -> Option<String> {
        Some(match obstacle {
            Obstacle::Empty => {
                self.past.read(|progress| progress.history)?;
                format!("all its files are missing, so it begins again with {mark}")
            }
            Obstacle::Purged(_, end) => {
                format!("the log no longer has the changes after {end}, so a new base begins with {mark}")
            }
            Obstacle::Full(_, end) => {
                format!("it had no room for the changes after {end}, so a new base with {mark} replaces it")
            }
            Obstacle::OtherHistory(last) => format!(
                "it has changes that this cluster does not have, as when a copy of a node has run, or a data directory \
                 was replaced by an older copy. This cluster continues with history {} after {mark}",
                last + 1
            ),
        })
    }
}
