//! The policy in the store: its records, and the guards of requests that were authorized by them.

use std::collections::BTreeMap;

use bytes::Bytes;
use concord_core::limits::{
    POLICY_EDIT_BYTES_MAX, POLICY_EDITS_MAX, POLICY_KEY_BYTES_MAX, POLICY_RECORD_BYTES_MAX,
};
use concord_core::reply::{BatchUnit, InvalidRequestReason};
use concord_core::request::Request;
use concord_core::*;
use proptest::collection::vec;
use proptest::prelude::*;

use crate::store::support::{Log, at, guarded, key, once, put_command, restored, rev, snapshot, text};

pub(crate) fn edit(key: &str, record: Option<&str>) -> PolicyEdit {
    PolicyEdit {
        key: Bytes::copy_from_slice(key.as_bytes()),
        record: record.map(|record| Bytes::copy_from_slice(record.as_bytes())),
    }
}

fn change(expected: u64, edits: &[(&str, Option<&str>)]) -> Command {
    let edits = edits.iter().map(|(key, record)| edit(key, *record)).collect();
    Command::EditPolicy(PolicyChange::new(expected, edits))
}

fn edited(revision: u64, policy_revision: u64) -> Reply {
    Reply::PolicyEdited {
        revision: rev(revision),
        policy_revision,
    }
}

fn changed(policy_revision: u64) -> Reply {
    Reply::Rejected(Rejection::PolicyChanged { policy_revision })
}

fn guard(policy_revision: u64, principal: &str) -> Guard {
    Guard {
        policy_revision,
        expires_at: None,
        principal: PrincipalId::new(principal.as_bytes()).unwrap(),
        is_confined: false,
        tenant: None,
    }
}

fn by(principal: &str, request: impl Into<Request>) -> Request {
    guarded(guard(0, principal), request)
}

fn confined(principal: &str, command: Command) -> Request {
    let guard = Guard {
        is_confined: true,
        ..guard(0, principal)
    };
    guarded(guard, command)
}

fn increment() -> Command {
    Command::Increment {
        key: key("n"),
        delta: 1,
        ttl: None,
    }
}

fn counted(reply: &Reply) -> i64 {
    let Reply::Incremented { value, .. } = reply else {
        panic!("{reply:?}")
    };
    *value
}

#[test]
fn a_change_is_made_from_one_revision_of_the_policy_and_none_of_the_keys() {
    let mut log = Log::new();
    assert_eq!(
        log.run(change(0, &[("a", Some("1")), ("b", Some("2"))])),
        edited(1, 1)
    );
    assert_eq!(log.run(change(0, &[("a", None)])), changed(1));
    assert_eq!(log.run(change(2, &[("a", None)])), changed(1));
    let view = log.view();
    assert_eq!(view.policy_get(b"a").as_deref(), Some(&b"1"[..]));
    assert_eq!(log.run(change(1, &[("a", None), ("c", None)])), edited(1, 2));
    assert_eq!(log.view().policy_get(b"a"), None);
    assert_eq!(view.policy_revision(), 1, "I15: a view never changes");
    assert!(view.policy_get(b"a").is_some());
    assert!(log.view().is_empty(), "the policy is none of the keys");
    let unjudged = Command::EditPolicy(PolicyChange::unjudged(vec![edit("last used", Some("today"))]));
    assert_eq!(log.run(unjudged), edited(1, 2));
    assert_eq!(
        log.view().policy_get(b"last used").as_deref(),
        Some(&b"today"[..])
    );
    assert_eq!(invariants::check(&log.store), Ok(()));
}

#[test]
fn records_are_listed_by_prefix_behind_a_key() {
    let mut log = Log::new();
    let records = ["a", "b", "ba", "bb", "b\u{ff}", "c"].map(|key| (key, Some("")));
    log.run(change(0, &records));
    let view = log.view();
    let listed = |prefix: &str, after: Option<&str>, limit| -> Vec<String> {
        let found = view.policy_list(prefix.as_bytes(), after.map(str::as_bytes), limit);
        let text = |(key, _): (Bytes, Bytes)| String::from_utf8(key.to_vec()).unwrap();
        found.into_iter().map(text).collect()
    };
    assert_eq!(listed("b", None, 10), ["b", "ba", "bb", "b\u{ff}"]);
    assert_eq!(listed("b", Some("ba"), 1), ["bb"]);
    assert_eq!(listed("b", Some("a"), 1), ["b"], "what lies before is no bound");
    assert_eq!(listed("b", Some("c"), 10), Vec::<String>::new());
    assert_eq!(listed("", None, 2), ["a", "b"]);
}

