//! Machine version 6: indexes of several fields, lower case, and no omitted record.

use bytes::Bytes;
use concord_core::index::{IndexField, IndexStatus, literal_of_bytes, tuple};
use concord_core::reply::InvalidRequestReason;

use super::*;

fn at(version: MachineVersion) -> Log {
    let mut log = Log::new();
    log.bytes(vec![Store::raise(version).unwrap()]);
    log
}

/// An index `i` of JSON text. A field in capitals is indexed in lower case.
fn index(fields: &[&str], unique: bool) -> Command {
    let field = |name: &&str| match IndexField::new(path(&name.to_lowercase())) {
        plain if name.to_lowercase() == *name => plain,
        other => other.lower(),
    };
    let definition = IndexDefinition::of_fields(name("i"), "", fields.iter().map(field).collect(), unique);
    Command::CreateIndex {
        definition: definition.unwrap().reading_json().into(),
        fill: true,
    }
}

fn status(log: &Log) -> IndexStatus {
    assert_eq!(invariants::check(&log.store), Ok(()));
    let status = log.view().index(&name("i")).unwrap();
    let replica = restored(&log.view());
    assert_eq!(invariants::check(&replica), Ok(()));
    assert_eq!(replica.view().index(&name("i")).as_ref(), Some(&status));
    status
}

fn int(number: i64) -> Literal {
    Literal::Integer(number.into())
}

fn range(from: Bound<Literal>, to: Bound<Literal>) -> IndexRequest {
    IndexRequest::range(name("i"), from, to)
}

