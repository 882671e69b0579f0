//! Measures the applied entries that no snapshot covers, which a restart would have to replay. Decides when the next
//! snapshot is due: after many bytes, after many entries, or when the state has shrunk much. Also estimates the size of
//! the state on disk, which the sizes of the log follow.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use super::retention::Retention;
use crate::config::SnapshotConfig;
use crate::storage::sizes::Sizes;

/// A state that has halved needs no snapshot if it has lost less than this part of the shortest distance between snapshots.
const SHRINK_PART: u64 = 4;
/// The log follows the state at once if that has changed by this part, and by this size.
const FOLLOW_PART: u64 = 4;
const FOLLOW_BYTES_MIN: u64 = 1 << 20;

/// Updated by apply, and read by the task that requests snapshots.
#[derive(Debug)]
pub(crate) struct Backlog {
    sizes: Sizes,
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
    /// The size of the state in memory, now and in the newest snapshot. 0 if the machine does not count it.
    memory_bytes: u64,
    snapshot_memory_bytes: u64,
    /// The size of the state on disk, when the log last followed it.
    followed_bytes: u64,
}

impl Counts {
    /// Records the size of the newest snapshot. If it is larger than `after_bytes`, both limits grow by the same factor.
    /// Rewriting unchanged data then costs each entry the same in a store of any size, and a restart takes a time in
    /// proportion to the state.
    fn set_snapshot_bytes(&mut self, snapshot_bytes: u64, config: &SnapshotConfig) {
        self.snapshot_bytes = snapshot_bytes;
        let grown = u128::from(config.after_entries) * u128::from(config.after_bytes.max(snapshot_bytes));
        self.entries_limit = u64::try_from(grown / u128::from(config.after_bytes.max(1))).unwrap_or(u64::MAX);
    }

    /// Records the size of the state. Deletes are small entries, so neither limit notices that a restart would load
    /// data only to delete it again. The snapshot after a halving is smaller than the data that it saves.
    fn set_state_bytes(&mut self, state_bytes: u64, sizes: &Sizes) {
        self.memory_bytes = state_bytes;
        // The size of the state before the start is unknown, but it was at least that of its compressed snapshot.
        let peak_bytes = self.peak_bytes.unwrap_or(self.snapshot_bytes).max(state_bytes);
        let lost_bytes = peak_bytes.saturating_sub(state_bytes);
        if lost_bytes > state_bytes.max(sizes.distance_bytes(0) / SHRINK_PART) {
            (self.peak_bytes, self.shrunk_index) = (Some(state_bytes), self.applied_index);
        } else {
            self.peak_bytes = Some(peak_bytes);
        }
    }

    /// Estimates the size of the state on disk. Memory has up to half as much again. A snapshot also has parts that the
    /// machine does not count, so the result is never below a snapshot of the present state that exists.
    fn state_bytes(&self) -> u64 {
        let lost_bytes = self.snapshot_memory_bytes.saturating_sub(self.memory_bytes);
        self.snapshot_bytes
            .saturating_sub(lost_bytes)
            .max(self.memory_bytes / 3 * 2)
    }

    /// Returns whether the state has changed much since the log last followed it.
    fn has_moved(&self) -> bool {
        let change_bytes = self.state_bytes().abs_diff(self.followed_bytes);
        change_bytes > FOLLOW_BYTES_MIN.max(self.followed_bytes / FOLLOW_PART)
    }

    fn set_bytes_limit(&mut self, sizes: &Sizes) {
        self.bytes_limit = sizes.distance_bytes(self.state_bytes()).max(self.snapshot_bytes);
    }

    const fn is_due(&self) -> bool {
        self.bytes >= self.bytes_limit
            || self.applied_index.saturating_sub(self.snapshot_index) >= self.entries_limit
            || self.shrunk_index > self.snapshot_index
    }
}

impl Backlog {
    pub(crate) fn new(sizes: Sizes) -> Self {
        let mut counts = Counts::default();
        counts.set_snapshot_bytes(0, &sizes.snapshot);
        counts.set_bytes_limit(&sizes);
        Self {
            sizes,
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

    pub(crate) const fn sizes(&self) -> &Sizes {
        &self.sizes
    }

    /// Changes the counts, and wakes the task if that makes a snapshot due, or if the state has changed much.
    fn count(&self, change: impl FnOnce(&mut Counts)) {
        let mut counts = self.counts.lock();
        let (was_due, had_moved) = (counts.is_due(), counts.has_moved());
        change(&mut counts);
        counts.set_bytes_limit(&self.sizes);
        if !was_due && counts.is_due() || !had_moved && counts.has_moved() {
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
                counts.set_state_bytes(state_bytes, &self.sizes);
            }
        });
    }

    /// Makes a snapshot due now, regardless of the applied bytes, because the newest one is damaged.
    pub(crate) fn demand(&self) {
        self.count(|counts| {
            let largest_limit = self.sizes.snapshot.after_bytes.max(counts.snapshot_bytes);
            counts.bytes = counts.bytes.saturating_add(largest_limit);
        });
    }

    /// Makes a snapshot due, unless the newest one covers all applied entries.
    pub(crate) fn outdate_snapshot(&self) {
        self.count(|counts| counts.shrunk_index = counts.applied_index);
    }

