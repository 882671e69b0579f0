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

fn histories(has_old_node: bool) -> Vec<History> {
    let mut all = Vec::new();
    for id in ids() {
        for (members, is_sole_voter) in [(1, true), (2, true), (3, false)] {
            for revision in [1, 5, 9] {
                all.extend((0..4).map(|bits| History {
                    id,
                    has_writes: revision > 1,
                    has_quorum: bits & 1 != 0,
                    revision,
                    members,
                    is_sole_voter,
                    seeks_other: bits & 2 != 0,
                    has_served: id & 1 != 0,
                    has_old_node,
                }));
            }
        }
    }
    all
}

fn each_pair(ours: &[History], theirs: &[History], check: impl Fn(&History, &History, Relation)) {
    for own in ours {
        for other in theirs.iter().filter(|other| other.id != own.id) {
            let has_same_family = own.lineage().is_related_to(other.lineage());
            for has_same_seed in [false, true] {
                // A name in the seeds leads to all nodes.
                if !has_same_seed || (own.seeks_other && other.seeks_other) {
                    check(
                        own,
                        other,
                        Relation {
                            has_same_seed,
                            has_same_family,
                        },
                    );
                }
            }
        }
    }
}

#[test]
fn at_most_one_history_yields_and_never_to_one_that_cannot_replace_it() {
    let all = histories(false);
    each_pair(&all, &all, |own, other, relation| {
        let (stops, other_stops) = (yields(own, other, relation), yields(other, own, relation));
        let case = || format!("{own:x?} {other:x?} {relation:?}");
        assert!(!(stops && other_stops), "both yield: {}", case());
        if stops && own.has_writes && !other.replaces(own, relation) {
            assert!(other.has_writes && other.has_quorum, "less data wins: {}", case());
        }
        let are_used = own.has_writes && other.has_writes;
        if own.has_quorum
            && other.has_quorum
            && (relation.has_same_seed || (are_used && own.may_stop_for(other, relation)))
        {
            assert!(stops || other_stops, "both serve: {}", case());
        }
    });
}

#[test]
fn of_two_plain_clusters_under_one_name_the_higher_revision_serves() {
    let mut all = histories(false);
    all.retain(|one| one.has_quorum && one.lineage().origin == Origin::Formed);
    each_pair(&all, &all, |own, other, relation| {
        if relation.has_same_seed && own.revision != other.revision {
            assert_eq!(yields(own, other, relation), own.revision < other.revision);
        }
    });
}

#[test]
fn the_earlier_of_two_recoveries_serves_whatever_their_revisions_are() {
    let mut all = histories(false);
    all.retain(|one| one.has_quorum && one.has_writes && one.lineage().origin == Origin::RecoveredOnline);
    let earlier = ids()[5];
    each_pair(&all, &all, |own, other, relation| {
        assert_eq!(yields(own, other, relation), other.id == earlier);
    });
}

/// The decision of release 0.5.0 for two clusters with leaders, in the form that it has there.
fn released(own: &History, other: &History, relation: Relation) -> bool {
    let (ours, theirs) = (own.lineage(), other.lineage());
    let is_unchecked = |one: &History| one.lineage().origin == Origin::RecoveredOffline && one.members == 1;
    let is_unused = |one: &History| one.members == 1 && !one.has_writes;
    let by_recovery = match relation.has_same_family {
        false => None,
        true if cluster_id::replaces(other.id, own.id) => Some(!is_unchecked(other)),
        true if cluster_id::replaces(own.id, other.id) => (!is_unchecked(own)).then_some(false),
        true => ([ours.origin, theirs.origin] == [Origin::RecoveredOnline; 2]).then_some(own.id < other.id),
    };
    let has_no_age = !relation.has_same_seed
        || relation.has_same_family
        || ours.formed_at.max(theirs.formed_at) == 0
        || (own.members == 1 && other.members == 1)
        || is_unused(own)
        || is_unused(other);
    let by_age = (!has_no_age).then_some((ours.formed_at, own.id) > (theirs.formed_at, other.id));
    let rank = |one: &History| (one.has_writes, one.has_served, one.id);
    let as_sole_voter = other.members != 1
        || (own.members == 1 && (other.has_writes || !other.seeks_other || rank(own) < rank(other)));
    by_recovery
        .or(by_age)
        .unwrap_or(own.is_sole_voter && as_sole_voter)
}

#[test]
fn beside_release_0_5_exactly_one_of_two_clusters_under_one_name_serves() {
    let (mut old, mut new) = (histories(true), histories(false));
    old.retain(|one| one.has_quorum);
    new.retain(|one| one.has_quorum);
    each_pair(&new, &old, |own, other, relation| {
        if relation.has_same_seed {
            let other_stops = released(other, own, relation);
            assert_ne!(yields(own, other, relation), other_stops, "{own:x?} {other:x?}");
            // A new node in the cluster of an old one decides as that does.
            assert_eq!(yields(other, own, relation), other_stops, "{own:x?} {other:x?}");
        }
    });
}
