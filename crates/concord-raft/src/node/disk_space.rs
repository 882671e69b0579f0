//! Keeps the files of a node in proportion to its state, and measures the space that they may use (ADR 141).
//!
//! `storage/sizes.rs` calculates the sizes. The task of `snapshots.rs` calls this module. The owner of the node decides
//! which requests it accepts on a full disk, and what it removes from the state.

use std::path::Path;

use concord_core::machine::Machine;

use super::{Inner, Node};
use crate::blocking::Blocking;
use crate::host::Host;
use crate::ports::{Disk, OpenMode};

/// What a snapshot has beside the counted state, at least.
const UNCOUNTED_BYTES: u64 = 64 << 10;

/// What a full disk can hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
#[non_exhaustive]
pub struct DiskSpace {
    /// The space that is free, or about to be.
    pub free_bytes: u64,
    /// The free space, with that of the log and of the snapshots.
    pub total_bytes: u64,
    /// The size of the largest snapshot that can be written now, and after which the disk has space.
    pub snapshot_bytes_max: u64,
    /// By how much a snapshot of the present state may be too large. With 0, the next one gives the disk space.
    pub excess_bytes: u64,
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
}

impl<M: Machine> Node<M> {
    /// Returns the size of the log's files, including their unused parts.
    #[doc(hidden)]
    pub fn log_files_bytes(&self) -> u64 {
        self.inner.log.files_bytes()
    }

    /// Measures the disk. Returns `None` if its free space is unknown.
    #[doc(hidden)]
    pub async fn disk_space(&self) -> Option<DiskSpace> {
        let directory = self.inner.formation.directory()?;
        let (disk, folder, log) = (
            directory.shared_disk(),
            directory.snapshots(),
            self.inner.log.clone(),
        );
        drop(directory);
        let measure = move || {
            // A file that is removed meanwhile must count as used or as free.
            let before = disk.free_bytes(&folder)?;
            let used_bytes = folder_bytes(&*disk, &folder)? + log.files_bytes();
            Some(before.max(disk.free_bytes(&folder)?).saturating_add(used_bytes))
        };
        let measured_bytes = Blocking::new(self.inner.config.host).run(measure).await;
        let (log, backlog) = (&self.inner.log, &self.inner.engine.backlog);
        // All other files are unfinished, or are about to be removed.
        let kept_bytes = backlog.snapshot_bytes() + log.uncovered_bytes(backlog.snapshot_index());
        let measured_bytes = measured_bytes.map(|bytes| bytes.saturating_sub(kept_bytes));
        let found_bytes = self.inner.engine.snapshots.space_found_bytes();
        let free_bytes = measured_bytes.into_iter().chain(found_bytes).min()?;
        let total_bytes = free_bytes.saturating_add(kept_bytes);
        if log.is_blocked() {
            return Some(DiskSpace {
                free_bytes: 0,
                total_bytes,
                snapshot_bytes_max: 0,
                excess_bytes: u64::MAX,
            });
        }
        // After the snapshot, the disk must have space for the next one, the next segment and the reserve.
        let log_bytes =
            log.uncovered_bytes(backlog.applied_index()) + log.aim_bytes() + backlog.sizes().reserve_bytes();
        let snapshot_bytes_max = free_bytes.min(total_bytes.saturating_sub(log_bytes) / 2);
        Some(DiskSpace {
            free_bytes,
            total_bytes,
            snapshot_bytes_max: snapshot_bytes_max.saturating_sub(UNCOUNTED_BYTES),
            excess_bytes: backlog.next_snapshot_bytes().saturating_sub(snapshot_bytes_max),
        })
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

/// Returns the size of the files in a folder. Blocks.
fn folder_bytes(disk: &dyn Disk, folder: &Path) -> Option<u64> {
    let file_bytes = |name: &String| match disk.open(&folder.join(name), OpenMode::Read) {
        Ok(file) => file.len().ok(),
        Err(error) => (error.kind() == std::io::ErrorKind::NotFound).then_some(0),
    };
    disk.list(folder).ok()?.iter().map(file_bytes).sum()
}
