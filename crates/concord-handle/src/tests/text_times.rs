//! Tests that a `Time` is not compared with a time in text, where no type or ensured index says what a field holds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::link::{open, remote, remote_with, remote_without};
use crate::Concord;
use crate::concord::text_times::PROBED_PARTS_MAX;
use crate::error::Error;
use crate::table::Time;

const NOW: Time = Time::from_micros(5);
const DUE: &str = "value.due < now";
const TEXT: &str = "Tue, 5 Jan 2027 10:00:00 +0000";

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Due {
    At(Time),
    Word(String),
}

#[derive(Serialize, Deserialize)]
struct Row<D> {
    due: D,
}

#[track_caller]
fn assert_refused(error: Option<Error>) {
    let error = error.unwrap();
    assert_eq!(error.code(), "invalid_request", "{error}");
    assert!(error.message().contains("is stored as text"), "{error}");
}

async fn put(db: &Concord, key: &str, due: Value) {
    db.put_doc(key, &json!({"due": due})).await.unwrap();
}

/// Stores more rows with one word than a page of a probe has.
async fn put_words(db: &Concord, word: &str) {
    for id in 0..40 {
        put(db, &format!("t:{word}{id}"), json!(word)).await;
    }
}

/// Returns a remote handle, and the number of its calls.
fn counting(db: &Concord) -> (Concord, Arc<AtomicUsize>) {
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let handle = remote_with(db, move |_| {
        counter.fetch_add(1, Relaxed);
        async {}
    });
    (handle, calls)
}

