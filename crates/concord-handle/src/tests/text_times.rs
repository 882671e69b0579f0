//! Tests that a `Time` is not compared with a time in text, where no type or ensured index says what a field holds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use futures::StreamExt as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::link::{PATIENCE, open, remote, remote_with, remote_without};
use super::shared_indexes::put_all;
use crate::access::{Permission, Permissions};
use crate::error::Error;
use crate::table::{TenantRow, Time};
use crate::txn::{Transaction, key, prefix};
use crate::{Concord, Config};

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
fn assert_refused(error: Option<Error>) -> String {
    let error = error.unwrap();
    assert_eq!(error.code(), "invalid_request", "{error}");
    assert!(error.message().contains("is stored as text"), "{error}");
    error.message().to_owned()
}

/// Stores a row. No index has its field `copy`.
async fn put(db: &Concord, key: &str, due: Value) {
    db.put_doc(key, &json!({"due": due, "copy": due})).await.unwrap();
}

/// Returns the errors of each kind of read that compares all rows of the table `t:` with a time.
async fn errors_of_reads(db: &Concord) -> Vec<Option<Error>> {
    let table = db.table::<Row<Due>>("t:");
    let query = |filter| db.query().prefix("t:").filter(filter).bind("now", NOW);
    let in_tx = db.transaction(async |tx| tx.lookup(&table, "due").before(NOW).await);
    vec![
        in_tx.await.err(),
        db.lookup("due").before(NOW).await.err(),
        table.lookup("due").equal(NOW).limit(1).page().await.err(),
        table.query().filter(DUE).bind("now", NOW).await.err(),
        query(DUE).count().await.err(),
        query(DUE).delete_where().await.err(),
        query("value.copy < now").await.err(),
    ]
}

#[cfg(unix)]
#[tokio::test]
async fn one_text_time_at_any_position_of_a_large_table_fails_each_read_that_would_compare_it() {
    const ROWS: usize = 1_500;
    let directory = tempfile::tempdir().unwrap();
    let config = || {
        let mut config = Config::at(directory.path()).shared().request_timeout(PATIENCE);
        config.log.segment_bytes = 1 << 20;
        config
    };
    let owner = Concord::open(config()).await.unwrap();
    let guest = Concord::open(config()).await.unwrap();
    assert!(guest.is_guest());
    owner.ensure_index("due", "$.due").await.unwrap();
    let key = |number: usize| format!("t:{number:04}");
    // No row is due. Every tenth has a word of its own, and these words surround the texts of the times.
    let rows = (0..ROWS).map(|number| {
        let letters = number.to_string().into_bytes().into_iter();
        let word: String = letters.map(|digit| char::from(b'M' + (digit - b'0'))).collect();
        let due = if number.is_multiple_of(10) {
            json!(word)
        } else {
            json!(9)
        };
        (key(number), json!({"due": due, "copy": due}))
    });
    put_all(&owner, rows.collect()).await;
    let handles = [owner.clone(), guest.clone(), remote(&owner)];
    for db in &handles {
        let errors = errors_of_reads(db).await;
        assert!(errors.iter().all(Option::is_none), "{errors:?}");
    }

    for (number, text) in [
        (0, "Wed, 6 Jan"),
        (ROWS / 2, "Oct 5, 2027"),
        (ROWS - 1, "2027-01-05"),
    ] {
        put(&owner, &key(number), json!(text)).await;
        for db in &handles {
            for error in errors_of_reads(db).await {
                let message = assert_refused(error);
                assert!(message.contains(&key(number)), "{message}");
            }
        }
        put(&owner, &key(number), json!(9)).await;
    }
    guest.shutdown().await.unwrap();
    owner.shutdown().await.unwrap();
}

