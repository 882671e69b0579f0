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
use crate::concord::IndexValue;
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
        ("$.home", ERROR, ERROR, "is an object"),
        ("$.others", ERROR, ERROR, "is an object"),
        ("value.labels", ERROR, ERROR, "is an object"),
        ("$.state", ERROR, ERROR, "variants with data"),
        ("$.bytes", ERROR, ERROR, "list of bytes"),
        ("($.userName, $.std)", ERROR, ERROR, "`table::Time`"),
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
async fn one_stored_row_with_an_alias_needs_an_index_of_both_names() {
    #[derive(Serialize, Deserialize)]
    struct Row {
        #[serde(alias = "mail")]
        email: String,
    }
    let db = open().await;
    for first in [0, 400, 800] {
        let rows = (first..first + 400).map(|id| (format!("t:{id:04}"), format!(r#"{{"email": "{id}"}}"#)));
        db.put_many(rows).await.unwrap();
    }
    assert!(verdict::<Row>(&db, "$.email", true).await.starts_with("warning"));
    db.put("t:0600", r#"{"mail": "600"}"#).await.unwrap();
    for is_unique in [true, false] {
        let found = verdict::<Row>(&db, "$.email", is_unique).await;
        assert!(found.starts_with(ERROR) && found.contains("t:0600"), "{found}");
        let both = "has(value.email) ? value.email : value.mail";
        assert_eq!(verdict::<Row>(&db, both, is_unique).await, "ok");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_time_is_no_bound_of_a_field_that_is_text() {
    #[derive(Serialize, Deserialize)]
    struct Row {
        org: u8,
        at: Time,
        due: chrono::DateTime<chrono::Utc>,
    }
    let db = open().await;
    let table = db.table::<Row>("t:");
    table
        .ensure_typed_index("i", "($.org, $.at, $.due)")
        .await
        .unwrap();
    let at = Time::from_micros(1);
    let row = Row {
        org: 7,
        at,
        due: chrono::DateTime::UNIX_EPOCH,
    };
    table.put("a", &row).await.unwrap();
    let lookup = || table.lookup("i");
    let in_tx = db.transaction(async |tx| tx.lookup(&table, "i").equal((7, at)).before(at).await);
    for refused in [
        lookup().within((7, at)).before(at).await.err(),
        lookup().equal(7).equal(at).after(at).await.err(),
        lookup().equal((7, at, at)).await.err(),
        in_tx.await.err(),
    ] {
        let refused = refused.unwrap();
        assert!(
            refused.code() == ERROR && refused.message().contains("`$.due`"),
            "{refused}"
        );
    }
    assert_eq!(lookup().within(7).upto(at).await.unwrap().len(), 1);
    assert_eq!(lookup().equal((7, at)).before("1971").await.unwrap().len(), 1);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_time_is_not_compared_with_text_although_another_program_has_made_the_index() {
    #[derive(Serialize, Deserialize)]
    struct Row {
        org: u8,
        at: Time,
        due: Option<chrono::DateTime<chrono::Utc>>,
    }
    let db = open().await;
    db.ensure_index("due", "$.due").await.unwrap();
    db.ensure_index("all", "($.org, $.at, $.due)").await.unwrap();
    let table = db.table::<Row>("t:");
    let at = Time::from_micros(1);
    // The type needs no rows. Without a type, an empty index must not count as a proof for later lookups.
    assert!(table.lookup("due").before(at).await.is_err());
    assert!(db.lookup("due").before(at).await.unwrap().records.is_empty());
    let due = Some(chrono::DateTime::UNIX_EPOCH);
    table.put("a", &Row { org: 7, at, due }).await.unwrap();
    assert_eq!(table.lookup("all").within(7).upto(at).await.unwrap().len(), 1);

    let in_tx = db.transaction(async |tx| tx.lookup(&table, "due").before(at).await);
    let query = |filter| table.query().filter(filter).bind("now", at);
    let watch = table.watch().filter("value.due < now").bind("now", at);
    for refused in [
        table.lookup("due").before(at).await.err(),
        table.lookup("due").after(at).await.err(),
        table.lookup("due").within(at).await.err(),
        table.lookup("due").equal(IndexValue::of(at)).await.err(),
        table.lookup("all").within((7, at)).before(at).await.err(),
        table.lookup("all").within((7, at, Some(at))).await.err(),
        table.lookup("all").equal(7).after((at, at)).await.err(),
        db.lookup("due").before(at).await.err(),
        in_tx.await.err(),
        query("value.due < now").await.err(),
        query("value.org == 7 && now - 5 >= value.due").await.err(),
        watch.await.err(),
    ] {
        let refused = refused.unwrap();
        assert!(
            refused.code() == ERROR && refused.message().contains("is stored as text"),
            "{refused}"
        );
    }
    assert_eq!(
        query("value.at <= now && value.due < '1971'")
            .await
            .unwrap()
            .len(),
        1
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn times_share_a_field_with_other_text_and_an_index_with_other_tables() {
    let db = open().await;
    db.ensure_index("due", "$.due").await.unwrap();
    let table = db.table::<serde_json::Value>("t:");
    table.put("a", &json!({"due": 1})).await.unwrap();
    table.put("b", &json!({"due": "never"})).await.unwrap();
    let other = db.table::<serde_json::Value>("u:");
    other.put("c", &json!({"due": "1970-01-01"})).await.unwrap();
    let at = Time::from_micros(2);
    assert_eq!(table.lookup("due").before(at).await.unwrap().len(), 1);
    assert!(other.lookup("due").before(at).await.is_err());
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
    db.put("t:2", r#"{"town": {"name": "Bonn"}}"#).await.unwrap();
    assert!(
        verdict::<Flat>(&db, "$.town", true)
            .await
            .contains("`$.town` is an object")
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
async fn warnings_of_writes(db: &Concord, extractor: &str, rows: &[impl Serialize]) -> Vec<String> {
    let table = db.table("t:");
    table.ensure_index("i", extractor).unique().await.unwrap();
    warnings_of_rows(db, &table, rows).await
}

async fn warnings_of_rows<T: Serialize>(db: &Concord, table: &crate::Table<T>, rows: &[T]) -> Vec<String> {
    let log = Log::default();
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
async fn written_rows_show_what_an_index_cannot_compare() {
    #[derive(Serialize, Deserialize)]
    struct Row {
        text: String,
        #[serde(default, skip_serializing_if = "String::is_empty")]
        code: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        note: Option<String>,
    }
    let db = open().await;
    let table = db.table::<Row>("t:");
    for (extractor, text, expected) in [
        ("$.text", "2030-01-31T13:00:00+01:00", Some("a time as text")),
        (
            "$.text",
            "2030-01-31 12:00:00.0 +00:00:00",
            Some("a time as text"),
        ),
        ("$.text", "-9.50", Some("a decimal")),
        ("$.text", "2030-01-31", None),
        ("$.text", "1.2.3", None),
        ("($.text, $.code)", "a", Some("`$.code` is omitted")),
        ("$.note", "a", None),
    ] {
        table.ensure_typed_index("i", extractor).await.unwrap();
        let rows = ["first", text, text].map(|text| Row {
            text: text.to_owned(),
            code: String::new(),
            note: None,
        });
        let warnings = warnings_of_rows(&db, &table, &rows).await;
        assert_eq!(
            warnings.len(),
            usize::from(expected.is_some()),
            "{text}: {warnings:?}"
        );
        assert!(
            warnings.concat().contains(expected.unwrap_or_default()),
            "{warnings:?}"
        );
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_omitted_field_gets_a_warning_wherever_it_is() {
    #[derive(Serialize, Deserialize)]
    struct Inner {
        #[serde(default, skip_serializing_if = "str::is_empty")]
        code: Box<str>,
    }
    #[derive(Serialize, Deserialize)]
    struct Row {
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        paid: bool,
        inner: Inner,
        items: Vec<Inner>,
        optional: Option<Inner>,
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        tags: Vec<String>,
        #[serde(flatten)]
        rest: std::collections::BTreeMap<String, String>,
    }
    let inner = json!({"code": "a"});
    let rows = [
        json!({"paid": true, "inner": inner, "items": [inner], "optional": inner, "tags": ["a"], "other": "a"}),
        json!({"inner": {}, "items": [inner, {}]}),
    ];
    let rows = rows.map(|row| serde_json::from_value::<Row>(row).unwrap());
    let db = open().await;
    let table = db.table::<Row>("t:");
    for (extractor, count) in [
        ("$.paid", 1),
        ("$.inner.code", 1),
        ("lower($.inner.code)", 1),
        ("$.items[*].code", 1),
        ("$.optional.code", 0),
        ("$.tags", 0),
        ("$.other", 0),
    ] {
        table.ensure_typed_index("i", extractor).await.unwrap();
        let warnings = warnings_of_rows(&db, &table, &rows).await;
        assert_eq!(warnings.len(), count, "{extractor}: {warnings:?}");
        assert!(
            warnings.iter().all(|it| it.contains("is omitted")),
            "{warnings:?}"
        );
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_time_that_only_late_rows_have_gets_a_warning() {
    let db = open().await;
    let table = db.table::<serde_json::Value>("t:");
    table.ensure_typed_index("i", "$.at").await.unwrap();
    let early = json!({"at": null});
    db.transaction(async |tx| (0..1_000).try_for_each(|_| tx.put(&table, "a", &early)))
        .await
        .unwrap();
    let late = vec![json!({"at": "2030-01-31T13:00:00+01:00"}); 101];
    assert_eq!(warnings_of_rows(&db, &table, &late).await.len(), 1);
    db.shutdown().await.unwrap();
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
        ("$.tags.name", "`[*]`"),
        ("$.userName[*]", "`[*]`"),
        ("has(value.a) ? value.a : value.b", "userName"),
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

#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Account {
    user_name: String,
    email: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    gmail: Option<String>,
    home: Option<Address>,
}

#[tokio::test]
async fn no_write_passes_a_unique_index_that_misspells_a_field() {
    let db = open().await;
    let accounts = db.table::<Account>("t:");
    let row = || Account {
        home: Some(Address {
            city: "Bonn".to_owned(),
            next: None,
        }),
        ..Account::default()
    };
    accounts.put("a", &Account::default()).await.unwrap();
    for (extractor, meant) in [
        ("$.emial", "with `$.email`"),
        ("($.email, lower($.user_name))", "with `$.userName`"),
        ("$.hmoe.city", "with `$.home.city`"),
        ("value.userName + value.mail", "with `$.email`"),
    ] {
        // The second call is that of a restart.
        for _ in 0..2 {
            accounts.ensure_index("i", extractor).unique().await.unwrap();
            for refused in [
                accounts.insert("b", &row()).await.err(),
                accounts.clone().keyed::<u8>().put(1, &row()).await.err(),
                accounts.update("a", |stored| *stored = row()).await.err(),
                accounts.migrate(|_, stored| *stored = row()).await.err(),
                db.transaction(async |tx| tx.put(&accounts, "b", &row()))
                    .await
                    .err(),
            ] {
                let refused = refused.expect(extractor);
                assert!(
                    refused.code() == "invalid_value" && refused.message().contains(meant),
                    "{refused}"
                );
            }
        }
        accounts
            .ensure_index("i", extractor)
            .unique()
            .unchecked()
            .await
            .unwrap();
        accounts.insert("b", &row()).await.unwrap();
        accounts.delete("b").await.unwrap();
        db.drop_index("i").await.unwrap();
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_row_may_lack_the_field_of_an_index_that_can_work() {
    #[derive(Serialize)]
    struct Old {
        mail: u8,
    }
    #[derive(Serialize)]
    #[serde(tag = "version")]
    enum Versions {
        First { mail: u8 },
    }
    #[derive(Serialize)]
    #[serde(untagged)]
    enum Contact {
        Old { mail: u8 },
    }
    let db = open().await;
    assert_eq!(
        warnings_of_writes(&db, "$.gmail", &[Account::default()]).await,
        [""; 0]
    );
    for warnings in [
        warnings_of_writes(&db, "$.email", &[Versions::First { mail: 1 }]).await,
        warnings_of_writes(&db, "$.email", &[Contact::Old { mail: 1 }]).await,
        warnings_of_writes(&db, "$.email", &[Box::new(Contact::Old { mail: 1 })]).await,
        warnings_of_writes(&db, "$[*].email", &[[Contact::Old { mail: 1 }]]).await,
    ] {
        assert_eq!(warnings.len(), 1, "{warnings:?}");
    }
    // Another type has ensured the index, or has written the field.
    let (old, new) = (db.table::<Old>("t:"), db.table::<Account>("t:"));
    new.ensure_index("i", "$.email").unique().await.unwrap();
    old.put("a", &Old { mail: 1 }).await.unwrap();
    new.put("b", &Account::default()).await.unwrap();
    old.ensure_index("i", "$.email").unique().await.unwrap();
    old.ensure_index("not-unique", "$.mial").await.unwrap();
    old.put("c", &Old { mail: 1 }).await.unwrap();
    db.shutdown().await.unwrap();
}

/// Runs a test that causes a warning without a subscriber.
#[test]
fn a_program_without_a_log_gets_warnings_on_standard_error() {
    let mut program = std::process::Command::new(std::env::current_exe().unwrap());
    let output = program
        .arg("a_row_may_lack_the_field_of_an_index_that_can_work")
        .output()
        .unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(
        text.starts_with("concord: warning: index \"not-unique\""),
        "{text}"
    );
    assert!(
        text.contains("`$.mial`, but the fields [\"mail\"]") && text.lines().count() == 1,
        "{text}"
    );
}

#[tokio::test]
async fn a_path_that_the_type_reads_and_does_not_write_causes_a_warning() {
    #[derive(Serialize, Deserialize)]
    struct Row {
        labels: BTreeMap<String, u8>,
        #[serde(default, rename = "secret", skip_serializing)]
        _secret: u8,
        state: State,
        tagged: Tagged,
        pair: (u8, u8),
    }
    let db = open().await;
    let labels = BTreeMap::from([("email".to_owned(), 1)]);
    let rows = [Row {
        labels,
        _secret: 1,
        state: State::Free,
        tagged: Tagged::Free,
        pair: (1, 2),
    }];
    for (extractor, count) in [
        ("$.labels.emial", 1),
        ("$.secret", 1),
        ("$.labels.email", 0),
        ("$.state.Held.by", 0),
        ("$.tagged.kind", 0),
        ("has(value.old) ? value.old : value.labels.email", 0),
    ] {
        assert_eq!(verdict::<Row>(&db, extractor, true).await, "ok", "{extractor}");
        let table = db.table::<Row>("t:");
        table.ensure_typed_index("i", extractor).unique().await.unwrap();
        assert_eq!(
            warnings_of_rows(&db, &table, &rows).await.len(),
            count,
            "{extractor}"
        );
    }
    assert!(verdict::<Row>(&db, "$.pair", true).await.starts_with("warning"));
    db.shutdown().await.unwrap();
}
