//! Decisions that depend on a race, or on another release. `tests/cluster/life_cycle.rs` has the table of accidents.

use std::collections::BTreeSet;

use super::*;
use crate::config::StartRules;
use crate::consensus::message::admin::{Acquaintance, Description, PromiseRequest};
use crate::consensus::message::profile::Profile;
use crate::consensus::message::{decode_answer, encode_answer};
use crate::consensus::types::Peer;

fn seat(id: u64) -> Seat {
    let (address, store_id) = (format!("n{id}:1"), id.into());
    Seat {
        node_id: NodeId::new(id),
        peer: Peer { address, store_id },
    }
}

fn node(id: u64, cluster_id: Option<u128>) -> Profile {
    let description = Description {
        node: seat(id),
        cluster_id,
        acquaintance: Acquaintance::Unknown,
    };
    Profile {
        founders: 3,
        ..Profile::assumed(description, &seat(id))
    }
}

fn inputs(own: &Profile, seeds: &[Profile]) -> Inputs {
    let answer = |profile: &Profile| Answer {
        address: profile.description.node.peer.address.clone(),
        source: Source::Settings,
        had_cluster: false,
        profile: Ok(profile.clone()),
    };
    Inputs {
        own: own.clone(),
        promise: None,
        returns_to: None,
        has_log: false,
        is_sole_voter: own.members == 1,
        has_moved: false,
        is_removed: false,
        is_held: false,
        is_listening: false,
        rules: StartRules::default(),
        founding: Founding::Counted(3),
        may_return: true,
        may_rejoin: false,
        suggested: BTreeSet::new(),
        answers: seeds.iter().map(answer).collect(),
    }
}

/// I14: the fourth node is no founder, but may belong to other founders or to a cluster.
#[test]
fn founders_wait_for_every_node_under_their_name() {
    let (nodes, members) = (
        [1, 2, 3, 4].map(|id| node(id, None)),
        vec![seat(1), seat(2), seat(3)],
    );
    let mut inputs = inputs(&nodes[0], &nodes);
    inputs.own.token = Some(1);
    assert_eq!(decide(&inputs), Decision::Start(Step::Propose(members.clone())));
    inputs.promise = Some(PromiseRequest {
        initiator: NodeId::new(1),
        round: 1,
        cluster_id: 9,
        members: members.clone(),
    });
    assert_eq!(decide(&inputs), Decision::Start(Step::Form(members)));
    for fourth in [
        Err("peer n4:1 does not answer".to_owned()),
        Ok(Profile {
            promised: Some(8),
            ..node(4, None)
        }),
        Ok(Profile {
            is_returning: true,
            ..node(4, None)
        }),
        Ok(Profile {
            token: Some(2),
            ..node(4, None)
        }),
    ] {
        inputs.answers[3].profile = fourth;
        let decision = decide(&inputs);
        assert!(
            matches!(&decision, Decision::Wait(reason) if reason.contains("n4:1")),
            "{decision:?}"
        );
    }
}

/// I14, I5.
#[test]
fn of_two_sole_voters_at_most_one_serves_and_none_gives_up_writes() {
    let sole = |id: u64, bits: u8| Profile {
        members: 1,
        seeks_asker: true,
        has_writes: bits & 1 != 0,
        has_served: bits & 2 != 0,
        ..node(id, Some(id.into()))
    };
    for bits in 0..16 {
        let nodes = [sole(1, bits), sole(2, bits >> 2)];
        let decisions = [0, 1].map(|n| decide(&inputs(&nodes[n], &nodes)));
        let serving = decisions
            .iter()
            .filter(|decision| **decision == Decision::Serve)
            .count();
        assert_eq!(
            serving,
            usize::from(!nodes.iter().all(|node| node.has_writes)),
            "{bits}"
        );
        for (node, decision) in nodes.iter().zip(decisions) {
            assert!(!(node.has_writes && matches!(decision, Decision::Restart(_))));
        }
    }
}

#[test]
fn a_sole_voter_serves_beside_a_stray_node_or_a_former_minority() {
    let cluster = |id: u64, members, has_leader| Profile {
        members,
        has_leader,
        ..node(id, Some(id.into()))
    };
    let serves = |own, other| {
        decide(&Inputs {
            is_sole_voter: true,
            ..inputs(&own, &[other])
        }) == Decision::Serve
    };
    assert!(serves(cluster(1, 2, true), cluster(2, 1, true)));
    assert!(serves(cluster(1, 1, true), cluster(2, 3, false)));
    assert!(!serves(cluster(1, 1, true), cluster(2, 3, true)));
    assert!(
        !serves(cluster(1, 1, true), node(2, Some(2))),
        "an earlier release"
    );
}

#[test]
fn the_committed_bytes_of_a_profile_are_read_with_later_fields() {
    let profile = Profile {
        members: 5,
        applied: 6,
        has_writes: true,
        token: Some(7),
        ..node(1, None)
    };
    let bytes = encode_answer(&Ok(profile.clone()));
    let own = b"\0\0\0\x05\0\0\0\0\x06\0\0\0\0\0\0\0\x01\0\0\x03\0\0\0\0\x01\x07\0\0\0\0\0\0\0";
    assert_eq!(
        bytes,
        [&encode_answer(&Ok(profile.description.clone()))[..], own].concat()
    );
    assert_eq!(
        decode_answer(&[&bytes[..], b"later"].concat().into()),
        Ok(Ok(profile))
    );
    assert!((0..bytes.len()).all(|end| decode_answer::<Profile>(&bytes.slice(..end)).is_err()));
}
