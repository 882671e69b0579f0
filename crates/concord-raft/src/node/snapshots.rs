//! Decides when a node takes snapshots, and how much of its log it purges afterwards.
//!
//! `adapter/backlog.rs` says when a snapshot is due, `adapter/retention.rs` which entries followers need, and
//! `disk_space.rs` whether the files are too large for the state. This module also frees space on a full disk: it keeps
//! no entries for other nodes, and puts all applied entries into a snapshot immediately, so that the log and the previous
//! snapshot can be deleted.

use std::sync::Arc;
use std::time::Duration;

use concord_core::machine::Machine;
use openraft::metrics::RaftMetrics;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{Inner, Node};
use crate::consensus::adapter::retention::Need;
use crate::deadline_timer::DeadlineTimer;
use crate::error::StopReason;
use crate::mutants::mutant;
use crate::storage::log::LogHealth;
use crate::types::TypeConfig;

/// How often a node with a full disk tries to free space.
const MAKE_ROOM: Duration = Duration::from_secs(2);
/// How often a snapshot is requested while one is being written.
const ASK_AGAIN: Duration = Duration::from_secs(1);
/// The shortest pause between two attempts, as a multiple of the time that the last snapshot took.
const REST_PART: u32 = 10;
/// How often the leader checks whether a follower still needs the entries that are kept for it.
const REVIEW: Duration = Duration::from_millis(250);
/// How often a node checks whether its files can shrink, although no entry was applied.
const LOOK: Duration = Duration::from_secs(2);
/// How long a follower may be silent before it counts as absent, also after it has installed its snapshot.
const ABSENT: Duration = Duration::from_secs(10);
/// The size of the further entries that are kept for followers, as a multiple of the snapshot. If a link can carry the
/// writes, they are smaller than the snapshot that travels in the same time.
const KEPT_SNAPSHOTS: u64 = 2;
/// How often a node that is about to stop looks whether its snapshot is complete.
const FINISH_LOOK: Duration = Duration::from_millis(10);
/// How long it waits for smaller segments, and for the purge of its log.
const PURGE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why no snapshot could be taken.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The snapshot cannot be written because the disk is full, too many files are open, or its directory is missing.
    /// The node retries by itself.
    #[error("cannot write a snapshot now: {reason}")]
    NoRoom {
        /// The error of the disk.
        reason: String,
    },
    /// The node has stopped.
    #[error("{0}")]
    Stopped(StopReason),
}

/// Runs until the node stops.
pub(super) async fn run<M: Machine>(inner: Arc<Inner<M>>) {
    let engine = &inner.engine;
    let mut health = inner.log.health();
    let mut rest_until = Instant::now();
    let retention = engine.backlog.retention();
    let (mut alarm, mut review) = (DeadlineTimer::default(), Instant::now());
    let mut arrears = Arrears::default();
    let mut state_bytes = 0;
    loop {
        tokio::select! {
            biased;
            _ = engine.stop.stopped() => return,
            () = engine.backlog.changed() => {}
            () = full_until(&mut health, rest_until) => {}
            () = retention.began() => {}
            () = alarm.at(Some(review)) => {}
        }
        let began = Instant::now();
        let taken = engine.backlog.snapshot_index();
        // openraft learns of a snapshot slightly later, and purges only up to a snapshot that it knows.
        engine
            .until(|metrics| metrics.snapshot.map_or(0, |id| id.index) >= taken)
            .await;
        inner.follow_state();
        let is_shrinking = inner.shrink_files();
        let is_full = engine.is_disk_full();
        inner.retry_on_full_disk(&mut state_bytes);
        let is_due = engine.backlog.is_due() || is_full && engine.backlog.bytes() > 0;
        let needs = inner.needs();
        review = began
            + if needs.is_empty() && !is_shrinking {
                LOOK
            } else {
                REVIEW
            };
        let overdue = if is_full {
            Some(taken)
        } else {
            inner.spare_unread(taken, inner.overdue(taken, &needs))
        };
        let purgeable = inner.spare_unread(taken, inner.purgeable(taken, &needs));
        let purgeable = purgeable.max(overdue);
        let (raft, purged) = (engine.raft.clone(), engine.metrics().purged.map(|id| id.index));
        let asked = engine.tasks.scope(async move {
            if is_due {
                raft.trigger().snapshot().await?;
            }
            match purgeable.filter(|_| purgeable > purged) {
                Some(upto) => raft.trigger().purge_log(upto).await,
                None => Ok(()),
            }
        });
        if asked.await.is_err() {
            return;
        }
        let is_stuck = arrears.is_stuck(taken, overdue, purged);
        if let Some(upto) = if is_stuck { purgeable } else { overdue } {
            inner.give_up(upto);
        }
        if is_due {
            rest_until = began + MAKE_ROOM.max(engine.backlog.last_took() * REST_PART);
        } else if is_full {
            rest_until = began + MAKE_ROOM;
        }
    }
}

