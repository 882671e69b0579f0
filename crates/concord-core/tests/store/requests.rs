//! The parts of a request that machine version 4 added: write ids, kept lifetimes, and JSON in text values.

use bytes::Bytes;
use concord_core::expr::{Binary, Expr, Variable};
use concord_core::index::{Extractor, IndexDefinition, IndexName, PathStep};
use concord_core::limits::{WRITE_ID_BYTES_MAX, WRITE_ID_KEEP_MS};
use concord_core::request::Request;
use concord_core::*;
use proptest::prelude::*;

use crate::store::support::*;

const FORGOTTEN: Reply = Reply::Rejected(Rejection::WriteForgotten);

fn at_version(version: u8) -> Log {
    let mut log = Log::new();
    log.bytes(vec![
        ClusterVersion::known(MachineVersion::new(version))
            .unwrap()
            .raise(),
    ]);
    log
}

fn with_id(command: Command, position: u64, number: u128) -> Bytes {
    let mut request = Request::from(command);
    let (position, random) = (LogIndex::new(position), number.to_be_bytes());
    request.idempotency = Some(Idempotency::Id(WriteId { position, random }));
    request.to_bytes()
}

fn add_one(name: &str) -> Command {
    Command::Increment {
        key: key(name),
        delta: 1,
        ttl: None,
    }
}

fn one(log: &mut Log, request: &Bytes) -> Reply {
    log.bytes(vec![request.clone()]).pop().unwrap()
}

fn keeping(command: Command) -> Bytes {
    let mut request = Request::from(command);
    request.keeps_lifetime = true;
    request.to_bytes()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    /// I21. Attempts arrive in any order and at any time, also after a restart from a snapshot.
    #[test]
    fn a_write_with_an_id_never_applies_twice(
        steps in prop::collection::vec((0..6_usize, 0..4_u8, any::<bool>()), 1..40),
    ) {
        let mut log = at_version(4);
        let mut writes: [Option<(Bytes, Option<Reply>)>; 6] = Default::default();
        for (number, event, is_lost) in steps {
            match event {
                0 => log.tick(log.clock + WRITE_ID_KEEP_MS * 2 / 3),
                1 => log.store = restored(&log.view()),
                _ => {}
            }
            let is_new = writes[number].is_none();
            let (request, first) = writes[number]
                .get_or_insert_with(|| (with_id(add_one(&number.to_string()), log.index, number as u128), None));
            if is_lost {
                continue;
            }
            let reply = one(&mut log, request);
            if reply == FORGOTTEN {
                prop_assert!(!is_new, "a current position is always accepted");
            } else {
                prop_assert!(matches!(reply, Reply::Incremented { value: 1, .. }), "{reply:?}");
                prop_assert_eq!(&*first.get_or_insert(reply.clone()), &reply);
            }
            prop_assert_eq!(invariants::check(&log.store), Ok(()));
        }
    }
}

#[test]
fn a_retry_gets_the_first_reply_until_it_is_forgotten() {
    let mut log = at_version(4);
    let request = with_id(add_one("n"), log.index, 1);
    let first = one(&mut log, &request);
    log.tick(log.clock + WRITE_ID_KEEP_MS - 1);
    assert_eq!(one(&mut log, &request), first);
    log.tick(log.clock + 1);
    assert_eq!(one(&mut log, &request), FORGOTTEN);
    let future = with_id(add_one("n"), log.index + 1, 2);
    assert_eq!(one(&mut log, &future), FORGOTTEN);
    assert_eq!(log.view().get(b"n").unwrap().version(), 1);
}

#[test]
fn many_writes_displace_the_oldest_ids_and_no_idempotency_key() {
    let mut log = at_version(4);
    let (node, bytes) = (NodeId::new(1), Some(limits::STORE_BYTES_MIN));
    log.bytes(vec![settings::LimitChange::Capacity { node, bytes }.to_bytes()]);
    let keyed = once("day", add_one("keyed"));
    let oldest = with_id(add_one("oldest"), log.index, 0);
    let first = log.bytes(vec![keyed.to_bytes(), oldest.clone()]);
    let mut writes = 0;
    while one(&mut log, &oldest) != FORGOTTEN {
        assert!(writes < 300_000, "the ids are bounded");
        let requests = (0..1_000)
            .map(|number| with_id(add_one("n"), log.index, number))
            .collect();
        assert!(
            log.bytes(requests)
                .iter()
                .all(|reply| matches!(reply, Reply::Incremented { .. }))
        );
        writes += 1_000;
    }
    assert!(writes > 20_000, "{writes}");
    assert_eq!(log.run(keyed), first[0]);
    assert_eq!(log.view().get(b"oldest").unwrap().version(), 1);
    assert_eq!(invariants::check(&log.store), Ok(()));
}

