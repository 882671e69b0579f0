//! Decides when the next entry begins. All tuned constants of batching are here (ADR 147).
//!
//! A second entry would only queue behind the sync of the first one. So it begins only if it is well filled, or if the first
//! one waits for something other than this node's disk. No invariant depends on these rules.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits;

/// A shorter sync takes about as long as the callers need to return. Their work then better overlaps with it.
const LONG_SYNC: Duration = Duration::from_micros(500);
/// The time of an entry, beyond two syncs, from which the network counts as far. A follower may need two syncs for an entry.
const FAR: Duration = Duration::from_millis(4);
/// The same for a single entry that is still in flight.
const OVERDUE: Duration = Duration::from_millis(20);
/// The time of an entry that slow disks explain, and hardly a far network (ADR 138).
pub(super) const SLOW: Duration = Duration::from_millis(500);
/// The size from which an entry gains little from further requests.
const LARGE_ENTRY_BYTES: usize = limits::ENTRY_BYTES_MAX / 2;
/// The number of requests that justifies a second entry in flight while syncs are short.
const SECOND_ENTRY_REQUESTS: usize = 32;
/// The number of requests that justifies a third or fourth entry or group in flight.
pub(super) const WELL_FILLED_REQUESTS: usize = 256;
/// Requests linger for at most this part of a sync.
const SYNC_PARTS: u32 = 2;
/// The same on any disk. Callers do not need longer to return because the disk is slow.
const LINGER_MAX: Duration = Duration::from_millis(20);
/// The most answers after which no request lingers, because the callers have not returned.
pub(super) const SKIPS_MAX: u32 = 32;
/// How often the task yields to callers before it proposes an entry, at most.
pub(super) const YIELDS_MAX: usize = 9;

/// What a node knows about its entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// The number of entries in flight.
    pub(super) entries: usize,
    /// Their size together.
    pub(super) bytes: usize,
    /// When the oldest of them has begun.
    pub(super) oldest_began: Option<Instant>,
    /// The size of the newest entry, which may be answered already.
    pub(super) newest_bytes: usize,
    /// How long the answers to the last two entries have taken, the newest first.
    pub(super) took: [Duration; 2],
    /// How long a sync of this node takes.
    pub(super) sync_time: Duration,
}

/// When the next entry begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pace {
    /// How many requests must wait before an entry begins now.
    pub(super) requests: usize,
    /// From when a second entry of any size may begin. `None`: it waits for the answer to the first one.
    pub(super) overlap_at: Option<Instant>,
    /// How long waiting requests may linger for the callers that get their answers now.
    pub(super) linger: Option<Duration>,
}

impl Load {
    /// Returns the load of a follower. It sees no entry, so its own disk stands for that of the leader.
    pub(super) const fn of_follower(sync_time: Duration) -> Self {
        Self {
            entries: 0,
            bytes: 0,
            oldest_began: None,
            newest_bytes: 0,
            took: [sync_time; 2],
            sync_time,
        }
    }

    pub(super) fn pace(&self, now: Instant) -> Pace {
        let overlap_at = self.overlap_at();
        Pace {
            requests: self.requests(overlap_at, now),
            overlap_at,
            linger: self.linger(),
        }
    }

    fn requests(&self, overlap_at: Option<Instant>, now: Instant) -> usize {
        // Every node holds several copies of an entry in flight. So large requests go one after another.
        if self.bytes >= limits::APPEND_IN_FLIGHT_BYTES || self.entries >= limits::ENTRIES_IN_FLIGHT_MAX {
            return usize::MAX;
        }
        let Some(oldest_began) = self.oldest_began else {
            return 1;
        };
        if self.entries > 1 || self.has_slow_disks() {
            return WELL_FILLED_REQUESTS;
        }
        if overlap_at.is_some_and(|at| now >= at) {
            return 1;
        }
        // The entry takes far longer than its syncs explain. This needs no timer: the next check of the deadlines notices it.
        if now.duration_since(oldest_began) > self.sync_time * 2 + OVERDUE {
            return 1;
        }
        if self.sync_time < LONG_SYNC {
            return SECOND_ENTRY_REQUESTS;
        }
        WELL_FILLED_REQUESTS
    }

    fn overlap_at(&self) -> Option<Instant> {
        let oldest_began = self.oldest_began?;
        if self.entries > 1 || self.has_slow_disks() {
            return None;
        }
        if self.newest_bytes >= LARGE_ENTRY_BYTES {
            return Some(oldest_began);
        }
        let is_far = self.took.iter().all(|took| *took > self.sync_time * 2 + FAR);
        if !is_far {
            return None;
        }
        if self.sync_time < LONG_SYNC {
            return Some(oldest_began);
        }
        // The log is free again by then, and the first entry is on the network.
        Some(oldest_began + self.sync_time)
    }