/// Detects a purge that makes no progress.
///
/// openraft purges nothing while a follower lacks any entry of the newest request. A follower that is always a little
/// behind that request lacks no overdue entry, but would let the log grow without a limit.
#[derive(Debug, Default)]
struct Arrears {
    /// The last entry of the newest snapshot.
    taken: u64,
    /// The last overdue entry with that snapshot, and with the one before it.
    overdue: Option<u64>,
    overdue_before: Option<u64>,
}

impl Arrears {
    /// Records the present state. Returns whether the log has entries that were overdue before the newest snapshot.
    fn is_stuck(&mut self, taken: u64, overdue: Option<u64>, purged: Option<u64>) -> bool {
        if std::mem::replace(&mut self.taken, taken) != taken {
            self.overdue_before = self.overdue;
        }
        self.overdue = overdue;
        self.overdue_before > purged
    }
}

impl<M: Machine> Inner<M> {
    /// Takes a snapshot, and waits until one covers this applied entry. Returns `false` if the node has stopped.
    pub(super) async fn cover(&self, index: u64) -> bool {
        let engine = &self.engine;
        loop {
            let raft = engine.raft.clone();
            let asked = engine.tasks.scope(async move { raft.trigger().snapshot().await });
            if asked.await.is_err() {
                return false;
            }
            let covered = engine.until(|metrics| {
                metrics.snapshot.map(|id| id.index) >= Some(index) || metrics.running_state.is_err()
            });
            // openraft ignores the request while it writes a snapshot. That one may have begun before the entry was applied.
            if let Ok(is_covered) = tokio::time::timeout(ASK_AGAIN, covered).await {
                return is_covered && engine.stop.reason().is_none();
            }
        }
    }

    /// Returns the last entry that can be purged after a snapshot that ends with entry `taken`. The entries after it
    /// stay within both limits of the configuration, unless a follower needs them.
    fn purgeable(&self, taken: u64, needs: &[Need]) -> Option<u64> {
        let kept = self.config.snapshot;
        let by_number = taken.checked_sub(kept.log_entries_kept).filter(|last| *last > 0);
        let by_settings = by_number.max(self.log.purgeable(taken, kept.log_bytes_kept));
        let upto = by_settings.max(self.dispensable(taken))?;
        if mutant!("log-is-purged-behind-a-travelling-snapshot") {
            return Some(upto);
        }
        Some(needs.iter().map(|need| need.after).fold(upto, u64::min))
    }

    /// Returns the last entry that is not worth keeping, although the default settings allow it. The only member keeps
    /// none. For an absent follower, a snapshot is cheaper than a larger log.
    fn dispensable(&self, taken: u64) -> Option<u64> {
        let (backlog, metrics) = (&self.engine.backlog, self.engine.metrics());
        if !backlog.sizes().shortens_kept_log() || taken == 0 {
            return None;
        }
        let own = self.engine.node_id.get();
        if metrics.membership_config.nodes().map(|(id, _)| *id).eq([own]) {
            return Some(taken);
        }
        let followers = metrics.replication.iter().flatten();
        let present = followers.filter(|(id, _)| **id != own && answers(&metrics, **id));
        let matched = present.map(|(_, matched)| matched.map(|id| id.index));
        matched.fold(
            self.log.purgeable_beyond(taken, backlog.snapshot_bytes()),
            Option::min,
        )
    }

    /// Returns the last entry that must be purged even if a follower needs it.
    fn overdue(&self, taken: u64, needs: &[Need]) -> Option<u64> {
        let sent = needs.iter().map(|need| need.snapshot_bytes);
        let snapshot_bytes = sent.fold(self.engine.backlog.snapshot_bytes(), u64::max);
        let further_bytes = snapshot_bytes.saturating_mul(KEPT_SNAPSHOTS);
        let kept_bytes = further_bytes.saturating_add(self.config.snapshot.log_bytes_kept);
        self.log.purgeable(taken, kept_bytes)
    }

    /// Returns the entries that followers still need after their snapshots.
    fn needs(&self) -> Vec<Need> {
        let (metrics, kept) = (self.engine.metrics(), self.config.snapshot.log_entries_kept);
        let retention = self.engine.backlog.retention();
        retention.review(|need| catches_up(need, &metrics, kept))
    }

    /// Keeps the entries up to `upto` for no follower.
    fn give_up(&self, upto: u64) {
        let retention = self.engine.backlog.retention();
        retention.give_up(upto);
        retention.review(|need| {
            if need.after < upto {
                tracing::warn!(
                    "cannot keep more of the log for node {}: it will need another snapshot. Its link or its disk is \
                     too slow for the writes, or the disk of this node is full",
                    need.follower
                );
            }
            need.after >= upto
        });
    }
}

