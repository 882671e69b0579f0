//! A peer of a release before 0.8.0 is refused, and counts as having data (I14, I28).

use std::time::Duration;

use super::super::comparison::Comparison;
use super::super::epoch::{EpochInputs, Seen};
use super::super::tests::nodes::{checked, held, recorded};
use super::super::tests::{inputs, member, node, seat};
use super::super::{Founding, survivor};
use super::*;
use crate::consensus::message::profile::Profile;
use crate::lifecycle::bootstrap::epoch::record::{ClusterRecord, State};

/// Adds the answer of the old node 9.
fn beside(mut inputs: Inputs, source: Source, cluster_id: Option<u128>) -> Inputs {
    let description = Description {
        node: seat(9),
        cluster_id,
        acquaintance: Acquaintance::Unknown,
    };
    inputs.answers.push(Answer {
        address: "n9:1".to_owned(),
        source,
        had_cluster: false,
        profile: Err(NoProfile::OldPeer {
            address: "n9:1".to_owned(),
            description: Box::new(description),
        }),
    });
    inputs
}

fn refusal() -> String {
    reasons::old_peer("n9:1")
}

fn holds(inputs: Inputs) -> bool {
    matches!(checked(inputs), Decision::Hold(hold) if hold.reason == refusal())
}

#[test]
fn a_new_node_neither_forms_nor_joins_a_cluster() {
    let alone = Inputs {
        founding: Founding::Listed(vec!["n1:1".to_owned()]),
        ..inputs(&node(1, None), &[])
    };
    let joining = inputs(&node(1, None), &[member(2, 2, 5)]);
    for new in [alone, joining] {
        assert!(matches!(checked(new.clone()), Decision::Start(_)));
        for source in [Source::Settings, Source::Caller, Source::Member] {
            assert_eq!(
                checked(beside(new.clone(), source, Some(7))),
                Decision::Wait(refusal())
            );
        }
    }
}

#[test]
fn no_instance_takes_the_cluster_of_an_old_peer_over() {
    let after = Duration::from_secs(30);
    let record = ClusterRecord {
        number: 9,
        state: State::Open,
        cluster_id: 7,
        takeover_after: Some(after),
        ..ClusterRecord::default()
    };
    let epoch = EpochInputs {
        seen: Seen::Found {
            record: Box::new(record),
            unchanged_for: after * 10,
        },
        awaits: None,
        members: Vec::new(),
        claim: None,
        first_number: 9,
        has_followed_record: true,
        location: "s3://b".to_owned(),
        election_max: Duration::from_secs(1),
    };
    let leaderless = Profile {
        has_leader: false,
        ..member(1, 7, 5)
    };
    let [new, survivor] = [node(1, None), leaderless].map(|own| {
        let mut taking = inputs(&own, &[]);
        taking.rules.takeover_after = Some(after);
        taking.epoch = Some(epoch.clone());
        assert!(matches!(checked(taking.clone()), Decision::Epoch(_)));
        beside(taking, Source::Settings, Some(7))
    });
    assert_eq!(checked(new), Decision::Wait(refusal()));
    assert!(holds(survivor));
}

#[test]
fn a_member_stops_beside_an_old_member_unless_the_cluster_is_upgraded() {
    let mut mixed = beside(inputs(&member(1, 1, 5), &[]), Source::Member, Some(1));
    assert_eq!(checked(mixed.clone()), Decision::Serve);
    mixed.machine_version = MachineVersion::SEVENTH;
    assert_eq!(checked(mixed.clone()), Decision::Stop(Cause::OldPeer(refusal())));
    mixed.answers.clear();
    assert_eq!(checked(mixed), Decision::Serve, "old data alone is no old peer");
}

#[test]
fn a_member_serves_no_client_beside_an_old_cluster_of_its_deployment() {
    let mut own = inputs(&member(1, 1, 5), &[]);
    own.rules.has_fixed_address = true;
    assert!(holds(beside(own.clone(), Source::Settings, Some(2))));
    assert_eq!(
        checked(beside(own.clone(), Source::Settings, None)),
        Decision::Serve
    );

    let mut called = beside(own, Source::Caller, Some(2));
    assert_eq!(checked(called.clone()), Decision::Serve, "another deployment");
    if let Err(NoProfile::OldPeer { description, .. }) = &mut called.answers[0].profile {
        description.acquaintance = Acquaintance::Replaced(seat(1));
    }
    assert!(holds(called), "it misses a member at this address");
}

#[test]
fn no_member_gives_its_directory_up() {
    let empty = |node| Profile {
        has_writes: false,
        ..node
    };
    for own in [held(member(1, 1, 1), 2), recorded(member(1, 1, 1), 2)].map(empty) {
        let leaving = inputs(&own, &[member(2, 2, 9)]);
        assert!(matches!(checked(leaving.clone()), Decision::Restart(_)));
        assert!(holds(beside(leaving.clone(), Source::Member, Some(1))));
        assert!(holds(beside(leaving, Source::Settings, Some(3))));
    }
}

#[test]
fn a_recovery_and_a_choice_are_refused() {
    let leaderless = Profile {
        has_leader: false,
        ..member(1, 1, 5)
    };
    let lost = inputs(&leaderless, &[]);
    assert!(survivor::participants(&lost).is_ok());
    let lost = beside(lost, Source::Member, Some(1));
    assert_eq!(survivor::participants(&lost), Err(refusal()));

    let two = beside(
        inputs(&member(1, 1, 5), &[member(2, 2, 9)]),
        Source::Member,
        Some(2),
    );
    assert_eq!(Comparison::of(&two).work(&two, 1, None), Err(refusal()));
}
