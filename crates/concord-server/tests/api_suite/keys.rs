//! Cases about single keys, scans and the history.

use std::time::{Duration, Instant};

use concord_kv::document::ValueFormat;
use concord_kv::read::Version;
use concord_kv::write::IntoValue as _;
use concord_kv::{Revision, Value};
use concord_server::Concord;
use serde_json::{Value as Json, json};

use crate::api_suite::cases::{get, keys, put, refusal, shown, ttl};
use crate::api_suite::patience::eventually;

pub(crate) async fn values_read_back_with_their_metadata(db: &Concord, other: &Concord) {
    assert!(!other.exists("meta").await.unwrap().data);
    let first = db.put("meta", "one").return_previous().await.unwrap();
    assert_eq!(first.previous, None);
    let second = db.put("meta", json!({"two": 2})).return_previous().await.unwrap();
    assert_eq!(
        second.revision,
        first.revision.next(),
        "each write is one revision"
    );
    let replaced = second.previous.unwrap();
    assert_eq!(
        (replaced.text(), replaced.mod_revision),
        (Some("one"), first.revision)
    );
    let found = other.get("meta").await.unwrap().into_inner().unwrap();
    assert_eq!(
        (found.to_doc::<Json>().unwrap(), found.format()),
        (json!({"two": 2}), ValueFormat::Document)
    );
    assert_eq!(
        (found.create_revision(), found.mod_revision(), found.version()),
        (first.revision, second.revision, 2)
    );
    assert!(other.exists("meta").await.unwrap().data);
    db.delete("meta").await.unwrap();
    let third = put(db, "meta", "three").await;
    let found = other.get("meta").await.unwrap().into_inner().unwrap();
    assert_eq!(
        (found.create_revision(), found.version(), found.format()),
        (third, 1, ValueFormat::Text)
    );
}

pub(crate) async fn deletes_are_idempotent(db: &Concord, other: &Concord) {
    let next = put(db, "gone", 1).await.next();
    for existed in [true, false] {
        let deleted = db.delete("gone").await.unwrap();
        assert_eq!((deleted.existed, deleted.revision), (existed, next));
        assert_eq!(get(other, "gone").await, None);
    }
}

pub(crate) async fn values_stay_exact(db: &Concord, other: &Concord) {
    let documents = r#"[null, true, 18446744073709551615, -9223372036854775808, 9007199254740993, 0.1, 1.0, 5e-324, [],
        {"":{"a":[null,false,"\u0000é\n"]},"z":-1.5}]"#;
    for document in serde_json::from_str::<Vec<Json>>(documents).unwrap() {
        put(db, "exact", document.clone()).await;
        assert_eq!(get(other, "exact").await, Some(document));
    }
    let texts = ["", "\u{0}\u{7f}é\u{10ffff}\"\\"].map(|text| text.into_value().unwrap());
    for value in texts.into_iter().chain([Value::binary(vec![0, 159, 255])]) {
        put(db, "exact", value.clone()).await;
        assert_eq!(
            other.get("exact").await.unwrap().as_ref().unwrap().to_value(),
            value
        );
    }
}

pub(crate) async fn any_key_works(db: &Concord, other: &Concord) {
    let texts = [
        "a/b",
        "/",
        "%2F",
        "a b+c",
        "é\u{10ffff}",
        "\u{0}",
        "q?x=1#f",
        "bulk",
        "..",
    ];
    for key in texts
        .map(str::as_bytes)
        .into_iter()
        .chain([&[255, 0][..], &[b'k'; 1024]])
    {
        db.put(key, key).await.unwrap();
        assert_eq!(other.get(key).await.unwrap().as_ref().unwrap().bytes(), key);
        assert!(db.delete(key).await.unwrap().existed, "{key:?}");
    }
}

pub(crate) async fn every_read_level_sees_an_acknowledged_write(db: &Concord, other: &Concord) {
    for round in 0..12 {
        let revision = put(db, "level", round).await;
        let read = match round % 3 {
            0 => other.get_doc::<i32>("level"),
            1 => other.get_doc("level").strong(),
            _ => other.get_doc("level").eventual().min_revision(revision),
        };
        assert_eq!(read.await.unwrap().data, Some(round));
    }
}

pub(crate) async fn keys_expire_on_time_and_not_before(db: &Concord, other: &Concord) {
    let brief = Duration::from_millis(300);
    // The clock of the test starts before the request, the key's after it arrived: a key
    // that is gone earlier than the ttl by the test's clock expired early (I17).
    let started = Instant::now();
    db.put("brief", "here").ttl(brief).await.unwrap();
    // On a slow machine it may be gone by now.
    if let Some(left) = other.ttl("brief").await.unwrap().into_inner() {
        assert!(left.duration().is_some_and(|left| left <= brief), "{left:?}");
    }
    eventually("it expires", async || {
        get(other, "brief").await.is_none().then_some(())
    })
    .await;
    assert!(started.elapsed() >= brief, "gone after {:?}", started.elapsed());
    assert!(other.ttl("brief").await.unwrap().is_none());
    assert_eq!(refusal(db.touch("brief", brief).await).code(), "not_found");
    assert!(!db.delete("brief").await.unwrap().existed);
    assert_eq!(other.scan().prefix("brief").await.unwrap().count, 0);
}

