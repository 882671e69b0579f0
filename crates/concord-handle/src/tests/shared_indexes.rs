//! Tests that a table sees only its own rows in an index that also has those of other tables.

use std::collections::BTreeSet;
use std::ops::Bound;

use concord_auth::Read;
use concord_core::expr::Literal;
use concord_core::index::IndexName;
use concord_core::key::KeyRange;
use concord_core::view::{IndexRequest, LookupKeys, ViewError};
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
