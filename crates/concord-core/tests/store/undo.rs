//! Rollback, revert, and the times of revisions.

use concord_core::undo::{Counts, Planned, Planner, Skip, Target, Undo};
use concord_core::*;
use proptest::prelude::*;

use crate::store::support::*;

fn log() -> Log {
    let mut log = Log::new();
    log.bytes(vec![
        ClusterVersion::known(MachineVersion::FOURTH).unwrap().raise(),
    ]);
    log
}

/// Plans for the keys below `p/`, with the past from `then`.
fn plan_from(now: &ReadView, then: &ReadView, target: Target, is_batch: bool) -> Planned {
    let planner = Planner {
        now,
        then,
        target,
        range: &KeyRange::prefix("p/"),
        time: now.now(),
        guard: None,
        filter: None,
        is_batch,
        listed_max: 10,
    };
    planner.plan().unwrap()
}

fn plan(log: &Log, target: Target) -> Planned {
    plan_from(&log.view(), &log.view(), target, false)
}

fn run(log: &mut Log, undo: Undo) -> Reply {
    log.run(Command::Undo(undo.into()))
}

fn content(
    view: &ReadView,
    prefix: &'static str,
    revision: Revision,
) -> Vec<(Key, Value, Option<Timestamp>)> {
    let mut request = ScanRequest::new(KeyRange::prefix(prefix));
    request.revision = Some(revision);
    let records = view.scan(&request).unwrap().records.into_iter();
    records
        .map(|record| (record.key, record.value, record.expires_at))
        .collect()
}

fn skipped(planned: &Planned) -> Vec<(&str, Skip)> {
    let keys = planned.report.skipped_keys.iter();
    keys.map(|(key, reason)| (key.as_str().unwrap(), *reason))
        .collect()
}

fn put_on(log: &mut Log, name: &str, value: &str, lease: u64) {
    let (lease, ttl) = (LeaseId::new(lease), Millis::new(60_000));
    log.run(Command::LeaseGrant { lease, ttl });
    let items = vec![PutItem {
        key: key(name),
        value: Value::text(value).into(),
        lifetime: Lifetime::Lease(lease),
    }];
    assert!(matches!(
        log.run(Command::PutMany { items }),
        Reply::WrittenMany { .. }
    ));
}

fn delete_prefix() -> Command {
    let filter = Filter::new(KeyRange::prefix("p/"), vec![], None).unwrap();
    Command::DeleteWhere { filter, limit: None }
}

fn any_write() -> impl Strategy<Value = Command> {
    let name = || prop::sample::select(&["o", "p/a", "p/b", "p/c", "p/d", "q"][..]);
    let put = (name(), 0..3_usize, any::<bool>(), any::<bool>()).prop_map(|(name, size, packs, has_ttl)| {
        let mut value = StoredValue::from(Value::text("v".repeat(size * 400)));
        if packs {
            value.pack(1);
        }
        let lifetime = has_ttl.then_some(Millis::new(600_000)).into();
        PutItem {
            key: key(name),
            value,
            lifetime,
        }
    });
    prop_oneof![
        5 => prop::collection::vec(put, 1..3).prop_map(|items| Command::PutMany { items }),
        2 => name().prop_map(|name| Command::DeleteMany { keys: vec![key(name)] }),
        1 => Just(delete_prefix()),
    ]
}

