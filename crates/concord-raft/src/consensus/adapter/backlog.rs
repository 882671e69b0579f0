//! Measures the applied entries that no snapshot covers, which a restart would have to replay. Decides when the next
//! snapshot is due: after many bytes, after many entries, or when the state has shrunk much.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::retention::Retention;
use crate::config::SnapshotConfig;

/// A state that has halved needs no snapshot if it has lost less than this part of `after_bytes`.
const SHRINK_PART: u64 = 4;

/// Updated by apply, and read by the task that requests snapshots.
#[derive(Debug)]
pub(crate) struct Backlog {
    config: SnapshotConfig,
    counts: Mutex<Counts>,
    /// How long it took to write the newest snapshot, in milliseconds.
    took_ms: AtomicU64,
    changed: Notify,
    /// Why the last attempt at a snapshot failed. `None` after a success.
    obstacle: watch::Sender<Option<String>>,
    /// Tells a snapshot that waits for disk space to retry immediately.
    hurry: Notify,
    retention: Arc<Retention>,
}

#[derive(Debug, Default)]
struct Counts {
    /// The size of the entries applied since the newest snapshot.
    bytes: u64,
    /// The last applied entry.
    applied_index: u64,
    /// The size of the newest snapshot.
    snapshot_bytes: u64,
    /// The last entry in the newest snapshot.
    snapshot_index: u64,
    /// A snapshot is due after this many bytes.
    bytes_limit: u64,
    /// A snapshot is due after this many entries.
    entries_limit: u64,
    /// The largest size of the state since it last shrank much. `None` until a size is known.
    peak_bytes: Option<u64>,
    /// The entry at which the state last shrank much.
    shrunk_index: u64,
}

impl Counts {
    /// Records the size of the newest snapshot. If it is larger than `after_bytes`, both limits grow by the same factor.
    /// Rewriting unchanged data then costs each entry the same in a store of any size, and a restart takes a time in
    /// proportion to the state.
    fn set_snapshot_bytes(&mut self, snapshot_bytes: u64, config: &SnapshotConfig) {
        self.snapshot_bytes = snapshot_bytes;
        self.bytes_limit = config.after_bytes.max(snapshot_bytes);
        let grown = u128::from(config.after_entries) * u128::from(self.bytes_limit);
        self.entries_limit = u64::try_from(grown / u128::from(config.after_bytes.max(1))).unwrap_or(u64::MAX);
    }

    /// Records the size of the state. Deletes are small entries, so neither limit notices that a restart would load
    /// data only to delete it again. The snapshot after a halving is smaller than the data that it saves.
    fn set_state_bytes(&mut self, state_bytes: u64, config: &SnapshotConfig) {
        // The size of the state before the start is unknown, but it was at least that of its compressed snapshot.
        let peak_bytes = self.peak_bytes.unwrap_or(self.snapshot_bytes).max(state_bytes);
        let lost_bytes = peak_bytes.saturating_sub(state_bytes);
        if lost_bytes > state_bytes.max(config.after_bytes / SHRINK_PART) {
            (self.peak_bytes, self.shrunk_index) = (Some(state_bytes), self.applied_index);
        } else {
            self.peak_bytes = Some(peak_bytes);
        }
    }

    const fn is_due(&self) -> bool {
        self.bytes >= self.bytes_limit
            || self.applied_index.saturating_sub(self.snapshot_index) >= self.entries_limit
            || self.shrunk_index > self.snapshot_index
    }
}

impl Backlog {
    pub(crate) fn new(config: SnapshotConfig) -> Self {
        let mut counts = Counts::default();
        counts.set_snapshot_bytes(0, &config);
        Self {
            config,
            counts: Mutex::new(counts),
            took_ms: AtomicU64::new(0),
            changed: Notify::const_new(),
            obstacle: watch::Sender::new(None),
            hurry: Notify::const_new(),
            retention: Arc::default(),
        }
    }

    /// Returns the entries that stay in the log for followers, although a snapshot covers them.
    pub(crate) const fn retention(&self) -> &Arc<Retention> {
        &self.retention
    }

    /// Changes the counts, and wakes the task if that makes a snapshot due.
    fn count(&self, change: impl FnOnce(&mut Counts)) {
        let mut counts = self.counts.lock();
        let was_due = counts.is_due();
        change(&mut counts);
        if !was_due && counts.is_due() {
            self.changed.notify_one();
        }
    }

    /// Adds applied bytes.
    pub(crate) fn add(&self, bytes: u64) {
        self.count(|counts| counts.bytes = counts.bytes.saturating_add(bytes));
    }

    /// Records that entries of this size were applied, up to `index`, and the size of the state after them.
    pub(crate) fn applied(&self, index: u64, bytes: u64, state_bytes: Option<u64>) {
        self.count(|counts| {
            counts.bytes = counts.bytes.saturating_add(bytes);
            counts.applied_index = index;
            if let Some(state_bytes) = state_bytes {
                counts.set_state_bytes(state_bytes, &self.config);
            }
        });
    }

    /// Makes a snapshot due now, regardless of the applied bytes, because the newest one is damaged.
    pub(crate) fn demand(&self) {
        self.count(|counts| counts.bytes = counts.bytes.saturating_add(counts.bytes_limit));
    }

    /// Returns how many applied bytes a snapshot of the present state would cover.
    pub(crate) fn bytes(&self) -> u64 {
        self.counts.lock().bytes
    }

