//! The extension of a transaction: lookups, counts and adds. The tests of the handle cover what counts as a conflict.

use std::ops::Bound;

use bytes::Bytes;
use concord_core::expr::{Expr, Variable};
use concord_core::index::{Extractor, IndexDefinition, IndexName};
use concord_core::request::Request;
use concord_core::txn::extension::Extension;
use concord_core::*;

use crate::store::support::*;

/// Returns a store with an index `i` of the values under a prefix.
fn indexed(version: MachineVersion, prefix: &'static str) -> Log {
    let mut log = Log::new();
    log.bytes(vec![ClusterVersion::known(version).unwrap().raise()]);
    let value = Extractor::Expression(Expression::new(Expr::Variable(Variable::Value)).unwrap());
    let definition = IndexDefinition::new(name(), prefix, value, false).unwrap().into();
    log.run(Command::CreateIndex {
        definition,
        fill: true,
    });
    log
}

fn name() -> IndexName {
    IndexName::new("i").unwrap()
}

/// Returns a commit that adds 2 to `n`, if there is no key under `c:`, and the index has no key under `t:`.
fn commit(view: &ReadView) -> Request {
    let keys = KeyRange::prefix("t:");
    let rules = view.index_rules(&name(), &keys).unwrap();
    let all = IndexRequest::range(name(), Bound::Unbounded, Bound::Unbounded);
    let (_, part) = rules.select(&all).unwrap().first([].into_iter(), 1);
    let item = PutItem {
        key: key("n"),
        value: Value::integer(2).into(),
        lifetime: Lifetime::Forever,
    };
    let extension = Extension::new(
        view.revision(),
        vec![rules.check(keys, part, 0)],
        vec![(KeyRange::prefix("c:"), 0)],
        vec![key("n")],
    );
    let mut request = Request::from(Command::Txn(Txn {
        success: vec![Operation::Put {
            item,
            return_previous: false,
        }],
        extension: Some(Box::new(extension)),
        ..Txn::default()
    }));
    request.keeps_lifetime = true;
    request
}

fn txn_of(request: &mut Request) -> &mut Txn {
    let Command::Txn(txn) = &mut request.command else {
        panic!("not a transaction");
    };
    txn
}

fn succeeds(log: &mut Log, request: &Request) -> bool {
    match log.bytes(vec![request.to_bytes()]).as_slice() {
        [Reply::Txn { outcome, .. }] => outcome.succeeded,
        other => panic!("{other:?}"),
    }
}

#[test]
fn an_extension_keeps_its_bytes_and_needs_the_sixth_version() {
    let request = commit(&indexed(MachineVersion::SIXTH, "t:").view());
    let bytes = request.to_bytes();
    assert_eq!(
        format!("{bytes:x}"),
        "065101010169a271e0e67ce71fcfddfc0505c7df095f02743a0102743b000101f0000102633a0102633b0001016e054d010a00010202016e010200"
    );
    assert_eq!(
        (Request::decode(&bytes), Store::needs(&bytes)),
        (Ok(request), MachineVersion::SIXTH)
    );
    assert!((0..bytes.len()).all(|cut| Request::decode(&bytes.slice(..cut)).is_err()));
    let unsupported = Reply::Rejected(Rejection::Unsupported { version: 6, code: 0 });
    assert_eq!(
        indexed(MachineVersion::FIFTH, "t:").bytes(vec![bytes]),
        [unsupported]
    );
    let around_a_put = [&[6, 81, 1, 0, 0, 0][..], &put_command("k", "v").to_bytes()].concat();
    assert!(matches!(
        Request::decode(&Bytes::from(around_a_put)),
        Err(codec::CommandError::Malformed(_))
    ));
}

#[test]
fn a_nested_transaction_with_an_extension_is_rejected_with_or_without_a_check() {
    let mut log = indexed(MachineVersion::SIXTH, "t:");
    let nested = txn_of(&mut commit(&log.view())).clone();
    let request = Request::from(Command::Txn(Txn {
        success: vec![Operation::Txn(nested)],
        ..Txn::default()
    }));
    let rejection = request.check(u64::MAX).unwrap_err();
    assert_eq!(log.run(request), Reply::Rejected(rejection));
    assert!(log.view().is_empty());
}

