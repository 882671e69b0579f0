//! Tests that a table sees only its own rows in an index that also has those of other tables.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::atomic::{AtomicUsize, Ordering};

use concord_auth::Read;
use concord_core::expr::Literal;
use concord_core::index::IndexName;
use concord_core::key::{Key, KeyRange};
use concord_core::view::{Direction, IndexRequest, KeyFilter, LookupKeys, ReadView, ViewError};
use serde_json::{Value, json};

use super::link::{open, remote, remote_without};
use crate::table::{Row, RowCursor, RowPage};
use crate::{Concord, Error};

pub(super) async fn put_all(db: &Concord, rows: Vec<(String, Value)>) {
    for rows in rows.chunks(500) {
        db.put_many(rows.iter().cloned()).await.unwrap();
    }
}

/// Stores `own` rows of `own:`, each behind `others` rows of `other:`. The hosts begin with `start`.
async fn store(start: &str, own: usize, others: usize) -> Concord {
    let db = open().await;
    db.ensure_index("host", "$.host").await.unwrap();
    db.ensure_index("kind", "$.kind").await.unwrap();
    let rows = (1..=own * (others + 1) + others).map(|number| {
        let table = if number.is_multiple_of(others + 1) {
            "own"
        } else {
            "other"
        };
        let row = json!({"host": format!("{start}{number:04}{table}"), "kind": "route"});
        (format!("{table}:{number:04}"), row)
    });
    put_all(&db, rows.collect()).await;
    db
}

/// Returns the sizes of all pages of two rows, and checks that no cursor has a key or a value of the other table.
async fn sizes(read: impl AsyncFn(Option<RowCursor>) -> Result<RowPage<Row<Value>>, Error>) -> Vec<usize> {
    let (mut sizes, mut ids, mut cursor) = (Vec::new(), BTreeSet::new(), None);
    loop {
        let page = read(cursor).await.unwrap();
        sizes.push(page.rows.len());
        assert!(page.rows.into_iter().all(|row| ids.insert(row.id)));
        let Some(next) = page.cursor else { return sizes };
        assert!(!next.to_string().contains(&const_hex::encode("other")), "{next}");
        cursor = Some(serde_json::from_value(json!(next)).unwrap());
    }
}