/// Updates a need, and returns whether its follower is still catching up. It has caught up when it lacks no more entries
/// than are `kept` for every node.
fn catches_up<M: Machine>(need: &mut Need, metrics: &RaftMetrics<TypeConfig<M>>, kept: u64) -> bool {
    let Some(installed) = need.installed else {
        return true;
    };
    let Some(matched) = metrics
        .replication
        .as_ref()
        .and_then(|all| all.get(&need.follower))
    else {
        // This node no longer leads, or the follower was removed.
        return false;
    };
    need.after = need.after.max(matched.map_or(0, |id| id.index));
    let applied = metrics.last_applied.map_or(0, |id| id.index);
    (answers(metrics, need.follower) || installed.elapsed() < ABSENT)
        && need.after.saturating_add(kept) < applied
}

/// Returns whether the leader has recently heard from this follower.
fn answers<M: Machine>(metrics: &RaftMetrics<TypeConfig<M>>, follower: u64) -> bool {
    let heard = metrics
        .heartbeat
        .as_ref()
        .and_then(|all| all.get(&follower)?.as_ref());
    heard.is_some_and(|at| openraft::Instant::elapsed(&**at) < ABSENT)
}

/// Returns when the disk is full, but not before `rest_until`.
async fn full_until(health: &mut watch::Receiver<LogHealth>, rest_until: Instant) {
    let is_full = |health: &LogHealth| matches!(health, LogHealth::DiskFull(_));
    loop {
        if health.wait_for(is_full).await.is_err() {
            // The log has ended, and the node is about to stop.
            return std::future::pending().await;
        }
        tokio::time::sleep_until(rest_until).await;
        if is_full(&health.borrow()) {
            return;
        }
    }
}

impl<M: Machine> Node<M> {
    /// Takes a snapshot like [`Node::snapshot_now`], but fails instead of waiting for disk space.
    ///
    /// # Errors
    ///
    /// Returns [`SnapshotError::NoRoom`] if the snapshot cannot be written now; the node keeps trying. Returns
    /// [`SnapshotError::Stopped`] if the node has stopped.
    pub async fn try_snapshot(&self) -> Result<(), SnapshotError> {
        let backlog = &self.inner.engine.backlog;
        let mut obstacle = backlog.obstacle();
        // Wakes a snapshot that is already waiting for space, so that it checks again.
        backlog.hurry();
        tokio::select! {
            biased;
            taken = self.snapshot_now() => taken.map_err(SnapshotError::Stopped),
            reason = next_obstacle(&mut obstacle) => Err(SnapshotError::NoRoom { reason }),
        }
    }

    /// Shrinks files that are too large for the state. Waits for the snapshot that is due, if there is one, and for the
    /// purge of the log behind it. For the only member of a cluster. It does not wait for disk space.
    #[doc(hidden)]
    pub async fn finish_snapshot(&self) {
        let (inner, engine) = (&self.inner, &self.inner.engine);
        let deadline = Instant::now() + PURGE_TIMEOUT;
        inner.follow_state();
        while inner.shrink_files() && Instant::now() < deadline && engine.stop.reason().is_none() {
            tokio::time::sleep(FINISH_LOOK).await;
        }
        let (before, obstacle) = (engine.backlog.snapshot_index(), engine.backlog.obstacle());
        while engine.backlog.is_due() && engine.backlog.snapshot_index() == before {
            if engine.stop.reason().is_some() || obstacle.borrow().is_some() {
                return;
            }
            tokio::time::sleep(FINISH_LOOK).await;
        }
        let taken = engine.backlog.snapshot_index();
        let upto = inner.spare_unread(taken, inner.purgeable(taken, &[]));
        let Some(upto) = upto.filter(|upto| engine.metrics().purged.map(|id| id.index) < Some(*upto)) else {
            return;
        };
        let purge = async {
            engine
                .until(|metrics| metrics.snapshot.map_or(0, |id| id.index) >= taken)
                .await;
            let raft = engine.raft.clone();
            let asked = engine
                .tasks
                .scope(async move { raft.trigger().purge_log(upto).await });
            if asked.await.is_ok() {
                engine
                    .until(|metrics| metrics.purged.map(|id| id.index) >= Some(upto))
                    .await;
            }
        };
        drop(tokio::time::timeout(PURGE_TIMEOUT, purge).await);
    }
}

async fn next_obstacle(obstacle: &mut watch::Receiver<Option<String>>) -> String {
    while obstacle.changed().await.is_ok() {
        if let Some(reason) = obstacle.borrow_and_update().clone() {
            return reason;
        }
    }
    std::future::pending().await
}
