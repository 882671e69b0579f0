//! Keeps the files of a node in proportion to its state, and measures the space that they may use (ADR 141).
//!
//! `storage/sizes.rs` calculates the sizes. The task of `snapshots.rs` calls this module. The owner of the node decides
//! which requests it accepts on a full disk, and what it removes from the state.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use concord_core::machine::Machine;
use tokio::time::Instant;

use super::{Inner, Node};
use crate::blocking::Blocking;
use crate::host::Host;
use crate::ports::{Disk, OpenMode};
use crate::status::MemberStatus;

/// What a snapshot has beside the counted state, at least.
const UNCOUNTED_BYTES: u64 = 64 << 10;
/// A failure for lack of space no longer counts once the free space has grown by more than this.
const GROWTH_BYTES: u64 = 1 << 20;

/// How large a state a disk can hold. A later variant holds more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[doc(hidden)]
#[non_exhaustive]
pub enum Room {
    /// The disk is full, and no snapshot can change that.
    Nothing,
    /// The disk is full, and gets space if the state shrinks to this counted size.
    Upto(u64),
    /// The disk is full, and its next snapshot gives it space.
    AfterSnapshot,
    /// The disk is not full.
    Free,
}

impl Room {
    /// How the log stores [`Room::AfterSnapshot`].
    const REPORTED_AFTER_SNAPSHOT: u64 = u64::MAX;

    /// Reads the bytes in the report of a voter. A disk with space has no report.
    pub const fn from_report(room_bytes: Option<u64>) -> Self {
        match room_bytes {
            None => Self::Free,
            Some(0) => Self::Nothing,
            Some(Self::REPORTED_AFTER_SNAPSHOT) => Self::AfterSnapshot,
            Some(bytes) => Self::Upto(bytes),
        }
    }

    /// The reverse of [`Room::from_report`].
    pub const fn to_report(self) -> Option<u64> {
        match self {
            Self::Free => None,
            Self::Nothing => Some(0),
            Self::AfterSnapshot => Some(Self::REPORTED_AFTER_SNAPSHOT),
            Self::Upto(bytes) => Some(bytes),
        }
    }
}

/// A measurement of a full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
#[non_exhaustive]
pub struct DiskSpace {
    /// When the measurement began.
    pub measured_at: Instant,
    /// The space that is free, or about to be.
    pub free_bytes: u64,
    /// The free space, with that of the log and of the snapshots.
    pub total_bytes: u64,
    /// What the disk can hold. Never [`Room::Free`].
    pub room: Room,
}

impl<M: Machine> Inner<M> {
    /// Gives the log the size of its next segments, and the space that it must leave free. Only a snapshot allows the
    /// log to be purged, so the log must not use the space of the next one.
    pub(super) fn follow_state(&self) {
        let backlog = &self.engine.backlog;
        let sizes = backlog.sizes();
        self.log.aim_at(sizes.segment_bytes(backlog.follow_state()));
        self.log.keep_free(
            backlog
                .next_snapshot_bytes()
                .saturating_add(sizes.reserve_bytes()),
        );
    }

    /// Retries what a full disk has prevented. `last_bytes` is the size of the state at the previous call.
    pub(super) fn retry_on_full_disk(&self, last_bytes: &mut u64) {
        let backlog = &self.engine.backlog;
        let bytes_before = std::mem::replace(last_bytes, backlog.state_bytes());
        if self.engine.is_disk_full() && *last_bytes < bytes_before {
            // The snapshot may fit now, and a write may wait for it.
            backlog.hurry();
        }
        if self.config.host == Host::Task && self.log.is_full() && !self.log.is_blocked() {
            self.log.retry_segment();
        }
    }

    /// Takes the next step to shrink files that are too large for the state: first smaller segments, then a snapshot that
    /// makes the large ones unnecessary. Returns whether the log is still replacing its segments.
    pub(super) fn shrink_files(&self) -> bool {
        let backlog = &self.engine.backlog;
        let uncovered_bytes = self.log.uncovered_bytes(backlog.snapshot_index());
        let files_bytes = backlog.snapshot_bytes().saturating_add(uncovered_bytes);
        let is_too_large = files_bytes > backlog.sizes().files_bytes_max(backlog.state_bytes());
        // No snapshot covers entries that are not applied. A full disk gets its snapshots anyway.
        let is_applied = self.log.last_index() <= Some(backlog.applied_index());
        if !is_too_large || !is_applied || backlog.is_due() || self.engine.is_disk_full() {
            return false;
        }
        let is_replacing = self.log.replace_large_segments();
        if !is_replacing {
            backlog.outdate_snapshot();
        }
        is_replacing
    }

