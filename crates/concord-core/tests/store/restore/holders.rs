//! Leases, locks and sequences in a restore (I26).

use concord_core::restore::unused_revision;

use super::*;

fn raised() -> Log {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(MachineVersion::FOURTH).unwrap()]);
    log
}

/// Grants a lease, and puts its key into the queue of a lock. Returns the key.
fn hold(log: &mut Log, name: &str, lease: u64) -> String {
    let (lease, ttl) = (LeaseId::new(lease), Millis::new(60_000));
    log.run(Command::LeaseGrant { lease, ttl });
    let key = format!("lock:{name}#{:016x}", lease.get());
    log.run(put_for(&key, Lifetime::Lease(lease)));
    key
}

fn release(log: &mut Log, lease: u64) {
    let lease = LeaseId::new(lease);
    log.run(Command::LeaseRevoke { lease });
}

fn record(view: &ReadView, key: &str) -> Option<Record> {
    view.get(key.as_bytes()).map(|record| record.to_record().unwrap())
}

fn token(view: &ReadView, key: &str) -> Revision {
    record(view, key).unwrap().create_revision
}

#[track_caller]
fn check(store: &Store) {
    assert_eq!(invariants::check(store), Ok(()));
    let view = store.view();
    assert_eq!(snapshot(&restored(&view).view()), snapshot(&view), "I4");
}

fn restore(log: &mut Log, backup: &ReadView, id: RestoreId) -> ReadView {
    let mut commands = vec![begin(false)];
    commands.extend(pieces(&snapshot(backup), 1 << 20));
    commands.push(commit());
    for command in &mut commands {
        if let Command::Restore { restore, .. } = command {
            *restore = id;
        }
    }
    let replies = log.batch(&commands);
    assert!(
        matches!(replies.last(), Some(Reply::Restored { .. })),
        "{replies:?}"
    );
    check(&log.store);
    log.view()
}

/// I26
#[test]
fn current_holders_stay_and_ended_ones_do_not_return() {
    let mut log = raised();
    let (released, unlocked) = (hold(&mut log, "x", 1), hold(&mut log, "z", 2));
    let lasting = hold(&mut log, "w", 3);
    log.put("data", "old");
    log.put("taken", "old");
    let backup = log.view();
    release(&mut log, 1);
    log.delete(&unlocked);
    log.clock += 5_000;
    let (x, y) = (hold(&mut log, "x", 4), hold(&mut log, "y", 5));
    log.run(put_for("taken", Lifetime::Lease(LeaseId::new(5))));
    log.put("data", "new");
    let before = log.view();

    let after = restore(&mut log, &backup, ONE);
    assert_eq!(after.revision(), before.revision().next());
    assert_eq!(text(&after, "data").as_deref(), Some("old"));
    assert_eq!(
        (record(&after, &released), record(&after, &unlocked)),
        (None, None)
    );
    for key in [&lasting, &x, &y, "taken"] {
        assert_eq!(record(&after, key), record(&before, key), "{key}");
    }
    let leases = |view: &ReadView| view.leases(None).collect::<Vec<_>>();
    assert_eq!(leases(&after), leases(&before));

    log.run(put_for(&y, Lifetime::Lease(LeaseId::new(5))));
    assert_eq!(token(&log.view(), &y), token(&before, &y));
    log.tick(log.clock + 60_000);
    assert_eq!(log.view().len(), 1, "the keys end with their leases");
    check(&log.store);
}

/// I24
#[test]
fn before_machine_version_4_the_leases_are_those_of_the_backup() {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(MachineVersion::new(3)).unwrap()]);
    let first = hold(&mut log, "x", 1);
    let backup = log.view();
    release(&mut log, 1);
    let second = hold(&mut log, "x", 2);
    let before = log.view().revision();
    let after = restore(&mut log, &backup, ONE.of_other_cluster());
    assert_eq!(record(&after, &first), record(&backup, &first));
    assert_eq!((record(&after, &second), after.revision()), (None, before.next()));
}

