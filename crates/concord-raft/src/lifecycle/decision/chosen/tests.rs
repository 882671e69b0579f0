//! A choice that is interrupted or repeated loses no write (I28), and the rules that guard that (I32).

use std::time::Duration;

use concord_core::ids::{Revision, Timestamp};

use super::super::comparison::{Comparison, Work};
use super::super::tests::nodes::{begun, checked, held, recorded, with};
use super::super::tests::{inputs, member, node, seat};
use super::super::{Decision, NextStart, Restart, decide};
use super::*;
use crate::cluster_id::{self, Origin};
use crate::consensus::message::choice::ChoiceFacts;
use crate::lifecycle::assertions::check_decision;
use crate::phase::next_start::ChoiceAttempt;

const NOW: Timestamp = Timestamp::new(1_700_000_000_000);
const STRAY: u128 = 2;

fn kept() -> u128 {
    cluster_id::new(Origin::Formed, NOW, 1)
}

fn with_facts(node: Profile, change: impl FnOnce(&mut ChoiceFacts)) -> Profile {
    with(node, |node| change(&mut node.choice))
}

const fn upto(index: u64) -> LogPosition {
    LogPosition { term: 1, index }
}

fn with_log(node: Profile, index: u64) -> Profile {
    with(node, |node| node.last = Some(upto(index)))
}

fn of_three(node: Profile) -> Profile {
    with(node, |node| node.voters = vec![[1, 2, 3].map(seat).to_vec()])
}

fn attempt(id: u128, earlier: &[u128]) -> ChoiceAttempt {
    ChoiceAttempt {
        id,
        has_majority: true,
        clusters: vec![kept(), STRAY],
        earlier: earlier.to_vec(),
        addresses: Vec::new(),
    }
}

/// Returns a node of the cluster that an attempt has made from a log. It began at revision 900, and has come to `revision`.
fn successor(id: u64, attempt: ChoiceAttempt, last: u64, revision: u64) -> Profile {
    // The earlier attempt has the higher id, which would outrank the later one.
    let cluster_id = cluster_id::recovered(kept(), Origin::RecoveredOnline, NOW, 100 - attempt.id);
    let choice = Choice {
        kept: kept(),
        given_up: vec![STRAY],
        issued: Revision::new(9),
    };
    let finished = FinishedChoice {
        cluster_id,
        last: upto(last),
        definitions: 0,
        attempt,
    };
    let node = begun(member(id, cluster_id, revision), 900, Some(choice));
    with_facts(node, |facts| facts.finished = Some(finished))
}

fn id_of(node: &Profile) -> u128 {
    node.description.cluster_id.unwrap()
}

fn frozen(own: &Profile, others: &[Profile]) -> Inputs {
    let own = with_facts(own.clone(), |facts| facts.begun = Some(attempt(1, &[])));
    Inputs {
        frozen_for: Some(Duration::from_hours(72)),
        awaits_choice: true,
        ..inputs(&own, others)
    }
}

fn next_start(inputs: Inputs) -> Option<NextStart> {
    let Decision::Restart(Restart { next, .. }) = checked(inputs) else {
        return None;
    };
    Some(next)
}

fn work(inputs: &Inputs, keep: u128, confirmed: Option<&str>) -> Result<Work, String> {
    Comparison::of(inputs).work(inputs, keep, confirmed)
}

#[test]
fn no_time_ends_the_freeze_of_a_choice_and_the_repeated_command_does() {
    let (own, stray) = (member(1, kept(), 5), member(4, STRAY, 1));
    for others in [&[][..], &[stray]] {
        let waiting = frozen(&own, others);
        assert_eq!(checked(waiting.clone()), Decision::AwaitRecovery);
        assert!(check_decision(&waiting, &Decision::Serve).is_err());
        assert_eq!(work(&waiting, kept(), None), Ok(Work::Recover(kept())));
        let comparison = Comparison::of(&waiting);
        assert!(
            comparison
                .unfinished()
                .unwrap()
                .contains(&format!("--keep {:032x}", kept()))
        );
        assert_eq!(comparison.choice(kept()).given_up, [STRAY]);
        let repeated = comparison.attempt(kept(), 0);
        assert_eq!((repeated.id, repeated.earlier), (2, vec![1]));
    }
}

