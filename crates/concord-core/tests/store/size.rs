//! The limit of the store's size.

use bytes::Bytes;
use concord_core::index::{Extractor, IndexDefinition, IndexName, IndexProgress, PathStep};
use concord_core::reply::Quota;
use concord_core::settings::LimitChange;
use concord_core::*;

use crate::store::support::{Log, key, put_command, restored, snapshot};

const LIMIT: u64 = 1 << 20;
const FULL: Reply = Reply::Rejected(Rejection::QuotaExceeded {
    quota: Quota::StoreBytes,
    limit: LIMIT,
});

fn change(log: &mut Log, change: LimitChange) -> Reply {
    log.bytes(vec![change.to_bytes()]).remove(0)
}

fn capacity(node: u64, bytes: Option<u64>) -> LimitChange {
    let node = NodeId::new(node);
    LimitChange::Capacity { node, bytes }
}

fn unlimited() -> Log {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(MachineVersion::FOURTH).unwrap()]);
    log
}

fn limited() -> Log {
    let mut log = unlimited();
    change(&mut log, capacity(1, Some(LIMIT)));
    log
}

fn value() -> String {
    "v".repeat(4_000)
}

/// Writes keys until the store rejects one, and returns their number.
fn fill(log: &mut Log, prefix: &str) -> usize {
    let mut keys = 0..1_000;
    keys.find(|n| log.put(&format!("{prefix}{n}"), &value()) == FULL)
        .unwrap()
}

fn grant() -> Command {
    Command::LeaseGrant {
        lease: LeaseId::new(7),
        ttl: Millis::new(60_000),
    }
}

fn numbers(name: &str, count: i64) -> Command {
    let numbers = (0..count).map(|n| Document::Integer(n.into())).collect();
    Command::Put {
        key: key(name),
        value: Value::document(&Document::Array(numbers)).unwrap().into(),
        lifetime: Lifetime::Forever,
        condition: None,
        return_previous: false,
    }
}

fn create_index() -> Command {
    let (name, path) = (
        IndexName::new("i").unwrap(),
        Extractor::Path(vec![PathStep::Each]),
    );
    Command::CreateIndex {
        definition: IndexDefinition::new(name, "", path, false).unwrap().into(),
        fill: true,
    }
}

/// I4: a replica that loads a snapshot counts the same size.
fn assert_replicas_agree(log: &Log) {
    assert_eq!(invariants::check(&log.store), Ok(()));
    let again = restored(&log.view()).view();
    assert_eq!(again.size(), log.view().size());
    assert_eq!(snapshot(&again), snapshot(&log.view()));
}

#[test]
fn the_limit_is_the_smallest_capacity_unless_one_is_configured() {
    let mut log = unlimited();
    let steps = [
        (capacity(1, Some(5 * LIMIT)), Some(5), Some(1)),
        (capacity(2, Some(3 * LIMIT)), Some(3), Some(2)),
        (LimitChange::Configure(Some(9 * LIMIT)), Some(9), None),
        (LimitChange::Configure(Some(LIMIT - 1)), Some(9), None),
        (LimitChange::Configure(None), Some(3), Some(2)),
        (capacity(2, None), Some(5), Some(1)),
        (capacity(1, None), None, None),
    ];
    for (step, limit, node) in steps {
        change(&mut log, step);
        let size = log.view().size();
        assert_eq!(size.limit_bytes, limit.map(|limit| limit * LIMIT), "{step:?}");
        assert_eq!(size.limited_by, node.map(NodeId::new), "{step:?}");
        assert_replicas_agree(&log);
    }
}

/// I24: members of an earlier release would not reject what this one rejects.
#[test]
fn there_is_no_limit_before_machine_version_4() {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(MachineVersion::new(3)).unwrap()]);
    let refused = Rejection::Unsupported { version: 4, code: 0 };
    assert_eq!(
        change(&mut log, capacity(1, Some(LIMIT))),
        Reply::Rejected(refused)
    );
    assert_eq!(log.view().size().limit_bytes, None);
}