fn ids(count: usize) -> String {
    format!(r#"{{"ids": {:?}, "two": [1, 2]}}"#, Vec::from_iter(0..count))
}

fn is_too_large(reply: Reply) -> bool {
    reply
        .into_result()
        .is_err_and(|found| found.is_of_index() && found.name() == "batch_too_large")
}

#[test]
fn lookups_take_leading_fields_and_a_range_of_the_next() {
    let mut log = at(MachineVersion::SIXTH);
    for (key, json) in [
        ("1", r#"{"org": "a", "n": 10}"#),
        ("2", r#"{"org": "a", "n": 2}"#),
        ("3", r#"{"org": "a"}"#),
        ("4", r#"{"org": "aa", "n": 1}"#),
        ("5", r#"{"org": "a\u0000", "n": [3, 1]}"#),
        ("6", r#"{"n": 1}"#),
        ("7", "{}"),
    ] {
        log.put(key, json);
    }
    log.run(index(&["org", "n"], false));
    let then = log.view().revision();
    let (all, a) = (|| range(Bound::Unbounded, Bound::Unbounded), string("a"));
    let equal = |fields: &[Literal]| IndexRequest::equal(name("i"), tuple(fields));
    let cases = [
        (all(), "6 3 2 1 5 5 4"),
        (IndexRequest::equal(name("i"), a.clone()), "3 2 1"),
        (all().within(&a), "3 2 1"),
        (equal(&[a.clone(), int(2)]), "2"),
        (equal(&[a.clone(), Literal::Null]), "3"),
        (equal(&[Literal::Null]), "6"),
        (range(Bound::Unbounded, Bound::Excluded(int(10))).within(&a), "2"),
        (range(Bound::Excluded(int(2)), Bound::Unbounded).within(&a), "1"),
        (range(Bound::Unbounded, Bound::Included(a.clone())), "3 2 1"),
        (range(Bound::Excluded(a.clone()), Bound::Unbounded), "5 5 4"),
    ];
    log.put("2", r#"{"org": "b"}"#);
    for (mut request, expected) in cases {
        (request.limit, request.revision) = (1, Some(then));
        assert_eq!(found(&log.view(), &request).join(" "), expected, "{request:?}");
        request.direction = Direction::Descending;
        let reversed: String = expected.chars().rev().collect();
        assert_eq!(found(&log.view(), &request).join(" "), reversed, "{request:?}");
    }
    for fields in [vec![], vec![int(1); 3]] {
        let refused = log.view().lookup(&equal(&fields));
        assert_eq!(refused, Err(ViewError::IndexFieldCount { fields: 2 }));
    }
    assert_eq!(status(&log).progress, IndexProgress::Ready);
}

#[test]
fn bytes_that_look_like_a_tuple_can_be_looked_up() {
    let Literal::Bytes(bytes) = tuple(&[int(1), int(2)]) else {
        unreachable!("a tuple travels as bytes")
    };
    let mut log = Log::new();
    let value = Expression::new(Expr::Variable(Variable::Value)).unwrap();
    log.run(create("i", "", Extractor::Expression(value), false, true));
    log.run(put("k", Value::binary(bytes.clone())));
    let request = IndexRequest::equal(name("i"), literal_of_bytes(&bytes));
    assert_eq!(found(&log.view(), &request), ["k"]);
}

#[test]
fn a_unique_tuple_ignores_case_and_nulls() {
    let mut log = at(MachineVersion::SIXTH);
    log.run(index(&["org", "MAIL"], true));
    for (key, json, is_taken) in [
        ("1", r#"{"org": "a", "mail": "Äda@X"}"#, false),
        ("2", r#"{"org": "a", "mail": "äDA@x"}"#, true),
        ("3", r#"{"org": "A", "mail": "Äda@X"}"#, false),
        ("4", r#"{"org": "a", "mail": ["b", "ÄDA@X"]}"#, true),
        ("5", r#"{"org": "a"}"#, false),
        ("6", r#"{"org": "a", "mail": null}"#, false),
        ("7", r#"{"mail": "Äda@X"}"#, false),
        ("8", r#"{"mail": "Äda@X"}"#, false),
    ] {
        assert_eq!(violates(&log.put(key, json)), is_taken, "{json}");
    }
    let request = IndexRequest::equal(name("i"), string("ÄDA@x")).within(&string("a"));
    assert_eq!(found(&log.view(), &request), ["1"]);
    assert_eq!(status(&log).entries, 6);
}

/// I24.
#[test]
fn version_5_rejects_fields_like_a_program_that_does_not_know_them() {
    let (mut old, mut new) = (at(MachineVersion::FIFTH), at(MachineVersion::SIXTH));
    let request = index(&["a", "B"], true).to_bytes();
    assert_eq!(format!("{request:x}"), "062001090169000a04030101610503010162");
    assert_eq!(Command::decode(&request), Ok(index(&["a", "B"], true)));
    let unsupported = Reply::Rejected(Rejection::Unsupported { version: 6, code: 0 });
    assert_eq!(old.bytes(vec![request.clone()]), [unsupported]);
    let plain = index(&["a"], true).to_bytes();
    for (version, request) in [(1, &request), (4, &request), (6, &plain)] {
        let disguised = vec![Bytes::from([&[version], &request[1..]].concat())];
        assert!(matches!(old.bytes(disguised.clone())[..], [Reply::Rejected(_)]));
        assert!(matches!(new.bytes(disguised)[..], [Reply::Rejected(_)]));
    }
    assert!(CHANGED(&new.bytes(vec![request])[0]));
}

#[test]
fn a_record_that_an_index_cannot_cover_is_rejected() {
    let mut log = at(MachineVersion::SIXTH);
    log.run(index(&["ids"], false));
    let long = "x".repeat(2 << 20);
    assert!(is_too_large(log.put("k", &ids(1_001))));
    assert!(is_too_large(
        log.put("k", &format!(r#" {{"ids": 1, "z": "{long}"}}"#))
    ));
    assert!(!is_too_large(log.put("no JSON", &long)));
    assert!(!is_too_large(log.put("k", &ids(1_000))));
    // More steps than a query has lie before this field.
    let large = Document::Array(vec![Document::Null; 1 << 20]);
    log.run(put(
        "large",
        document(&[("a", large), ("ids", Document::integer(999_i64))]),
    ));
    let last = IndexRequest::equal(name("i"), int(999));
    assert_eq!(found(&log.view(), &last), ["k", "large"]);
    log.run(Command::DeleteMany {
        keys: vec![key("large"), key("no JSON")],
    });

    log.run(Command::DropIndex { name: name("i") });
    log.run(index(&["ids", "two"], false));
    assert_eq!(status(&log).failure().unwrap().code(), "batch_too_large");
    assert_eq!(
        status(&log).progress,
        IndexProgress::Failed { duplicate: key("k") }
    );
    assert_eq!(log.view().lookup(&last), Err(ViewError::IndexRecordTooLarge));
    log.put("k", &ids(500));
    log.run(Command::Reindex { name: name("i") });
    assert!(is_too_large(log.put("k", &ids(501))));
}

/// I24: entries are derived again from each snapshot, so an index keeps the rules by which it was built.
#[test]
fn an_older_index_keeps_its_rules_until_it_is_rebuilt() {
    let (mut log, marked) = (at(MachineVersion::FIFTH), "\u{feff}{\"ids\": 0}");
    log.run(index(&["ids"], true));
    log.put("many", &ids(1_001));
    log.put("marked", marked);
    log.bytes(vec![Store::raise(MachineVersion::SIXTH).unwrap()]);
    assert!(!violates(&log.put("marked", marked)));
    assert_eq!(
        (status(&log).entries, status(&log).incomplete_records),
        (1_001, 1)
    );

    log.put("many", &ids(1));
    log.run(Command::Reindex { name: name("i") });
    let failure = status(&log).failure().unwrap();
    assert!(
        failure.message().contains("marked repeats a value of many"),
        "{failure}"
    );
    let shown = status(&log).shown(|key| key == b"many").failure().unwrap();
    assert!(
        shown.message().contains("(hidden) repeats a value of many"),
        "{shown}"
    );
    log.delete("marked");
    log.run(Command::Reindex { name: name("i") });
    assert!(violates(&log.put("marked", marked)));
}

/// I24.
#[test]
fn conditions_skip_a_byte_order_mark_from_version_6_on() {
    let is_one =
        Expression::new(Expr::Variable(Variable::Json).with(Binary::Equal, Expr::integer(1_u64))).unwrap();
    let filter =
        concord_core::filter::Filter::new(KeyRange::all(), Vec::new(), Some(is_one.clone())).unwrap();
    let compare = Compare {
        keys: Keys::One(key("k")),
        test: Test::Predicate(is_one.clone()),
    };
    let delete = Operation::Delete {
        keys: Keys::One(key("k")),
        return_previous: false,
    };
    for command in [
        Command::Delete {
            key: key("k"),
            condition: Some(Condition::Predicate(is_one)),
            return_previous: false,
        },
        Command::DeleteWhere { filter, limit: None },
        Command::Txn(Txn {
            compares: vec![compare],
            success: vec![delete],
            failure: vec![],
            extension: None,
        }),
    ] {
        for version in [MachineVersion::FIFTH, MachineVersion::SIXTH] {
            let mut log = at(version);
            log.put("k", "\u{feff}1");
            log.run(command.clone());
            assert_eq!(
                log.view().get(b"k").is_none(),
                version == MachineVersion::SIXTH,
                "{command:?}"
            );
        }
    }
}

#[test]
fn a_reindex_never_empties_a_complete_unique_index_from_version_11_on() {
    let refused = Reply::Rejected(Rejection::InvalidRequest {
        reason: InvalidRequestReason::OutdatedUniqueIndex,
    });
    for (built, present, is_refused) in [
        (MachineVersion::SIXTH, MachineVersion::TENTH, false),
        (MachineVersion::SIXTH, MachineVersion::ELEVENTH, false),
        (MachineVersion::FIFTH, MachineVersion::ELEVENTH, true),
    ] {
        let mut log = at(built);
        log.run(index(&["ids"], true));
        for number in 0..3 * INDEX_FILL_KEYS_PER_BATCH {
            log.put(&format!("k{number:06}"), "no JSON");
        }
        log.put("last", &ids(1));
        log.bytes(vec![Store::raise(present).unwrap()]);
        assert_eq!(
            log.run(Command::Reindex { name: name("i") }) == refused,
            is_refused
        );
        assert_eq!(
            violates(&log.put("duplicate", &ids(1))),
            present == MachineVersion::ELEVENTH
        );
    }
}