    /// Returns the estimated size of the state on disk.
    pub(crate) fn state_bytes(&self) -> u64 {
        self.counts.lock().state_bytes()
    }

    /// Does the same, and measures later changes from this size: see [`Self::changed`].
    pub(crate) fn follow_state(&self) -> u64 {
        let mut counts = self.counts.lock();
        counts.followed_bytes = counts.state_bytes();
        counts.followed_bytes
    }

    /// Returns the space that a snapshot of the present state may need.
    pub(crate) fn next_snapshot_bytes(&self) -> u64 {
        let counts = self.counts.lock();
        // Large values that do not compress take four fifths of their memory.
        let uncompressed_bytes = counts.state_bytes().max(counts.memory_bytes / 5 * 4);
        uncompressed_bytes.min(counts.snapshot_bytes.saturating_add(counts.bytes))
    }

    /// Returns the last applied entry.
    pub(crate) fn applied_index(&self) -> u64 {
        self.counts.lock().applied_index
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
    /// bytes. Its state takes `memory_bytes` in memory.
    pub(crate) fn covered(&self, covered: u64, index: u64, file_bytes: u64, memory_bytes: Option<u64>) {
        self.count(|counts| {
            // Saturating, because a snapshot from the leader may have covered the same bytes meanwhile.
            counts.bytes = counts.bytes.saturating_sub(covered);
            counts.snapshot_index = index;
            counts.snapshot_memory_bytes = memory_bytes.unwrap_or(0);
            if counts.applied_index < index {
                // A start loads the snapshot before it reports any state.
                counts.memory_bytes = counts.snapshot_memory_bytes;
            }
            counts.set_snapshot_bytes(file_bytes, &self.sizes.snapshot);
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

    /// Waits until a snapshot is due, a new one exists, or the size of the state has changed much.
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

    const MIB: u64 = 1 << 20;

    fn with(config: SnapshotConfig) -> Backlog {
        Backlog::new(Sizes::new(crate::config::LogConfig::default(), config, None))
    }

    #[test]
    fn the_distance_between_snapshots_follows_the_state_even_if_it_compresses() {
        for (memory_mib, distance_mib) in [(0, 8), (30, 20), (300, 64)] {
            let (backlog, memory_bytes) = (with(SnapshotConfig::default()), Some(memory_mib * MIB));
            backlog.covered(0, 1, 1_000, memory_bytes);
            backlog.applied(2, distance_mib * MIB - 1, memory_bytes);
            assert!(!backlog.is_due());
            backlog.applied(3, 1, memory_bytes);
            assert!(backlog.is_due());
        }
    }

    /// Otherwise each new snapshot would be too large for the state, and the node would take the next one.
    #[test]
    fn the_state_includes_what_only_its_snapshot_shows() {
        let backlog = with(SnapshotConfig::default());
        backlog.applied(1, 0, Some(3 * MIB));
        backlog.covered(0, 1, 30 * MIB, Some(3 * MIB));
        assert_eq!(backlog.state_bytes(), 30 * MIB);
        backlog.applied(2, 0, Some(MIB));
        assert_eq!(backlog.state_bytes(), 28 * MIB);
    }

    /// Returns a backlog whose limits are 100 bytes and 10 entries.
    fn backlog() -> Backlog {
        with(SnapshotConfig {
            after_bytes: 100,
            after_entries: 10,
            ..SnapshotConfig::default()
        })
    }

    #[test]
    fn the_entries_between_snapshots_grow_with_the_snapshot() {
        for (file_bytes, entries) in [(0, 10), (100, 10), (250, 25), (1 << 40, (1 << 40) / 10)] {
            let backlog = backlog();
            backlog.covered(0, 1_000, file_bytes, None);
            assert!(backlog.changed().now_or_never().is_some());
            backlog.applied(1_000 + entries - 1, 1, None);
            assert!(!backlog.is_due() && backlog.changed().now_or_never().is_none());
            backlog.applied(1_000 + entries, 1, None);
            assert!(backlog.is_due() && backlog.changed().now_or_never().is_some());
        }
    }

    /// "Large stores" in `docs/reference/performance.md` has this figure.
    #[test]
    fn snapshots_cost_a_small_put_the_same_in_a_store_of_any_size() {
        for file_bytes in [64 << 20, 2 << 30, 8 << 30, 128 << 30] {
            let backlog = with(SnapshotConfig::default());
            backlog.covered(0, 0, file_bytes, None);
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
                backlog.covered(0, index - 1, 1, None);
                assert!(backlog.is_due(), "this snapshot began before the state shrank");
                backlog.covered(0, index, 1, None);
            }
        }
        assert_eq!(due_at, [499, 200, 30]);
    }

    #[test]
    fn a_snapshot_is_due_after_a_start_that_deleted_most_of_the_last_one() {
        for (state_bytes, is_due) in [(10, true), (2_000, false)] {
            let backlog = backlog();
            backlog.covered(0, 5, 1_000, None);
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
        backlog.covered(covered, 7, 150, None);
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
        backlog.covered(1_000, 8, 150, None);
        assert_eq!(backlog.bytes(), 0, "more than was left");
    }
}
