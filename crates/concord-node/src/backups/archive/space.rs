//! Keeps the archive within its limit, and out of the space that the log and the snapshots need. All calls block.

use concord_core::Store;
use concord_core::machine::Machine as _;
use concord_raft::Node;
use concord_raft::archive::{Archive, PART_BYTES};
use tokio::time::Instant;

use super::Past;
use crate::error::{Error, ErrorKind};

impl Past {
    /// Measures the archive, and removes its oldest states if it has more than three quarters of its limit.
    pub(super) fn make_room(&self, archive: &Archive, history: u64) -> Result<(), Error> {
        let before = archive.usage(history)?;
        let limit = self.limit(archive, before.bytes);
        let usage = match limit.map(|limit| limit / 4 * 3) {
            Some(wanted) if before.bytes > wanted => archive.trim(history, wanted)?,
            Some(_) | None => before,
        };
        let lacks_disk = usage.bytes < before.bytes && limit != self.0.plan.bytes_max;
        if lacks_disk {
            tracing::warn!("removed the oldest states of the archive, because its disk is short of space");
        }
        self.update(|progress| {
            (progress.usage, progress.added_bytes, progress.bytes_max) = (usage, 0, limit);
            progress.shortened_at = lacks_disk.then(Instant::now).or(progress.shortened_at);
        });
        Ok(())
    }

    /// Returns whether a part may be written. `is_current`: no other node has written since the last measurement.
    pub(super) fn has_room(&self, archive: &Archive, history: u64, is_current: bool) -> Result<bool, Error> {
        let fits = || {
            let (bytes, added) = self.read(|progress| (progress.usage.bytes, progress.added_bytes));
            self.limit(archive, bytes).map(|limit| bytes + added < limit)
        };
        if fits().is_some_and(|fits| !(fits && is_current)) {
            self.make_room(archive, history)?;
        }
        let fits = fits().unwrap_or(true);
        self.update(|progress| progress.is_full = !fits);
        Ok(fits)
    }

    /// Checks that the disk has space for a base. A base may exceed the limit until the one before it is removed.
    pub(super) fn check_base_room(&self, archive: &Archive) -> Result<(), Error> {
        let needed = self.stored_state_bytes() + self.log_bytes();
        match archive.free_bytes().is_some_and(|free| free < needed) {
            true => Err(self.no_room(archive)),
            false => Ok(()),
        }
    }

    /// Checks that a full archive has room again if a new base replaces all its files.
    pub(super) fn check_renewal(&self, archive: &Archive) -> Result<(), Error> {
        let (usage, limit) = self.read(|progress| (progress.usage, progress.bytes_max));
        match usage.tail_bytes >= usage.base_bytes && limit.is_some_and(|limit| usage.base_bytes < limit / 2)
        {
            true => self.check_base_room(archive),
            false => Err(self.no_room(archive)),
        }
    }

    pub(super) fn no_room(&self, archive: &Archive) -> Error {
        let (usage, location) = (self.read(|progress| progress.usage), archive.location());
        let (location, used) = (location.display(), usage.bytes);
        let message = match self.0.plan.bytes_max.filter(|limit| used >= *limit) {
            Some(limit) => format!(
                "{location} has {used} bytes, and backup.archive_bytes_max is {limit}: raise it to at least four \
                 times the size of a base, which is {} bytes",
                usage.base_bytes
            ),
            None => format!(
                "the disk of {location} has {} MiB free, of which {} MiB are reserved for the log and a new base: \
                 free some space, or set backup.dir to another disk",
                archive.free_bytes().unwrap_or(0) >> 20,
                self.reserve_bytes() >> 20
            ),
        };
        Error::new(ErrorKind::BackupFailed, message)
    }

    pub(super) fn limit(&self, archive: &Archive, used: u64) -> Option<u64> {
        // The log grows between two snapshots, so it gets half of a disk that both use.
        let shares = if self.0.plan.segment_bytes.is_some() { 2 } else { 1 };
        let of_disk = |free: u64| free.saturating_add(used).saturating_sub(self.reserve_bytes()) / shares;
        archive
            .free_bytes()
            .map(of_disk)
            .into_iter()
            .chain(self.0.plan.bytes_max)
            .min()
    }

    /// Returns the space that parts leave free. The last part may exceed the limit.
    fn reserve_bytes(&self) -> u64 {
        self.log_bytes() + self.stored_state_bytes() + PART_BYTES as u64
    }

    /// Returns the space for the next segment and the next snapshot, if they are on the disk of the archive.
    fn log_bytes(&self) -> u64 {
        self.0
            .plan
            .segment_bytes
            .map_or(0, |segment| segment + self.stored_state_bytes())
    }

    /// Estimates the size of a base or a snapshot.
    fn stored_state_bytes(&self) -> u64 {
        state_file_bytes(&self.0.node)
    }
}

/// Estimates the size of a file with the present state: a snapshot, a backup or a base.
pub(crate) fn state_file_bytes(node: &Node<Store>) -> u64 {
    let (snapshot, since) = node.snapshot_bytes();
    let in_memory = Store::size_of(&node.published().view).unwrap_or_default();
    in_memory.min(snapshot.saturating_add(since))
}