#[test]
fn a_change_is_bounded() {
    let mut log = Log::new();
    let of = |edits| Command::EditPolicy(PolicyChange::new(0, edits));
    let large = |bytes| PolicyEdit {
        key: Bytes::from_static(b"k"),
        record: Some(Bytes::from(vec![0; bytes])),
    };
    let invalid = Reply::Rejected(Rejection::InvalidRequest {
        reason: InvalidRequestReason::PolicyRecord,
    });
    let long = "k".repeat(POLICY_KEY_BYTES_MAX + 1);
    for edits in [
        vec![edit("", None)],
        vec![edit(&long, None)],
        vec![large(POLICY_RECORD_BYTES_MAX + 1)],
    ] {
        assert_eq!(log.run(of(edits)), invalid);
    }
    let too_large = |unit, count, limit| {
        Reply::Rejected(Rejection::BatchTooLarge {
            unit,
            count,
            limit: u64::try_from(limit).unwrap(),
        })
    };
    assert_eq!(
        log.run(of(vec![edit("k", None); POLICY_EDITS_MAX + 1])),
        too_large(BatchUnit::PolicyEdits, 1_001, POLICY_EDITS_MAX)
    );
    assert_eq!(
        log.run(of(vec![large(POLICY_RECORD_BYTES_MAX); 4])),
        too_large(BatchUnit::PolicyBytes, (8 << 20) + 4, POLICY_EDIT_BYTES_MAX)
    );
    assert_eq!(log.run(of(vec![large(POLICY_RECORD_BYTES_MAX); 3])), edited(1, 1));
    assert_eq!(invariants::check(&log.store), Ok(()));
}

/// D-SEC-1, I22: a request that was authorized by an earlier policy is rejected and changes nothing.
#[test]
fn a_request_that_was_authorized_by_another_policy_changes_nothing() {
    let mut log = Log::new();
    log.run(change(0, &[("t", Some("token"))]));
    let put = |revision| guarded(guard(revision, "p"), put_command("k", "v"));
    for (revision, is_done) in [(0, false), (2, false), (1, true)] {
        let reply = log.run(put(revision));
        assert_eq!(reply != changed(1), is_done, "{reply:?}");
    }
    log.run(change(1, &[("t", None)]));
    let before = snapshot(&log.view());
    assert_eq!(log.run(put(1)), changed(2));
    assert_eq!(text(&log.view(), "k").as_deref(), Some("v"));
    assert_eq!(log.view().revision(), rev(2));
    assert_ne!(snapshot(&log.view()), before, "the session remembers its reply");
}

/// Adds a record, and marks that as a change which takes no right away.
fn add(log: &mut Log, name: &str) {
    let view = log.view();
    let edits = vec![edit(name, Some("token")), view.policy_addition_mark().unwrap()];
    log.run(Command::EditPolicy(PolicyChange::new(
        view.policy_revision(),
        edits,
    )));
}

/// Returns the policy revisions whose guards are accepted.
fn valid_guards(log: &mut Log) -> Vec<u64> {
    let is_valid = |revision: &u64| {
        let reply = log.run(guarded(guard(*revision, "p"), put_command("k", "v")));
        !matches!(reply, Reply::Rejected(_))
    };
    (0..8).filter(is_valid).collect()
}

/// I22: an addition rejects no request, and the next other change rejects all earlier ones for good.
#[test]
fn only_additions_keep_the_guards_of_earlier_revisions() {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(MachineVersion::NINTH).unwrap()]);
    log.run(change(0, &[("t0", Some("token"))]));
    add(&mut log, "t1");
    add(&mut log, "t2");
    assert_eq!(valid_guards(&mut log), [1, 2, 3]);
    assert_eq!(log.view().policy_get(b"g").as_deref(), Some(&[1, 1, 3][..]));
    assert_eq!(
        log.run(change(2, &[("t", None)])),
        changed(3),
        "a change needs the present revision"
    );

    log.run(change(3, &[("t0", None)]));
    assert_eq!(valid_guards(&mut log), [4]);
    add(&mut log, "t3");
    assert_eq!(valid_guards(&mut log), [4, 5]);
    log.run(change(5, &[("g", Some("unreadable"))]));
    assert_eq!(valid_guards(&mut log), [6]);
}

/// I24: a member of release 0.8 would reject the request.
#[test]
fn the_record_of_additions_has_no_effect_before_machine_version_9() {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(MachineVersion::EIGHTH).unwrap()]);
    assert_eq!(log.view().policy_addition_mark(), None);
    log.run(change(0, &[("g", Some("\u{1}\u{0}\u{1}"))]));
    assert_eq!(valid_guards(&mut log), [1]);
    log.bytes(vec![Store::raise(MachineVersion::NINTH).unwrap()]);
    assert_eq!(valid_guards(&mut log), [0, 1]);
}

