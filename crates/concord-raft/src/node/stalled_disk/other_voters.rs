//! Measures how long a majority without the leader needs to store an entry, and compares that with the leader's disk.
//!
//! The leader looks at the end of its log at regular times. So a result can be too short by one interval.

use std::time::Duration;

use tokio::time::Instant;

/// The other voters count as faster if they need at most this part of the leader's time.
const FASTER_BY: u32 = 2;

/// The speed of the other voters, compared with that of the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Speed {
    Faster,
    NotFaster,
    /// They were faster before, but have had no entry since the write of the leader began.
    Unknown,
}

/// What one leader has seen of the other voters.
#[derive(Debug, Default)]
pub(super) struct OtherVoters {
    /// The last entry of the log at the previous look.
    last_index: Option<u64>,
    /// An entry that they have not stored yet, and when it was first seen.
    pending: Option<(u64, Instant)>,
    /// How long they needed for the last measured entry.
    took: Duration,
    /// When that entry was first seen.
    measured_from: Option<Instant>,
}

impl OtherVoters {
    /// Records the last entry of the log, and the last one that the others have stored.
    pub(super) fn look(&mut self, last_index: Option<u64>, stored: Option<u64>, now: Instant) {
        let has_grown = std::mem::replace(&mut self.last_index, last_index) < last_index;
        if let Some((index, since)) = self.pending {
            if stored < Some(index) {
                return;
            }
            self.pending = None;
            self.took = now.duration_since(since);
            self.measured_from = Some(since);
        } else if has_grown && stored >= last_index {
            self.took = Duration::ZERO;
            self.measured_from = Some(now);
        }
        if stored < last_index {
            self.pending = last_index.map(|index| (index, now));
        }
    }

    /// Compares the others with a write of the leader that has taken `busy` so far.
    pub(super) fn compare(&self, busy: Duration, now: Instant) -> Speed {
        let waiting = self
            .pending
            .map_or(Duration::ZERO, |(_, since)| now.duration_since(since));
        if self.took.max(waiting) * FASTER_BY > busy {
            return Speed::NotFaster;
        }
        // All disks may have become slow at once, so an earlier result proves nothing.
        if self.measured_from.is_some_and(|at| now.duration_since(at) < busy) {
            return Speed::Faster;
        }
        match self.pending {
            Some(_) => Speed::NotFaster,
            None => Speed::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The log had the entries up to 5, which all have stored at once. A write of the leader then hangs. `looks` has the
    /// last entry and the last stored one, every 250 ms.
    fn speed_after(looks: &[(u64, u64)]) -> Speed {
        let mut others = OtherVoters::default();
        let began = Instant::now();
        others.look(Some(5), Some(5), began);
        let mut now = began;
        for (last, stored) in looks {
            now += Duration::from_millis(250);
            others.look(Some(*last), Some(*stored), now);
        }
        others.compare(now.duration_since(began), now)
    }

    #[test]
    fn voters_that_store_new_entries_at_once_are_faster() {
        assert_eq!(speed_after(&[(6, 6); 4]), Speed::Faster);
        assert_eq!(speed_after(&[(6, 5), (9, 8), (12, 11), (15, 14)]), Speed::Faster);
    }

    #[test]
    fn voters_that_are_as_slow_or_absent_are_not_faster() {
        assert_eq!(speed_after(&[(6, 5); 4]), Speed::NotFaster);
        assert_eq!(speed_after(&[(6, 5); 400]), Speed::NotFaster);
        assert_eq!(speed_after(&[(6, 5), (6, 5), (6, 5), (6, 6)]), Speed::NotFaster);
    }

    #[test]
    fn slow_voters_are_faster_than_a_disk_that_has_stopped() {
        let mut looks = vec![(6, 5); 8];
        looks.extend([(6, 6); 4]);
        assert_eq!(speed_after(&looks), Speed::NotFaster);
        looks.extend([(6, 6); 4]);
        assert_eq!(speed_after(&looks), Speed::Faster);
    }

    #[test]
    fn the_speed_from_before_the_write_proves_nothing() {
        assert_eq!(speed_after(&[(5, 5); 4]), Speed::Unknown);
        assert_eq!(speed_after(&[(5, 5), (5, 5), (5, 5), (6, 5)]), Speed::NotFaster);
    }
}
