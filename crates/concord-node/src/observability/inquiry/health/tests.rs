//! Tests the level that each problem gets.

use concord_raft::MemberStatus;
use concord_raft::inquiry::InquiryError;

use super::HealthLevel::{Degraded, Unavailable, Warning};
use super::checks::Cluster;
use super::*;
use crate::lifecycle::local::comparisons::Comparison;

const HOUR_MS: u64 = 3_600_000;

/// Three voters, of which node 1 leads, and node 4 without a vote.
fn healthy() -> Cluster {
    let vitals = Vitals {
        memory: Some((80 << 20, 100 << 20)),
        disk_free_bytes: Some(1 << 30),
        backup_age_ms: Some(2 * HOUR_MS),
        backup_interval_ms: Some(HOUR_MS),
        secret_marks: vec![1],
        ..Vitals::default()
    };
    let member = |id| {
        (
            MemberStatus::seat(NodeId::new(id), id < 4, None),
            Ok(vitals.clone()),
        )
    };
    let trials = Trials {
        commit: Some(Ok(Some(Vec::new()))),
        connections: Some(Ok(Vec::new())),
        files: Some(Ok(())),
        certificates: Some(Ok(())),
        backups: Some(Ok(None)),
        archive: Some(Ok(())),
        record: Some(Ok(())),
        ..Trials::default()
    };
    Cluster {
        trials: (1..=4).map(|id| (member(id).0, Ok(trials.clone()))).collect(),
        indexes: Some(Vec::new()),
        names_indexes: true,
        outdated_indexes: Vec::new(),
        clocks: (1..=4).map(|id| (member(id).0, Clocks::default())).collect(),
        slow_syncs_ms: Vec::new(),
        skipped_backups: Vec::new(),
        requires_tokens: Vec::new(),
        has_administrator: None,
        disk_shortage: None,
        compacted_ms_ago: None,
        queues: Some(crate::metrics::Queues::default()),
        comparison: Some(compared([7; 4])),
        recoveries: (1..=4).map(|id| (member(id).0, Recovery::default())).collect(),
        other_clusters: (1..=4).map(|id| (NodeId::new(id), Vec::new())).collect(),
        description: String::new(),
        choices: Vec::new(),
        found_clusters: Vec::new(),
        is_held: false,
        quorum_lost: false,
        epoch: None,
        own: NodeId::new(2),
        leader: Some(NodeId::new(1)),
        voters_wanted: Some(3),
        store: Some((80, 100)),
        disk_needed_bytes: 500 << 20,
        log_bytes: 100 << 20,
        members: (1..=4).map(member).collect(),
    }
}

/// A comparison with these checksums. 0: the member has none.
fn compared(checksums: [u64; 4]) -> Comparison {
    let member = |(id, sum)| {
        (
            MemberStatus::seat(NodeId::new(id), id < 4, None),
            (sum > 0).then_some(sum),
        )
    };
    Comparison {
        index: concord_core::ids::LogIndex::new(9),
        began: tokio::time::Instant::now(),
        members: (1..).zip(checksums).map(member).collect(),
        is_pending: false,
    }
}

#[test]
fn only_most_of_all_voters_decide_which_state_is_right() {
    for (checksums, majority, differing) in [
        ([7, 7, 7, 7], Some(7), &[][..]),
        ([8, 7, 7, 8], Some(7), &[1, 4]),
        ([8, 7, 0, 7], None, &[1, 2, 4]),
        ([6, 7, 8, 0], None, &[1, 2, 3]),
    ] {
        assert_eq!(compared(checksums).majority(), majority);
        let expected = differing
            .iter()
            .map(|id| ("state", if *id < 4 { Degraded } else { Warning }, *id));
        let found = problems(|cluster| cluster.comparison = Some(compared(checksums)));
        assert_eq!(found, expected.collect::<Vec<_>>());
    }
}

#[test]
fn an_index_with_old_arithmetic_is_a_warning_that_names_it_to_an_administrator() {
    for names_indexes in [true, false] {
        let mut cluster = healthy();
        cluster.names_indexes = names_indexes;
        cluster.outdated_indexes = vec![concord_core::index::IndexName::new("doubled").unwrap()];
        let findings = cluster.findings();
        let found = findings.iter().find(|found| found.check == "indexes").unwrap();
        assert_eq!(found.level, Warning);
        assert_eq!(found.message.contains("doubled"), names_indexes);
    }
}

#[test]
fn fewer_voters_than_wanted_are_a_warning() {
    assert_eq!(
        problems(|cluster| cluster.voters_wanted = Some(5)),
        [("quorum", Warning, 0)]
    );
}

