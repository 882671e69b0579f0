//! Records which entries the leader keeps for followers that receive a snapshot. `node/snapshots.rs` purges the log.
//!
//! ```text
//!   a snapshot up to entry n travels ──▶ it is installed ──▶ the follower reads the log ──▶ it has caught up
//!   ├──── the entries after n stay ───────────────────────┼── those that it lacks stay ───┤
//! ```
//!
//! Without this, the leader could purge these entries while the snapshot travels. The follower would then need the next
//! snapshot, and so on. A limit in bytes protects the leader's disk from a follower that never catches up.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Shared by the senders of snapshots and entries, and the task that purges the log.
#[derive(Debug, Default)]
pub(crate) struct Retention {
    /// By the number of the transfer.
    needs: Mutex<BTreeMap<u64, Need>>,
    transfers: AtomicU64,
    began: Notify,
    /// The entries before this one are kept for no follower.
    kept_from: AtomicU64,
}

/// The entries that one follower needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need {
    pub(crate) follower: u64,
    /// The last entry that the follower has, or will have with the snapshot.
    pub(crate) after: u64,
    /// The size of the snapshot.
    pub(crate) snapshot_bytes: u64,
    /// When the follower installed the snapshot. `None` while it travels.
    pub(crate) installed: Option<Instant>,
}

/// A snapshot that is being sent. If it is dropped before [`Transfer::installed`], the follower needs no entries: the
/// next attempt sends the newest snapshot.
#[derive(Debug)]
pub(super) struct Transfer<'a> {
    retention: &'a Retention,
    number: u64,
}

impl Retention {
    /// Records that a snapshot up to entry `after` is being sent.
    pub(super) fn begin(&self, follower: u64, after: u64, snapshot_bytes: u64) -> Transfer<'_> {
        let number = self.transfers.fetch_add(1, Ordering::Relaxed);
        let need = Need {
            follower,
            after,
            snapshot_bytes,
            installed: None,
        };
        self.needs.lock().insert(number, need);
        self.began.notify_one();
        Transfer {
            retention: self,
            number,
        }
    }

    /// Waits until a transfer has begun.
    pub(crate) async fn began(&self) {
        self.began.notified().await;
    }

    /// Keeps the needs for which `remains` returns `true`, and returns them. `remains` may update them.
    pub(crate) fn review(&self, mut remains: impl FnMut(&mut Need) -> bool) -> Vec<Need> {
        let mut needs = self.needs.lock();
        needs.retain(|_, need| remains(need));
        needs.values().copied().collect()
    }

    /// Records that the entries up to `upto` must be purged, even if a follower needs them.
    pub(crate) fn give_up(&self, upto: u64) {
        self.kept_from
            .fetch_max(upto.saturating_add(1), Ordering::Relaxed);
    }

    /// Returns whether this entry must be purged. openraft postpones a purge while a stream needs the entries, so that
    /// stream must end.
    pub(super) fn is_given_up(&self, index: u64) -> bool {
        index < self.kept_from.load(Ordering::Relaxed)
    }
}

impl Transfer<'_> {
    /// Records that the follower has installed the snapshot.
    pub(super) fn installed(self) {
        if let Some(need) = self.retention.needs.lock().get_mut(&self.number) {
            need.installed = Some(Instant::now());
        }
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        let mut needs = self.retention.needs.lock();
        if needs
            .get(&self.number)
            .is_some_and(|need| need.installed.is_none())
        {
            needs.remove(&self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_failed_transfer_ends_its_need() {
        let retention = Retention::default();
        let needed = || Vec::from_iter(retention.review(|_| true).iter().map(|need| need.after));
        let (first, second) = (retention.begin(2, 10, 0), retention.begin(2, 20, 0));
        assert_eq!(needed(), [10, 20]);
        drop(first);
        second.installed();
        assert_eq!(needed(), [20]);
    }
}
