//! The expiry queue: the deadlines of keys and leases. Derived from both, so no snapshot contains it.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::ops::Bound;

use super::size::counted;
use crate::ids::{LeaseId, Millis, Timestamp};
use crate::limits::EXPIRIES_PER_BATCH;
use crate::tree::Tree;

/// Keys and leases by deadline.
#[derive(Debug, Default)]
pub(crate) struct ExpiryQueue {
    /// Keys by deadline: the deadline in big endian, then the key.
    by_deadline: Tree,
    leases: BTreeSet<(Timestamp, LeaseId)>,
    /// The number of keys, leases and keys attached to them that end at each deadline.
    crowd: BTreeMap<Timestamp, usize>,
}

/// What has expired.
#[derive(Debug)]
pub(super) struct Due {
    /// The new time of the clock: the requested one, or just before the first deadline that exceeds the limit
    /// of one batch.
    pub(super) now: Timestamp,
    /// In order of deadline, then key.
    pub(super) keys: Vec<Vec<u8>>,
    /// In order of deadline, then id.
    pub(super) leases: Vec<LeaseId>,
}

impl ExpiryQueue {
    pub(crate) fn insert(&mut self, deadline: Timestamp, key: &[u8]) {
        if !self.by_deadline.set(&entry(deadline, key), &[]) {
            self.add(deadline, 1);
        }
    }

    pub(super) fn remove(&mut self, deadline: Timestamp, key: &[u8]) {
        if self.by_deadline.remove(&entry(deadline, key)).is_some() {
            self.subtract(deadline, 1);
        }
    }

    /// Adds a lease that has this number of keys.
    pub(crate) fn insert_lease(&mut self, deadline: Timestamp, lease: LeaseId, keys: u64) {
        self.leases.insert((deadline, lease));
        self.add(deadline, weight(keys));
    }

    /// Removes a lease that has this number of keys.
    pub(super) fn remove_lease(&mut self, deadline: Timestamp, lease: LeaseId, keys: u64) {
        self.leases.remove(&(deadline, lease));
        self.subtract(deadline, weight(keys));
    }

    /// Counts one more key on a lease with this deadline.
    pub(super) fn burden(&mut self, deadline: Timestamp) {
        self.add(deadline, 1);
    }

    /// Counts one key fewer on a lease with this deadline.
    pub(super) fn lighten(&mut self, deadline: Timestamp) {
        self.subtract(deadline, 1);
    }

    /// Returns the number of keys and leases that end at a deadline.
    pub(super) fn weigh(&self, deadline: Timestamp) -> usize {
        self.crowd.get(&deadline).copied().unwrap_or_default()
    }

    fn add(&mut self, deadline: Timestamp, weight: usize) {
        let count = self.crowd.entry(deadline).or_default();
        *count = count.saturating_add(weight);
    }

    fn subtract(&mut self, deadline: Timestamp, weight: usize) {
        if let Some(count) = self.crowd.get_mut(&deadline) {
            *count = count.saturating_sub(weight);
            if *count == 0 {
                self.crowd.remove(&deadline);
            }
        }
    }

    /// Returns the counted size of the queue.
    pub(super) fn counted_bytes(&self) -> u64 {
        // Each key and each lease may have a deadline of its own.
        let entries = self.by_deadline.len().saturating_add(self.leases.len());
        counted(self.by_deadline.bytes(), entries.saturating_mul(2))
    }

    /// Returns the next deadline.
    pub(super) fn first(&self) -> Option<Timestamp> {
        self.crowd.keys().next().copied()
    }

    /// Returns the deadline for a key or lease that should end at `wanted`. If that millisecond already has
    /// as many expiries as one batch may process, this is the next one with room. The result is never earlier
    /// than `wanted`.
    pub(super) fn place(&self, wanted: Timestamp) -> Timestamp {
        let mut deadline = wanted;
        // The last deadline has no next one. A restored backup can crowd it.
        while deadline.get() < u64::MAX
            && self
                .crowd
                .get(&deadline)
                .is_some_and(|&count| count >= EXPIRIES_PER_BATCH)
        {
            deadline = deadline.plus(Millis::new(1));
        }
        deadline
    }