    fn linger(&self) -> Option<Duration> {
        if self.newest_bytes >= LARGE_ENTRY_BYTES {
            return None;
        }
        // Followers with faster disks commit without this one. A shared sync then saves only the time of an entry.
        let [last, _] = self.took;
        let saved = self.sync_time.min(last);
        if saved < LONG_SYNC {
            return None;
        }
        Some(LINGER_MAX.min(saved / SYNC_PARTS))
    }

    /// Returns whether entries wait for slow disks, which may be those of the followers.
    fn has_slow_disks(&self) -> bool {
        let [last, _] = self.took;
        last >= SLOW
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: usize = usize::MAX;
    const SMALL: usize = 100;
    const LARGE: usize = 512 << 10;

    /// A case has the number of entries in flight and the size of each. It then has these times in microseconds: a sync,
    /// the last two answers, and the age of the oldest entry. The result has the requests, the overlap and the linger.
    #[test]
    fn the_load_decides_when_an_entry_begins() {
        let cases = [
            // An idle leader.
            (0, SMALL, [100, 200, 200, 0], (1, None, None)),
            (0, SMALL, [499, 600, 600, 0], (1, None, None)),
            (0, SMALL, [500, 600, 600, 0], (1, None, Some(250))),
            (0, SMALL, [90_000, 95_000, 0, 0], (1, None, Some(20_000))),
            (0, LARGE, [3_000, 4_000, 4_000, 0], (1, None, None)),
            // Followers with faster disks.
            (0, SMALL, [9_000, 2_000, 2_000, 0], (1, None, Some(1_000))),
            (0, SMALL, [9_000, 400, 400, 0], (1, None, None)),
            // A near network.
            (1, SMALL, [100, 200, 200, 50], (32, None, None)),
            (1, SMALL, [3_000, 4_000, 4_000, 50], (256, None, Some(1_500))),
            (1, LARGE, [3_000, 4_000, 4_000, 0], (1, Some(0), None)),
            // A far network needs two late answers.
            (1, SMALL, [100, 4_201, 4_200, 50], (32, None, None)),
            (1, SMALL, [100, 4_201, 4_201, 50], (1, Some(0), None)),
            (1, SMALL, [800, 9_000, 9_000, 799], (256, Some(800), Some(400))),
            (1, SMALL, [800, 9_000, 9_000, 800], (1, Some(800), Some(400))),
            // An overdue entry.
            (1, SMALL, [100, 200, 200, 20_200], (32, None, None)),
            (1, SMALL, [100, 200, 200, 20_201], (1, None, None)),
            // Slow disks of followers are no far network.
            (1, SMALL, [100, 499_999, 499_999, 50], (1, Some(0), None)),
            (1, SMALL, [100, 500_000, 500_000, 30_000], (256, None, None)),
            (1, LARGE, [100, 500_000, 500_000, 0], (256, None, None)),
            // Further entries, up to the limits.
            (2, SMALL, [100, 9_000, 9_000, 30_000], (256, None, None)),
            (3, LARGE, [100, 200, 200, 50], (256, None, None)),
            (4, SMALL, [100, 200, 200, 50], (NEVER, None, None)),
            (1, 8 << 20, [100, 200, 200, 50], (NEVER, Some(0), None)),
        ];
        let began = Instant::now();
        for (row, (entries, bytes, times, (requests, overlap, linger))) in cases.into_iter().enumerate() {
            let [sync_time, last, before, age] = times.map(Duration::from_micros);
            let load = Load {
                entries,
                bytes: entries * bytes,
                oldest_began: (entries > 0).then_some(began),
                newest_bytes: bytes,
                took: [last, before],
                sync_time,
            };
            let expected = Pace {
                requests,
                overlap_at: overlap.map(|after| began + Duration::from_micros(after)),
                linger: linger.map(Duration::from_micros),
            };
            assert_eq!(load.pace(began + age), expected, "row {row}");
        }
    }

    #[test]
    fn a_follower_lingers_by_its_own_disk() {
        let linger = |micros| {
            let load = Load::of_follower(Duration::from_micros(micros));
            load.pace(Instant::now()).linger
        };
        assert_eq!(linger(499), None);
        assert_eq!(linger(3_000), Some(Duration::from_micros(1_500)));
    }
}