#[test]
fn the_requests_keep_their_bytes() {
    assert_eq!(LimitChange::Configure(None).to_bytes(), &[4, 74, 0][..]);
    assert_eq!(capacity(3, None).to_bytes(), &[4, 75, 3, 0][..]);
    let reply = unlimited().bytes(vec![Bytes::from_static(&[4, 75, 3])]).remove(0);
    assert_eq!(reply.into_result().unwrap_err().name(), "invalid_request");
}

#[test]
fn a_full_store_rejects_what_adds_data_and_nothing_else() {
    let mut log = limited();
    log.run(grant());
    log.put_ttl("lock", "mine", 60_000);
    fill(&mut log, "k");
    assert!(log.view().size().is_full());
    let item = PutItem {
        key: key("new"),
        value: Value::text("v").into(),
        lifetime: Lifetime::Forever,
    };
    let adding = [
        put_command("new", "v"),
        put_command("k1", &(value() + "longer")),
        Command::PutMany { items: vec![item] },
        Command::Increment {
            key: key("counter"),
            delta: 1,
            ttl: None,
        },
        grant(),
        create_index(),
    ];
    for command in adding {
        assert_eq!(log.run(command.clone()), FULL, "{command:?}");
    }
    let lease = LeaseId::new(7);
    let others = [
        put_command("k0", &value()),
        Command::Touch {
            key: key("lock"),
            lifetime: Lifetime::Ttl(Millis::new(90_000)),
        },
        Command::LeaseKeepAlive { lease },
        Command::Compact {
            revision: Revision::new(5),
        },
        Command::LeaseRevoke { lease },
    ];
    for command in others {
        assert!(log.run(command.clone()).into_result().is_ok(), "{command:?}");
    }
    assert_replicas_agree(&log);
}

#[test]
fn one_request_cannot_go_far_beyond_the_limit() {
    let mut log = limited();
    assert_eq!(log.put("large", &"v".repeat(1 << 20)), FULL);
    assert!(log.view().is_empty());
}

#[test]
fn deletes_make_room_because_history_gives_way() {
    let mut log = limited();
    let mut keys = fill(&mut log, "0-");
    for round in 0..3 {
        let before = log.view().revision();
        let doomed = (0..keys).map(|n| key(&format!("{round}-{n}"))).collect();
        log.run(Command::DeleteMany { keys: doomed });
        assert!(
            log.view().compact_revision() <= before,
            "watchers can read the deletes"
        );
        let again = fill(&mut log, &format!("{}-", round + 1));
        assert!(again.abs_diff(keys) <= 1, "{again} keys after {keys}");
        keys = again;
        let size = log.view().size();
        assert!(size.history_bytes <= LIMIT / 8, "{size:?}");
        assert!(log.view().compact_revision() < log.view().revision());
        assert_replicas_agree(&log);
    }
}

#[test]
fn a_fill_beyond_the_limit_fails_and_leaves_no_entries() {
    let mut log = limited();
    for n in 0..40 {
        log.run(numbers(&format!("d{n}"), 1_000));
    }
    let before = log.view().size().data_bytes;
    log.run(create_index());
    let status = log.view().indexes().next().unwrap();
    assert!(status.lacks_room && matches!(status.progress, IndexProgress::Failed { .. }));
    assert_eq!(log.view().size().data_bytes, before);
    assert_replicas_agree(&log);
    let keys = (10..40).map(|n| key(&format!("d{n}"))).collect();
    log.run(Command::DeleteMany { keys });
    let name = status.definition.name().clone();
    log.run(Command::Reindex { name });
    assert_eq!(
        log.view().indexes().next().unwrap().progress,
        IndexProgress::Ready
    );
    assert_replicas_agree(&log);
}

