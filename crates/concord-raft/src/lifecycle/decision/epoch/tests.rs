//! The table of the decisions under a cluster record.

use concord_core::ids::Timestamp;

use super::super::tests::{inputs, node};
use super::*;
use crate::cluster_id::Origin;
use crate::lifecycle::bootstrap::epoch::record::{End, Takeover};
use crate::lifecycle::decision::Step;
use crate::limits::TERMS_PER_EPOCH;
use crate::types::LogPosition;

const CLUSTER: u128 = 7;
const SECOND: Duration = Duration::from_secs(1);

/// A member without a leader, whose log began in an epoch.
fn member(id: u64, cluster_id: u128, epoch: u64, index: u64) -> Profile {
    let last = Some(LogPosition {
        term: epoch * TERMS_PER_EPOCH + 1,
        index,
    });
    Profile {
        has_leader: false,
        members: 3,
        last,
        ..node(id, Some(cluster_id))
    }
}

fn led(id: u64, cluster_id: u128, epoch: u64) -> Profile {
    Profile {
        has_leader: true,
        ..member(id, cluster_id, epoch, 50)
    }
}

fn record(state: State) -> ClusterRecord {
    ClusterRecord {
        number: 9,
        epoch: 2,
        state,
        cluster_id: CLUSTER,
        log_epoch: Some(2),
        ..ClusterRecord::default()
    }
}

fn found(record: ClusterRecord, seconds: u32) -> Seen {
    Seen::Found {
        record: Box::new(record),
        unchanged_for: SECOND * seconds,
    }
}

/// Returns a word for the decision of a node that may take over after 30 s.
fn decided(own: &Profile, others: &[Profile], seen: Seen, awaits: Option<Awaited>) -> &'static str {
    decided_with(own, others, seen, |epoch| epoch.awaits = awaits)
}

fn decided_with(
    own: &Profile,
    others: &[Profile],
    seen: Seen,
    change: impl Fn(&mut EpochInputs),
) -> &'static str {
    let mut inputs = inputs(own, others);
    inputs.rules.takeover_after = Some(SECOND * 30);
    let mut epoch = EpochInputs {
        seen,
        awaits: None,
        members: Vec::new(),
        claim: None,
        first_number: 8,
        has_followed_record: true,
        location: "s3://b".to_owned(),
        election_max: SECOND,
    };
    change(&mut epoch);
    match decide(&inputs, &epoch) {
        Decision::Epoch(EpochStep::Touch(_)) => "touches",
        Decision::Epoch(EpochStep::Claim(_)) => "claims",
        Decision::Epoch(EpochStep::Open(_)) => "opens",
        Decision::Start(Step::Join(_)) => "joins",
        Decision::Serve => "serves",
        Decision::Wait(reason) if reason.contains("concord backup continue s3://b") => "names the command",
        Decision::Wait(_) | Decision::AwaitRecord { .. } => "waits",
        Decision::Restart(Restart {
            next: NextStart::Follow { has_more, .. },
            ..
        }) => match has_more {
            true => "keeps its files and follows",
            false => "follows",
        },
        other @ (Decision::Start(_)
        | Decision::Listen
        | Decision::Refuse(_)
        | Decision::Hold(_)
        | Decision::Epoch(_)
        | Decision::AwaitRecovery
        | Decision::Rejoin { .. }
        | Decision::Restart(_)
        | Decision::Stop(_)) => panic!("{other:?}"),
    }
}