#[tokio::test]
async fn pages_in_a_shared_index_are_full_and_their_cursors_name_no_other_row() {
    // An index has only the beginning of a long value.
    for start in [String::new(), "x".repeat(600)] {
        let node = store(&start, 5, 3).await;
        for db in [node.clone(), remote(&node)] {
            let table = db.table::<Value>("own:");
            let hosts = || table.lookup("host").limit(2);
            let kinds = || table.lookup("kind").equal("route").limit(2);
            let lookups = [
                sizes(async |cursor| hosts().cursor(cursor).page().await).await,
                sizes(async |cursor| hosts().descending().cursor(cursor).page().await).await,
                sizes(async |cursor| kinds().cursor(cursor).page().await).await,
                sizes(async |cursor| kinds().descending().cursor(cursor).page().await).await,
                sizes(async |cursor| table.list().limit(2).cursor(cursor).page().await).await,
            ];
            assert_eq!(lookups, [[2, 2, 1]; 5]);
            assert_eq!(table.lookup("host").count().await.unwrap(), 5);
            let in_tx = db.transaction(async |tx| tx.lookup(&table, "host").limit(4).await);
            assert_eq!(in_tx.await.unwrap().len(), 4);
        }
        // The handle reads on until a page of an older node ends at a row.
        let table = remote_without(&node, 42).table::<Value>("own:");
        let older = sizes(async |cursor| table.lookup("host").limit(2).cursor(cursor).page().await).await;
        assert_eq!(older.iter().sum::<usize>(), 5);
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn the_cursor_of_a_query_in_a_shared_index_names_no_other_row() {
    let db = store("", 30, 1).await;
    let table = db.table::<Value>("own:");
    let query = || table.query().filter("value.host < '0020'").order_by("$.host");
    db.drop_index("host").await.unwrap();
    db.ensure_index("host", "$.host").json().await.unwrap();
    let pages = sizes(async |cursor| query().limit(2).cursor(cursor).page().await).await;
    assert_eq!(pages, [2, 2, 2, 2, 1]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_cursor_of_another_table_or_read_is_refused() {
    let node = store("", 3, 1).await;
    for db in [node.clone(), remote(&node)] {
        let (own, other) = (db.table::<Value>("own:"), db.table::<Value>("other:"));
        let cursors = [
            other.lookup("host").limit(1).page().await.unwrap().cursor,
            other.list().limit(1).page().await.unwrap().cursor,
            other.query().limit(1).page().await.unwrap().cursor,
        ];
        for cursor in cursors.map(Option::unwrap) {
            for page in [
                own.lookup("host").cursor(cursor.clone()).page().await,
                own.list().cursor(cursor.clone()).page().await,
                own.query().cursor(cursor.clone()).page().await,
            ] {
                let error = page.unwrap_err();
                assert_eq!(error.code(), "invalid_request");
                assert!(
                    error.message().starts_with("cursor belongs to another table"),
                    "{error}"
                );
                assert!(error.message().contains("`own:`"), "{error}");
            }
        }
    }
    assert!("page 2".parse::<RowCursor>().is_err());
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_late_lookup_ends_at_its_last_row_or_fails_with_timeout() {
    let db = store("", 1, 1_100).await;
    let table = db.table::<Value>("own:");
    // This takes more than the quick attempt on the thread of the caller.
    let page = table.lookup("host").limit(1).page().await.unwrap();
    assert_eq!((page.rows.len(), page.cursor), (1, None));
    let in_tx = db.transaction(async |tx| tx.lookup(&table, "host").await);
    assert_eq!(in_tx.await.unwrap().len(), 1);

    let node = db.node().unwrap();
    let seen = node
        .service()
        .view_now(node.caller(), &Read::Lookup("host"))
        .unwrap();
    let late = |index: &str, from: Bound<&str>, to: Bound<&str>| {
        let text = |text: &str| Literal::String(text.to_owned());
        let mut request = IndexRequest::range(IndexName::new(index).unwrap(), from.map(text), to.map(text));
        request.keys = LookupKeys::Range(KeyRange::prefix("own:"));
        seen.view().lookup_until(&request, None, || true)
    };
    let error = late("host", Bound::Unbounded, Bound::Unbounded).unwrap_err();
    assert_eq!((error, error.name()), (ViewError::TooManyOtherEntries, "timeout"));
    let page = late("host", Bound::Included("1100"), Bound::Unbounded).unwrap();
    assert_eq!(page.next.unwrap().key(), Some(&b"own:1101"[..]));
    // A lookup of one value seeks to the table, and so passes no other entry.
    let page = late("kind", Bound::Included("route"), Bound::Included("route")).unwrap();
    assert_eq!((page.records.len(), page.next), (1, None));
    db.shutdown().await.unwrap();
}

/// Shows the keys of some ranges, and counts the keys that it is asked about.
#[derive(Debug)]
struct Counting(Vec<KeyRange>, AtomicUsize);

impl KeyFilter for Counting {
    fn shows(&self, key: &[u8]) -> bool {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.iter().any(|range| range.contains(key))
    }

    fn ranges(&self) -> &[KeyRange] {
        &self.0
    }
}

fn all_pages(view: &ReadView, mut request: IndexRequest, filter: Option<&dyn KeyFilter>) -> Vec<Key> {
    let mut keys = Vec::new();
    loop {
        let page = view.lookup_shown(&request, filter).unwrap();
        keys.extend(page.records.into_iter().map(|record| record.key));
        request.after = page.next;
        if request.after.is_none() {
            return keys;
        }
    }
}

#[tokio::test]
async fn a_lookup_seeks_past_other_tables_and_hidden_ranges_within_each_value() {
    let db = open().await;
    db.ensure_index("kind", "$.kind").await.unwrap();
    // Each of 1,000 tenants has one row with each of three values.
    let rows = (0..3_000).map(|number| {
        (
            format!("t{:03}:{}", number / 3, number % 3),
            json!({"kind": number % 3}),
        )
    });
    put_all(&db, rows.collect()).await;
    let earlier = db.revision();
    db.delete("t500:1").await.unwrap();
    let node = db.node().unwrap();
    let seen = node
        .service()
        .view_now(node.caller(), &Read::Lookup("kind"))
        .unwrap();
    let cases: [(&str, &[&str]); 5] = [
        ("t500:", &[""]),
        ("t000:", &[""]),
        ("t999:", &[""]),
        ("", &["t100:", "t500:"]),
        ("t5", &["t100:", "t500:", "t59", "t900:"]),
    ];
    let mut all = IndexRequest::range(
        IndexName::new("kind").unwrap(),
        Bound::Unbounded,
        Bound::Unbounded,
    );
    for direction in [Direction::Ascending, Direction::Descending] {
        for revision in [None, Some(earlier)] {
            all.direction = direction;
            all.revision = revision;
            let every_key = all_pages(seen.view(), all.clone(), None);
            for (table, shown) in cases {
                let table = KeyRange::prefix(table);
                let shown = shown.iter().map(|prefix| KeyRange::prefix(*prefix));
                let filter = Counting(shown.collect(), AtomicUsize::new(0));
                let mut request = all.clone();
                request.keys = LookupKeys::Range(table.clone());
                request.limit = 20;
                let found = all_pages(seen.view(), request, Some(&filter));
                let visits = filter.1.load(Ordering::Relaxed);
                assert!(
                    visits < 300,
                    "{visits} of 3,000 entries for {table:?} and {filter:?}"
                );
                let is_wanted = |key: &&Key| table.contains(key.as_bytes()) && filter.shows(key.as_bytes());
                assert!(found.iter().eq(every_key.iter().filter(is_wanted)), "{found:?}");
            }
        }
    }
    db.shutdown().await.unwrap();
}
