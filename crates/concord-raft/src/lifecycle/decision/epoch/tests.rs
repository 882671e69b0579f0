//! The table of `docs/operations/without-disks.md`.

use super::super::tests::{inputs, node};
use super::*;
use crate::cluster_id::Origin;
use crate::consensus::message::profile::Details;
use crate::lifecycle::bootstrap::epoch::record::{End, Takeover};
use crate::lifecycle::decision::Step;
use crate::limits::TERMS_PER_EPOCH;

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
        details: Some(Details {
            last,
            ..Details::default()
        }),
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
    let mut inputs = inputs(own, others);
    inputs.rules.takeover_after = Some(SECOND * 30);
    let (location, members) = ("s3://b".to_owned(), Vec::new());
    match decide(
        &inputs,
        &EpochInputs {
            seen,
            awaits,
            members,
            claim: None,
            location,
            election_max: SECOND,
        },
    ) {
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
    let cluster_id = cluster_id::recovered(CLUSTER, Origin::RecoveredOnline, 1);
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