#[test]
fn a_shortage_of_disks_and_a_shortened_history_are_reported() {
    let cause = Some("the disks of the nodes 1, 3 are full".to_owned());
    assert_eq!(
        problems(|cluster| cluster.disk_shortage.clone_from(&cause)),
        [("disk", Degraded, 0)]
    );
    assert_eq!(
        problems(|cluster| cluster.compacted_ms_ago = Some(5_000)),
        [("disk", Warning, 0)]
    );
}

#[test]
fn a_member_without_tokens_is_a_warning_only_if_another_requires_them() {
    for (required, expected) in [
        ([true, false], &[("members", Warning, 2)][..]),
        ([true; 2], &[]),
        ([false; 2], &[]),
    ] {
        let member = |id| MemberStatus::seat(NodeId::new(id), true, None);
        let found = problems(|cluster| cluster.requires_tokens = (1..).map(member).zip(required).collect());
        assert_eq!(found, expected);
    }
}

#[test]
fn slow_syncs_are_a_warning_and_explain_a_missing_leader() {
    let slow = vec![(MemberStatus::seat(NodeId::new(3), true, None), 800)];
    assert_eq!(
        problems(|cluster| cluster.slow_syncs_ms.clone_from(&slow)),
        [("disk", Warning, 3)]
    );
    let mut cluster = healthy();
    cluster.slow_syncs_ms = slow;
    cluster.leader = None;
    let quorum = cluster.findings().remove(0);
    assert!(quorum.advice.unwrap().contains("see the check disk"));
}

#[test]
fn an_unknown_figure_is_a_warning() {
    assert_eq!(
        problems(|cluster| cluster.comparison = None),
        [("state", Warning, 0)]
    );
    let partial = problems(|cluster| cluster.comparison = Some(compared([7, 7, 0, 0])));
    assert_eq!(partial, [("state", Warning, 0)]);
    assert_eq!(
        of_node(2, |vitals| vitals.disk_free_bytes = None),
        [("disk", Warning, 2)]
    );
    assert_eq!(
        of_node(2, |vitals| vitals.memory = None),
        [("memory", Warning, 2)]
    );
}

/// Returns the check, the level and the node, or 0, of each problem after a change, except those that follow from a silent member.
fn problems(change: impl FnOnce(&mut Cluster)) -> Vec<(&'static str, HealthLevel, u64)> {
    let mut cluster = healthy();
    change(&mut cluster);
    let found = cluster.findings().into_iter();
    let found =
        found.inspect(|one| assert_eq!(one.advice.is_none(), one.level == HealthLevel::Ok, "{one:?}"));
    let found = found.filter(|one| one.level != HealthLevel::Ok && !one.message.contains("not checked on"));
    found
        .map(|one| (one.check, one.level, one.node_id.map_or(0, NodeId::get)))
        .collect()
}

fn of_node(id: usize, change: impl FnOnce(&mut Vitals)) -> Vec<(&'static str, HealthLevel, u64)> {
    problems(|cluster| change(cluster.members[id - 1].1.as_mut().unwrap()))
}

fn of_all(change: impl Fn(usize, &mut Vitals)) -> Vec<(&'static str, HealthLevel, u64)> {
    problems(|cluster| {
        for (id, (_, vitals)) in (1..).zip(&mut cluster.members) {
            change(id, vitals.as_mut().unwrap());
        }
    })
}

#[test]
fn only_voters_count_for_the_quorum() {
    let without = |ids: &[usize]| {
        problems(|cluster| {
            for id in ids {
                cluster.members[id - 1].1 = Err(InquiryError::Silent("refused".to_owned()));
            }
        })
    };
    assert_eq!(without(&[]), []);
    assert_eq!(without(&[4]), [("members", Warning, 4)]);
    assert_eq!(
        without(&[3, 4]),
        [("members", Degraded, 3), ("members", Warning, 4)]
    );
    assert_eq!(without(&[1, 3])[0], ("quorum", Unavailable, 0));
    assert_eq!(
        problems(|cluster| cluster.leader = None),
        [
            ("quorum", Unavailable, 0),
            ("lag", Warning, 0),
            ("clock", Warning, 0)
        ]
    );
    let older = problems(|cluster| {
        cluster.members[1].1 = Err(InquiryError::Older);
        cluster.members[2].1 = Err(InquiryError::Older);
    });
    assert_eq!(older, [("members", Warning, 2), ("members", Warning, 3)]);
}