#[test]
fn a_repeated_command_gives_up_no_cluster_that_has_appeared_since() {
    let recovered = cluster_id::recovered(kept(), Origin::RecoveredOnline, NOW, 7);
    let late = frozen(&member(1, kept(), 5), &[member(2, recovered, 950)]);
    assert!(work(&late, kept(), None).unwrap_err().contains("name a plan"));
    assert_eq!(work(&late, recovered, None), Ok(Work::Recover(recovered)));
}

#[test]
fn the_plan_of_an_interrupted_choice_holds_without_its_survivor() {
    let [first, second, third] = [1, 2, 3].map(|id| of_three(member(id, kept(), 5)));
    let stray = member(4, STRAY, 1);
    let plan = |nodes: &[Profile]| {
        let summaries = Comparison::of(&inputs(&stray, nodes)).summaries();
        summaries.last().unwrap().plan.clone()
    };
    let shown = plan(&[first, second.clone(), third.clone()]);
    assert_eq!(plan(&[second, third.clone()]), shown);
    assert_ne!(plan(&[third]), shown, "the missing voters may have later writes");
}

#[test]
fn no_node_of_the_chosen_cluster_gives_up_a_longer_log() {
    let chosen = [successor(1, attempt(1, &[]), 9, 900)];
    let level = member(2, kept(), 5);
    let Some(NextStart::Enter { place, .. }) = next_start(frozen(&level, &chosen)) else {
        panic!("the successor has all of its entries");
    };
    assert_eq!((place.cluster_id, place.is_given_up), (kept(), false));

    let longer = with_log(level, 10);
    for beside in [inputs(&longer, &chosen), frozen(&longer, &chosen)] {
        let decision = checked(beside.clone());
        assert!(
            matches!(decision, Decision::Hold(hold) if hold.other.is_none() && hold.reason.contains("may have writes"))
        );
        let (reason, next) = (String::new(), NextStart::GiveUp(place.clone()));
        let broken = check_decision(&beside, &Decision::Restart(Restart { reason, next }));
        assert!(broken.unwrap_err().0.contains("longer than its successor's"));
    }
}

#[test]
fn only_a_plan_or_the_new_id_chooses_between_a_successor_and_a_longer_log() {
    let chosen = successor(1, attempt(1, &[]), 9, 901);
    let both = inputs(&with_log(member(2, kept(), 5), 10), std::slice::from_ref(&chosen));
    assert!(work(&both, kept(), None).unwrap_err().contains("name a plan"));
    let plan = Comparison::of(&both).summaries().remove(0).plan;
    assert_eq!(work(&both, kept(), Some(&plan)), Ok(Work::Recover(kept())));
    assert_eq!(
        work(&both, id_of(&chosen), None),
        Ok(Work::Recover(id_of(&chosen)))
    );
    let given_up = Comparison::of(&both).choice(id_of(&chosen)).given_up;
    assert_eq!(given_up, [kept(), STRAY], "the silent cluster stays given up");
}

#[test]
fn an_earlier_attempt_that_has_only_changed_a_token_keeps_its_files() {
    let later = [successor(2, attempt(2, &[1]), 9, 900)];
    let unchanged = with(successor(1, attempt(1, &[]), 9, 900), |node| node.is_held = true);
    assert!(next_start(inputs(&unchanged, &later)).is_some());
    let changed = with_facts(unchanged, |facts| facts.definitions = 1);
    assert!(next_start(inputs(&changed, &later)).is_none());
}

