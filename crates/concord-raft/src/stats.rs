//! Counters and histograms of a node, for metrics. The server names and formats them.
//!
//! Only one task or thread updates each figure, so updates never wait for each other. An update is a relaxed
//! addition; a duration also reads the clock twice. The node itself never reads these figures.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The number of buckets of a [`Histogram`] that have an upper bound. The bounds are powers of two, in its unit. One
/// more bucket holds all larger values.
const BUCKETS: usize = 26;

/// A counter that only grows.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `count`.
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Relaxed);
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }
}

/// A distribution of values, in buckets whose bounds are powers of two.
#[derive(Debug)]
pub struct Histogram {
    buckets: [AtomicU64; BUCKETS + 1],
    sum: AtomicU64,
}

impl Default for Histogram {
    fn default() -> Self {
        Self {
            buckets: [const { AtomicU64::new(0) }; BUCKETS + 1],
            sum: AtomicU64::new(0),
        }
    }
}

impl Histogram {
    /// Records a value.
    pub(crate) fn record(&self, value: u64) {
        // The exponent of the smallest power of two that is not below `value`.
        let bits = u64::BITS - value.saturating_sub(1).leading_zeros();
        let bucket = usize::try_from(bits).map_or(BUCKETS, |bits| bits.min(BUCKETS));
        if let Some(bucket) = self.buckets.get(bucket) {
            bucket.fetch_add(1, Relaxed);
        }
        self.sum.fetch_add(value, Relaxed);
    }

    /// Records a duration, in microseconds.
    pub fn record_time(&self, length: Duration) {
        self.record(u64::try_from(length.as_micros()).unwrap_or(u64::MAX));
    }

    /// Returns the counts so far. A value that is recorded during this call may be in the sum and in no bucket, or in
    /// a bucket and not in the sum.
    pub fn counts(&self) -> HistogramCounts {
        HistogramCounts {
            buckets: self.buckets.iter().map(|bucket| bucket.load(Relaxed)).collect(),
            sum: self.sum.load(Relaxed),
        }
    }
}

/// The counts of a [`Histogram`] at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistogramCounts {
    buckets: Vec<u64>,
    sum: u64,
}

impl HistogramCounts {
    /// Returns the sum of all values.
    pub const fn sum(&self) -> u64 {
        self.sum
    }

    /// Returns the number of values.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    /// Returns the buckets by size: the upper bound, inclusive, and the number of values in the bucket. The last
    /// bucket has no upper bound: `None`.
    pub fn buckets(&self) -> impl Iterator<Item = (Option<u64>, u64)> {
        let bound = |power: usize| (power < BUCKETS).then(|| 1_u64 << power);
        self.buckets
            .iter()
            .enumerate()
            .map(move |(power, count)| (bound(power), *count))
    }

    /// Adds the counts of another histogram.
    pub fn add(&mut self, other: &Self) {
        self.sum = self.sum.wrapping_add(other.sum);
        self.buckets
            .resize(self.buckets.len().max(other.buckets.len()), 0);
        for (count, more) in self.buckets.iter_mut().zip(&other.buckets) {
            *count += more;
        }
    }
}

/// Figures of the log.
#[derive(Debug, Default)]
pub struct LogStats {
    /// How long each sync took to make written data durable, in microseconds.
    pub sync_micros: Histogram,
    /// Bytes written to the log.
    pub written_bytes: Counter,
    /// The number of entries that became durable in one sync.
    pub entries_a_sync: Histogram,
}

/// Figures of a node, except those of its log.
#[derive(Debug, Default)]
pub struct NodeStats {
    /// The number of requests in each entry that this node proposed as leader.
    pub requests_an_entry: Histogram,
    /// How long it took until this node had applied such an entry, in microseconds.
    pub entry_micros: Histogram,
    /// How long it took to apply and publish each burst of entries, in microseconds.
    pub apply_micros: Histogram,
    /// Entries applied.
    pub applied_entries: Counter,
    /// How often the node learned of another leader.
    pub leader_changes: Counter,
    /// How long it took to write each snapshot, in microseconds.
    pub snapshot_micros: Histogram,
    /// Snapshots that were installed from a leader.
    pub snapshots_installed: Counter,
    /// Files that were found damaged while the node ran.
    pub damaged_files: Counter,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_counted_below_the_next_power_of_two() {
        let histogram = Histogram::default();
        for value in [0, 1, 2, 3, 4, 5, 1 << 25, (1 << 25) + 1, u64::MAX >> 1] {
            histogram.record(value);
        }
        histogram.record_time(Duration::from_millis(1));
        let counts = histogram.counts();
        let filled: Vec<_> = counts.buckets().filter(|(_, count)| *count > 0).collect();
        assert_eq!(
            filled,
            [
                (Some(1), 2),
                (Some(2), 1),
                (Some(4), 2),
                (Some(8), 1),
                (Some(1_024), 1),
                (Some(1 << 25), 1),
                (None, 2),
            ]
        );
        assert_eq!(counts.count(), 10);
        let mut twice = counts.clone();
        twice.add(&counts);
        assert_eq!(twice.count(), 20);
    }
}
