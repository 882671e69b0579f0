//! Tests of migrations, and of updates that change the form of a row.

use std::mem::take;
use std::time::Duration;

use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::*;
use crate::blocking::{self, Wait as _};
use crate::{Config, Doc};

const HOUR: Duration = Duration::from_secs(3_600);

#[derive(Serialize, Deserialize)]
struct Owner {
    #[serde(default, skip_serializing)]
    bonus: u32,
    credit: u32,
    #[serde(default)]
    rank: u32,
}

fn retire<K: ?Sized>(_: &K, owner: &mut Owner) {
    owner.credit += take(&mut owner.bonus);
}

fn config() -> Config {
    Config::temporary().request_timeout(Duration::from_secs(60))
}

fn old() -> Json {
    json!({"bonus": 5, "credit": 1, "new": true})
}

/// Returns a table with this many old rows, and the same table as JSON.
async fn owners(db: &Concord, count: u32) -> (KeyedTable<u32, Owner>, KeyedTable<u32, Json>) {
    let stored = db.table("owner:").keyed();
    let rows = (0..count).map(|id| (stored.key(id), old()));
    db.put_many(rows).await.unwrap();
    db.put_many([("owner", 1), ("owner;", 1)]).await.unwrap();
    (db.table("owner:").keyed(), stored)
}

#[tokio::test]
async fn a_migration_keeps_deadlines_leases_and_unknown_fields_and_writes_a_row_once() {
    let db = Concord::open(config()).await.unwrap();
    let (owners, stored) = owners(&db, 250).await;
    let lease = db.lease_grant(HOUR).await.unwrap().id;
    stored.put(1, &old()).ttl(HOUR).await.unwrap();
    stored.put(2, &old()).lease(lease).await.unwrap();
    let (before, revision) = (stored.list().await.unwrap(), db.revision().get());

    let task = tokio::spawn(async move { [owners.migrate(retire).await, owners.migrate(retire).await] });
    let done = task
        .await
        .unwrap()
        .map(|done| done.map(|done| (done.read, done.changed)).unwrap());
    assert_eq!(done, [(250, 250), (250, 0)]);
    let after = stored.list().await.unwrap();
    assert_eq!(
        after[249].mod_revision.get(),
        revision + 3,
        "one write for each batch"
    );
    for (before, after) in before.iter().zip(&after) {
        assert_eq!(after.value, json!({"credit": 6, "rank": 0, "new": true}));
        assert_eq!((after.expires_at, after.lease), (before.expires_at, before.lease));
    }
    let empty = db.table::<Owner>("none:").migrate(retire).await.unwrap();
    assert_eq!(empty.read, 0);
    db.shutdown().await.unwrap();
}

#[test]
fn a_migration_loses_no_write_of_another_client_and_ends_while_rows_are_appended() {
    let db = blocking::Concord::open(config()).unwrap();
    let (owners, stored) = owners(&db, 5).wait();
    let mut has_interfered = false;
    let done = owners.migrate(|id, owner| {
        retire(id, owner);
        if *id == 4 && !std::mem::replace(&mut has_interfered, true) {
            let interfere = || {
                let add = stored.update(1, |row| row["credit"] = json!(101));
                add.wait().unwrap();
                let migrated = json!({"credit": 6, "rank": 0});
                stored.put(0, &migrated).wait().unwrap();
                stored.delete(2).wait().unwrap();
                stored.put(3, &old()).ttl(HOUR).wait().unwrap();
                stored.insert(9, &old()).wait().unwrap();
            };
            std::thread::scope(|scope| scope.spawn(interfere).join().unwrap());
        }
    });
    let done = done.wait().unwrap();
    assert_eq!((done.read, done.changed), (5, 3));
    let rows = owners.list().wait().unwrap();
    let found = rows
        .iter()
        .map(|row| (row.id, row.credit, row.expires_at.is_some()));
    let expected = [
        (0, 6, false),
        (1, 106, false),
        (3, 6, true),
        (4, 6, false),
        (9, 1, false),
    ];
    assert_eq!(Vec::from_iter(found), expected);
    db.shutdown().wait().unwrap();
}

#[tokio::test]
async fn a_migration_names_the_row_that_stops_it_and_can_be_repeated() {
    let db = Concord::open(config()).await.unwrap();
    let (_, stored) = owners(&db, 150).await;
    let owners = db.table::<Owner>("owner:");
    stored.put(120, &json!({"credit": "x"})).await.unwrap();
    let error = owners.migrate(retire).await.unwrap_err();
    let key = stored.key(120);
    let expected = format!(
        "the migration has changed 100 rows, and its next step has failed: {key}: credit: expected u32"
    );
    assert_eq!((error.code(), error.message()), ("invalid_value", &*expected));

    stored.put(120, &old()).await.unwrap();
    assert_eq!(owners.migrate(retire).await.unwrap().changed, 50);
    assert!(owners.list().await.unwrap().iter().all(|row| row.credit == 6));

    let ranks = db.table::<u32>("rank:");
    db.put_many([("rank:a", 1), ("rank:b", 2), ("rank:c", 3)])
        .await
        .unwrap();
    ranks.ensure_index("rank", "$").unique().await.unwrap();
    let error = ranks.migrate(|_, rank| *rank = 9).await.unwrap_err();
    assert_eq!(error.code(), "unique_violation");
    assert!(error.message().contains("has failed: rank:b: "), "{error}");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_update_stores_what_it_returns_and_applies_a_retired_field_once() {
    let db = Concord::open(config()).await.unwrap();
    let (owners, stored) = owners(&db, 1).await;
    for _ in 0..2 {
        let row = owners.update(0, |owner| retire(&0, owner)).await;
        assert_eq!(row.unwrap().map(|row| (row.credit, row.version)), Some((6, 2)));
    }
    stored.put(1, &json!({"credit": 1})).await.unwrap();
    owners.update(1, |owner| owner.rank = 0).await.unwrap();
    assert_eq!(owners.query().filter("value.rank == 0").await.unwrap().len(), 2);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn bytes_move_from_a_list_to_base64() {
    #[derive(Serialize, Deserialize)]
    struct Photo<B: AsRef<[u8]> + TryFrom<Vec<u8>>> {
        #[serde(with = "crate::table::base64")]
        pixels: B,
    }
    let db = Concord::open(config()).await.unwrap();
    let (photos, pixels) = (db.table::<Photo<Vec<u8>>>("photo:"), vec![200; 3_000]);
    db.put("photo:1", Doc(json!({"pixels": pixels}))).await.unwrap();
    assert_eq!(photos.migrate(|_, _| {}).await.unwrap().changed, 1);
    assert_eq!(photos.get(1).await.unwrap().unwrap().pixels, pixels);
    let records = db.scan().await.unwrap().records;
    assert_eq!(records[0].value.bytes().len(), 4_011);

    let short = db.table::<Photo<[u8; 4]>>("photo:").get(1).await.err().unwrap();
    assert_eq!(
        short.message(),
        "photo:1: pixels: the field cannot hold 3000 bytes"
    );
    db.put("photo:1", json!({"pixels": "?"})).await.unwrap();
    let error = photos.get(1).await.err().unwrap();
    assert_eq!(error.message(), "photo:1: pixels: the string is not base64");
    db.shutdown().await.unwrap();
}