#[test]
fn an_add_keeps_the_format_and_the_deadline_and_a_false_condition_prevents_it() {
    for new_key in ["t:1", "c:1"] {
        let mut log = indexed(MachineVersion::SIXTH, "t:");
        log.put_ttl("n", "5", 500);
        let request = commit(&log.view());
        assert!(succeeds(&mut log, &request));
        log.put(new_key, "v");
        assert!(!succeeds(&mut log, &request));
        assert_eq!(text(&log.view(), "n").unwrap(), "7");
        assert_eq!(log.view().get(b"n").unwrap().expires_at(), Some(at(1_500)));
        assert_eq!(invariants::check(&log.store), Ok(()));
    }
}

#[test]
fn a_lookup_that_cannot_be_checked_is_false() {
    for event in ["other key", "compaction", "large rows", "reindex", "drop"] {
        let mut log = indexed(MachineVersion::SIXTH, "");
        let mut request = commit(&log.view());
        log.put("other", "v");
        match event {
            "compaction" => drop(log.run(Command::Compact {
                revision: log.view().revision(),
            })),
            "large rows" => {
                let rules = log.view().index_rules(&name(), &KeyRange::all()).unwrap();
                let nothing = rules.check(KeyRange::prefix("t:"), KeyRange::between("", ""), 0);
                txn_of(&mut request).extension.as_mut().unwrap().lookups = vec![nothing; 200];
                assert!(succeeds(&mut log, &request));
                log.put("t:1", &"x".repeat(100_000));
            }
            "reindex" => drop(log.run(Command::Reindex { name: name() })),
            "drop" => drop(log.run(Command::DropIndex { name: name() })),
            _ => {}
        }
        assert_eq!(succeeds(&mut log, &request), event == "other key", "{event}");
    }
}

/// Returns a transaction that grants lease 7, and attaches these keys to it.
fn granting(keys: &[&str]) -> Bytes {
    let put = |name: &&str| Operation::Put {
        item: PutItem {
            key: key(name),
            value: Value::text("v").into(),
            lifetime: Lifetime::Lease(LeaseId::new(7)),
        },
        return_previous: false,
    };
    let command = Command::Txn(Txn {
        success: keys.iter().map(put).collect(),
        extension: Some(Box::new(Extension::granting(LeaseId::new(7), Millis::new(5_000)))),
        ..Txn::default()
    });
    command.to_bytes()
}

#[test]
fn a_grant_in_a_transaction_keeps_its_bytes_and_needs_the_tenth_version() {
    let bytes = granting(&["a"]);
    assert_eq!(format!("{bytes:x}"), "0a5101000000078827010a00010221016107017600");
    assert_eq!(Request::decode(&bytes).unwrap().to_bytes(), bytes);
    assert_eq!(Command::decode(&bytes).unwrap().to_bytes(), bytes);
    assert_eq!(Store::needs(&bytes), MachineVersion::TENTH);
    assert!((0..bytes.len()).all(|cut| Request::decode(&bytes.slice(..cut)).is_err()));
    let mut log = indexed(MachineVersion::NINTH, "t:");
    let replies = log.bytes(vec![bytes]);
    assert!(matches!(
        replies[..],
        [Reply::Rejected(Rejection::Unsupported { version: 10, .. })]
    ));
    assert_eq!(log.view().lease_count(), 0);
}

#[test]
fn the_lease_of_a_transaction_ends_with_its_last_key_also_after_a_snapshot() {
    let mut log = indexed(MachineVersion::TENTH, "t:");
    log.bytes(vec![granting(&[])]);
    assert_eq!(log.view().lease_count(), 0);
    log.bytes(vec![granting(&["a", "b"])]);
    let again = log.bytes(vec![granting(&["c"])]);
    assert!(matches!(again[..], [Reply::Rejected(_)]), "the id is in use");
    log.store = restored(&log.view());
    log.delete("a");
    assert_eq!(log.view().lease_count(), 1);
    log.put("b", "without a lease");
    assert_eq!(log.view().lease_count(), 0);
    assert_eq!(text(&log.view(), "b").as_deref(), Some("without a lease"));
    assert_eq!(invariants::check(&log.store), Ok(()));
}