#[test]
fn a_later_attempt_replaces_an_earlier_one_that_has_no_writes_of_its_own() {
    let later = [successor(2, attempt(2, &[1]), 9, 900)];
    let earlier = |last, revision| successor(1, attempt(1, &[]), last, revision);
    let stopped = |node: Profile| with(node, |node| node.is_held = true);
    for revision in [900, 901] {
        assert_eq!(
            checked(inputs(&later[0], &[earlier(9, revision)])),
            Decision::Serve
        );
        assert!(matches!(
            checked(inputs(&earlier(9, revision), &later)),
            Decision::Hold(_)
        ));
    }
    // The further entry was not committed, because a majority lacks it.
    let unused = stopped(earlier(10, 900));
    assert!(
        matches!(next_start(inputs(&unused, &later)), Some(NextStart::Withdraw(place)) if !place.is_given_up)
    );
    assert_eq!(
        work(&inputs(&unused, &later), kept(), None),
        Ok(Work::Begun(kept()))
    );

    let used = inputs(&stopped(earlier(9, 901)), &later);
    assert!(work(&used, kept(), None).unwrap_err().contains("name a plan"));
    assert_eq!(next_start(used), None);
    let behind = Profile {
        applied: 8,
        ..unused.clone()
    };
    assert_eq!(next_start(inputs(&behind, &later)), None);
    let of_minority = ChoiceAttempt {
        has_majority: false,
        ..attempt(2, &[1])
    };
    let of_minority = [successor(2, of_minority, 9, 900)];
    assert_eq!(next_start(inputs(&unused, &of_minority)), None);
    assert_eq!(checked(inputs(&earlier(9, 901), &of_minority)), Decision::Serve);
    let unaware = successor(2, attempt(2, &[]), 9, 900);
    assert_eq!(next_start(inputs(&unused, &[unaware])), None);
}

#[test]
fn a_node_that_was_given_up_joins_without_a_vote_and_is_named() {
    let chosen = [successor(1, attempt(1, &[]), 9, 900)];
    let stray = Profile {
        asker_votes: true,
        ..member(4, STRAY, 1)
    };
    let empty = Profile {
        has_writes: false,
        members: 1,
        ..stray.clone()
    };
    for own in [&stray, &empty] {
        let next = next_start(inputs(own, &chosen));
        let Some(NextStart::GiveUp(place) | NextStart::Enter { place, .. }) = next else {
            panic!("{next:?}");
        };
        assert!(place.is_given_up && !place.was_voter);
    }
    let before = inputs(&member(1, kept(), 5), &[stray]);
    let named = Comparison::of(&before)
        .without_vote(&before, kept(), None)
        .unwrap();
    assert!(
        named.contains("vote: node 4 at n4:1. ") && named.contains("concord cluster remove"),
        "{named}"
    );
}

#[test]
fn a_choice_covers_the_holds_of_every_cluster_that_answers() {
    let covered = |own: &Profile, others: &[Profile]| {
        let found = inputs(own, others);
        assert_eq!(work(&found, 1, None), Ok(Work::Recover(1)));
        Comparison::of(&found).choice(1).given_up
    };
    let first = recorded(member(1, 1, 5), 2);
    assert_eq!(
        covered(&node(9, None), std::slice::from_ref(&first)),
        [2],
        "a node without data"
    );
    for second in [
        recorded(member(2, 2, 6), 3),
        held(member(2, 2, 6), 3),
        with_facts(member(2, 2, 6), |facts| facts.seen = vec![3]),
    ] {
        assert_eq!(covered(&first, &[second]), [2, 3]);
    }
}

#[test]
fn a_choice_is_refused_if_its_voters_would_not_join() {
    let voter = |id| of_three(member(id, kept(), 5));
    let outcome = |nodes: &[Profile]| work(&inputs(&member(4, STRAY, 1), nodes), kept(), None);
    // Node 1 is the survivor.
    let staying = with_facts(voter(2), |facts| facts.may_join = false);
    assert!(
        outcome(&[voter(1), staying.clone(), voter(3)])
            .unwrap_err()
            .contains("replace_damaged")
    );
    let warnings = Comparison::of(&inputs(&member(4, STRAY, 1), std::slice::from_ref(&staying))).warnings();
    assert!(
        warnings.iter().any(|warning| warning.contains("replace_damaged")),
        "{warnings:?}"
    );

    let left_behind = Inputs {
        may_return: false,
        ..frozen(&staying, &[successor(1, attempt(1, &[]), 9, 900)])
    };
    assert!(matches!(decide(&left_behind), Decision::Hold(hold) if hold.reason.contains("replace_damaged")));
}