#[test]
fn a_caller_whose_time_is_up_changes_nothing() {
    let mut log = Log::new();
    let guard = Guard {
        expires_at: Some(at(2_000)),
        ..guard(0, "p")
    };
    log.clock = 1_999;
    let put = guarded(guard, put_command("k", "v"));
    assert!(matches!(log.run(put.clone()), Reply::Written { .. }));
    log.clock = 2_000;
    assert_eq!(log.run(put), changed(0));
}

#[test]
fn a_refused_guard_uses_no_idempotency_key() {
    let mut log = Log::new();
    let stale = guarded(guard(7, "p"), once("k", increment()));
    assert_eq!(log.run(stale), changed(0));
    let fresh = by("p", once("k", increment()));
    assert_eq!(counted(&log.run(fresh.clone())), 1);
    assert_eq!(counted(&log.run(fresh)), 1, "a retry");
    let other_guard = Guard {
        is_confined: true,
        tenant: Some(Bytes::from_static(b"acme")),
        ..guard(0, "p")
    };
    let again = guarded(other_guard, once("k", increment()));
    assert_eq!(
        counted(&log.run(again)),
        1,
        "the guard is not part of the request"
    );
}

/// Two principals that use the same idempotency key do not get each other's replies.
#[test]
fn an_idempotency_key_is_its_principals_own() {
    let mut log = Log::new();
    for (n, principal) in (1..).zip(["", "p", "q"]) {
        let command = by(principal, once("k", increment()));
        assert_eq!(counted(&log.run(command)), n);
    }
    assert_eq!(
        counted(&log.run(once("k", increment()))),
        1,
        "no specific principal"
    );
    assert_eq!(counted(&log.run(by("q", once("k", increment())))), 3);
    let replica = restored(&log.view());
    assert_eq!(invariants::check(&replica), Ok(()));
    assert_eq!(snapshot(&replica.view()), snapshot(&log.view()), "I4");
}

#[test]
fn those_whose_rights_are_narrowed_have_no_leases_but_their_own() {
    let mut log = Log::new();
    let grant = |lease| Command::LeaseGrant {
        lease: LeaseId::new(lease),
        ttl: Millis::new(1_000),
    };
    log.run(grant(1));
    log.run(by("p", grant(2)));
    log.run(confined("q", grant(3)));
    let on = |name: &str, lease| Command::PutMany {
        items: vec![PutItem {
            key: key(name),
            value: Value::text("v").into(),
            lifetime: Lifetime::Lease(LeaseId::new(lease)),
        }],
    };
    for lease in 1..=3 {
        let id = LeaseId::new(lease);
        let uses = [
            on("k", lease),
            Command::Touch {
                key: key("k"),
                lifetime: Lifetime::Lease(id),
            },
            Command::LeaseKeepAlive { lease: id },
        ];
        for command in uses {
            let refused = log.run(confined("q", command.clone()));
            assert_eq!(
                matches!(&refused, Reply::Rejected(why) if why.name() == "lease_not_found"),
                lease != 3,
                "{command:?} {refused:?}"
            );
            assert!(log.run(by("q", command.clone())).into_result().is_ok());
            assert!(log.run(command).into_result().is_ok());
        }
    }
    let revoke = |lease| Command::LeaseRevoke {
        lease: LeaseId::new(lease),
    };
    let missing = |lease| {
        Reply::Rejected(Rejection::LeaseNotFound {
            lease: LeaseId::new(lease),
        })
    };
    assert_eq!(log.run(confined("q", revoke(2))), missing(2));
    assert_eq!(log.run(confined("p", revoke(3))), missing(3));
    // Renewing a lease does not change its owner.
    let replica = restored(&log.view());
    let owner = |view: &ReadView, lease| view.lease(LeaseId::new(lease)).unwrap().owner;
    assert_eq!(owner(&replica.view(), 1), PrincipalId::NOBODY);
    assert_eq!(owner(&replica.view(), 3).as_bytes(), b"q");
    assert!(matches!(
        log.run(confined("q", revoke(3))),
        Reply::LeaseRevoked { .. }
    ));
    assert_eq!(invariants::check(&log.store), Ok(()));
}

/// The caller is reset after each request, whether it succeeds or not.
#[test]
fn a_guard_is_of_one_request() {
    let mut log = Log::new();
    let lease = LeaseId::new(1);
    let grant = Command::LeaseGrant {
        lease,
        ttl: Millis::new(1_000),
    };
    let keep = Command::LeaseKeepAlive { lease };
    let replies = log.requests(&[grant.into(), confined("q", keep.clone()), keep.into()]);
    assert!(matches!(
        replies.as_slice(),
        [
            Reply::LeaseGranted { .. },
            Reply::Rejected(Rejection::LeaseNotFound { .. }),
            Reply::LeaseKept { .. }
        ]
    ));
}

