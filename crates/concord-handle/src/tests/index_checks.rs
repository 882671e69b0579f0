//! Tests of what the checks of an index accept, reject and warn of.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tracing::instrument::WithSubscriber as _;

use super::link::open;
use crate::Concord;
use crate::table::Time;

#[derive(Serialize, Deserialize)]
enum Plain {
    Free,
    Sold,
}

#[derive(Serialize, Deserialize)]
enum State {
    Free,
    Held { by: String },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Tagged {
    Free,
    Held { by: String },
}

#[derive(Serialize, Deserialize)]
struct Address {
    city: String,
    next: Option<Box<Self>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct User {
    user_name: String,
    #[serde(alias = "mail")]
    email: String,
    #[serde(skip_deserializing)]
    derived: u32,
    home: Option<Address>,
    others: Vec<Address>,
    tags: Vec<String>,
    labels: BTreeMap<String, u32>,
    pair: (u32, u32),
    bytes: [u8; 16],
    id: uuid::Uuid,
    plain: Plain,
    state: State,
    at: Time,
    std: SystemTime,
    jiff: jiff::Timestamp,
    chrono: chrono::DateTime<chrono::Utc>,
}

#[derive(Serialize, Deserialize)]
struct Event {
    at: time::OffsetDateTime,
}

#[derive(Serialize, Deserialize)]
struct Flat {
    at: SystemTime,
    #[serde(flatten)]
    rest: Address,
}

#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Ensures an index and drops it. Returns its error, its warnings, or `ok`.
async fn verdict<T: Serialize + DeserializeOwned>(db: &Concord, extractor: &str, is_unique: bool) -> String {
    let (table, log) = (db.table::<T>("t:"), Log::default());
    let (ensure, writer) = (table.ensure_typed_index("i", extractor), log.clone());
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_writer(move || writer.clone());
    let ensure = if is_unique { ensure.unique() } else { ensure };
    let ensured = ensure.into_future().with_subscriber(subscriber.finish()).await;
    assert_eq!(
        db.drop_index("i").await.is_ok(),
        ensured.is_ok(),
        "{extractor}: {ensured:?}"
    );
    let log = String::from_utf8(log.0.lock().clone()).unwrap();
    match ensured {
        Err(error) => format!("{}: {}", error.code(), error.message()),
        Ok(_) if log.is_empty() => "ok".to_owned(),
        Ok(_) => format!("warning: {log}"),
    }
}

const ERROR: &str = "invalid_request";

#[tokio::test]
async fn each_path_gets_its_documented_verdict() {
    let db = open().await;
    for (extractor, unique, other, text) in [
        (
            "$.user_name",
            ERROR,
            ERROR,
            "are `userName`, `email`, `mail`, `home`",
        ),
        (
            "($.userName, lower($.home.town))",
            ERROR,
            ERROR,
            "of `$.home` are `city`, `next`",
        ),
        ("value.userName + value.typo", ERROR, ERROR, "no `$.typo`"),
        ("has(value.a) ? value.a : value.b", ERROR, ERROR, "no `$.a`"),
        ("$.others.city", ERROR, ERROR, "write `[*]`"),
        ("$.userName.first", ERROR, ERROR, "no such part"),
        ("$.state.Hold.by", ERROR, ERROR, "are `Free`, `Held`"),
        ("$.home", ERROR, "warning", "is an object"),
        ("$.others", ERROR, "warning", "is an object"),
        ("value.labels", ERROR, "warning", "is an object"),
        ("$.state", ERROR, "warning", "variants with data"),
        ("$.bytes", ERROR, "warning", "list of bytes"),
        ("($.userName, $.std)", ERROR, "warning", "`table::Time`"),
        ("$.jiff", "warning", "warning", "`table::Time`"),
        ("$.chrono", "warning", "warning", "`table::Time`"),
        ("$.pair", "warning", "warning", "each item"),
        ("lower($.email)", "warning", "warning", "as `$.mail`"),
        ("$.mail", "warning", "warning", "as `$.email`"),
        (
            "lower(has(value.email) ? value.email : value.mail)",
            "ok",
            "ok",
            "",
        ),
        (
            "has(value.userName) ? value.userName : value.removed",
            "ok",
            "ok",
            "",
        ),
        (
            "($.id, $.at, $.plain, $.state.Held.by, $.labels.any)",
            "ok",
            "ok",
            "",
        ),
        (
            "($.home.next.next.city, $.others[*].city, $.tags, $.tags[*])",
            "ok",
            "ok",
            "",
        ),
        ("($.derived, key, size(value.others))", "ok", "ok", ""),
    ] {
        for (is_unique, start) in [(true, unique), (false, other)] {
            let found = verdict::<User>(&db, extractor, is_unique).await;
            assert!(
                found.starts_with(start) && found.contains(text),
                "{extractor}: {found}"
            );
        }
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn times_in_parts_are_rejected_also_beside_a_flattened_field() {
    let db = open().await;
    assert!(
        verdict::<Event>(&db, "$.at", true)
            .await
            .contains("invalid_request: index i: `$.at` is a time")
    );
    assert!(verdict::<Flat>(&db, "$.at", true).await.starts_with(ERROR));
    assert_eq!(verdict::<Flat>(&db, "$.city", true).await, "ok");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_program_whose_index_works_still_starts() {
    struct Opaque;
    async fn generic<T>(table: crate::Table<T>) {
        table.ensure_index("generic", "$.any").await.unwrap();
        table
            .keyed::<u64>()
            .ensure_index("generic", "$.any")
            .await
            .unwrap();
    }
    let db = open().await;
    generic(db.table::<Opaque>("t:")).await;
    let addresses = db.table::<Address>("t:");
    addresses
        .ensure_typed_index("unchecked", "$.zip")
        .unchecked()
        .await
        .unwrap();
    assert!(verdict::<Address>(&db, "$.zip", true).await.starts_with(ERROR));
    // Another program writes the field, also as text.
    db.put("t:1", r#"{"city": "Bonn", "zip": 53111}"#).await.unwrap();
    assert!(
        verdict::<Address>(&db, "$.zip", true)
            .await
            .contains("stored rows have `$.zip`")
    );
    assert!(
        verdict::<Flat>(&db, "$.town", true)
            .await
            .contains("is in none of the stored rows")
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn no_write_stores_an_object_that_a_unique_index_would_ignore() {
    let db = open().await;
    let rows = db.table::<BTreeMap<String, Tagged>>("t:");
    rows.ensure_index("by-state", "$.state").unique().await.unwrap();
    let row = || BTreeMap::from([("state".to_owned(), Tagged::Held { by: "ada".to_owned() })]);
    rows.put("a", &BTreeMap::new()).await.unwrap();
    for refused in [
        rows.put("b", &row()).await.err(),
        rows.clone().keyed::<u8>().insert(1, &row()).await.err(),
        rows.update("a", |stored| *stored = row()).await.err(),
        rows.migrate(|_, stored| *stored = row()).await.err(),
        db.transaction(async |tx| tx.put(&rows, "b", &row())).await.err(),
        db.transaction(async |tx| tx.insert(&rows, "b", &row()))
            .await
            .err(),
        db.transaction(async |tx| tx.replace(&rows, "b", &row()))
            .await
            .err(),
    ] {
        let refused = refused.unwrap();
        assert!(
            refused.code() == "invalid_value" && refused.message().contains("`by-state`"),
            "{refused}"
        );
    }
    db.table("other:").put("b", &json!({"state": {}})).await.unwrap();
    db.drop_index("by-state").await.unwrap();
    rows.ensure_typed_index("by-kind", "$.state.kind")
        .unique()
        .await
        .unwrap();
    rows.put("b", &row()).await.unwrap();
    assert_eq!(
        rows.put("c", &row()).await.unwrap_err().code(),
        "unique_violation"
    );
    db.shutdown().await.unwrap();
}

/// Ensures a unique index without a type, on an empty table. Returns the warnings of the writes of these rows.
async fn warnings_of_writes(db: &Concord, extractor: &str, rows: &[serde_json::Value]) -> Vec<String> {
    let (table, log) = (db.table("t:"), Log::default());
    table.ensure_index("i", extractor).unique().await.unwrap();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_writer(move || writer.clone());
    let write = async {
        for row in rows {
            table.put("a", row).await.unwrap();
        }
    };
    write.with_subscriber(subscriber.finish()).await;
    table.delete("a").await.unwrap();
    db.drop_index("i").await.unwrap();
    let log = String::from_utf8(log.0.lock().clone()).unwrap();
    log.lines().map(str::to_owned).collect()
}

#[tokio::test]
async fn the_first_write_names_a_misspelled_path_that_no_type_or_stored_row_has_shown() {
    let db = open().await;
    let empty = json!({"userName": null, "home": null, "tags": []});
    let full = json!({"userName": "ada", "home": {"city": "Bonn"}, "tags": [{"name": "x"}]});
    let rows = [empty, full.clone(), full, json!({})];
    for (extractor, field) in [
        ("$.user_name", "userName"),
        ("lower($.home.town)", "city"),
        ("$.tags[*].id", "name"),
    ] {
        let warnings = warnings_of_writes(&db, extractor, &rows).await;
        assert!(
            matches!(&warnings[..], [only] if only.contains(field)),
            "{extractor}: {warnings:?}"
        );
    }
    for extractor in ["$.userName", "lower($.home.city)", "$.tags[*].name"] {
        assert_eq!(
            warnings_of_writes(&db, extractor, &rows).await,
            [""; 0],
            "{extractor}"
        );
    }
    db.shutdown().await.unwrap();
}