    /// Returns the size of the newest snapshot.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.counts.lock().snapshot_bytes
    }

    /// Records how long a snapshot took to write.
    pub(crate) fn note_took(&self, took: Duration) {
        let took_ms = u64::try_from(took.as_millis()).unwrap_or(u64::MAX);
        self.took_ms.store(took_ms, Ordering::Release);
    }

    /// Returns how long the last snapshot took to write.
    pub(crate) fn last_took(&self) -> Duration {
        Duration::from_millis(self.took_ms.load(Ordering::Acquire))
    }

    /// Records a new snapshot up to entry `index` with a file of `file_bytes`. It covers `covered` of the applied
    /// bytes.
    pub(crate) fn covered(&self, covered: u64, index: u64, file_bytes: u64) {
        self.count(|counts| {
            // Saturating, because a snapshot from the leader may have covered the same bytes meanwhile.
            counts.bytes = counts.bytes.saturating_sub(covered);
            counts.snapshot_index = index;
            counts.set_snapshot_bytes(file_bytes, &self.config);
        });
        self.obstacle.send_replace(None);
        self.changed.notify_one();
    }

    /// Records that a snapshot could not be written and will be retried.
    pub(crate) fn note_obstacle(&self, reason: String) {
        self.obstacle.send_replace(Some(reason));
    }

    /// Returns why the last attempt at a snapshot failed. Each further failure is a change.
    pub(crate) fn obstacle(&self) -> watch::Receiver<Option<String>> {
        self.obstacle.subscribe()
    }

    /// Makes a snapshot that waits for disk space retry immediately.
    pub(crate) fn hurry(&self) {
        self.hurry.notify_one();
    }

    /// Waits for a call of [`Self::hurry`].
    pub(crate) async fn hurried(&self) {
        self.hurry.notified().await;
    }

    /// Waits until a snapshot is due, or a new one exists.
    pub(crate) async fn changed(&self) {
        self.changed.notified().await;
    }

    pub(crate) fn is_due(&self) -> bool {
        self.counts.lock().is_due()
    }

    /// Returns the last entry in the newest snapshot.
    pub(crate) fn snapshot_index(&self) -> u64 {
        self.counts.lock().snapshot_index
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Returns a backlog whose limits are 100 bytes and 10 entries.
    fn backlog() -> Backlog {
        Backlog::new(SnapshotConfig {
            after_bytes: 100,
            after_entries: 10,
            ..SnapshotConfig::default()
        })
    }

    #[test]
    fn the_entries_between_snapshots_grow_with_the_snapshot() {
        for (file_bytes, entries) in [(0, 10), (100, 10), (250, 25), (1 << 40, (1 << 40) / 10)] {
            let backlog = backlog();
            backlog.covered(0, 1_000, file_bytes);
            assert!(backlog.changed().now_or_never().is_some());
            backlog.applied(1_000 + entries - 1, 1, None);
            assert!(!backlog.is_due() && backlog.changed().now_or_never().is_none());
            backlog.applied(1_000 + entries, 1, None);
            assert!(backlog.is_due() && backlog.changed().now_or_never().is_some());
        }
    }

    /// `docs/reference/large-stores.md` has this figure.
    #[test]
    fn snapshots_cost_a_small_put_the_same_in_a_store_of_any_size() {
        for file_bytes in [64 << 20, 2 << 30, 8 << 30, 128 << 30] {
            let backlog = Backlog::new(SnapshotConfig::default());
            backlog.covered(0, 0, file_bytes);
            for (bytes_a_put, is_due) in [(700, false), (650, true)] {
                backlog.applied(file_bytes / bytes_a_put, 0, None);
                assert_eq!(
                    backlog.is_due(),
                    is_due,
                    "{file_bytes} bytes, {bytes_a_put} for each put"
                );
            }
        }
    }

    #[test]
    fn a_snapshot_is_due_whenever_a_large_state_has_halved() {
        let backlog = backlog();
        let mut due_at = Vec::new();
        for (index, state_bytes) in (1..).zip([400, 1_000, 500, 499, 300, 200, 30, 20, 10]) {
            backlog.applied(index, 0, Some(state_bytes));
            if backlog.is_due() {
                due_at.push(state_bytes);
                backlog.covered(0, index - 1, 1);
                assert!(backlog.is_due(), "this snapshot began before the state shrank");
                backlog.covered(0, index, 1);
            }
        }
        assert_eq!(due_at, [499, 200, 30]);
    }

    #[test]
    fn a_snapshot_is_due_after_a_start_that_deleted_most_of_the_last_one() {
        for (state_bytes, is_due) in [(10, true), (2_000, false)] {
            let backlog = backlog();
            backlog.covered(0, 5, 1_000);
            backlog.applied(6, 0, Some(state_bytes));
            assert_eq!(backlog.is_due(), is_due);
        }
    }

    #[test]
    fn a_snapshot_is_due_after_as_many_bytes_as_the_last_one_has() {
        let backlog = backlog();
        backlog.add(99);
        assert!(!backlog.is_due() && backlog.changed().now_or_never().is_none());
        backlog.add(1);
        assert!(backlog.is_due() && backlog.changed().now_or_never().is_some());
        let covered = backlog.bytes();
        backlog.add(20);
        backlog.covered(covered, 7, 150);
        assert_eq!(backlog.snapshot_index(), 7);
        assert!(
            backlog.changed().now_or_never().is_some(),
            "the log can be purged"
        );
        backlog.add(129);
        assert!(
            !backlog.is_due(),
            "20 were applied while it was written, then 129"
        );
        backlog.add(1);
        assert!(backlog.is_due());
        backlog.covered(1_000, 8, 150);
        assert_eq!(backlog.bytes(), 0, "more than was left");
    }
}
