//! When a hold begins, lasts and ends (I28), and the rules that guard it (I32).

use concord_core::ids::Revision;

use super::super::comparison::{Comparison, Work};
use super::super::tests::nodes::{begun, checked, held, recorded, with};
use super::super::tests::{inputs, member, seat, under_one_name};
use super::super::{Decision, NextStart, Restart};
use crate::consensus::message::profile::Profile;
use crate::lifecycle::assertions::check_decision;
use crate::phase::next_start::Choice;

fn leaderless(node: Profile) -> Profile {
    Profile {
        has_leader: false,
        ..node
    }
}

/// Returns `None` if the node serves, and otherwise whether it records its hold.
fn lasts(own: &Profile, other: &Profile) -> Option<bool> {
    let decision = checked(under_one_name(own, other));
    if let Decision::Hold(hold) = decision {
        return Some(hold.recorded.is_some());
    }
    assert_eq!(decision, Decision::Serve);
    None
}

#[test]
fn a_hold_is_recorded_when_its_cluster_has_stopped_and_the_other_continues() {
    // The lower id stands for the older cluster.
    let (own, other) = (member(1, 2, 5), member(2, 1, 9));
    assert_eq!(lasts(&own, &other), Some(false), "it has served until now");
    let stopped = held(own, 1);
    assert_eq!(lasts(&stopped, &other), Some(true));
    assert_eq!(
        lasts(&stopped, &held(other.clone(), 2)),
        Some(false),
        "both have stopped"
    );
    assert_eq!(
        lasts(&held(other.clone(), 2), &stopped),
        None,
        "the higher one continues"
    );
    let behind = Profile {
        applied: 8,
        ..stopped
    };
    assert_eq!(
        lasts(&behind, &other),
        Some(false),
        "its log may have later writes"
    );
}

#[test]
fn an_older_cluster_without_the_higher_revision_and_a_younger_one_both_record_a_hold() {
    for written in [5, 9] {
        let (old, young) = (member(1, 1, written), member(2, 2, 9));
        assert_eq!([lasts(&old, &young), lasts(&young, &old)], [Some(false); 2]);
        let (old_held, young_held) = (held(old.clone(), 2), held(young.clone(), 1));
        assert_eq!(
            lasts(&old_held, &young),
            Some(false),
            "the younger one has yet to stop"
        );
        assert_eq!(
            lasts(&young_held, &old),
            Some(false),
            "the older one has yet to stop"
        );
        assert_eq!(lasts(&old_held, &young_held), Some(false));
        assert_eq!(lasts(&young_held, &old_held), Some(true));
        let (old_recorded, young_recorded) = (recorded(old, 2), recorded(young, 1));
        assert_eq!(lasts(&old_held, &young_recorded), Some(true));
        assert_eq!(lasts(&old_recorded, &young_recorded), Some(true));
        assert_eq!(lasts(&young_recorded, &old_recorded), Some(true));
    }
}

#[test]
fn a_cluster_that_has_continued_stays_in_use_beside_the_hold_of_the_other() {
    let (old, young) = (member(1, 1, 5), member(2, 2, 9));
    assert_eq!(lasts(&young, &recorded(old.clone(), 2)), None);
    assert_eq!(lasts(&old, &recorded(young, 1)), None);
}

#[test]
fn the_higher_revision_continues_where_no_choice_is_possible() {
    let old = with(member(1, 1, 5), |node| node.choice.may_join = false);
    let young = member(2, 2, 9);
    assert_eq!((lasts(&old, &young), lasts(&young, &old)), (Some(false), None));
}

#[test]
fn nothing_that_the_other_cluster_does_ends_a_recorded_hold() {
    let own = recorded(member(1, 1, 9), 2);
    let lower = member(2, 2, 5);
    for other in [
        lower.clone(),
        leaderless(lower.clone()),
        held(lower.clone(), 1),
        member(2, 3, 5),
    ] {
        assert_eq!(lasts(&own, &other), Some(true), "{other:?}");
    }
    assert_eq!(lasts(&lower, &own), None, "the other never stops for it");
    assert_eq!(
        lasts(&member(3, 1, 9), &own),
        Some(true),
        "a member that was away copies it"
    );
    let alone = inputs(&own, &[]);
    assert!(matches!(checked(alone.clone()), Decision::Hold(hold) if hold.reason.contains("cluster choose")));
    assert!(check_decision(&alone, &Decision::Serve).is_err());
}

#[test]
fn inherited_writes_and_expiry_stop_no_cluster_with_writes_of_its_own() {
    let used = member(1, 1, 5);
    let restored = with(begun(member(2, 2, 900), 900, None), |node| node.revision = 950);
    assert_eq!(
        (lasts(&used, &restored), lasts(&restored, &used)),
        (None, Some(false))
    );
    let written = begun(member(2, 2, 901), 900, None);
    assert_eq!(
        (lasts(&used, &written), lasts(&written, &used)),
        (Some(false), Some(false))
    );
    let expired = with(member(2, 2, 4), |node| node.revision = 44);
    assert_eq!(
        (lasts(&used, &expired), lasts(&expired, &used)),
        (None, Some(false))
    );
}