const GUARD: &[u8] = &[1, 57, 0, 0, 1, b'p'];
const KEY: &[u8] = &[1, 14, 0, 1, b'k'];
const MALFORMED: Reply = Reply::Rejected(Rejection::InvalidRequest {
    reason: InvalidRequestReason::Malformed,
});

/// Applies a request that has these heads before its rest.
fn run_after(log: &mut Log, heads: &[&[u8]], rest: &[u8]) -> Reply {
    let mut request = heads.concat();
    request.extend_from_slice(rest);
    log.bytes(vec![Bytes::from(request)]).remove(0)
}

#[test]
fn guards_and_keys_do_not_hold_what_is_not_theirs() {
    let mut log = Log::new();
    let command = increment().to_bytes();
    assert_eq!(counted(&run_after(&mut log, &[GUARD, KEY], &command)), 1);
    for heads in [
        vec![GUARD, GUARD],
        vec![KEY, GUARD],
        vec![GUARD, KEY, GUARD],
        vec![KEY, KEY],
    ] {
        assert_eq!(run_after(&mut log, &heads, &command), MALFORMED, "{heads:?}");
    }
    let policy = || change(0, &[("k", Some("v"))]);
    assert_eq!(log.run(once("k", policy())), MALFORMED);
    assert!(once("k", policy()).check(u64::MAX).is_err());
    assert_eq!(log.run(by("p", policy())), edited(2, 1));
}

/// I24: these rejections are replicated replies.
#[test]
fn a_guard_or_a_key_after_a_later_head_is_malformed_unless_the_rest_has_another_error() {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(MachineVersion::TENTH).unwrap()]);
    let scope: &[u8] = &[10, 84, 1];
    let extension: &[u8] = &[6, 81, 1, 0, 0, 0];
    let keep: &[u8] = &[5, 77];
    let txn = Command::Txn(Txn::default()).to_bytes();
    let unsupported = Reply::Rejected(Rejection::Unsupported {
        version: 1,
        code: 200,
    });
    for later in [scope, extension, keep] {
        for heads in [vec![later, GUARD], vec![later, KEY], vec![later, GUARD, KEY]] {
            assert_eq!(run_after(&mut log, &heads, &txn), MALFORMED, "{heads:?}");
            assert_eq!(run_after(&mut log, &heads, &[1, 200]), unsupported, "{heads:?}");
        }
    }
    let unsupported = Reply::Rejected(Rejection::Unsupported { version: 6, code: 81 });
    for heads in [[extension, extension], [keep, extension]] {
        assert_eq!(run_after(&mut log, &heads, &txn), unsupported, "{heads:?}");
    }
}

/// The smallest model: a map and a counter.
#[derive(Clone, Debug, Default)]
struct Model {
    records: BTreeMap<Bytes, Bytes>,
    revision: u64,
}

fn arb_edit() -> impl Strategy<Value = PolicyEdit> {
    ("[ab]{1,2}", prop::option::of("[xyz]{0,3}")).prop_map(|(key, record)| edit(&key, record.as_deref()))
}

proptest! {
    #[test]
    fn the_policy_is_a_map_with_a_revision(
        changes in vec((prop::option::of(0_u64..3), vec(arb_edit(), 0..5)), 1..30),
    ) {
        let (mut log, mut model) = (Log::new(), Model::default());
        let mut replica = Log::new();
        for (behind, edits) in changes {
            let expected = behind.map(|behind| model.revision.saturating_sub(behind / 2));
            let change = PolicyChange { expected, ..PolicyChange::unjudged(edits.clone()) };
            let command = Command::EditPolicy(change);
            let reply = log.run(command.clone());
            if expected.is_some_and(|expected| expected != model.revision) {
                prop_assert_eq!(reply, changed(model.revision));
            } else {
                for PolicyEdit { key, record } in edits {
                    match record {
                        Some(record) => model.records.insert(key, record),
                        None => model.records.remove(&key),
                    };
                }
                model.revision += u64::from(expected.is_some());
                prop_assert_eq!(reply, edited(1, model.revision));
            }
            replica.store = restored(&replica.view());
            replica.run(command);
            prop_assert_eq!(log.view().policy_revision(), model.revision);
            let listed: BTreeMap<Bytes, Bytes> = log.view().policy_list(b"", None, 100).into_iter().collect();
            prop_assert_eq!(&listed, &model.records);
            prop_assert_eq!(invariants::check(&log.store), Ok(()));
            prop_assert_eq!(snapshot(&replica.view()), snapshot(&log.view()), "I4");
        }
    }
}