pub(crate) async fn touch_resets_and_put_clears_a_ttl(db: &Concord, other: &Concord) {
    let (short, long) = (Duration::from_secs(100), Duration::from_secs(10_000));
    db.put("timed", 1).ttl(short).await.unwrap();
    assert!(ttl(other, "timed").await.unwrap() <= short);
    db.touch("timed", long).await.unwrap();
    assert!((short..=long).contains(&ttl(other, "timed").await.unwrap()));
    db.persist("timed").await.unwrap();
    assert_eq!(ttl(other, "timed").await, None);
    db.touch("timed", long).await.unwrap();
    put(db, "timed", 2).await;
    assert_eq!(ttl(other, "timed").await, None, "a put without ttl clears it");
}

pub(crate) async fn numbers_add_up(db: &Concord, other: &Concord) {
    assert_eq!(db.increment("number", 5).await.unwrap().value, 5);
    assert_eq!(db.increment("number", -7).await.unwrap().value, -2);
    assert_eq!(get(other, "number").await, Some(json!(-2)));
    put(db, "number", "41").await;
    assert_eq!(db.increment("number", 1).await.unwrap().value, 42);
    assert_eq!(get(other, "number").await, Some(json!("42")), "text stays text");
    for (value, delta) in [
        (json!([1]), 1),
        (json!(1.5), 1),
        (json!(i64::MAX), 1),
        (json!(i64::MIN), -1),
    ] {
        put(db, "number", value.clone()).await;
        assert_eq!(
            refusal(db.increment("number", delta).await).code(),
            "invalid_value"
        );
        assert_eq!(
            get(other, "number").await,
            Some(value),
            "a refusal changes nothing"
        );
    }
}

pub(crate) async fn a_repeated_write_is_applied_once(db: &Concord, other: &Concord) {
    for handle in [db, other, db] {
        let counted = handle.increment("once", 1).idempotency_key("count once");
        assert_eq!(counted.await.unwrap().value, 1);
    }
    let different = other.increment("once", 2).idempotency_key("count once").await;
    assert_eq!(refusal(different).code(), "idempotency_conflict");
}

pub(crate) async fn scans_keep_to_their_range_and_order(db: &Concord, other: &Concord) {
    db.put_many(["s:a", "s:b", "s:c", "s;", "r"].map(|key| (key, 1)))
        .await
        .unwrap();
    let within = || other.scan().prefix("s:");
    for (scan, expected) in [
        (within(), "s:a s:b s:c"),
        (within().descending(), "s:c s:b s:a"),
        (within().limit(2), "s:a s:b"),
        (within().keys_only(), "s:a s:b s:c"),
        (other.scan().between("s:a", "s:c"), "s:a s:b"),
        (other.scan().between("s:c", "s:a"), ""),
        (other.scan().from("s:c"), "s:c s;"),
    ] {
        assert_eq!(keys(&scan.await.unwrap().records).join(" "), expected);
    }
    let counted = within().count().await.unwrap();
    assert_eq!((counted.count, counted.records.len()), (3, 0));
}

/// A scan is a consistent cut: what is written between its pages does not show. Any node continues it.
pub(crate) async fn pages_of_a_scan_show_one_revision(db: &Concord, other: &Concord) {
    let mut expected: Vec<String> = (0..10).map(|number| format!("page:{number}")).collect();
    for is_descending in [false, true] {
        db.put_many(expected.iter().map(|key| (key, 0))).await.unwrap();
        let [first, next] = [db, other].map(|handle| {
            let scan = handle.scan().prefix("page:").limit(3);
            if is_descending { scan.descending() } else { scan }
        });
        let mut page = first.await.unwrap();
        let (mut found, revision) = (keys(&page.records), page.revision);
        put(db, "page:4:new", 1).await;
        db.delete("page:5").await.unwrap();
        while let Some(cursor) = page.cursor {
            page = next.clone().cursor(cursor).await.unwrap();
            assert_eq!(page.revision, revision);
            found.extend(keys(&page.records));
        }
        assert_eq!(found, expected);
        db.delete("page:4:new").await.unwrap();
        expected.reverse();
    }
}

/// Returns the values of a key, newest first, with `None` where it was absent.
pub(crate) async fn history(db: &Concord, key: &str, count: usize) -> Vec<Option<Json>> {
    let value = |version: &Version| match version {
        Version::Record(record) => Some(shown(&record.value)),
        Version::Removed { .. } => None,
    };
    let found = db.history(key).limit(count).await.unwrap();
    found.versions.iter().map(value).collect()
}

pub(crate) async fn history_can_be_read_until_it_is_compacted(db: &Concord, other: &Concord) {
    let (first, second) = (put(db, "past", 1).await, put(db, "past", 2).await);
    let deleted = db.delete("past").await.unwrap().revision;
    put(db, "past", 3).await;
    let all = [Some(json!(3)), None, Some(json!(2)), Some(json!(1))];
    assert_eq!(history(other, "past", 10).await, all);
    let at = async |revision| Ok(other.get_doc::<u32>("past").revision(revision).await?.data);
    let before = Revision::new(first.get() - 1);
    for (revision, value) in [
        (before, None),
        (first, Some(1)),
        (second, Some(2)),
        (deleted, None),
    ] {
        assert_eq!(at(revision).await.unwrap(), value, "at {revision}");
    }
    let page = other.scan().prefix("past").revision(second).await.unwrap();
    assert_eq!((page.records.len(), page.revision), (1, second));

    assert_eq!(db.compact(second).await.unwrap(), second);
    let refused = refusal(at(first).await);
    assert_eq!(
        (refused.code(), refused.compact_revision()),
        ("compacted", Some(second))
    );
    assert_eq!(
        at(second).await.unwrap(),
        Some(2),
        "that revision itself stays readable"
    );
    assert_eq!(history(other, "past", 10).await, all[..3]);
}