#[test]
fn index_entries_count_for_a_write_that_shortens_its_value() {
    let mut log = limited();
    log.run(create_index());
    fill(&mut log, "k");
    assert_eq!(log.run(numbers("k0", 1_000)), FULL);
}

/// Restores a store of this many keys, and returns the last reply.
fn restore(log: &mut Log, keys: usize) -> Reply {
    let mut source = unlimited();
    change(&mut source, LimitChange::Configure(Some(100 * LIMIT)));
    for n in 0..keys {
        source.put(&format!("b{n}"), &value());
    }
    let pieces = (0..)
        .zip(snapshot(&source.view()))
        .map(|(number, bytes)| RestoreStep::Piece {
            number,
            ends_chunk: true,
            bytes,
        });
    let begin = RestoreStep::Begin { keep_policy: false };
    let restore = RestoreId::new(1);
    for step in [begin].into_iter().chain(pieces) {
        if log.run(Command::Restore { restore, step }) == FULL {
            return FULL;
        }
    }
    let step = RestoreStep::Commit;
    log.run(Command::Restore { restore, step })
}

#[test]
fn a_restore_may_exceed_the_limit_but_not_the_memory_of_the_voters() {
    let mut log = limited();
    log.put("k", "v");
    assert_eq!(restore(&mut log, 1_000), FULL);
    assert_eq!(log.view().len(), 1);
    assert!(matches!(restore(&mut log, 300), Reply::Restored { .. }));
    assert_eq!(log.view().len(), 300);
    assert_eq!(log.put("new", "v"), FULL);
    assert_replicas_agree(&log);
}

#[test]
fn a_view_without_data_keeps_its_position() {
    let mut log = limited();
    log.put("k", "v");
    let bare = Store::without_data(&log.view()).unwrap();
    assert!(Store::has_data(&log.view()) && !Store::has_data(&bare));
    assert_eq!(bare.revision(), log.view().revision());
    assert_eq!(Store::size_of(&bare), Some(0));
}

/// Returns a store with three times `LIMIT` of history, after its default limit has fallen to `LIMIT`.
fn after_a_fall(version: MachineVersion) -> Log {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(version).unwrap()]);
    change(&mut log, capacity(1, Some(8 * LIMIT)));
    while log.view().size().history_bytes < 3 * LIMIT {
        log.put("k", &value());
    }
    change(&mut log, capacity(2, Some(LIMIT)));
    log.put("k", &value());
    assert_replicas_agree(&log);
    log
}

#[test]
fn a_falling_default_limit_deletes_no_history() {
    let history = |log: &Log| log.view().size().history_bytes;
    assert!(history(&after_a_fall(MachineVersion::FOURTH)) < 2 * LIMIT, "I24");

    let mut log = after_a_fall(MachineVersion::FIFTH);
    assert_eq!(
        log.view().compact_revision(),
        Log::new().view().compact_revision()
    );
    for _ in 0..1_000 {
        log.put("k", &value());
        assert!(history(&log) < 3 * LIMIT + LIMIT / 2);
    }
    assert!(
        history(&log) < 2 * LIMIT,
        "new changes have displaced the old ones"
    );

    let mut log = after_a_fall(MachineVersion::FIFTH);
    change(&mut log, LimitChange::Configure(Some(LIMIT)));
    assert!(history(&log) < 2 * LIMIT, "an operator has set the limit");
}

#[test]
fn a_node_as_large_as_the_voters_can_vote_in_a_full_store() {
    let mut log = limited();
    log.put("k", &value());
    assert_eq!(Store::capacity_needed(&log.view()), log.view().size().data_bytes);
    fill(&mut log, "");
    assert_eq!(Store::capacity_needed(&log.view()), LIMIT - LIMIT / 8);
}