#[test]
fn each_resource_of_a_node_has_its_threshold() {
    assert_eq!(
        of_node(3, |node| node.memory = Some((85, 100))),
        [("memory", Warning, 3)]
    );
    assert_eq!(
        of_node(3, |node| node.memory = Some((95, 100))),
        [("memory", Degraded, 3)]
    );
    assert_eq!(
        of_node(4, |node| node.memory = Some((95, 100))),
        [("memory", Warning, 4)]
    );
    assert_eq!(
        of_node(2, |node| node.disk_free_bytes = Some(399 << 20)),
        [("disk", Warning, 2)]
    );
    let with_snapshot =
        |node: &mut Vitals| (node.disk_free_bytes, node.snapshot_bytes) = (Some(300 << 20), 100 << 20);
    assert_eq!(of_node(2, with_snapshot), []);
    assert_eq!(
        of_node(2, |node| node.disk_free_bytes = Some(2 << 20)),
        [("disk", Degraded, 2)]
    );
    assert_eq!(
        of_node(2, |node| node.is_disk_full = true),
        [("disk", Degraded, 2)]
    );
    assert_eq!(
        of_node(2, |node| node.unready = Some(String::new())),
        [("members", Degraded, 2)]
    );
    assert_eq!(
        of_node(2, |node| node.audit_failure = Some(String::new())),
        [("audit", Degraded, 2)]
    );
    let lags = vec![(NodeId::new(2), 10_000), (NodeId::new(3), 10_001)];
    assert_eq!(of_node(1, |node| node.lags = lags), [("lag", Degraded, 3)]);
    for (has_expired, level) in [(false, Warning), (true, Degraded)] {
        let found = of_node(1, |node| {
            node.certificate_warnings = vec![String::new()];
            node.has_expired_certificate = has_expired;
        });
        assert_eq!(found, [("certificates", level, 1)]);
    }
    for (bytes, level) in [(81, Warning), (100, Degraded)] {
        assert_eq!(
            problems(|cluster| cluster.store = Some((bytes, 100))),
            [("store", level, 0)]
        );
    }
}

#[test]
fn the_newest_backup_of_any_node_counts() {
    assert_eq!(of_node(1, |node| node.backup_age_ms = None), []);
    for (age, interval, failed, level) in [
        (Some(2 * HOUR_MS + 1), Some(HOUR_MS), 0, Some(Degraded)),
        (None, Some(HOUR_MS), 1, Some(Degraded)),
        (None, Some(HOUR_MS), 0, Some(Warning)),
        (None, None, 0, Some(Warning)),
        (Some(200 * HOUR_MS), None, 0, Some(Warning)),
        (Some(100 * HOUR_MS), None, 0, None),
    ] {
        let found = of_all(|_, node| {
            (node.backup_age_ms, node.backup_interval_ms, node.backups_failed) = (age, interval, failed);
        });
        assert_eq!(found, Vec::from_iter(level.map(|level| ("backups", level, 0))));
    }
}

