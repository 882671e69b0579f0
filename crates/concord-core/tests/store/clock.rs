//! The replicated clock: after a stop of the cluster, and out of a backup whose clock was ahead.

use bytes::Bytes;
use concord_core::*;

use crate::store::support::{Log, at, key, once, put_command, restored, snapshot, text};

const HOUR: u64 = 3_600_000;
const LEASE: LeaseId = LeaseId::new(7);

fn newest(log: &mut Log) {
    log.bytes(vec![Store::raise(MachineVersion::NEWEST).unwrap()]);
}

fn put_for(name: &str, lifetime: Lifetime) -> Command {
    Command::Put {
        key: key(name),
        value: Value::text("v").into(),
        lifetime,
        condition: None,
        return_previous: false,
    }
}

/// A lease of a second with a key, and a key that lives for a second.
fn with_lease(log: &mut Log) {
    let ttl = Millis::new(1_000);
    log.run(Command::LeaseGrant { lease: LEASE, ttl });
    log.run(put_for("leased", Lifetime::Lease(LEASE)));
    log.run(put_for("mortal", Lifetime::Ttl(ttl)));
}

/// I19: no client could renew the lease while the cluster was stopped.
#[test]
fn a_lease_outlasts_a_stop_of_the_cluster() {
    let mut log = Log::new();
    newest(&mut log);
    with_lease(&mut log);
    log.clock += HOUR;
    log.groups(vec![Group::resumption()]);
    let view = log.view();
    assert_eq!(view.now(), at(log.clock));
    assert_eq!(
        view.lease(LEASE).unwrap().remaining(view.now()),
        Millis::new(1_000)
    );
    assert_eq!(text(&view, "leased").as_deref(), Some("v"));
    assert_eq!(text(&view, "mortal"), None, "the deadline of a key does not move");
    assert_eq!(invariants::check(&log.store), Ok(()));
    log.tick(log.clock + 999);
    assert!(log.view().lease(LEASE).is_some());
    log.tick(log.clock + 1);
    assert_eq!(log.view().lease(LEASE), None);
}

/// Returns puts of so many keys with one deadline that one entry deletes no others.
fn crowd(ttl: u64) -> Vec<Command> {
    let item = |n| PutItem {
        key: key(&format!("crowd/{n}")),
        value: Value::text("v").into(),
        lifetime: Lifetime::Ttl(Millis::new(ttl)),
    };
    let all: Vec<PutItem> = (0..limits::EXPIRIES_PER_BATCH).map(item).collect();
    let many = all.chunks(limits::BATCH_ITEMS_MAX);
    many.map(|items| Command::PutMany { items: items.into() })
        .collect()
}

/// I25: after a long stop, more keys have expired than one entry may delete, and the clock is late until the rest is
/// deleted. A lifetime that counted from this clock would end as soon as the clock is right again.
#[test]
fn a_late_clock_shortens_no_lifetime() {
    let ttl = Millis::new(1_000);
    let (renewed, kept, granted) = (LEASE, LeaseId::new(8), LeaseId::new(9));
    let mut log = Log::new();
    newest(&mut log);
    log.batch(&crowd(500));
    with_lease(&mut log);
    log.run(Command::LeaseGrant { lease: kept, ttl });
    log.clock += HOUR;
    let commands = [
        Command::LeaseKeepAlive { lease: renewed },
        Command::LeaseGrant { lease: granted, ttl },
        put_for("young", Lifetime::Ttl(ttl)),
    ];
    let requests = commands.iter().map(Command::to_bytes).collect();
    let group = log.group(requests);
    log.groups(vec![Group::resumption(), group]);
    assert!(log.view().now() < at(log.clock), "the clock is late");
    assert_eq!(invariants::check(&log.store), Ok(()));

    // The leader marks each entry that it proposes before the first one is applied.
    log.groups(vec![Group::resumption()]);
    let view = log.view();
    assert_eq!(view.now(), at(log.clock));
    for lease in [renewed, kept, granted] {
        assert_eq!(view.lease(lease).unwrap().remaining(view.now()), ttl, "{lease}");
    }
    assert_eq!(
        view.get(b"young").unwrap().expires_at(),
        Some(at(log.clock + 1_000))
    );
    assert_eq!(invariants::check(&log.store), Ok(()));
    log.tick(log.clock + 1_000);
    assert_eq!((log.view().len(), log.view().lease_count()), (0, 0));
}