#[test]
fn the_membership_record_is_kept_from_machine_version_5_on() {
    let set = |log: &mut Log, record: &[u8]| {
        let reply = log.bytes(vec![Store::set_membership_record(record).unwrap()]);
        matches!(reply[0], Reply::Configured { .. })
    };
    let mut log = unlimited();
    assert!(!set(&mut log, b"early"));
    assert_eq!(Store::membership_record(&log.view()), None);
    log.bytes(vec![Store::raise(MachineVersion::FIFTH).unwrap()]);
    assert!(set(&mut log, b"three"));
    assert!(!set(&mut log, &vec![0; limits::MEMBERSHIP_RECORD_BYTES_MAX + 1]));
    let again = restored(&log.view()).view();
    assert_eq!(Store::membership_record(&again), Some(&b"three"[..]));
}

/// Grants a lease, and puts the key of a lock on it.
fn take_lock(log: &mut Log, lease: u64, value: &str) -> Reply {
    let lease = LeaseId::new(lease);
    let ttl = Millis::new(600_000);
    if log.run(Command::LeaseGrant { lease, ttl }) == FULL {
        return FULL;
    }
    log.run(Command::Put {
        key: key(&format!("lock:purge#{:016x}", lease.get())),
        value: Value::text(value.to_owned()).into(),
        lifetime: Lifetime::Lease(lease),
        condition: None,
        return_previous: false,
    })
}

#[test]
fn a_full_store_has_a_bounded_reserve_for_locks() {
    let mut log = limited();
    fill(&mut log, "k");
    log.bytes(vec![Store::raise(MachineVersion::FIFTH).unwrap()]);
    assert_eq!(take_lock(&mut log, 1, ""), FULL);
    log.bytes(vec![Store::raise(MachineVersion::SIXTH).unwrap()]);
    take_lock(&mut log, 1, "").into_result().unwrap();

    assert_eq!(take_lock(&mut log, 2, &value()), FULL);
    let (lease, ttl) = (LeaseId::new(3), Millis::new(600_001));
    assert_eq!(log.run(Command::LeaseGrant { lease, ttl }), FULL);
    let session = Command::Put {
        key: key("session"),
        value: Value::text("").into(),
        lifetime: Lifetime::Lease(LeaseId::new(1)),
        condition: None,
        return_previous: false,
    };
    assert_eq!(log.run(session), FULL);

    assert!((4..10_000).any(|lease| take_lock(&mut log, lease, "") == FULL));
    assert!(log.view().size().data_bytes < LIMIT + LIMIT / 8 + 65 * 1_024);
    assert_replicas_agree(&log);
}

#[test]
fn instances_and_drain_marks_use_the_reserve_from_version_12_on() {
    const MARK: &str = "@service:web#drain#a";
    let list = |name: &str| Command::Put {
        key: key(name),
        value: Value::text("address").into(),
        lifetime: Lifetime::Lease(LeaseId::new(1)),
        condition: None,
        return_previous: false,
    };
    let mut log = limited();
    fill(&mut log, "k");
    log.bytes(vec![Store::raise(MachineVersion::ELEVENTH).unwrap()]);
    take_lock(&mut log, 1, "").into_result().unwrap();
    assert_eq!(log.run(list("service:web#a")), FULL);
    assert_eq!(log.put(MARK, "reason"), FULL);

    log.bytes(vec![Store::raise(MachineVersion::TWELFTH).unwrap()]);
    log.run(list("service:web#a")).into_result().unwrap();
    log.run(list("acme:service:web#a")).into_result().unwrap();
    log.put(MARK, "reason").into_result().unwrap();
    assert_eq!(log.run(list("service:other")), FULL);
    assert_eq!(log.put("service:web#without-lease", "address"), FULL);

    let reason = "r".repeat(1_000);
    assert!((0..1_000).any(|number| log.put(&format!("{MARK}{number}"), &reason) == FULL));
    assert!(log.view().size().data_bytes < LIMIT + LIMIT / 8 + 68 * 1_024);
    take_lock(&mut log, 2, "").into_result().unwrap();
}

