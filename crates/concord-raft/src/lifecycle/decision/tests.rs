//! Decisions that depend on a race. `tests/cluster/life_cycle.rs` has the table of accidents.

pub(super) mod nodes;

use std::collections::BTreeSet;
use std::time::Duration;

use concord_core::clusters::Contents;
use concord_core::ids::{NodeId, Revision, Timestamp};
use concord_core::version::MachineVersion;

use super::*;
use crate::cluster_id::{self, Origin};
use crate::config::StartRules;
use crate::consensus::message::admin::{Acquaintance, Description, PromiseRequest};
use crate::consensus::message::choice::ChoiceFacts;
use crate::consensus::message::profile::Profile;
use crate::types::LogPosition;
use crate::types::Peer;

pub(super) fn seat(id: u64) -> Seat {
    let (address, store_id) = (format!("n{id}:1"), id.into());
    Seat {
        node_id: NodeId::new(id),
        peer: Peer { address, store_id },
    }
}

/// A new node, or a node of a cluster that has a leader and writes.
pub(super) fn node(id: u64, cluster_id: Option<u128>) -> Profile {
    let description = Description {
        node: seat(id),
        cluster_id,
        acquaintance: Acquaintance::Unknown,
    };
    let is_member = cluster_id.is_some();
    Profile {
        description,
        at_address: None,
        asker_votes: false,
        seeks_asker: false,
        seeds: Vec::new(),
        cluster_name: None,
        founders: 3,
        token: None,
        promised: None,
        has_seen_cluster: false,
        is_returning: false,
        has_damaged: false,
        has_served: is_member,
        members: 0,
        voters: Vec::new(),
        term: 0,
        has_leader: is_member,
        leads_in: None,
        without_quorum: Duration::ZERO,
        last: None,
        committed: 0,
        applied: u64::MAX,
        revision: 0,
        has_writes: is_member,
        contents: Contents::upto(Revision::EMPTY),
        requires_tokens: false,
        others: Vec::new(),
        is_held: false,
        yields_to: None,
        hold: None,
        choice: ChoiceFacts {
            may_join: true,
            ..ChoiceFacts::default()
        },
        is_recovering: false,
        newest_log: None,
        recovered_from: None,
        recorded_beginning: None,
        claim: None,
        record: None,
        lease_left: Duration::ZERO,
    }
}