#[test]
fn a_new_instance_forms_joins_continues_or_waits() {
    let timed = ClusterRecord {
        takeover_after: Some(SECOND * 40),
        ..record(State::Open)
    };
    let claimed = ClusterRecord {
        claim: Some(1),
        ..record(State::Closed)
    };
    let only_archive = ClusterRecord {
        number: 0,
        log_epoch: None,
        ..record(State::Open)
    };
    let (leader, survivor, earlier) = (led(2, CLUSTER, 2), member(2, CLUSTER, 2, 50), led(2, CLUSTER, 1));
    for (seen, other, expected) in [
        (Seen::Empty, None, "claims"),
        (Seen::Empty, Some(&leader), "joins"),
        (Seen::Failed("denied".to_owned()), None, "waits"),
        (Seen::Failed("denied".to_owned()), Some(&leader), "joins"),
        (found(record(State::Open), 0), Some(&leader), "joins"),
        (found(record(State::Open), 0), Some(&earlier), "names the command"),
        (found(record(State::Open), 9_999), None, "names the command"),
        (found(only_archive, 9_999), None, "names the command"),
        (found(record(State::Closed), 0), Some(&survivor), "claims"),
        (found(claimed.clone(), 14), None, "waits"),
        (found(claimed, 15), None, "claims"),
        (found(record(State::Abandoned), 14), None, "waits"),
        (found(record(State::Abandoned), 15), None, "claims"),
        (found(record(State::Abandoned), 15), Some(&leader), "joins"),
        (found(timed.clone(), 39), None, "waits"),
        (found(timed.clone(), 40), None, "claims"),
        (found(timed.clone(), 40), Some(&survivor), "waits"),
        (found(timed, 70), Some(&survivor), "claims"),
    ] {
        let (others, case) = (Vec::from_iter(other.cloned()), format!("{seen:?} {other:?}"));
        assert_eq!(decided(&node(1, None), &others, seen, None), expected, "{case}");
    }
}

#[test]
fn a_directory_serves_only_in_its_epoch() {
    let (own, failed) = (member(1, CLUSTER, 2, 50), || Seen::Failed("timeout".to_owned()));
    let closed_by = |store_id| ClusterRecord {
        end: Some(End {
            history: 1,
            index: 50,
            store_id,
            term: Some(2 * TERMS_PER_EPOCH + 1),
        }),
        ..record(State::Closed)
    };
    let later = ClusterRecord {
        log_epoch: Some(3),
        ..record(State::Open)
    };
    let claimed = ClusterRecord {
        claim: Some(4),
        ..closed_by(1)
    };
    let of_another = ClusterRecord {
        cluster_id: 8,
        ..record(State::Open)
    };
    for (seen, others, awaits, expected) in [
        (found(record(State::Open), 9_999), vec![], None, "serves"),
        (failed(), vec![], None, "serves"),
        (failed(), vec![], Some(Awaited::Closed), "waits"),
        (failed(), vec![led(2, CLUSTER, 3)], None, "waits"),
        (Seen::Empty, vec![], Some(Awaited::Closed), "waits"),
        (
            found(record(State::Open), 0),
            vec![],
            Some(Awaited::Closed),
            "opens",
        ),
        (found(closed_by(1), 0), vec![], Some(Awaited::Closed), "opens"),
        (found(closed_by(2), 0), vec![], None, "claims"),
        (found(claimed.clone(), 0), vec![], Some(Awaited::Closed), "waits"),
        (
            found(claimed.clone(), 0),
            vec![],
            Some(Awaited::Claim(3)),
            "waits",
        ),
        (found(claimed, 0), vec![], Some(Awaited::Claim(4)), "opens"),
        (found(later.clone(), 0), vec![], None, "waits"),
        (found(later, 0), vec![led(2, CLUSTER, 3)], None, "follows"),
        (found(of_another, 0), vec![led(2, 8, 2)], None, "waits"),
    ] {
        let case = format!("{seen:?} {awaits:?}");
        assert_eq!(decided(&own, &others, seen, awaits), expected, "{case}");
    }
}

#[test]
fn a_directory_with_more_than_a_takeover_has_kept_is_named() {
    let cluster_id = cluster_id::recovered(CLUSTER, Origin::RecoveredOnline, Timestamp::new(0), 1);
    let takeover = Some(Takeover {
        epoch: 3,
        at_ms: 0,
        former: CLUSTER,
        index: 50,
        revision: 40,
        state_at_ms: 0,
        is_from_log: false,
    });
    let record = ClusterRecord {
        cluster_id,
        log_epoch: Some(3),
        takeover,
        ..record(State::Open)
    };
    for (index, expected) in [(50, "follows"), (51, "keeps its files and follows")] {
        let own = member(1, CLUSTER, 2, index);
        assert_eq!(
            decided(&own, &[led(2, cluster_id, 3)], found(record.clone(), 0), None),
            expected
        );
    }
}