#[test]
fn a_store_far_above_its_limit_still_grants_a_lock() {
    let mut log = unlimited();
    log.bytes(vec![Store::raise(MachineVersion::SIXTH).unwrap()]);
    for n in 0..400 {
        log.put(&format!("k{n}"), &value()).into_result().unwrap();
    }
    change(&mut log, capacity(1, Some(LIMIT)));
    take_lock(&mut log, 1, "").into_result().unwrap();
    assert!((2..300).any(|lease| take_lock(&mut log, lease, "") == FULL));
}

/// A store with an index of all keys, in which the namespace `a` has a quota of bytes.
fn with_tenant(version: MachineVersion, quota_bytes: u64) -> Log {
    let mut log = limited();
    log.bytes(vec![Store::raise(version).unwrap()]);
    let edit = NamespaceEdit {
        namespace: Bytes::from("a"),
        quota: NamespaceQuota {
            max_storage_bytes: Some(quota_bytes),
            ..NamespaceQuota::UNLIMITED
        },
        delete_keys: false,
        needs_empty: false,
    };
    let change = PolicyChange::new(log.view().policy_revision(), Vec::new()).with_namespaces(vec![edit]);
    log.run(Command::EditPolicy(change)).into_result().unwrap();
    log.run(create_index()).into_result().unwrap();
    log
}

/// Writes records with 100 index entries each, and returns the first rejection.
fn fill_index(log: &mut Log, prefix: &str) -> Reply {
    let mut replies = (0..1_000).map(|n| log.run(numbers(&format!("{prefix}{n}"), 100)));
    replies.find(|reply| matches!(reply, Reply::Rejected(_))).unwrap()
}

#[test]
fn index_entries_beyond_the_quota_of_a_tenant_leave_half_of_the_room() {
    let (quota, limit) = (Quota::NamespaceBytes, 50_000);
    assert_eq!(
        fill_index(&mut with_tenant(MachineVersion::SIXTH, limit), "a:"),
        FULL
    );

    let mut log = with_tenant(MachineVersion::SEVENTH, limit);
    let exceeded = Reply::Rejected(Rejection::QuotaExceeded { quota, limit });
    assert_eq!(fill_index(&mut log, "a:"), exceeded);
    let view = log.view();
    assert!((LIMIT * 45 / 100..LIMIT / 2).contains(&view.size().index_bytes));
    let error = view.name_index_quota(&numbers("a:new", 100), limit).unwrap();
    assert!(error.message().contains("index entries"), "{error}");
    assert_replicas_agree(&log);

    // Others get the rest, and the tenant can still write what adds no entries.
    log.put("a:plain", "text").into_result().unwrap();
    assert_eq!(fill_index(&mut log, "b:"), FULL);
    log.run(numbers("a:0", 100)).into_result().unwrap();
    log.run(numbers("a:1", 0)).into_result().unwrap();
    assert_eq!(invariants::check(&log.store), Ok(()));
}

#[test]
fn index_entries_within_the_quota_of_a_tenant_may_fill_the_store() {
    assert_eq!(
        fill_index(&mut with_tenant(MachineVersion::SEVENTH, 2 * LIMIT), "a:"),
        FULL
    );
}

#[test]
fn a_ready_index_stays_ready_after_a_reindex_in_a_full_store() {
    let name = IndexName::new("i").unwrap();
    let mut log = with_tenant(MachineVersion::SIXTH, 0);
    assert_eq!(fill_index(&mut log, "b:"), FULL);
    assert_eq!(log.run(Command::Reindex { name: name.clone() }), FULL);

    log.bytes(vec![Store::raise(MachineVersion::SEVENTH).unwrap()]);
    let before = log.view().index(&name).unwrap();
    log.run(Command::Reindex { name: name.clone() })
        .into_result()
        .unwrap();
    assert_eq!(before.progress, IndexProgress::Ready);
    assert_eq!(log.view().index(&name), Some(before));
}