/// I24: before machine version 3, lifetimes count from the late clock.
#[test]
fn older_machines_count_lifetimes_from_a_late_clock() {
    let mut log = Log::new();
    log.batch(&crowd(500));
    log.put_ttl("next", "v", 1_000);
    log.clock += HOUR;
    log.put_ttl("young", "v", 1_000);
    assert_eq!(log.view().get(b"young").unwrap().expires_at(), Some(at(2_999)));
    log.tick(log.clock);
    assert_eq!(text(&log.view(), "young"), None);
}

/// I24: before machine version 3, a resumption is a group without effect.
#[test]
fn older_machines_end_a_lease_at_a_stop() {
    let mut log = Log::new();
    with_lease(&mut log);
    log.clock += HOUR;
    assert_eq!(log.groups(vec![Group::resumption()]), []);
    assert_eq!(log.view().lease(LEASE), None);
}

fn restore(log: &mut Log, backup: &ReadView) {
    let step = |step| Command::Restore {
        restore: RestoreId::new(1).of_other_cluster(),
        step,
    };
    log.run(step(RestoreStep::Begin { keep_policy: false }));
    for (number, bytes) in (0..).zip(snapshot(backup)) {
        let ends_chunk = true;
        log.run(step(RestoreStep::Piece {
            number,
            ends_chunk,
            bytes,
        }));
    }
    assert!(matches!(
        log.run(step(RestoreStep::Commit)),
        Reply::Restored { .. }
    ));
}

/// Returns a cluster whose clock is ahead, with data of every kind that has a time.
fn from_tomorrow() -> Log {
    let mut log = Log::new();
    log.clock += 24 * HOUR;
    // The first one was idle for too long.
    log.open(log.session);
    with_lease(&mut log);
    log.run(once("once", put_command("named", "1")));
    log.run(Command::CreateSubscription {
        name: SubscriptionName::new("s").unwrap(),
        filter: Bytes::from_static(b"filter"),
        after: None,
    });
    let quota = NamespaceQuota {
        max_ops_per_sec: Some(1),
        ..NamespaceQuota::UNLIMITED
    };
    let namespace = Bytes::from_static(b"tenant");
    let edit = NamespaceEdit {
        namespace,
        quota,
        delete_keys: false,
        needs_empty: false,
    };
    log.run(Command::EditPolicy(
        PolicyChange::new(0, Vec::new()).with_namespaces(vec![edit]),
    ));
    log
}

#[test]
fn a_backup_does_not_set_the_clock() {
    let mut log = Log::new();
    newest(&mut log);
    restore(&mut log, &from_tomorrow().view());
    let view = log.view();
    assert_eq!(view.now(), at(log.clock));
    assert_eq!(invariants::check(&log.store), Ok(()));
    assert_eq!(
        view.lease(LEASE).unwrap().remaining(view.now()),
        Millis::new(1_000)
    );
    assert_eq!(snapshot(&restored(&view).view()), snapshot(&view), "I4");
    log.tick(log.clock + 1_000);
    assert_eq!(log.view().lease(LEASE), None);

    // I24: up to machine version 2, a restore also sets the clock.
    let mut old = Log::new();
    restore(&mut old, &from_tomorrow().view());
    assert!(old.view().now() > at(24 * HOUR));
}

#[test]
fn a_clock_that_is_taken_back_leaves_nothing_from_the_future() {
    let mut store = restored(&from_tomorrow().view());
    store.turn_back(at(5_000));
    assert_eq!(store.view().now(), at(5_000));
    assert_eq!(invariants::check(&store), Ok(()));
    // A restore rejects a snapshot with a time later than its clock.
    assert_eq!(snapshot(&restored(&store.view()).view()), snapshot(&store.view()));
    let before = snapshot(&store.view());
    store.turn_back(at(6_000));
    assert_eq!(snapshot(&store.view()), before, "it was not ahead");
}