    /// Returns what expires when the clock advances to `wanted`, within the limit of one batch.
    pub(super) fn due(&self, wanted: Timestamp) -> Due {
        let mut now = wanted;
        let mut taken = 0_usize;
        for (&deadline, &count) in self.crowd.range(..=wanted) {
            // All expiries of the first deadline are always included. Otherwise the clock would never
            // advance.
            if taken > 0 && taken.saturating_add(count) > EXPIRIES_PER_BATCH {
                // I17: the clock stops before a deadline whose keys are still visible.
                now = Timestamp::new(deadline.get().saturating_sub(1));
                break;
            }
            taken = taken.saturating_add(count);
        }
        let end = entry(Timestamp::new(now.get().saturating_add(1)), &[]);
        let due = self.by_deadline.range((Bound::Unbounded, Bound::Excluded(&end)));
        let keys = due.filter_map(|(entry, _)| entry.get(8..).map(<[u8]>::to_vec));
        let last = (now, LeaseId::new(u64::MAX));
        Due {
            now,
            leases: self.leases.range(..=last).map(|&(_, lease)| lease).collect(),
            keys: if taken == 0 { Vec::new() } else { keys.collect() },
        }
    }

    /// Returns all deadlines with their keys, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Timestamp, &[u8])> {
        self.by_deadline.iter().filter_map(|(entry, _)| {
            let (deadline, key) = entry.split_first_chunk::<8>()?;
            Some((Timestamp::new(u64::from_be_bytes(*deadline)), key))
        })
    }

    /// Returns all deadlines with their leases, in order.
    pub(crate) fn leases(&self) -> impl Iterator<Item = (Timestamp, LeaseId)> {
        self.leases.iter().copied()
    }

    /// Returns the number of keys and leases that end at each deadline.
    pub(crate) fn crowd(&self) -> &BTreeMap<Timestamp, usize> {
        &self.crowd
    }
}

/// Returns how much a lease with this number of keys adds to its deadline.
fn weight(keys: u64) -> usize {
    usize::try_from(keys).unwrap_or(usize::MAX).saturating_add(1)
}

fn entry(deadline: Timestamp, key: &[u8]) -> Vec<u8> {
    let mut entry = Vec::with_capacity(key.len().saturating_add(8));
    entry.extend_from_slice(&deadline.get().to_be_bytes());
    entry.extend_from_slice(key);
    entry
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Timestamp {
        Timestamp::new(ms)
    }

    fn crowded(deadlines: &[(u64, usize)]) -> ExpiryQueue {
        let mut queue = ExpiryQueue::default();
        for &(deadline, count) in deadlines {
            for key in 0..count {
                queue.insert(at(deadline), &key.to_be_bytes());
            }
        }
        queue
    }

    #[test]
    fn a_key_is_due_at_its_deadline_and_not_before() {
        let queue = crowded(&[(10, 1)]);
        assert!(queue.due(at(9)).keys.is_empty());
        assert_eq!(queue.due(at(10)).keys.len(), 1);
        assert_eq!(queue.due(at(9)).now, at(9));
    }

    #[test]
    fn the_clock_stops_short_of_more_than_one_batch() {
        let queue = crowded(&[(10, 6_000), (20, 4_000), (30, 1)]);
        let due = queue.due(at(100));
        assert_eq!((due.now, due.keys.len()), (at(29), 10_000));
        let queue = crowded(&[(10, 6_000), (20, 4_001)]);
        let due = queue.due(at(100));
        assert_eq!((due.now, due.keys.len()), (at(19), 6_000));
    }

    #[test]
    fn a_full_deadline_moves_keys_to_the_next_millisecond() {
        let queue = crowded(&[(10, EXPIRIES_PER_BATCH), (11, 1)]);
        assert_eq!(queue.place(at(10)), at(11));
        assert_eq!(queue.place(at(9)), at(9));
        let due = queue.due(at(100));
        assert_eq!((due.now, due.keys.len()), (at(10), EXPIRIES_PER_BATCH));
    }

    #[test]
    fn the_last_deadline_takes_any_number_of_keys() {
        let queue = crowded(&[(u64::MAX, EXPIRIES_PER_BATCH)]);
        assert_eq!(queue.place(at(u64::MAX)), at(u64::MAX));
    }

    #[test]
    fn removed_keys_are_not_due() {
        let mut queue = crowded(&[(10, 2)]);
        queue.remove(at(10), &0_usize.to_be_bytes());
        queue.remove(at(10), b"unknown");
        assert_eq!(queue.due(at(10)).keys.len(), 1);
        queue.remove(at(10), &1_usize.to_be_bytes());
        assert_eq!(queue.first(), None);
    }
}