#[test]
fn large_replies_displace_no_id() {
    let mut log = at_version(4);
    let small = with_id(add_one("n"), log.index, 0);
    let first = one(&mut log, &small);
    log.put(
        "large",
        &"x".repeat(usize::try_from(WRITE_ID_BYTES_MAX / 5).unwrap()),
    );
    let get = Operation::Get {
        keys: Keys::One(key("large")),
        limit: None,
    };
    let read = Command::Txn(Txn {
        success: vec![get],
        ..Txn::default()
    });
    let requests: Vec<_> = (1..=6)
        .map(|number| with_id(read.clone(), log.index, number))
        .collect();
    for request in &requests {
        assert!(matches!(one(&mut log, request), Reply::Txn { .. }));
    }
    assert!(matches!(one(&mut log, &requests[0]), Reply::Txn { .. }));
    assert!(one(&mut log, &requests[5]) == FORGOTTEN);
    assert_eq!(one(&mut log, &small), first);
}

/// I33. A flood of large replies, and then one of small writes.
#[test]
fn large_replies_give_way_to_smaller_ones() {
    let mut log = at_version(8);
    let (node, bytes) = (NodeId::new(1), Some(limits::STORE_BYTES_MIN));
    log.bytes(vec![settings::LimitChange::Capacity { node, bytes }.to_bytes()]);
    let read = |log: &Log, name: &str, number| {
        let get = Operation::Get {
            keys: Keys::One(key(name)),
            limit: None,
        };
        let txn = Txn {
            success: vec![get],
            ..Txn::default()
        };
        with_id(Command::Txn(txn), log.index, number)
    };
    log.put("large", &"x".repeat(100_000));
    log.put("medium", &"x".repeat(400));
    let earlier = read(&log, "medium", 0);
    let first = one(&mut log, &earlier);
    let mut large = Vec::new();
    for number in 1..=200 {
        large.push(read(&log, "large", number));
        one(&mut log, large.last().unwrap());
    }
    log.bytes((0..1_500).map(|n| with_id(add_one("n"), log.index, n)).collect());
    log.store = restored(&log.view());

    assert_eq!(one(&mut log, &earlier), first);
    let later = read(&log, "medium", 0);
    assert_eq!(one(&mut log, &later), one(&mut log, &later));
    assert!(one(&mut log, &large[0]) == FORGOTTEN);
    assert!(matches!(one(&mut log, &large[199]), Reply::Txn { .. }));
    assert_eq!(invariants::check(&log.store), Ok(()));

    // Ids that have aged leave nothing of their replies behind.
    let snapshot_bytes = |log: &Log| {
        Store::snapshot(&log.view())
            .map(|chunk| chunk.len())
            .sum::<usize>()
    };
    log.run(Command::Delete {
        key: key("large"),
        condition: None,
        return_previous: false,
    });
    let before = snapshot_bytes(&log);
    for _ in 0..30 {
        log.tick(log.clock + WRITE_ID_KEEP_MS);
    }
    assert!(snapshot_bytes(&log) + 400_000 < before);
    let again = read(&log, "medium", 0);
    assert_eq!(one(&mut log, &again), one(&mut log, &again));
}

#[test]
fn a_put_can_keep_the_deadline_or_the_lease() {
    let mut log = at_version(4);
    let lease = LeaseId::new(5);
    log.run(Command::LeaseGrant {
        lease,
        ttl: Millis::new(9_000),
    });
    log.put("leased", "old");
    log.run(Command::Touch {
        key: key("leased"),
        lifetime: Lifetime::Lease(lease),
    });
    log.put_ttl("timed", "old", 500);
    log.tick(1_200);
    for (name, ends) in [
        ("timed", (Some(at(1_500)), None)),
        ("leased", (None, Some(lease))),
        ("new", (None, None)),
    ] {
        one(&mut log, &keeping(put_command(name, "new")));
        let view = log.view();
        let record = view.get(name.as_bytes()).unwrap();
        assert_eq!((record.expires_at(), record.lease()), ends);
        assert_eq!(text(&view, name).unwrap(), "new");
    }
    assert_eq!(invariants::check(&log.store), Ok(()));
    assert!(matches!(
        one(&mut log, &keeping(add_one("n"))),
        Reply::Rejected(Rejection::InvalidRequest { .. })
    ));
    log.tick(1_500);
    assert_eq!(text(&log.view(), "timed"), None);
}

fn json_index() -> Command {
    let path = Extractor::Path(vec![PathStep::Field("mail".into())]);
    let definition = IndexDefinition::new(IndexName::new("mail").unwrap(), "", path, true).unwrap();
    Command::CreateIndex {
        definition: definition.reading_json().into(),
        fill: true,
    }
}

