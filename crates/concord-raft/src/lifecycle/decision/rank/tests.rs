//! I28, for all pairs of a set of histories that has each combination of the facts.

use concord_core::ids::Timestamp;

use super::*;

fn at(hour: u64) -> Timestamp {
    Timestamp::new(1_700_000_000_000 + hour * 3_600_000)
}

fn ids() -> Vec<u128> {
    let (old, unmarked) = (
        cluster_id::new(Origin::Formed, at(0), 1),
        0x1234_5678_9ABC_DEF0_1234_5678,
    );
    vec![
        unmarked,
        unmarked + 1,
        old,
        cluster_id::new(Origin::Formed, at(1), 2),
        cluster_id::new(Origin::Restored, at(2), 3),
        cluster_id::recovered(old, Origin::RecoveredOnline, at(3), 4),
        cluster_id::recovered(old, Origin::RecoveredOnline, at(4), 5),
        cluster_id::recovered(old, Origin::RecoveredOffline, at(5), 6),
        cluster_id::recovered(old, Origin::RecoveredOffline, at(5), 7),
    ]
}

fn histories() -> Vec<History> {
    let mut all = Vec::new();
    for id in ids() {
        for (members, is_sole_voter) in [(1, true), (2, true), (3, false)] {
            // The last of them has inherited its writes.
            for (written, has_own_writes) in [(1, false), (5, true), (9, true), (20, false)] {
                all.extend((0..4).map(|bits| History {
                    id,
                    has_writes: written > 1,
                    has_own_writes,
                    has_quorum: bits & 1 != 0,
                    written,
                    members,
                    is_sole_voter,
                    seeks_other: bits & 2 != 0,
                }));
            }
        }
    }
    all
}

fn each_pair(all: &[History], check: impl Fn(&History, &History, Relation)) {
    for own in all {
        for other in all.iter().filter(|other| other.id != own.id) {
            let has_same_family = own.lineage().is_related_to(other.lineage());
            for (has_same_seed, has_same_settings, can_choose) in [
                (false, false, true),
                (false, true, false),
                (false, true, true),
                (true, true, true),
            ] {
                let relation = Relation {
                    has_same_seed,
                    has_same_settings,
                    has_same_family,
                    can_choose,
                };
                // A name in the seeds leads to all nodes.
                if !has_same_seed || (own.seeks_other && other.seeks_other) {
                    check(own, other, relation);
                }
            }
        }
    }
}

#[test]
fn both_histories_yield_only_in_a_stalemate_and_never_to_one_that_cannot_replace_them() {
    let all = histories();
    each_pair(&all, |own, other, relation| {
        let (stops, other_stops) = (yields(own, other, relation), yields(other, own, relation));
        let case = || format!("{own:x?} {other:x?} {relation:?}");
        let parts = [stalemate(own, other, relation), stalemate(other, own, relation)];
        assert_eq!(stops && other_stops, parts[0].is_some(), "{}", case());
        assert_eq!(parts[0] == parts[1], parts[0].is_none(), "{}", case());
        if stops && own.has_writes && !other.replaces(own, relation) {
            assert!(other.has_writes && other.has_quorum, "less data wins: {}", case());
        }
        if stops && own.has_own_writes && !other.replaces(own, relation) {
            assert!(other.has_own_writes, "inherited data wins: {}", case());
        }
        let are_used = own.has_own_writes && other.has_own_writes;
        if own.has_quorum
            && other.has_quorum
            && (relation.has_same_settings || (are_used && own.may_stop_for(other, relation)))
        {
            assert!(stops || other_stops, "both serve: {}", case());
        }
    });
}

#[test]
fn of_two_plain_clusters_only_an_older_one_with_the_higher_revision_serves() {
    let mut all = histories();
    all.retain(|one| one.has_quorum && one.has_own_writes && one.lineage().origin == Origin::Formed);
    each_pair(&all, |own, other, relation| {
        let is_older = (own.lineage().formed_at, own.id) < (other.lineage().formed_at, other.id);
        let serves = match relation.can_choose {
            true => is_older && own.written > other.written,
            false => (own.written, is_older) > (other.written, !is_older),
        };
        assert!(!relation.has_same_settings || yields(own, other, relation) != serves);
    });
}

#[test]
fn the_earlier_of_two_recoveries_serves_whatever_their_revisions_are() {
    let mut all = histories();
    all.retain(|one| one.has_quorum && one.has_own_writes && one.lineage().origin == Origin::RecoveredOnline);
    let earlier = ids()[5];
    each_pair(&all, |own, other, relation| {
        assert_eq!(yields(own, other, relation), other.id == earlier);
    });
}
