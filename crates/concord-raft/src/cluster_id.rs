//! What the id of a cluster states: when the cluster was formed, and how often it was recovered since (ADR 126).
//!
//! ```text
//!   family, 28 bits │ formed at, 36 bits │ a mark, 20 bits │ origin, 2 bits │ recoveries, 10 bits │ random, 32 bits
//! ```
//!
//! Every handshake carries the id, and it never changes. So all nodes know how two clusters are related, without a leader
//! and without another file. After a recovery on running nodes, the last 32 bits begin with its time. An id without the mark is from release 0.4.0 or earlier, or from etcd. Such a cluster is older
//! than every cluster with the mark.

use concord_core::ids::Timestamp;

/// A random id has these bits in one of 2^20 cases. Its cluster then has an arbitrary age.
const MARK: u128 = 0xC04C1;
const FAMILY_BITS: u32 = 28;
const TIME_BITS: u32 = 36;
const MARK_BITS: u32 = 20;
const ORIGIN_BITS: u32 = 2;
const RECOVERIES_BITS: u32 = 10;
const RANDOM_BITS: u32 = 32;
/// The unit of the time in an id.
const TICK_MS: u64 = 100;
/// The unit of the time of a recovery, and the random bits that follow it. The time starts again after 97 days.
const RECOVERY_TICK_MS: u128 = 2_000;
const RECOVERY_RANDOM_BITS: u32 = 10;
/// The first of January 2020. A clock before that was never set, and must not make its cluster the oldest one.
const PLAUSIBLE_SINCE_MS: u64 = 1_577_836_800_000;

/// How a cluster came to exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// New nodes have formed it without data.
    Formed,
    /// An operator has created it from a backup.
    Restored,
    /// An operator has created it from the directory of a stopped member. Nothing has checked that the quorum was lost.
    RecoveredOffline,
    /// A running member has created it, after no quorum had answered.
    RecoveredOnline,
}

/// The parts of an id that a recovery keeps or counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lineage {
    /// Random. With the time, it is equal in a cluster and in all clusters that were recovered from it.
    family: u128,
    /// When the first cluster of the family was formed, in ticks since 1970. 0: unknown.
    pub(crate) formed_at: u128,
    pub(crate) origin: Origin,
    pub(crate) recoveries: u128,
}

const fn low(bits: u128, count: u32) -> u128 {
    bits & ((1 << count) - 1)
}

impl Lineage {
    pub(crate) const fn of(id: u128) -> Self {
        let counted = id >> RANDOM_BITS;
        if low(counted >> (ORIGIN_BITS + RECOVERIES_BITS), MARK_BITS) != MARK {
            return Self {
                family: low(id ^ id >> 32 ^ id >> 64 ^ id >> 96, FAMILY_BITS),
                formed_at: 0,
                origin: Origin::Formed,
                recoveries: 0,
            };
        }
        Self {
            family: id >> (u128::BITS - FAMILY_BITS),
            formed_at: low(id >> 64, TIME_BITS),
            origin: match low(counted >> RECOVERIES_BITS, ORIGIN_BITS) {
                0 => Origin::Formed,
                1 => Origin::Restored,
                2 => Origin::RecoveredOffline,
                _ => Origin::RecoveredOnline,
            },
            recoveries: low(counted, RECOVERIES_BITS),
        }
    }

    const fn id(self, random: u128) -> u128 {
        let origin = match self.origin {
            Origin::Formed => 0,
            Origin::Restored => 1,
            Origin::RecoveredOffline => 2,
            Origin::RecoveredOnline => 3,
        };
        let head = (self.family << TIME_BITS | self.formed_at) << MARK_BITS | MARK;
        ((head << ORIGIN_BITS | origin) << RECOVERIES_BITS | self.recoveries) << RANDOM_BITS
            | low(random, RANDOM_BITS)
    }

    /// Returns a time by which the first cluster of the family was formed, if the id states one.
    pub(crate) fn formed_by(self) -> Option<Timestamp> {
        let ticks = u64::try_from(self.formed_at).ok().filter(|ticks| *ticks > 0)?;
        Some(Timestamp::new((ticks + 1) * TICK_MS))
    }