proptest! {
    /// The past comes from memory, or from another view after memory has lost it, as from an archive. Other clients
    /// write between the plan and its command.
    #[test]
    fn after_any_history_a_rollback_equals_a_read_at_its_revision(
        history in prop::collection::vec(any_write(), 1..16),
        racing in prop::collection::vec(any_write(), 0..3),
        (to, compacts, includes_later) in (any::<prop::sample::Index>(), any::<bool>(), any::<bool>()),
    ) {
        let mut log = log();
        let mut views = vec![log.view()];
        for command in history {
            log.clock += 7;
            log.run(command);
            views.push(log.view());
        }
        let archived = to.get(&views);
        let (to, wanted) = (archived.revision(), content(archived, "p/", archived.revision()));
        if compacts {
            log.run(Command::Compact { revision: log.view().revision() });
        }
        let now = log.view();
        let planned = plan_from(&now, if compacts { archived } else { &now }, Target::Rollback(to), false);
        let Some(undo) = planned.command else {
            prop_assert_eq!(content(&now, "p/", now.revision()), wanted);
            return Ok(());
        };
        log.batch(&racing);
        let before = log.view();
        let reply = run(&mut log, Undo { includes_later, ..undo });
        let after = log.view();
        if let Reply::Undone { revision, counts } = reply {
            prop_assert_eq!(content(&after, "p/", revision), wanted);
            prop_assert_eq!(revision.get(), before.revision().get() + u64::from(counts.total() > 0));
            prop_assert_eq!(after.changes(before.revision()).unwrap().count() as u64, counts.total());
            prop_assert!(includes_later || counts == planned.report.counts);
            for outside in ["o", "q"] {
                prop_assert_eq!(content(&after, outside, revision), content(&before, outside, before.revision()));
            }
        } else {
            prop_assert_eq!(reply, Reply::Rejected(Rejection::ConditionFailed { current: None }));
            let mut raced = before.changes(now.revision()).unwrap();
            prop_assert!(!includes_later && raced.any(|change| change.key().starts_with(b"p/")));
            prop_assert_eq!(after.revision(), before.revision());
        }
        prop_assert_eq!(snapshot(&restored(&after).view()), snapshot(&after));
    }
}

/// I26: an undo gives no lock a second holder, and lets no sequence repeat a number.
#[test]
fn a_rollback_leaves_locks_leases_deadlines_and_sequences_alone() {
    let mut log = log();
    put_on(&mut log, "p/alive", "1", 1);
    put_on(&mut log, "p/ended", "1", 2);
    put_on(&mut log, "p/lock#0000000000000001", "", 1);
    log.put_ttl("p/short", "1", 50);
    log.put("p/t:sequence:ids", "5");
    let to = log.view().revision();
    log.run(delete_prefix());
    log.run(Command::LeaseRevoke {
        lease: LeaseId::new(2),
    });
    put_on(&mut log, "p/lock/3", "", 3);
    put_on(&mut log, "p/new", "1", 3);
    log.put("p/t:sequence:ids", "9");
    log.tick(2_000);
    let planned = plan(&log, Target::Rollback(to));
    let expected = [
        ("p/ended", Skip::LeaseEnded),
        ("p/lock#0000000000000001", Skip::Lock),
        ("p/lock/3", Skip::Lock),
        ("p/new", Skip::Leased),
        ("p/short", Skip::Expired),
        ("p/t:sequence:ids", Skip::Sequence),
    ];
    assert_eq!(skipped(&planned), expected);
    let undo = planned.command.unwrap();
    run(&mut log, undo.clone());
    assert_eq!(log.view().get(b"p/alive").unwrap().lease(), Some(LeaseId::new(1)));
    assert_eq!(log.view().len(), 4);

    // The lease ends between the plan and its command.
    log.run(Command::LeaseRevoke {
        lease: LeaseId::new(1),
    });
    let (revision, counts) = (log.view().revision(), Counts::default());
    let undo = Undo {
        planned_at: revision,
        ..undo
    };
    assert_eq!(run(&mut log, undo), Reply::Undone { revision, counts });
}

#[test]
fn a_revert_names_the_keys_that_changed_later_and_keeps_them() {
    let mut log = log();
    for name in ["p/a", "p/b", "p/c"] {
        log.put(name, "old");
    }
    let mistake = log.run(delete_prefix()).revision().unwrap();
    let outdated = plan(&log, Target::Revert(mistake));
    log.put("p/a", "repaired");
    log.put("p/b", "repaired");
    log.delete("p/b");
    assert!(matches!(
        run(&mut log, outdated.command.unwrap()),
        Reply::Rejected(_)
    ));
    let planned = plan(&log, Target::Revert(mistake));
    assert_ne!(planned.report.plan, outdated.report.plan);
    assert_eq!(
        skipped(&planned),
        [("p/a", Skip::ChangedLater), ("p/b", Skip::ChangedLater)]
    );
    log.put("p/d", "unrelated");
    assert_eq!(
        plan(&log, Target::Revert(mistake)).report.plan,
        planned.report.plan
    );
    run(&mut log, planned.command.unwrap());
    let values = ["p/a", "p/b", "p/c", "p/d"].map(|name| text(&log.view(), name).unwrap_or_default());
    assert_eq!(values, ["repaired", "", "old", "unrelated"]);
}