fn closed_after(index: u64, term: u64) -> ClusterRecord {
    let term = Some(2 * TERMS_PER_EPOCH + term);
    ClusterRecord {
        end: Some(End {
            history: 1,
            index,
            store_id: 99,
            term,
        }),
        ..record(State::Closed)
    }
}

#[test]
fn no_epoch_replaces_a_log_that_has_grown_since_the_record_was_closed() {
    let (newer, new) = (member(1, CLUSTER, 2, 51), node(3, None));
    let claimed = ClusterRecord {
        claim: Some(4),
        ..closed_after(50, 1)
    };
    for (own, other, record, expected) in [
        (&newer, None, closed_after(50, 1), "opens"),
        (&newer, None, claimed.clone(), "opens"),
        (&newer, None, closed_after(50, 2), "claims"),
        (
            &member(2, CLUSTER, 2, 40),
            Some(&newer),
            closed_after(50, 1),
            "serves",
        ),
        (&new, Some(&newer), closed_after(50, 1), "joins"),
        (&new, Some(&newer), claimed, "joins"),
        (&member(1, CLUSTER, 3, 60), None, closed_after(50, 1), "waits"),
    ] {
        let (others, case) = (Vec::from_iter(other.cloned()), format!("{own:?} {record:?}"));
        assert_eq!(decided(own, &others, found(record, 99), None), expected, "{case}");
    }
    let earlier = member(1, CLUSTER, 1, 70);
    let cluster_id = cluster_id::recovered(CLUSTER, Origin::RecoveredOnline, Timestamp::new(0), 1);
    let taken_over = found(
        ClusterRecord {
            cluster_id,
            ..closed_after(50, 1)
        },
        0,
    );
    assert_eq!(
        decided_with(&earlier, &[], taken_over, |epoch| epoch.has_followed_record =
            false),
        "waits"
    );
    for (has_followed_record, expected) in [(true, ["claims", "follows"]), (false, ["waits"; 2])] {
        let cases = [
            (closed_after(50, 1), vec![]),
            (record(State::Open), vec![led(2, CLUSTER, 2)]),
        ];
        let decisions = cases.map(|(record, others)| {
            decided_with(&earlier, &others, found(record, 0), |epoch| {
                epoch.has_followed_record = has_followed_record
            })
        });
        assert_eq!(decisions, expected);
    }
}

/// I27.
#[test]
fn the_log_of_another_claim_never_opens_the_record() {
    let open = ClusterRecord {
        log_claim: Some(4),
        ..record(State::Open)
    };
    let of_claim = |id, claim| Profile {
        claim: Some(claim),
        ..led(id, CLUSTER, 2)
    };
    for (claim, others, awaits, expected) in [
        (4, vec![], Some(Awaited::Claim(4)), "opens"),
        (5, vec![], Some(Awaited::Claim(5)), "waits"),
        (5, vec![of_claim(2, 4)], Some(Awaited::Claim(5)), "follows"),
        (5, vec![of_claim(2, 4)], None, "keeps its files and follows"),
    ] {
        assert_eq!(
            decided(&of_claim(1, claim), &others, found(open.clone(), 0), awaits),
            expected
        );
    }
    assert_eq!(
        decided(&node(1, None), &[of_claim(2, 5)], found(open, 0), None),
        "names the command"
    );
}

#[test]
fn a_new_instance_uses_only_the_location_of_its_own_deployment() {
    let open = ClusterRecord {
        write_id: 5,
        ..record(State::Open)
    };
    for (first_number, stated, expected) in [(9, 5, "touches"), (8, 5, "joins"), (8, 6, "waits")] {
        let leader = Profile {
            record: Some(stated),
            ..led(2, CLUSTER, 2)
        };
        let decision = decided_with(&node(1, None), &[leader], found(open.clone(), 3), |epoch| {
            epoch.first_number = first_number
        });
        assert_eq!(decision, expected);
    }
    for (name, expected) in [("billing", "claims"), ("staging", "waits")] {
        let named = Profile {
            cluster_name: Some(name.to_owned()),
            ..node(1, None)
        };
        let closed = ClusterRecord {
            name: Some("billing".to_owned()),
            ..record(State::Closed)
        };
        assert_eq!(decided(&named, &[], found(closed, 0), None), expected);
    }
}