    /// Returns whether one of two clusters was recovered from the other, or both from a third one.
    pub(crate) const fn is_related_to(self, other: Self) -> bool {
        self.family == other.family
            && self.formed_at == other.formed_at
            && self.recoveries + other.recoveries > 0
    }
}

/// Returns the id of a cluster that begins now.
pub(crate) fn new(origin: Origin, now: Timestamp, random: u128) -> u128 {
    let latest = low(u128::MAX, TIME_BITS);
    let lineage = Lineage {
        family: random >> (u128::BITS - FAMILY_BITS),
        formed_at: match now.get() {
            ..PLAUSIBLE_SINCE_MS => latest,
            now_ms => latest.min(u128::from(now_ms / TICK_MS)),
        },
        origin,
        recoveries: 0,
    };
    lineage.id(random)
}

/// Returns the id of the cluster that a recovery puts in the place of another one.
///
/// Of two recoveries on running nodes, the earlier one gets the higher id, which outranks the other in every release. A
/// script may recover several stopped nodes in the same moment, so their ids keep all random bits.
pub(crate) fn recovered(former: u128, origin: Origin, now: Timestamp, random: u128) -> u128 {
    let former = Lineage::of(former);
    let age_ms = u128::from(now.get()).saturating_sub(former.formed_at * u128::from(TICK_MS));
    let random = match origin {
        Origin::RecoveredOnline => {
            !(age_ms / RECOVERY_TICK_MS) << RECOVERY_RANDOM_BITS | low(random, RECOVERY_RANDOM_BITS)
        }
        Origin::Formed | Origin::Restored | Origin::RecoveredOffline => random,
    };
    let lineage = Lineage {
        origin,
        recoveries: low(u128::MAX, RECOVERIES_BITS).min(former.recoveries + 1),
        ..former
    };
    lineage.id(random)
}

/// Returns whether a cluster has taken the place of a former one, by one or more recoveries.
pub(crate) const fn replaces(id: u128, former: u128) -> bool {
    let (lineage, former) = (Lineage::of(id), Lineage::of(former));
    lineage.is_related_to(former) && lineage.recoveries > former.recoveries
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp::new(1_700_000_000_000);

    #[test]
    fn the_committed_id_states_its_age_and_its_recoveries() {
        let formed = new(Origin::Formed, NOW, 0xABCD_EF12 << 96 | 0x7777_7777);
        assert_eq!(formed, 0xABCD_EF13_F547_6A00_C04C_1000_7777_7777);
        let again = recovered(formed, Origin::RecoveredOnline, NOW, 5);
        assert_eq!(again, 0xABCD_EF13_F547_6A00_C04C_1C01_FFFF_FC05);
        let later = Timestamp::new(NOW.get() + 2_000);
        assert!(recovered(formed, Origin::RecoveredOnline, later, u128::MAX) < again);
        assert!(
            replaces(0xABCD_EF13_F547_6A00_C04C_1C01_0000_0005, formed),
            "release 0.5.0"
        );
        let lineage = Lineage::of(again);
        assert_eq!(
            (lineage.formed_at, lineage.origin, lineage.recoveries),
            (17_000_000_000, Origin::RecoveredOnline, 1)
        );
    }

    #[test]
    fn a_recovered_cluster_keeps_the_age_of_the_one_that_it_replaces() {
        let of_etcd = 0x1234_5678_9ABC_DEF0;
        for first in [new(Origin::Restored, NOW, u128::MAX), u128::MAX / 3 + 9, of_etcd] {
            let second = recovered(first, Origin::RecoveredOffline, NOW, 1);
            let third = recovered(second, Origin::RecoveredOnline, NOW, 2);
            assert_eq!(Lineage::of(third).formed_at, Lineage::of(first).formed_at);
            assert!(replaces(second, first) && replaces(third, first) && replaces(third, second));
            assert!(!replaces(first, second) && !replaces(first, first));
            assert!(!replaces(
                recovered(first, Origin::RecoveredOnline, NOW, 3),
                second
            ));
            assert!(!replaces(third, of_etcd + 1));
        }
    }

    #[test]
    fn a_clock_that_was_never_set_gives_the_youngest_cluster() {
        let formed_at = |now| Lineage::of(new(Origin::Formed, now, 1)).formed_at;
        assert!(formed_at(Timestamp::new(5_000)) > formed_at(NOW));
    }
}
