//! Cases about queries.

use concord_kv::Revision;
use concord_kv::query::Query;
use concord_server::Concord;
use serde_json::json;

use crate::api_suite::cases::{keys, put, refusal};

/// Stores five people, and returns the revision.
async fn people(db: &Concord) -> Revision {
    let people = [
        ("q:ada", 36, "admin"),
        ("q:bob", 30, "user"),
        ("q:cid", 41, "admin"),
        ("q:dan", 30, "user"),
        ("q:eve", 25, "admin"),
    ];
    let items = people.map(|(key, age, role)| (key, json!({"age": age, "role": role})));
    db.put_many(items).await.unwrap().revision
}

fn all(db: &Concord) -> Query<'_> {
    db.query().prefix("q:")
}

pub(crate) async fn filters_and_orders_find_what_they_say(db: &Concord, other: &Concord) {
    people(db).await;
    for (query, expected) in [
        (
            all(other)
                .filter("value.age >= 30 && value.role == 'admin'")
                .pairs(),
            "ac",
        ),
        (all(other).suffix("n").pairs(), "d"),
        (all(other).contains("o").pairs(), "b"),
        (other.query().glob("q:?a?").pairs(), "d"),
        (other.query().pattern("^q:[a-c]").keys(), "abc"),
        // Both ends belong to a range.
        (other.query().range("q:bob", "q:dan").pairs(), "bcd"),
        (all(other).order_by("$.age").descending().limit(2).pairs(), "ca"),
        (all(other).order_by("$.age").offset(1).pairs(), "bdac"),
        (all(other).filter("value.age < 0").keys(), ""),
    ] {
        let found = keys(&query.await.unwrap().records);
        assert_eq!(found.iter().map(|key| &key[2..3]).collect::<String>(), expected);
    }
    let count = all(other).filter("value.age == 30").limit(1).count();
    assert_eq!(count.await.unwrap().data, 2, "whatever the limit is");
    for (query, reads) in [(all(other), "key_range"), (other.query(), "full_scan")] {
        let plan = query.filter("value.age == 30").explain().await.unwrap();
        assert_eq!(plan.reads.name(), reads);
    }
}

/// The pages contain each key once, and no later write.
pub(crate) async fn pages_of_a_query_show_one_revision(db: &Concord, other: &Concord) {
    let revision = people(db).await;
    let query = |handle| all(handle).filter("value.age >= 30").limit(1);
    let mut page = query(db).pairs().await.unwrap();
    let mut found = keys(&page.records);
    put(db, "q:zoe", json!({"age": 99})).await;
    db.delete_many(["q:dan", "q:eve"]).await.unwrap();
    while let Some(cursor) = page.cursor {
        page = query(other).cursor(cursor).pairs().await.unwrap();
        assert_eq!(page.revision, revision);
        found.extend(keys(&page.records));
    }
    assert_eq!(found, ["q:ada", "q:bob", "q:cid", "q:dan"]);
    assert_eq!(all(other).revision(revision).count().await.unwrap().data, 5);
}

pub(crate) async fn bounds_of_work_are_errors_with_a_cursor(db: &Concord, other: &Concord) {
    people(db).await;
    let bounded = || all(other).filter("value.age == 25").max_scanned(2);
    let mut query = bounded();
    for _ in 0..2 {
        let stopped = refusal(query.pairs().await);
        assert_eq!(stopped.code(), "batch_too_large");
        let (_, cursor) = stopped.details().find(|(name, _)| *name == "cursor").unwrap();
        query = bounded().cursor(cursor.to_string().parse().unwrap());
    }
    assert_eq!(keys(&query.pairs().await.unwrap().records), ["q:eve"]);
}

/// D-DATA-10: the filter is evaluated at apply, and all keys are deleted in one revision.
pub(crate) async fn a_delete_by_filter_is_atomic(db: &Concord, other: &Concord) {
    people(db).await;
    let before = put(db, "q:keep", json!({"role": "root"})).await.get();
    for (query, expected) in [
        (
            all(db).filter("value.role == 'admin'").limit(1),
            (1, true, before + 1),
        ),
        (all(db).filter("has(value.age)"), (4, false, before + 2)),
        (all(db).filter("has(value.age)"), (0, false, before + 2)),
    ] {
        let deleted = query.delete_where().await.unwrap();
        assert_eq!((deleted.count, deleted.more, deleted.revision.get()), expected);
        assert!(!other.exists("q:ada").await.unwrap().data);
    }
    assert_eq!(keys(&all(other).keys().await.unwrap().records), ["q:keep"]);
}