#[tokio::test]
async fn words_and_the_texts_of_other_tables_are_no_times() {
    let db = open().await;
    db.ensure_index("due", "$.due").await.unwrap();
    put(&db, "t:a", json!("never")).await;
    put(&db, "u:a", json!(TEXT)).await;
    let table = db.table::<Row<Due>>("t:");
    assert!(table.lookup("due").before(NOW).await.unwrap().is_empty());
    assert!(
        table
            .query()
            .filter(DUE)
            .bind("now", NOW)
            .await
            .unwrap()
            .is_empty()
    );
    let write = db.delete("t:a").if_true(DUE).bind("now", NOW);
    assert_eq!(write.await.unwrap_err().code(), "condition_failed");
    assert_refused(db.lookup("due").before(NOW).await.err());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_hidden_text_time_changes_no_answer() {
    let db = Concord::open(Config::temporary().with_auth().request_timeout(PATIENCE))
        .await
        .unwrap();
    db.ensure_index("due", "$.due").await.unwrap();
    put(&db, "t:shown:a", json!(9)).await;
    put(&db, "t:hidden", json!(TEXT)).await;
    let read = Permissions::of(&[Permission::Read]);
    db.create_role_at("shown", read, &["t:shown:*"]).await.unwrap();
    let token = db.create_token().role("shown").await.unwrap();
    let limited = db.as_principal(token.secret.expose());
    let table = limited.table::<Row<Due>>("t:");
    let query = |filter| limited.query().filter(filter).bind("now", NOW);
    assert!(table.lookup("due").before(NOW).await.unwrap().is_empty());
    for filter in [DUE, "value.copy < now"] {
        assert!(query(filter).await.unwrap().records.is_empty());
    }
    put(&db, "t:shown:b", json!(TEXT)).await;
    for error in [
        table.lookup("due").before(NOW).await.err(),
        query(DUE).await.err(),
    ] {
        assert!(assert_refused(error).contains("t:shown:b"));
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_type_with_text_fails_a_read_without_any_row() {
    let db = open().await;
    db.ensure_index("path", "$.due").await.unwrap();
    db.ensure_index("expression", "value.due").await.unwrap();
    let other = remote(&db);
    let table = other.table::<Row<String>>("t:");
    for index in ["path", "expression"] {
        assert_refused(table.lookup(index).before(NOW).await.err());
        let in_tx = other.transaction(async |tx| tx.lookup(&table, index).before(NOW).await);
        assert_refused(in_tx.await.err());
    }
    assert_refused(table.query().filter(DUE).bind("now", NOW).await.err());
    assert_refused(table.watch().filter(DUE).bind("now", NOW).await.err());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_read_with_a_time_is_one_call_and_an_older_node_still_answers_it() {
    let db = open().await;
    db.ensure_index("due", "$.due").await.unwrap();
    put(&db, "t:a", json!(1)).await;
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let counting = remote_with(&db, move |attempt| {
        counter.fetch_add(usize::from(!attempt.call.is_empty()), Relaxed);
        async {}
    });
    for other in [counting, remote_without(&db, 42), remote_without(&db, 43)] {
        assert_eq!(other.lookup("due").before(NOW).await.unwrap().records.len(), 1);
        let found = other.query().filter(DUE).bind("now", NOW).await;
        assert_eq!(found.unwrap().records.len(), 1);
    }
    assert_eq!(calls.load(Relaxed), 2);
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
            "value.due < now || has(value.urgent)",
            "!(value.due > now && version == 1)",
            "has(value.due) ? value.due < now : false",
            "(has(value.due) ? value.due : 0) < now",
            "(has(value.due) ? value.due + 1 : 0) < now",
            "(value.due > 0 ? value.due : 0) < now",
            "-value.due < now",
            "value.due > 0 && value.due < now",
        ] {
            assert_refused(query(filter).await.err());
            assert_refused(query(filter).delete_where().await.err());
        }
    }
    let revision = db.revision();
    assert_refused(db.put("t:b", "x").if_true(DUE).bind("now", NOW).await.err());
    assert_refused(db.delete("t:b").if_true(DUE).bind("now", NOW).await.err());
    assert_eq!(db.revision(), revision);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn text_in_records_that_other_conditions_decide_does_no_harm() {
    let db = open().await;
    db.put_doc("t:a", &json!({"kind": "new", "due": 1}))
        .await
        .unwrap();
    db.put_doc("t:b", &json!({"kind": "old", "due": TEXT}))
        .await
        .unwrap();
    let due = || db.query().filter(DUE).bind("now", NOW);
    let of_kind = |kind| due().filter("value.kind == kind").bind("kind", kind);
    for has_index in [false, true] {
        if has_index {
            db.ensure_index("due", "$.due").await.unwrap();
        }
        assert_eq!(due().prefix("t:a").await.unwrap().records.len(), 1);
        assert_eq!(due().suffix("a").await.unwrap().records.len(), 1);
        assert_eq!(of_kind("new").await.unwrap().records.len(), 1);
        assert_refused(of_kind("old").await.err());
        let unchecked = db.query().filter(DUE).bind("now", NOW.as_micros());
        assert_eq!(unchecked.await.unwrap().records.len(), 1);
        for either in [
            r#"value.due < now || value.due < "Wed""#,
            r#"(value.kind == "new" && value.due < now) || value.kind == "old""#,
            r#"value.kind == "new" ? value.due < now : true"#,
        ] {
            let found = db.query().filter(either).bind("now", NOW).await.unwrap();
            assert_eq!(found.records.len(), 2, "{either}");
        }
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_index_is_checked_within_the_leading_values_and_at_the_revision_of_the_read() {
    let db = open().await;
    db.ensure_index("due", "($.state, $.due)").await.unwrap();
    let put = async |key: &str, state: &str, due: Value| {
        let row = json!({"state": state, "due": due});
        db.put_doc(key, &row).await.unwrap().revision
    };
    let without_text = put("t:a", "running", json!(1)).await;
    let with_text = put("t:b", "queued", json!(TEXT)).await;
    let errors = async |state: &str, revision| {
        let query = db.query().filter("value.state == state && value.due < now");
        let query = query.bind("state", state).bind("now", NOW).revision(revision);
        let lookup = db.lookup("due").within(state).before(NOW).revision(revision);
        [query.await.err(), lookup.await.err()]
    };
    for is_corrected in [false, true] {
        if is_corrected {
            put("t:b", "queued", json!(2)).await;
        }
        assert!(errors("running", with_text).await.iter().all(Option::is_none));
        assert!(errors("queued", without_text).await.iter().all(Option::is_none));
        for error in errors("queued", with_text).await {
            assert_refused(error);
        }
    }
    assert!(errors("queued", db.revision()).await.iter().all(Option::is_none));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_watch_fails_at_the_change_that_has_a_time_in_text() {
    let node = open().await;
    for db in [node.clone(), remote(&node)] {
        let table = db.table::<Row<Due>>("t:");
        let mut rows = table.watch().filter(DUE).bind("now", NOW).await.unwrap();
        let watch = || db.watch().prefix("t:").only_if(DUE).bind("now", NOW);
        let mut keys = watch().await.unwrap();
        for due in [json!(9), json!("never"), json!(1)] {
            put(&db, "t:a", due).await;
        }
        put(&db, "t:b", json!(TEXT)).await;
        put(&db, "t:c", json!(2)).await;

        let first = keys.next().await.unwrap().unwrap();
        assert_eq!(first.events[0].key.to_string(), "t:a");
        assert_eq!(first.events[0].previous, None);
        assert_refused(keys.next().await.unwrap().err());
        assert!(keys.next().await.is_none());
        assert_eq!(keys.position(), first.position);

        let mut next_row = async || rows.next().await.unwrap().unwrap().events.remove(0);
        assert_eq!(next_row().await.unwrap().id, "a");
        assert_refused(next_row().await.err());
        assert_eq!(next_row().await.unwrap().id, "c");

        let mut deletions = watch().await.unwrap();
        db.delete("t:b").await.unwrap();
        assert_refused(deletions.next().await.unwrap().err());
        table.clear().await.unwrap();
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_watch_notices_a_time_in_text_in_a_list() {
    let db = open().await;
    let watch = db.watch().only_if("now in value.due").bind("now", NOW);
    let mut watcher = watch.await.unwrap();
    put(&db, "t:a", json!([1, "never"])).await;
    put(&db, "t:b", json!([1, TEXT])).await;
    assert!(assert_refused(watcher.next().await.unwrap().err()).contains("t:b"));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn each_consumer_of_a_subscription_stops_before_a_time_in_text() {
    let node = open().await;
    let due = node.watch().prefix("t:").only_if(DUE).bind("now", NOW);
    node.create_subscription("due", due).await.unwrap();
    let shown = node.subscription("due").await.unwrap().data.predicate;
    assert_eq!(shown.as_deref(), Some("value.due < 5"));
    for due in [json!(9), json!("never"), json!(1)] {
        put(&node, "t:a", due).await;
    }
    let written = node.put_doc("t:b", &json!({"due": TEXT})).await.unwrap();
    put(&node, "t:c", json!(2)).await;
    for db in [node.clone(), remote(&node)] {
        let mut consumer = db.consume("due").await.unwrap();
        let first = consumer.next().await.unwrap().unwrap();
        assert_eq!(first.events[0].key.to_string(), "t:a");
        let message = assert_refused(consumer.next().await.unwrap().err());
        assert!(
            message.contains(&format!("t:b at revision {}", written.revision)),
            "{message}"
        );
        assert!(consumer.next().await.is_none());
        assert!(db.subscription("due").await.unwrap().data.acked < written.revision);
    }
    node.ack("due", written.revision).await.unwrap();
    let mut consumer = node.consume("due").await.unwrap();
    let next = consumer.next().await.unwrap().unwrap();
    assert_eq!(next.events[0].key.to_string(), "t:c");
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_subscription_passes_a_time_in_text_within_a_revision_and_loses_no_change() {
    let db = open().await;
    let due = db.watch().prefix("t:").only_if(DUE).bind("now", NOW);
    db.create_subscription("due", due).await.unwrap();
    let rows = [("t:a", json!(1)), ("t:b", json!(TEXT)), ("t:c", json!(2))];
    let rows = rows.map(|(name, due)| (name.to_owned(), json!({"due": due})));
    put_all(&db, Vec::from(rows)).await;
    let revision = db.revision();
    put(&db, "t:d", json!(3)).await;
    let mut consumer = db.consume("due").await.unwrap();
    assert!(!consumer.next().await.unwrap().unwrap().is_complete());
    assert_refused(consumer.next().await.unwrap().err());

    let unchecked = db.watch().prefix("t:").only_if(DUE).bind("now", NOW.as_micros());
    let mut unchecked = unchecked.from_revision(revision).await.unwrap();
    let whole = unchecked.next().await.unwrap().unwrap();
    assert_eq!(whole.events[1].key.to_string(), "t:c");
    let reset = db.reset_subscription("due").from_revision(revision.next());
    reset.await.unwrap();
    let mut consumer = db.consume("due").await.unwrap();
    let next = consumer.next().await.unwrap().unwrap();
    assert_eq!(next.events[0].key.to_string(), "t:d");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_write_whose_condition_meets_a_time_in_text_writes_nothing() {
    let node = open().await;
    put(&node, "t:a", json!(1)).await;
    put(&node, "t:b", json!(TEXT)).await;
    put(&node, "u:a", json!("never")).await;
    let is_due = |name: &str| key(name).holds(DUE).bind("now", NOW);
    for db in [node.clone(), remote(&node)] {
        let revision = node.revision();
        let txn = || {
            db.txn()
                .then(key("x").put("due"))
                .otherwise(key("x").put("not due"))
        };
        let nested = || Transaction::new().when(is_due("t:b"));
        for refused in [
            txn().when(is_due("t:b")),
            txn().when(prefix("t:").holds(DUE).bind("now", NOW)),
            txn().then(nested()),
            txn()
                .when(is_due("u:a"))
                .otherwise(Transaction::new().then(nested())),
        ] {
            assert!(assert_refused(refused.await.err()).contains("t:b"));
        }
        for differs in ["value.due != now", "!(value.due in [now])"] {
            assert_refused(db.put("t:b", "x").if_true(differs).bind("now", NOW).await.err());
            assert_refused(db.delete("t:b").if_true(differs).bind("now", NOW).await.err());
        }
        assert_eq!(node.revision(), revision);

        assert!(txn().when(is_due("t:a")).await.unwrap().succeeded);
        let unchecked = key("t:b").holds(DUE).bind("now", NOW.as_micros());
        for other in [is_due("u:a"), is_due("absent"), unchecked] {
            assert!(!txn().when(other).await.unwrap().succeeded);
        }
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn no_read_with_a_time_relies_on_an_index_of_a_calculation() {
    let db = open().await;
    let table = db.table::<Value>("t:");
    // With so many other rows, a query prefers the index.
    let rows = (0..1_500).map(|number| (format!("t:{number:04}"), json!({"due": 9})));
    put_all(&db, rows.collect()).await;
    put(&db, "t:a", json!(1)).await;
    for (extractor, is_calculated) in [
        ("value.due + 1", true),
        ("value.due > 0 ? value.due : null", true),
        ("has(value.due) ? value.due : -1", false),
    ] {
        db.ensure_index("due", extractor).await.unwrap();
        let filter = format!("({extractor}) < now");
        let query = || db.query().prefix("t:").filter(&filter).bind("now", NOW);
        assert_eq!(query().await.unwrap().records.len(), 1, "{extractor}");
        let lookup = table.lookup("due").before(NOW).await;
        assert_eq!(lookup.is_err(), is_calculated, "{extractor}");

        put(&db, "t:b", json!(TEXT)).await;
        assert_refused(query().await.err());
        assert_refused(query().count().await.err());
        assert_refused(query().delete_where().await.err());
        assert_refused(table.lookup("due").before(NOW).await.err());
        let unchecked = table.lookup("due").before(NOW.as_micros()).await;
        assert_eq!(unchecked.unwrap().len(), 1, "{extractor}");
        db.delete("t:b").await.unwrap();
        db.drop_index("due").await.unwrap();
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_digit_beyond_the_part_of_a_text_in_the_index_counts() {
    let db = open().await;
    db.ensure_index("due", "$.due").await.unwrap();
    let rows = (0..1_500).map(|number| (format!("t:{number:04}"), json!({"due": 9})));
    put_all(&db, rows.collect()).await;
    let word = "x".repeat(600);
    put(&db, "t:a", json!(word)).await;
    let errors = errors_of_reads(&db).await;
    assert!(errors.iter().all(Option::is_none), "{errors:?}");

    put(&db, "t:b", json!(word + "2027")).await;
    for error in errors_of_reads(&db).await {
        assert!(assert_refused(error).contains("t:b"));
    }
    let with_text = db.revision();
    put(&db, "t:b", json!(9)).await;
    assert_refused(db.lookup("due").before(NOW).revision(with_text).await.err());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn selected_fields_and_the_order_are_checked_for_the_matches() {
    let db = open().await;
    put(&db, "t:a", json!(1)).await;
    put(&db, "t:b", json!(TEXT)).await;
    let query = || db.query().bind("now", NOW);
    for query in [query().select("is_due", DUE), query().order_by("now - value.due")] {
        assert_refused(query.clone().await.err());
        assert_eq!(query.filter(r#"key == "t:a""#).await.unwrap().records.len(), 1);
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_transaction_checks_the_rows_that_it_has_written() {
    let db = open().await;
    db.ensure_index("due", "$.due").await.unwrap();
    let table = db.table::<Value>("t:");
    let found = db.transaction(async |tx| {
        tx.put(&table, "a", &json!({"due": TEXT}))?;
        tx.lookup(&table, "due").before(NOW).await
    });
    assert!(assert_refused(found.await.err()).contains("t:a"));
    db.shutdown().await.unwrap();
}

/// Returns the tenant and the id of a row, or the key of one that has a time in text.
fn outcome(row: Result<TenantRow<Value>, Error>) -> String {
    let error = match row {
        Ok(row) => return format!("{}/{}", row.tenant, row.id),
        Err(error) => error,
    };
    let detail = error.details().find(|(name, _)| *name == "row");
    let key = detail.unwrap().1.to_string();
    assert!(assert_refused(Some(error)).contains(&key));
    key
}

#[tokio::test]
async fn a_time_in_text_stops_no_other_tenant() {
    let node = Concord::open(Config::temporary().with_auth().request_timeout(PATIENCE))
        .await
        .unwrap();
    let table = node.tenant_table::<Value>("t:").unwrap();
    table.ensure_typed_index("due", "$.due").await.unwrap();
    let long = "x".repeat(600);
    for (key, due) in [
        ("a:t:1", json!(1)),
        ("a:t:2", json!(9)),
        ("b:t:1", json!("2027")),
        ("b:t:2", json!(2)),
        ("b:t:3", json!(TEXT)),
        ("b:t:4", json!(format!("{long}1"))),
    ] {
        put(&node, key, due).await;
    }
    let errors = ["b:t:1", "b:t:3", "b:t:4"];
    let expected = [&["a/1", "b/2"][..], &errors].concat();
    let outcomes = |rows: Vec<_>| -> Vec<String> { rows.into_iter().map(outcome).collect() };
    let due = || table.lookup("due").before(NOW);
    assert_eq!(outcomes(due().await.unwrap()), expected);
    assert_eq!(outcomes(due().stream().collect().await), expected);
    assert_eq!(
        outcomes(due().descending().limit(2).await.unwrap()),
        ["b/2", "a/1"]
    );
    let later = table.lookup("due").after(NOW).await.unwrap();
    assert_eq!(outcomes(later), [&["a/2"][..], &errors].concat());
    assert_refused(table.tenant("b").unwrap().lookup("due").before(NOW).await.err());

    put(&node, "a:t:3", json!("never")).await;
    put(&node, "a:t:4", json!(long)).await;
    for limit in 1..=6 {
        let mut page = due().limit(limit).page().await.unwrap();
        // Later pages show the revision of the first one.
        node.delete("b:t:3").await.unwrap();
        let mut found = outcomes(page.rows);
        while let Some(cursor) = page.cursor {
            assert!(found.len().is_multiple_of(limit));
            page = due().limit(limit).cursor(cursor).page().await.unwrap();
            found.extend(outcomes(page.rows));
        }
        assert_eq!(found, expected, "{limit}");
        put(&node, "b:t:3", json!(TEXT)).await;
    }

    let read = Permissions::of(&[Permission::Read]);
    node.create_role_at("a", read, &["a:*"]).await.unwrap();
    let token = node.create_token().role("a").await.unwrap();
    let limited = node.as_principal(token.secret.expose());
    let shown = limited.tenant_table::<Value>("t:").unwrap();
    let page = shown.lookup("due").before(NOW).limit(1).page().await.unwrap();
    assert!(page.cursor.is_none());
    assert_eq!(outcomes(page.rows), ["a/1"]);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_remote_lookup_across_tenants_has_an_error_for_a_time_in_text() {
    let node = open().await;
    let table = remote(&node).tenant_table::<Value>("t:").unwrap();
    table.ensure_typed_index("due", "($.kind, $.due)").await.unwrap();
    for (key, kind, due) in [
        ("a:t:1", "new", json!(TEXT)),
        ("b:t:1", "new", json!(1)),
        ("c:t:1", "old", json!(TEXT)),
    ] {
        node.put_doc(key, &json!({"kind": kind, "due": due}))
            .await
            .unwrap();
    }
    let rows = table.lookup("due").within("new").before(NOW).await.unwrap();
    assert_eq!(
        rows.into_iter().map(outcome).collect::<Vec<_>>(),
        ["b/1", "a:t:1"]
    );
    node.shutdown().await.unwrap();
}