pub(super) fn inputs(own: &Profile, seeds: &[Profile]) -> Inputs {
    let answer = |profile: &Profile| Answer {
        address: profile.description.node.peer.address.clone(),
        source: Source::Settings,
        had_cluster: false,
        profile: Ok(profile.clone()),
    };
    Inputs {
        own: own.clone(),
        machine_version: MachineVersion::NEWEST,
        promise: None,
        returns_to: None,
        has_log: false,
        is_sole_voter: own.members == 1,
        has_moved: false,
        is_removed: false,
        is_held: false,
        is_listening: false,
        frozen_for: None,
        awaits_choice: false,
        damaged: None,
        seen_cluster: None,
        replaced_by: None,
        resolves_seeds: false,
        cut_seed: None,
        epoch: None,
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
        Err(NoProfile::Silent("peer n4:1 does not answer".to_owned())),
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

/// A member with a leader, in a cluster of three with writes.
pub(super) fn member(id: u64, cluster_id: u128, revision: u64) -> Profile {
    Profile {
        members: 3,
        seeds: vec!["app:1".to_owned()],
        last: Some(LogPosition { term: 1, index: 9 }),
        revision,
        contents: Contents::upto(Revision::new(revision)),
        ..node(id, Some(cluster_id))
    }
}

/// I14, I5.
#[test]
fn of_two_sole_voters_at_most_one_serves_and_none_gives_up_writes() {
    let sole = |id: u64, bits: u8| Profile {
        members: 1,
        seeks_asker: true,
        has_writes: bits & 1 != 0,
        ..member(id, id.into(), u64::from(bits & 3))
    };
    for bits in 0..16 {
        let nodes = [sole(1, bits), sole(2, bits >> 2)];
        let decisions = [0, 1].map(|n| decide(&inputs(&nodes[n], &nodes)));
        let serving = decisions.iter().filter(|decision| **decision == Decision::Serve);
        let is_stalemate = nodes.iter().all(|node| node.has_writes) && bits & 3 <= bits >> 2;
        assert_eq!(serving.count(), usize::from(!is_stalemate), "{bits}");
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
        seeks_asker: true,
        seeds: Vec::new(),
        ..member(id, id.into(), id)
    };
    let serves = |own, other| {
        decide(&Inputs {
            is_sole_voter: true,
            ..inputs(&own, &[other])
        }) == Decision::Serve
    };
    assert!(serves(cluster(1, 2, true), cluster(2, 1, true)));
    assert!(serves(cluster(1, 1, true), cluster(2, 3, false)));
    assert!(!serves(cluster(3, 1, true), cluster(2, 3, true)));
}

pub(super) fn under_one_name(own: &Profile, other: &Profile) -> Inputs {
    Inputs {
        resolves_seeds: true,
        ..inputs(own, std::slice::from_ref(other))
    }
}

/// I14, I28.
#[test]
fn of_two_clusters_under_one_name_the_one_with_less_data_or_the_replaced_one_stops() {
    let now = Timestamp::new(1_700_000_000_000);
    let old = cluster_id::new(Origin::Formed, now, 1);
    let recovered = cluster_id::recovered(old, Origin::RecoveredOnline, now, 1);
    let holds =
        |own: &Profile, other: &Profile| matches!(decide(&under_one_name(own, other)), Decision::Hold(_));
    for (winner, loser) in [
        (member(1, 7, 9), member(2, old, 8)),
        (member(1, recovered, 8), member(2, old, 9)),
    ] {
        assert!(holds(&loser, &winner) && !holds(&winner, &loser), "{winner:x?}");
        let mut staging = winner;
        staging.seeds = vec!["staging:1".to_owned()];
        assert!(!holds(&loser, &staging));
    }
    let (production, leftover) = (
        member(1, 7, 2),
        Profile {
            has_leader: false,
            ..member(2, old, 9)
        },
    );
    assert!(!holds(&production, &leftover) && !holds(&leftover, &production));
    let mut new = inputs(&node(3, None), &[production, leftover]);
    new.resolves_seeds = true;
    new.own.seeds = vec!["app:1".to_owned()];
    assert_eq!(only_cluster(&new).unwrap().unwrap().id, 7);
}

#[test]
fn a_cluster_whose_voters_answer_is_shown_as_serving_only_with_a_leader() {
    for has_leader in [false, true] {
        let others = [4, 5].map(|id| {
            let mut node = member(id, 2, 5);
            node.has_leader = has_leader;
            node.voters = vec![[4, 5, 6].map(seat).to_vec()];
            node
        });
        let inputs = inputs(&member(1, 1, 9), &others);
        assert!(inputs.has_quorum(2));
        assert_eq!(inputs.other_clusters()[0].status(&inputs).serves, has_leader);
    }
}

/// A follower may not have the entry that adds a new node yet.
#[test]
fn a_node_is_not_forgotten_while_a_member_with_a_later_state_knows_it() {
    let member = |id, applied, acquaintance| {
        let mut profile = node(id, Some(9));
        profile.description.acquaintance = acquaintance;
        (profile.applied, profile.members, profile.has_leader) = (applied, 3, true);
        profile
    };
    let own = member(4, 0, Acquaintance::Member);
    let rejoins =
        |others: &[Profile]| matches!(member::decide(&inputs(&own, others)), Decision::Rejoin { .. });
    let unknown = |applied| member(2, applied, Acquaintance::Unknown);
    assert!(!rejoins(&[member(1, 8, Acquaintance::Member), unknown(7)]));
    assert!(rejoins(&[member(1, 8, Acquaintance::Member), unknown(9)]));
}