#[test]
fn equal_seeds_or_an_equal_name_prove_one_deployment() {
    let node = |id: u64, seeds: &[&str], name: Option<&str>| {
        with(member(id, id.into(), id + 1), |node| {
            node.seeds = seeds.iter().map(ToString::to_string).collect();
            node.cluster_name = name.map(str::to_owned);
        })
    };
    for (seeds, names, stops) in [
        (&["b:1", "a:1"][..], [None, None], true),
        (&["a:1"], [None, None], false),
        (&["c:1"], [Some("billing"), Some("billing")], true),
        (&["a:1", "b:1"], [Some("billing"), Some("staging")], false),
    ] {
        let both = inputs(&node(1, &["a:1", "b:1"], names[0]), &[node(2, seeds, names[1])]);
        assert_eq!(checked(both) != Decision::Serve, stops, "{seeds:?} {names:?}");
    }
}

#[test]
fn addresses_prove_one_deployment_only_as_an_equal_list() {
    let node = |id: u64, seeds: &[&str]| {
        with(member(id, id.into(), id + 1), |node| {
            node.seeds = seeds.iter().map(ToString::to_string).collect();
        })
    };
    // The seeds of this node lack its own address.
    let own = node(1, &["10.0.0.1:1", "10.0.0.3:1", "app:1"]);
    for (seeds, stops) in [
        (&["10.0.0.3:1", "10.0.0.7:1"][..], false),
        (&["10.0.0.7:1", "app:1"], true),
        (&["app:1", "10.0.0.3:1", "10.0.0.1:1"], true),
    ] {
        assert_eq!(lasts(&own, &node(2, seeds)).is_some(), stops, "{seeds:?}");
    }
}

#[test]
fn an_empty_cluster_gives_up_its_directories_only_for_one_that_serves() {
    let empty = Profile {
        has_writes: false,
        ..held(member(1, 1, 1), 2)
    };
    let other = member(2, 2, 9);
    assert_eq!(lasts(&empty, &leaderless(other.clone())), Some(false));
    assert_eq!(lasts(&empty, &recorded(other.clone(), 3)), Some(false));
    let leaves = checked(under_one_name(&empty, &other));
    assert!(matches!(leaves, Decision::Restart(_)));
    assert!(check_decision(&under_one_name(&empty, &leaderless(other.clone())), &leaves).is_err());
    assert!(check_decision(&under_one_name(&member(1, 1, 5), &other), &leaves).is_err());
}

fn chosen() -> Profile {
    let choice = Choice {
        kept: 1,
        given_up: vec![2],
        issued: Revision::new(9),
    };
    begun(member(1, 3, 900), 900, Some(choice))
}

#[test]
fn a_given_up_cluster_joins_the_chosen_one_and_never_stops_it() {
    let given_up = member(2, 2, 2_000);
    assert_eq!(lasts(&chosen(), &given_up), None);
    let decision = checked(under_one_name(&given_up, &chosen()));
    assert!(matches!(
        decision,
        Decision::Restart(Restart {
            next: NextStart::GiveUp(_),
            ..
        })
    ));
    assert!(check_decision(&under_one_name(&given_up, &member(1, 3, 3_000)), &decision).is_err());
}

#[test]
fn a_choice_needs_a_known_cluster_its_majority_and_unchanged_facts() {
    let work = |own: &Profile, other: &Profile, keep| {
        let inputs = under_one_name(own, other);
        Comparison::of(&inputs).work(&inputs, keep, None)
    };
    let refusal = |own: &Profile, other: &Profile, keep| work(own, other, keep).unwrap_err();
    let (own, other) = (member(1, 1, 5), member(2, 2, 9));
    assert_eq!(work(&own, &other, 2), Ok(Work::Recover(2)));
    assert!(refusal(&own, &other, 7).contains("is unknown"));
    assert!(refusal(&own, &own, 1).contains("nothing to choose"));
    let minority = with(other.clone(), |node| {
        node.voters = vec![[2, 3, 4].map(seat).to_vec()]
    });
    assert!(refusal(&own, &minority, 2).contains("most of its voters"));
    assert_eq!(work(&own, &leaderless(minority), 2), Ok(Work::Recover(2)));
    assert!(refusal(&recorded(own.clone(), 2), &own, 2).contains("Start one"));
    for keep in [1, 3] {
        assert_eq!(work(&other, &chosen(), keep), Ok(Work::Begun(1)));
    }
    assert!(refusal(&other, &chosen(), 2).contains("was given up"));

    let plans = Comparison::of(&under_one_name(&own, &other)).summaries();
    let later = Comparison::of(&under_one_name(&own, &member(2, 2, 10)));
    assert!(later.check_plan(1, Some(&plans[0].plan)).is_err());
    assert_eq!(later.check_plan(2, Some(&plans[1].plan)), Ok(()));
}