    /// Returns the room of a full disk, for a state with this counted size.
    fn room(&self, state_bytes: u64, free_bytes: u64, total_bytes: u64) -> Room {
        let (log, backlog) = (&self.log, &self.engine.backlog);
        // After the snapshot, the disk must have space for the next one, the next segment and the reserve.
        let log_bytes =
            log.uncovered_bytes(backlog.applied_index()) + log.aim_bytes() + backlog.sizes().reserve_bytes();
        let snapshot_bytes_max = free_bytes.min(total_bytes.saturating_sub(log_bytes) / 2);
        let excess_bytes = backlog.next_snapshot_bytes().saturating_sub(snapshot_bytes_max);
        if excess_bytes == 0 {
            return Room::AfterSnapshot;
        }
        // Values that do not compress take four fifths of their counted size. Assuming better could destroy history in vain.
        let counted = |bytes: u64| bytes.saturating_add(bytes / 4);
        let fitting_bytes = counted(snapshot_bytes_max.saturating_sub(UNCOUNTED_BYTES));
        match fitting_bytes.min(state_bytes.saturating_sub(counted(excess_bytes))) {
            0 => Room::Nothing,
            bytes => Room::Upto(bytes),
        }
    }
}

impl<M: Machine> Node<M> {
    /// Returns the size of the log's files, including their unused parts.
    #[doc(hidden)]
    pub fn log_files_bytes(&self) -> u64 {
        self.inner.log.files_bytes()
    }

    /// Measures a full disk. `counted` returns the size of a state. Waits while the node builds a snapshot, because the
    /// free space is misleading then. Returns `None` while it receives one, or if the free space is unknown.
    #[doc(hidden)]
    pub async fn disk_space(&self, counted: fn(&M::View) -> u64) -> Option<DiskSpace> {
        let (inner, engine) = (&self.inner, &self.inner.engine);
        let _stable = engine.snapshots.lock_files().await;
        let measured_at = Instant::now();
        let was_receiving = inner.server.inbox.progress().is_some();
        let (directory, log) = (inner.formation.directory()?, inner.log.clone());
        let (disk, folders) = (directory.shared_disk(), [directory.snapshots(), directory.log()]);
        drop(directory);
        let measure = move || log.with_stable_files(|| free_and_used_bytes(&*disk, &folders));
        let (unused_bytes, used_bytes) = Blocking::new(inner.config.host).run(measure).await?;
        if was_receiving || inner.server.inbox.progress().is_some() {
            return None;
        }
        let outdated_below = unused_bytes.saturating_sub(GROWTH_BYTES);
        if engine.snapshots.forget_failure_below(outdated_below) {
            engine.backlog.hurry();
        }
        // All other files are about to be removed.
        let kept_bytes =
            engine.backlog.snapshot_bytes() + inner.log.uncovered_bytes(engine.backlog.snapshot_index());
        let free_bytes = unused_bytes.saturating_add(used_bytes).saturating_sub(kept_bytes);
        let free_bytes = free_bytes.min(engine.snapshots.space_found_bytes().unwrap_or(free_bytes));
        let total_bytes = free_bytes.saturating_add(kept_bytes);
        let is_blocked = inner.log.blocked_at_free_bytes() >= Some(outdated_below);
        let (free_bytes, room) = match is_blocked {
            true => (0, Room::Nothing),
            false => (
                free_bytes,
                inner.room(counted(&self.published().view), free_bytes, total_bytes),
            ),
        };
        Some(DiskSpace {
            measured_at,
            free_bytes,
            total_bytes,
            room,
        })
    }

    /// Sets whether a full disk leaves this node ready. The owner knows whether other nodes would serve its clients better.
    #[doc(hidden)]
    pub fn stay_ready_if_full(&self, stays_ready: bool) {
        self.inner
            .stays_ready_if_full
            .store(stays_ready, Ordering::Release);
    }

    /// Returns for how long a member has been silent. `None`: it answers.
    #[doc(hidden)]
    pub fn silence_of(&self, member: &MemberStatus) -> Option<Duration> {
        let (engine, id) = (&self.inner.engine, member.node_id.get());
        let silence = Duration::from_millis(member.silent_ms.unwrap_or(0));
        let silence = (member.answers == Some(false)).then_some(silence);
        if engine.has_heartbeats_with(id) {
            return silence;
        }
        // A full leader hands over, and its successor must not begin to count again.
        silence.max(engine.versions.unanswered_for(id))
    }

    /// Returns whether the log can store a request of this size. One that needs a segment of its own, for which the disk
    /// has no space, would block all later requests.
    #[doc(hidden)]
    #[inline]
    pub fn has_room_for(&self, request_bytes: usize) -> bool {
        let bytes = request_bytes as u64;
        bytes <= self.inner.log.aim_bytes() / 2 || self.free_bytes().is_none_or(|free| free / 2 >= bytes)
    }

    fn free_bytes(&self) -> Option<u64> {
        let directory = self.inner.formation.directory()?;
        directory.disk().free_bytes(&directory.log())
    }
}

/// Returns the free space of a disk, and the size of the files in these folders. Blocks.
fn free_and_used_bytes(disk: &dyn Disk, folders: &[PathBuf]) -> Option<(u64, u64)> {
    let mut used_bytes = 0;
    for folder in folders {
        for name in disk.list(folder).ok()? {
            used_bytes += disk.open(&folder.join(name), OpenMode::Read).ok()?.len().ok()?;
        }
    }
    Some((disk.free_bytes(folders.first()?)?, used_bytes))
}