#[test]
fn an_archive_stands_in_for_backups_only_while_it_is_proven() {
    let unproven = [("backups", Warning, 0), ("archive", Warning, 0)];
    for (proven, warns, is_failing, clock_ahead_ms, expected) in [
        (Some((7, 5)), false, false, 0, &[][..]),
        (Some((7, 5)), false, false, HOUR_MS, &[("clock", Warning, 1)]),
        (Some((7, 5)), true, false, 0, &[("archive", Warning, 1)]),
        (None, false, false, 0, &unproven),
        (
            Some((7, 5)),
            true,
            true,
            0,
            &[unproven[0], ("archive", Degraded, 1), unproven[1]],
        ),
    ] {
        let found = problems(|cluster| {
            for (member, vitals) in &mut cluster.members {
                let node = vitals.as_mut().unwrap();
                (node.backup_age_ms, node.backup_interval_ms, node.archive_lag_ms) = (None, None, Some(5));
                node.archive_warning = (warns && member.node_id.get() == 1).then(String::new);
            }
            let recovery = Recovery {
                proven,
                is_failing,
                risks: Vec::new(),
                clock_ahead_ms,
            };
            cluster.recoveries[0].1 = recovery;
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn a_clock_that_is_off_in_either_direction_is_named() {
    let hours = |count: u64| concord_core::ids::Timestamp::new(count * HOUR_MS);
    // The wall clocks of the nodes, of which the first one leads. The cluster's clock shows 5.
    for (walls, named) in [
        ([5, 5, 5, 5], &[][..]),
        ([5, 6, 5, 4], &[2, 4]),
        ([6, 6, 6, 6], &[1]),
        ([6, 5, 5, 5], &[1, 2, 3, 4]),
    ] {
        let found = problems(|cluster| {
            for ((_, clocks), wall) in cluster.clocks.iter_mut().zip(walls) {
                (clocks.wall, clocks.cluster) = (hours(wall), hours(5));
            }
        });
        assert_eq!(
            found,
            Vec::from_iter(named.iter().map(|id| ("clock", Warning, *id)))
        );
    }
}

#[test]
fn a_node_that_is_behind_in_a_change_of_the_secret_is_named() {
    for (others, third, found) in [
        (vec![1, 2], vec![1, 2], (Warning, 0)),
        (vec![1, 2], vec![1], (Warning, 3)),
        (vec![1, 2], vec![1, 9], (Warning, 3)),
        (vec![2, 1], vec![1, 2], (Warning, 3)),
        (vec![2, 1], vec![1], (Degraded, 3)),
    ] {
        let marks = |id| if id == 3 { third.clone() } else { others.clone() };
        assert_eq!(
            of_all(|id, node| node.secret_marks = marks(id)),
            [("secret", found.0, found.1)]
        );
    }
}

#[test]
fn a_second_cluster_is_named_once_and_ends_the_service_of_the_one_that_yields() {
    let other = |address: &str| OtherCluster {
        cluster_id: "ab".to_owned(),
        address: address.to_owned(),
        serves: true,
    };
    for (is_held, level) in [(false, Degraded), (true, Unavailable)] {
        let found = problems(|cluster| {
            (cluster.other_clusters[0].1, cluster.is_held) = (vec![other("a:1"), other("b:1")], is_held);
        });
        let stopped = is_held.then_some(("quorum", level, 0));
        assert_eq!(
            found,
            Vec::from_iter(stopped.into_iter().chain([("clusters", level, 0)]))
        );
    }
}

#[test]
fn an_unfinished_choice_and_the_files_of_a_finished_one_are_named() {
    let with_choice = |at: usize, is_unfinished: bool| {
        problems(|cluster| {
            let given_up = Vec::from_iter((!is_unfinished).then(|| "given-up-1".to_owned()));
            let choice = Choice {
                is_unfinished,
                given_up,
            };
            cluster.choices = vec![(cluster.members[at].0.clone(), choice)];
        })
    };
    assert_eq!(
        with_choice(1, true),
        [("quorum", Unavailable, 0), ("clusters", Unavailable, 0)]
    );
    assert_eq!(with_choice(0, true), [("clusters", Degraded, 0)]);
    assert_eq!(with_choice(0, false), [("clusters", Warning, 1)]);
}

#[test]
fn most_votes_in_one_zone_or_network_are_a_warning() {
    let placed = |places: [&str; 4], is_zone: bool| {
        problems(|cluster| {
            for ((member, _), place) in cluster.members.iter_mut().zip(places) {
                match is_zone {
                    true => member.zone = Some(place.to_owned()),
                    false => member.address = format!("10.7.{place}.{}:4100", member.node_id),
                }
            }
        })
    };
    for is_zone in [true, false] {
        assert_eq!(placed(["1", "2", "3", "1"], is_zone), []);
        assert_eq!(placed(["1", "2", "1", "3"], is_zone), [("zones", Warning, 0)]);
    }
}

fn trials_of(cluster: &mut Cluster, id: usize) -> &mut Trials {
    cluster.trials[id - 1].1.as_mut().unwrap()
}

/// Returns the checks that are `ok` after a change. Every check of a healthy cluster must still have a finding.
fn approved(change: impl FnOnce(&mut Cluster)) -> Vec<&'static str> {
    let mut cluster = healthy();
    let before = cluster.findings();
    change(&mut cluster);
    let after = cluster.findings();
    for found in before {
        assert!(after.iter().any(|other| other.check == found.check), "{found:?}");
    }
    let approved = after.iter().filter(|found| found.level == HealthLevel::Ok);
    approved.map(|found| found.check).collect()
}

#[test]
fn a_check_that_could_not_run_is_neither_ok_nor_absent() {
    let silent = || InquiryError::Silent("timeout".to_owned());
    let without_leader = approved(|cluster| {
        (cluster.members[0].1, cluster.trials[0].1) = (Err(silent()), Err(silent()));
        cluster.recoveries.remove(0);
        cluster.other_clusters.remove(0);
        cluster.comparison = Some(compared([0, 7, 7, 7]));
    });
    assert_eq!(without_leader, ["store", "indexes"]);
    let of_figures = [
        "clusters", "members", "state", "memory", "store", "indexes", "disk", "clock", "secret",
    ];
    assert_eq!(
        approved(|cluster| cluster.trials[0].1 = Err(InquiryError::Older)),
        of_figures
    );
    assert_eq!(
        approved(|cluster| *trials_of(cluster, 1) = Trials::default()),
        of_figures
    );
    assert!(!approved(|cluster| cluster.recoveries.clear()).contains(&"clock"));
    assert!(!approved(|cluster| cluster.other_clusters.clear()).contains(&"clusters"));
    assert!(!approved(|cluster| (cluster.indexes, cluster.store) = (None, None)).contains(&"store"));
}

#[test]
fn a_silent_member_may_have_the_subject_of_any_check() {
    for silent in [0..4, 2..3] {
        let mut cluster = healthy();
        for at in silent {
            let error = InquiryError::Silent("timeout".to_owned());
            (cluster.members[at].1, cluster.trials[at].1) = (Err(error.clone()), Err(error));
        }
        let findings = cluster.findings();
        let absent =
            HealthFinding::checks().filter(|check| findings.iter().all(|found| found.check != *check));
        // The node that asks knows the subjects of these.
        assert_eq!(
            absent.collect::<Vec<_>>(),
            ["zones", "epoch", "queues", "access", "settings"]
        );
        for check in ["alarms", "archive", "audit", "encryption"] {
            let found = findings.iter().find(|found| found.check == check).unwrap();
            assert!(
                found.level == Warning && found.message.starts_with("not checked on"),
                "{found:?}"
            );
        }
    }
}

#[test]
fn an_audit_log_whose_trial_hangs_is_not_ok() {
    let hanging = trials::Audit {
        failure: Some(String::new()),
        ..trials::Audit::default()
    };
    assert_eq!(
        problems(|cluster| trials_of(cluster, 2).audit = Some(hanging)),
        [("audit", Warning, 2)]
    );
}

#[test]
fn the_advice_fits_deleted_backups_too() {
    let mut cluster = healthy();
    for (_, vitals) in &mut cluster.members {
        vitals.as_mut().unwrap().backup_age_ms = None;
    }
    let found = cluster
        .findings()
        .into_iter()
        .find(|found| found.check == "backups");
    assert!(found.unwrap().advice.unwrap().contains("replaces a lost backup"));
}

#[test]
fn a_cluster_of_any_size_tries_its_bucket_twice_in_900_intervals_of_its_archive() {
    for (tick, period_s) in [(None, 900), (Some(Duration::from_secs(10)), 9_000)] {
        let seconds = |leads, members| trials::bucket_interval(tick, leads, members).as_secs();
        assert_eq!([seconds(true, 20), seconds(false, 1)], [period_s; 2]);
        assert_eq!(
            [seconds(false, 3), seconds(false, 20)],
            [2 * period_s, 19 * period_s]
        );
    }
}

#[test]
fn only_a_voter_that_passes_its_trials_may_replace_another_one() {
    let changes: [fn(&mut Cluster); 3] = [
        |cluster| trials_of(cluster, 1).commit = Some(Ok(Some(vec![NodeId::new(3)]))),
        |cluster| trials_of(cluster, 3).has_lost_log = true,
        |cluster| {
            let failed = [1, 2].map(|id| (NodeId::new(id), String::new()));
            trials_of(cluster, 3).connections = Some(Ok(failed.into()));
        },
    ];
    assert!(healthy().findings()[0].message.ends_with("1 more may fail"));
    for change in changes {
        let mut cluster = healthy();
        change(&mut cluster);
        assert!(cluster.findings()[0].message.ends_with("0 more may fail"));
    }
    let lost = problems(|cluster| {
        [2, 3]
            .into_iter()
            .for_each(|id| trials_of(cluster, id).has_lost_log = true)
    });
    assert_eq!(lost, [("quorum", Unavailable, 0)]);
}

#[test]
fn a_silent_member_is_the_only_primary_finding_and_no_release_is_blamed() {
    let error = InquiryError::Silent("refused".to_owned());
    let mut cluster = healthy();
    cluster.trials[2].1 = Err(error.clone());
    cluster.members[2].1 = Err(error);
    cluster.comparison = Some(compared([7, 7, 0, 7]));
    let silent = cluster.findings();
    let primary = silent
        .iter()
        .filter(|found| found.level != HealthLevel::Ok && !found.is_secondary);
    assert_eq!(primary.map(|found| found.check).collect::<Vec<_>>(), ["members"]);
    assert!(!format!("{silent:?}").contains("release"), "{silent:?}");
}