#[test]
fn a_unique_index_of_json_covers_text_and_documents() {
    let mut log = at_version(4);
    log.put("old", r#"{"mail": "a"}"#);
    log.put("other", "mail: a");
    log.run(json_index());
    let document = Document::Object([("mail".to_owned(), Document::String("b".into()))].into());
    let value = Value::document(&document).unwrap().into();
    log.run(Command::PutMany {
        items: vec![PutItem {
            key: key("doc"),
            value,
            lifetime: Lifetime::Forever,
        }],
    });
    log.put("doc", r#"{"mail":"b"}"#);
    log.store = restored(&log.view());
    assert_eq!(log.view().indexes().next().unwrap().entries, 2);
    for taken in [r#"{"mail":"a"}"#, r#" {"z":[], "mail":"\u0062"} "#] {
        assert!(
            matches!(
                log.put("new", taken),
                Reply::Rejected(Rejection::UniqueViolation { .. })
            ),
            "{taken}"
        );
    }
    assert_eq!(invariants::check(&log.store), Ok(()));
}

/// I24.
#[test]
fn version_3_rejects_all_of_them_like_a_program_that_does_not_know_them() {
    let is_one = Expr::Variable(Variable::Json).with(Binary::Equal, Expr::integer(1_u64));
    let condition = Some(Condition::Predicate(Expression::new(is_one).unwrap()));
    let delete = Command::Delete {
        key: key("k"),
        condition,
        return_previous: false,
    };
    let (mut old, mut new) = (at_version(3), at_version(4));
    new.put("k", "1");
    for request in [
        delete.to_bytes(),
        json_index().to_bytes(),
        with_id(add_one("n"), 1, 1),
        keeping(put_command("k", "v")),
    ] {
        assert_eq!(Store::needs(&request), MachineVersion::FOURTH);
        assert_eq!(
            one(&mut old, &request),
            Reply::Rejected(Rejection::Unsupported { version: 4, code: 0 })
        );
        let disguised = Bytes::from([&[1], &request[1..]].concat());
        assert!(matches!(one(&mut old, &disguised), Reply::Rejected(_)));
        assert_eq!(one(&mut old, &disguised), one(&mut new, &disguised));
        assert!(one(&mut new, &request).into_result().is_ok());
    }
}

fn puts(items: &[(&str, Lifetime)]) -> Command {
    let put = |&(name, lifetime)| Operation::Put {
        item: PutItem {
            key: key(name),
            value: Value::text("new").into(),
            lifetime,
        },
        return_previous: false,
    };
    Command::Txn(Txn {
        success: items.iter().map(put).collect(),
        ..Txn::default()
    })
}

#[test]
fn a_transaction_keeps_lifetimes_from_the_fifth_version_on() {
    let (forever, short) = (Lifetime::Forever, Lifetime::Ttl(Millis::new(100)));
    let bytes = keeping(puts(&[("timed", forever), ("changed", short), ("new", forever)]));
    assert_eq!(bytes[..4], [5, 77, 1, 10]);
    assert_eq!(
        one(&mut at_version(4), &bytes),
        Reply::Rejected(Rejection::Unsupported { version: 5, code: 0 })
    );
    let mut log = at_version(5);
    log.put_ttl("timed", "old", 500);
    log.put_ttl("changed", "old", 500);
    log.tick(1_200);
    let as_fourth = one(&mut log, &[&[4], &bytes[1..]].concat().into());
    assert!(matches!(
        as_fourth,
        Reply::Rejected(Rejection::InvalidRequest { .. })
    ));
    one(&mut log, &bytes);
    for (name, deadline) in [("timed", Some(1_500)), ("changed", Some(1_300)), ("new", None)] {
        let view = log.view();
        assert_eq!(view.get(name.as_bytes()).unwrap().expires_at(), deadline.map(at));
        assert_eq!(text(&view, name).unwrap(), "new");
    }
    assert_eq!(invariants::check(&log.store), Ok(()));

    let mut remote = Request::decode(&bytes).unwrap();
    remote.idempotency = Request::decode(&with_id(add_one("n"), 1, 1)).unwrap().idempotency;
    assert_eq!(Store::needs(&remote.to_bytes()), MachineVersion::FIFTH);
}

#[test]
fn long_lists_admit_no_long_keys_and_have_a_limit() {
    let is_admitted = |command: Command| {
        let mut request = Request::from(command);
        request.admit_long_lists();
        request.check(100).is_ok()
    };
    let many = |count| puts(&vec![("k", Lifetime::Forever); count]);
    assert!(is_admitted(many(limits::FLAT_TXN_PARTS_MAX)));
    assert!(!is_admitted(many(limits::FLAT_TXN_PARTS_MAX + 1)));
    let keys = Keys::One(Key::long(vec![b'k'; 1_025]).unwrap());
    let success = vec![Operation::Get { keys, limit: None }];
    assert!(!is_admitted(Command::Txn(Txn {
        success,
        ..Txn::default()
    })));
}