#[tokio::test]
async fn a_lookup_finds_a_time_that_begins_with_a_letter_behind_numbers_and_words() {
    let db = open().await;
    db.ensure_index("path", "$.due").await.unwrap();
    db.ensure_index("expression", "value.due").await.unwrap();
    put(&db, "t:number", json!(1)).await;
    put_words(&db, "Asap").await;
    put_words(&db, "Closed").await;
    for text in [TEXT, "Jan 5, 2027"] {
        put(&db, "t:text", json!(text)).await;
        let other = remote(&db);
        let table = other.table::<Row<Due>>("t:");
        for index in ["path", "expression"] {
            assert_refused(other.lookup(index).before(NOW).await.err());
            assert_refused(table.lookup(index).before(NOW).await.err());
            let in_tx = other.transaction(async |tx| tx.lookup(&table, index).before(NOW).await);
            assert_refused(in_tx.await.err());
        }
    }
    // A server that does not give the rules of an index still answers the lookup.
    let older = remote_without(&db, 19);
    assert_eq!(older.lookup("path").before(NOW).await.unwrap().records.len(), 1);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn words_are_no_times_even_if_all_rows_have_them() {
    let db = open().await;
    db.ensure_index("due", "$.due").await.unwrap();
    put(&db, "t:a", json!("never")).await;
    let table = db.table::<Row<Due>>("t:");
    assert!(table.lookup("due").before(NOW).await.unwrap().is_empty());
    let query = || db.query().filter(DUE).bind("now", NOW);
    assert!(query().await.unwrap().records.is_empty());
    let write = db.delete("t:a").if_true(DUE).bind("now", NOW);
    assert_eq!(write.await.unwrap_err().code(), "condition_failed");

    // Neither has taken the word as a proof for later rows.
    put(&db, "t:b", json!(TEXT)).await;
    assert_refused(table.lookup("due").before(NOW).await.err());
    assert_refused(query().await.err());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_correct_program_pays_once_although_nothing_is_due() {
    let db = open().await;
    db.ensure_index("due", "$.due").await.unwrap();
    put(&db, "t:a", json!(9)).await;
    put(&db, "t:b", json!("never")).await;
    let (other, calls) = counting(&db);
    let empty = other.table::<Row<Time>>("u:");
    let poll = async || {
        other.lookup("due").before(NOW).await.unwrap();
        other.query().filter(DUE).bind("now", NOW).await.unwrap();
        empty.lookup("due").before(NOW).await.unwrap();
    };
    poll().await;
    calls.store(0, Relaxed);
    poll().await;
    other.query().filter("value.due < 5").await.unwrap();
    assert_eq!(calls.load(Relaxed), 4);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn reads_and_conditions_refuse_a_time_in_text_without_a_type() {
    let db = open().await;
    put(&db, "t:a", json!(1)).await;
    put(&db, "t:b", json!(TEXT)).await;
    let query = |filter| db.query().prefix("t:").filter(filter).bind("now", NOW);
    for has_index in [false, true] {
        if has_index {
            db.ensure_index("due", "$.due").await.unwrap();
        }
        for filter in [
            DUE,
            "value.due != now",
            "value.due + 1 < now",
            "value.due in [now]",
            "now - value.due > 60",
            "!(value.due > now)",
        ] {
            assert_refused(query(filter).await.err());
            assert_refused(query(filter).delete_where().await.err());
        }
    }
    let revision = db.revision();
    assert_refused(query(DUE).count().await.err());
    let table = db.table::<Row<Due>>("t:");
    assert_refused(table.query().filter(DUE).bind("now", NOW).await.err());
    assert_refused(table.watch().filter(DUE).bind("now", NOW).await.err());
    assert_refused(db.watch().prefix("t:").only_if(DUE).bind("now", NOW).await.err());
    assert_refused(db.put("t:b", "x").if_true(DUE).bind("now", NOW).await.err());
    assert_refused(db.delete("t:b").if_true(DUE).bind("now", NOW).await.err());
    assert_eq!(db.revision(), revision);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn text_in_records_that_a_filter_excludes_does_no_harm() {
    let db = open().await;
    db.put_doc("t:a", &json!({"kind": "new", "due": 1}))
        .await
        .unwrap();
    db.put_doc("t:b", &json!({"kind": "old", "due": TEXT}))
        .await
        .unwrap();
    let due = || db.query().filter(DUE).bind("now", NOW);
    let of_kind = |kind| due().filter("value.kind == kind").bind("kind", kind);
    assert_eq!(due().prefix("t:a").await.unwrap().records.len(), 1);
    assert_eq!(of_kind("new").await.unwrap().records.len(), 1);
    assert_refused(of_kind("old").await.err());
    let unchecked = db.query().filter(DUE).bind("now", NOW.as_micros());
    assert_eq!(unchecked.await.unwrap().records.len(), 1);
    for either in [
        r#"value.due < now || value.due < "Wed""#,
        r#"(value.kind == "new" && value.due < now) || value.kind == "old""#,
    ] {
        let found = db.query().filter(either).bind("now", NOW).await.unwrap();
        assert_eq!(found.records.len(), 2, "{either}");
    }

    let (other, calls) = counting(&db);
    let new = || other.query().filter(r#"value.kind == "new" && value.due < now"#);
    new().bind("now", NOW).await.unwrap();
    calls.store(0, Relaxed);
    new().bind("now", NOW).await.unwrap();
    assert_eq!(calls.load(Relaxed), 1);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn rows_from_before_a_change_of_the_type_are_not_left_out() {
    let db = open().await;
    put(&db, "t:new", json!(1)).await;
    put(&db, "t:old", json!(TEXT)).await;
    let table = db.table::<Row<Time>>("t:");
    assert_refused(table.query().filter(DUE).bind("now", NOW).await.err());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_leading_value_without_text_proves_nothing_about_another() {
    let db = open().await;
    db.ensure_index("due", "($.state, $.due)").await.unwrap();
    db.put_doc("t:a", &json!({"state": "running", "due": 1}))
        .await
        .unwrap();
    db.put_doc("t:b", &json!({"state": "queued", "due": TEXT}))
        .await
        .unwrap();
    let due = |state| db.lookup("due").within(state).before(NOW);
    assert_eq!(due("running").await.unwrap().records.len(), 1);
    assert_refused(due("queued").await.err());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_program_with_many_leading_values_or_ranges_pays_for_few() {
    let db = open().await;
    db.ensure_index("due", "($.user, $.due)").await.unwrap();
    let (other, calls) = counting(&db);
    for user in 10..10 + PROBED_PARTS_MAX * 2 {
        let key = format!("t:{user}");
        db.put_doc(&key, &json!({"user": key, "due": 1})).await.unwrap();
        calls.store(0, Relaxed);
        let found = other.lookup("due").within(key.as_str()).before(NOW).await;
        assert_eq!(found.unwrap().records.len(), 1);
        let found = other.query().from(&key).filter(DUE).bind("now", NOW).await;
        assert_eq!(found.unwrap().records.len(), 1);
    }
    assert_eq!(calls.load(Relaxed), 2);
    db.shutdown().await.unwrap();
}
