//! Keeps the files of a node in proportion to its state, and measures the space that they may use (ADR 141).
//!
//! `storage/sizes.rs` calculates the sizes. The task of `snapshots.rs` calls this module. The owner of the node decides
//! which requests it accepts on a full disk, and what it removes from the state.

use std::path::Path;
use std::time::Duration;

use concord_core::machine::Machine;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Inner, Node};
use crate::blocking::Blocking;
use crate::ports::{Disk, OpenMode};

/// For how long after the disk became full a snapshot is expected to free space.
const ROOM_TIMEOUT: Duration = Duration::from_secs(10);
/// For how long the status shows a warning about the disk. The log does not repeat one that is still shown.
const WARNING_LASTS: Duration = Duration::from_secs(600);

/// The last warning of the node's owner about the disk, with its time.
#[derive(Debug, Default)]
pub(super) struct DiskWarning(Mutex<Option<(Instant, String)>>);

impl DiskWarning {
    pub(super) fn current(&self) -> Option<String> {
        let last = self.0.lock();
        let (_, warning) = last.as_ref().filter(|(at, _)| at.elapsed() < WARNING_LASTS)?;
        Some(warning.clone())
    }
}

/// The disk of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
#[non_exhaustive]
pub struct DiskSpace {
    /// The bytes that are free.
    pub free_bytes: u64,
    /// The size of the log and of the snapshots, including unfinished files.
    pub used_bytes: u64,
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

    /// Takes the next step to shrink files that are too large for the state: first smaller segments, then a snapshot that
    /// makes the large ones unnecessary. Returns whether the log is still replacing its segments.
    pub(super) fn shrink_files(&self) -> bool {
        let backlog = &self.engine.backlog;
        let uncovered_bytes = self.log.uncovered_bytes(backlog.snapshot_index());
        let files_bytes = backlog.snapshot_bytes().saturating_add(uncovered_bytes);
        let is_too_large = files_bytes > backlog.sizes().files_bytes_max(backlog.state_bytes());
        // No snapshot covers entries that are not applied. A full disk gets its snapshots anyway.
        let is_applied = self.log.last_index() <= Some(backlog.applied_index());
        if !is_too_large || !is_applied || backlog.is_due() || self.log.is_full() {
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

    /// Logs a warning about the disk, and shows it in the status for some minutes.
    #[doc(hidden)]
    pub fn warn_of_disk(&self, warning: String) {
        if self.inner.disk_warning.current().is_none() {
            tracing::warn!("{warning}");
        }
        *self.inner.disk_warning.0.lock() = Some((Instant::now(), warning));
    }

    /// Measures the disk. Returns `None` if its free space is unknown.
    #[doc(hidden)]
    pub async fn disk_space(&self) -> Option<DiskSpace> {
        let directory = self.inner.formation.directory()?;
        let (disk, folders) = (directory.shared_disk(), [directory.log(), directory.snapshots()]);
        drop(directory);
        let measure = move || {
            // A file that is removed meanwhile must count as used or as free.
            let before = disk.free_bytes(folders.first()?)?;
            let used_bytes = folders
                .iter()
                .map(|folder| folder_bytes(&*disk, folder))
                .sum::<Option<u64>>()?;
            let free_bytes = before.max(disk.free_bytes(folders.first()?)?);
            Some(DiskSpace {
                free_bytes,
                used_bytes,
            })
        };
        Blocking::new(self.inner.config.host).run(measure).await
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

    /// Returns whether the disk has only just become full, so that the snapshot that is being taken may free space.
    #[doc(hidden)]
    pub fn may_get_room(&self) -> bool {
        let (since, engine) = (self.inner.log.full_since(), &self.inner.engine);
        since.is_some_and(|since| since.elapsed() < ROOM_TIMEOUT)
            && engine.backlog.obstacle().borrow().is_none()
            && engine.stop.reason().is_none()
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