#[test]
fn a_rollback_above_the_limit_is_counted_and_runs_in_batches() {
    let (mut log, large) = (log(), "v".repeat(12 << 20));
    for name in ["p/a", "p/b", "p/c"] {
        log.put(name, &large);
    }
    let target = Target::Rollback(log.view().revision());
    log.run(delete_prefix());
    let whole = plan(&log, target);
    assert!(whole.report.is_too_large && whole.command.is_none());
    assert_eq!(whole.report.counts.created, 3);
    let first = plan_from(&log.view(), &log.view(), target, true);
    assert_eq!(first.report.next, Some(key("p/c")));
    run(&mut log, first.command.unwrap());
    assert_eq!(log.view().len(), 2);
}

#[test]
fn a_time_names_the_revision_that_was_current_while_history_keeps_it() {
    let mut log = Log::new();
    log.put("before the upgrade", "");
    log.bytes(vec![
        ClusterVersion::known(MachineVersion::FOURTH).unwrap().raise(),
    ]);
    for clock in [2_000, 2_000, 3_000, 4_000] {
        log.clock = clock;
        log.put("k", "");
    }
    let view = restored(&log.view()).view();
    assert_eq!(
        [2, 3, 6].map(|it| view.time_of(rev(it))),
        [None, Some(at(2_000)), Some(at(4_000))]
    );
    let found = [1_999, 2_000, 2_999, 3_000, 9_000].map(|ms| view.revision_at(at(ms)));
    assert_eq!(
        found,
        [Err(at(2_000)), Ok(rev(4)), Ok(rev(4)), Ok(rev(5)), Ok(rev(6))]
    );
    log.run(Command::Compact { revision: rev(5) });
    assert_eq!(
        [2_999, 3_000].map(|ms| log.view().revision_at(at(ms))),
        [Err(at(3_000)), Ok(rev(5))]
    );
    log.store.turn_back(at(100));
    assert_eq!(log.view().time_of(rev(6)), Some(at(100)));
    assert_eq!(restored(&log.view()).view().statistics(), log.view().statistics());
}

#[test]
fn the_revisions_and_removed_keys_of_a_range_come_in_pages() {
    let (mut log, range) = (log(), KeyRange::prefix("p/"));
    for number in 0..200 {
        log.put(if number % 50 == 0 { "p/a" } else { "other" }, "");
    }
    log.put("p/b", "");
    log.run(delete_prefix());
    let view = log.view();
    let first = view.revisions(&range, None, view.revision(), 3).unwrap();
    let counts = first
        .revisions
        .iter()
        .map(|it| (it.counts.created, it.counts.changed, it.counts.deleted));
    assert!(counts.eq([(0, 0, 2), (1, 0, 0), (0, 1, 0)]));
    let rest = view
        .revisions(&range, None, rev(first.next.unwrap().get() - 1), 3)
        .unwrap();
    assert!(rest.revisions.iter().map(|it| it.revision.get()).eq([102, 52, 2]));
    assert_eq!(rest.next, None);
    let first = view.removed(&range, None, None, 1).unwrap();
    let rest = view.removed(&range, None, first.next.as_ref(), 1).unwrap();
    assert_eq!(
        (&first.keys[0].key, &rest.keys[0].key, rest.next),
        (&key("p/a"), &key("p/b"), None)
    );
}

proptest! {
    #[test]
    fn a_revert_of_a_range_restores_each_key_that_has_not_changed_since(
        parts in prop::array::uniform3(prop::collection::vec(any_write(), 0..5)),
    ) {
        let mut log = log();
        let [then, after, now] = parts.map(|commands| {
            for command in commands {
                log.run(command);
            }
            log.view()
        });
        let planner = Planner {
            now: &now,
            then: &then,
            target: Target::Revert(then.revision().next()),
            range: &KeyRange::prefix("p/"),
            time: now.now(),
            guard: None,
            filter: None,
            is_batch: false,
            listed_max: 10,
        };
        let (planned, _) = planner.plan_upto(&after, after.revision(), usize::MAX).unwrap();
        if let Some(undo) = planned.command {
            run(&mut log, undo);
        }
        for name in ["o", "p/a", "p/b", "p/c", "p/d", "q"] {
            let is_later = now.changes(after.revision()).unwrap().any(|it| it.key() == name.as_bytes());
            let model = if is_later || !name.starts_with("p/") { &now } else { &then };
            let [found, wanted] = [&log.view(), model].map(|view| content(view, name, view.revision()));
            prop_assert_eq!(found, wanted);
        }
    }
}
