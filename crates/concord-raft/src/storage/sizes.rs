//! The sizes of the log, in proportion to the state (ADR 141). A size that the user has stated does not follow the state.
//!
//! ```text
//!   | snapshot: 1 | log since then: up to 1 | unused parts of three segments: 1/8 each |
//! ```
//!
//! This module only calculates. `adapter/backlog.rs` measures the state, and `node/snapshots.rs` acts.

use crate::config::{LogConfig, SnapshotConfig, StatedSizes};

const MIB: u64 = 1 << 20;
/// The part of the state that a segment has.
const SEGMENT_PART: u64 = 8;
/// The smallest segment that follows the state. Each segment costs a few syncs.
const SEGMENT_BYTES_MIN: u64 = MIB;
/// The log between two snapshots of a small state.
const DISTANCE_BYTES_MIN: u64 = 8 * MIB;
/// The segments that are partly unused: the oldest one, the current one, and the one made in advance.
const SEGMENTS_PARTLY_USED: u64 = 3;
/// By how much the files may exceed their calculated size, before the node shrinks them.
const TOLERANCE_BYTES: u64 = 3 * MIB;
/// The space that a full disk keeps for deletes and renewals, because a small segment holds few of them.
const RESERVE_BYTES: u64 = 4 * MIB;

/// The settings of a node that decide the size of its files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    log: LogConfig,
    pub(crate) snapshot: SnapshotConfig,
    stated: StatedSizes,
}

impl Sizes {
    /// Without `stated`, a setting counts as stated if it differs from its default.
    pub(crate) fn new(log: LogConfig, snapshot: SnapshotConfig, stated: Option<StatedSizes>) -> Self {
        Self {
            log,
            snapshot,
            stated: stated.unwrap_or_else(|| StatedSizes::of(log, snapshot)),
        }
    }

    /// Returns the size of a new segment.
    pub(crate) fn segment_bytes(&self, state_bytes: u64) -> u64 {
        if self.stated.segment_bytes {
            return self.log.segment_bytes;
        }
        let bytes = state_bytes / SEGMENT_PART / SEGMENT_BYTES_MIN * SEGMENT_BYTES_MIN;
        bytes.max(SEGMENT_BYTES_MIN).min(self.log.segment_bytes)
    }

    /// Returns the size of the entries after which a snapshot is due, unless the last snapshot is larger.
    pub(crate) fn distance_bytes(&self, state_bytes: u64) -> u64 {
        if self.stated.after_bytes {
            return self.snapshot.after_bytes;
        }
        state_bytes.max(DISTANCE_BYTES_MIN).min(self.snapshot.after_bytes)
    }

    /// Returns whether the node keeps less log behind its snapshot than the settings allow.
    pub(crate) const fn shortens_kept_log(&self) -> bool {
        !self.stated.log_kept
    }

    /// Returns the largest size of the snapshot and of the segments that it does not cover.
    pub(crate) fn files_bytes_max(&self, state_bytes: u64) -> u64 {
        let log_bytes = self.distance_bytes(state_bytes).max(state_bytes);
        let unused_bytes = SEGMENTS_PARTLY_USED * self.segment_bytes(state_bytes) + TOLERANCE_BYTES;
        state_bytes.saturating_add(log_bytes).saturating_add(unused_bytes)
    }

    /// Returns the space that the log leaves free, beside that of the next snapshot.
    pub(crate) const fn reserve_bytes(&self) -> u64 {
        if self.stated.segment_bytes {
            0
        } else {
            RESERVE_BYTES
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sizes(stated: Option<StatedSizes>) -> Sizes {
        Sizes::new(LogConfig::default(), SnapshotConfig::default(), stated)
    }

    #[test]
    fn the_default_sizes_follow_the_state() {
        for (state, segment, distance) in [(0, 1, 8), (40, 5, 40), (400, 50, 64), (8 << 10, 64, 64)] {
            let sizes = sizes(None);
            assert_eq!(sizes.segment_bytes(state * MIB), segment * MIB);
            assert_eq!(sizes.distance_bytes(state * MIB), distance * MIB);
        }
    }

    /// `docs/operations/capacity.md` has this bound.
    #[test]
    fn the_files_stay_below_two_and_a_half_states_plus_16_mib() {
        for state in (0..2 << 10).map(|mib| mib * MIB) {
            assert!(sizes(None).files_bytes_max(state) <= state * 5 / 2 + 14 * MIB);
        }
    }

    #[test]
    fn a_stated_size_stays_even_if_it_equals_the_default() {
        let stated = sizes(Some(StatedSizes {
            segment_bytes: true,
            after_bytes: true,
            log_kept: true,
        }));
        assert_eq!(stated.segment_bytes(0), 64 * MIB);
        assert_eq!(stated.distance_bytes(0), 64 * MIB);
        assert!(!stated.shortens_kept_log());
        let log = LogConfig {
            segment_bytes: 16 * MIB,
        };
        let changed = Sizes::new(log, SnapshotConfig::default(), None);
        assert_eq!(changed.segment_bytes(0), 16 * MIB);
        assert_eq!(changed.distance_bytes(0), 8 * MIB);
    }
}