/// I26
#[test]
fn a_backup_of_another_cluster_keeps_its_leases_and_gets_unused_revisions() {
    let mut other = raised();
    let (holder, waiter) = (hold(&mut other, "x", 9), hold(&mut other, "x", 7));
    other.run(put_for("leased", Lifetime::Lease(LeaseId::new(9))));
    let backup = other.view();
    let mut log = raised();
    let ours = hold(&mut log, "x", 20);
    let before = log.view();

    let after = restore(&mut log, &backup, ONE.of_other_cluster());
    assert_eq!(after.revision(), unused_revision(backup.revision(), after.now()));
    assert_eq!(record(&after, "leased"), record(&backup, "leased"));
    assert_eq!(record(&after, &ours), record(&before, &ours));
    let tokens = [token(&after, &holder), token(&after, &waiter)];
    assert_eq!(tokens, [rev(after.revision().get() - 1), after.revision()]);
}

/// I26
#[test]
fn a_new_cluster_replaces_the_tokens_of_holders_and_skips_lease_ids() {
    let mut log = Log::new();
    let lock = hold(&mut log, "x", 0xab);
    log.run(put_for("of etcd/ab", Lifetime::Lease(LeaseId::new(0xab))));
    log.run(put_for("leased", Lifetime::Lease(LeaseId::new(0xab))));
    let before = log.view();
    for (skipped, last) in [(1_000, 1_004), (1, 6)] {
        let mut store = restored(&before);
        store.skip_revisions(skipped);
        check(&store);
        let after = store.view();
        let tokens = [token(&after, &lock), token(&after, "of etcd/ab")];
        assert_eq!(
            (tokens, after.revision()),
            ([rev(last - 1), rev(last)], rev(last))
        );
        assert_eq!(record(&after, "leased"), record(&before, "leased"));
    }
    log.store.skip_revisions(1_000);
    let (lease, ttl) = (LeaseId::new(0), Millis::new(1));
    let granted = log.run(Command::LeaseGrant { lease, ttl });
    assert!(matches!(granted, Reply::LeaseGranted { lease, .. } if lease.get() > 1_000));
}

#[test]
fn sequences_do_not_go_back() {
    let mut log = raised();
    for key in ["sequence:a", "acme:sequence:a", "sequence:reset", "counter"] {
        log.batch(&[increment(key), increment(key)]);
    }
    let backup = log.view();
    log.delete("sequence:reset");
    for key in [
        "sequence:a",
        "acme:sequence:a",
        "sequence:new",
        "sequence:reset",
        "counter",
    ] {
        log.run(increment(key));
    }
    let before = log.view();
    let after = restore(&mut log, &backup, ONE);
    for key in ["sequence:a", "acme:sequence:a", "sequence:new"] {
        assert_eq!(record(&after, key), record(&before, key), "{key}");
    }
    for key in ["sequence:reset", "counter"] {
        assert_eq!(record(&after, key), record(&backup, key), "{key}");
    }
}

/// I20
#[test]
fn a_kept_key_is_indexed_and_a_duplicate_fails_a_unique_index() {
    let mut log = raised();
    log.run(index("by n"));
    let (name, path) = (
        IndexName::new("unique").unwrap(),
        vec![PathStep::Field("n".into())],
    );
    let definition = IndexDefinition::new(name.clone(), b"d".as_slice(), Extractor::Path(path), true);
    let definition = Arc::new(definition.unwrap());
    log.run(Command::CreateIndex {
        definition,
        fill: true,
    });
    log.run(document(1));
    let backup = log.view();
    log.delete("d000001");
    hold(&mut log, "x", 1);
    let mut leased = document(1);
    if let Command::Put {
        key: name, lifetime, ..
    } = &mut leased
    {
        (*name, *lifetime) = (key("d leased"), Lifetime::Lease(LeaseId::new(1)));
    }
    log.run(leased);
    let after = restore(&mut log, &backup, ONE);
    assert!(record(&after, "d000001").is_some() && record(&after, "d leased").is_some());
    let progress = after.index(&name).unwrap().progress;
    assert!(matches!(progress, IndexProgress::Failed { .. }), "{progress:?}");
}
