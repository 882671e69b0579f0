//! Tests of lookups in transactions, through an index of the table and through one that it shares.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde_json::json;

use crate::{Concord, Config, Error, KeyedTable};

const INDEXES: [&str; 2] = ["own", "shared"];

/// A row has an entry for each of its numbers.
type Rows = KeyedTable<u64, Vec<u64>>;

async fn open() -> (Concord, Rows) {
    let config = Config::temporary().with_auth();
    let db = Concord::open(config.request_timeout(Duration::from_secs(60)))
        .await
        .unwrap();
    let rows: Rows = db.table("a:").keyed();
    rows.ensure_index("own", "$[*]").await.unwrap();
    db.ensure_index("shared", "$[*]").await.unwrap();
    (db, rows)
}

#[tokio::test]
async fn exactly_the_changes_in_the_part_that_was_read_are_conflicts() {
    let (db, rows) = open().await;
    let writes = [
        ("new 15", Some((9, vec![15]))),
        ("new 25", Some((9, vec![25]))),
        ("new 40", Some((9, vec![40]))),
        ("leaves", Some((1, vec![50]))),
        ("second value", Some((2, vec![30, 15]))),
        ("deleted", None),
    ];
    let cases = [
        ("empty", &["new 15", "second value"][..]),
        (
            "range",
            &["new 15", "new 25", "leaves", "second value", "deleted"],
        ),
        ("first", &["new 15", "leaves", "second value", "deleted"]),
        ("last", &["new 40", "leaves", "second value"]),
    ];
    db.put_many([(1, 20), (2, 30)].map(|(id, n)| (rows.key(id), json!([n]))))
        .await
        .unwrap();
    let before = db.revision();
    for (index, (read, conflicting)) in INDEXES
        .into_iter()
        .flat_map(|index| cases.map(|case| (index, case)))
    {
        for (name, write) in &writes {
            let attempts = AtomicU32::new(0);
            let done = db.transaction(async |tx| {
                let lookup = tx.lookup(&rows, index);
                match read {
                    "empty" => lookup.equal(15).await?,
                    "range" => lookup.from(10).upto(30).await?,
                    "first" => lookup.limit(1).await?,
                    _ => lookup.descending().limit(1).await?,
                };
                match (attempts.fetch_add(1, Ordering::Relaxed), write) {
                    (0, Some((id, row))) => drop(rows.put(id, row).await?),
                    (0, None) => drop(rows.delete(1).await?),
                    _ => {}
                }
                tx.put(&db.table("b:"), "result", &true)
            });
            done.await.unwrap();
            assert_eq!(
                attempts.into_inner() == 2,
                conflicting.contains(name),
                "{index} {read} {name}"
            );
            db.rollback("a:", before).await.unwrap();
            db.delete("b:result").await.unwrap();
        }
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn lookups_agree_with_a_model_of_the_own_writes_and_never_conflict_with_them() {
    let (db, rows) = open().await;
    db.put_many((0..8).map(|n| (format!("b:{n}"), json!([n]))))
        .await
        .unwrap();
    let mut stored = BTreeMap::<u64, Vec<u64>>::new();
    for seed in 0..40_u64 {
        let attempts = AtomicU32::new(0);
        let done = db.transaction(async |tx| {
            assert_eq!(attempts.fetch_add(1, Ordering::Relaxed), 0, "seed {seed}");
            let (mut model, mut bits) = (stored.clone(), seed);
            let mut random = |bound: u64| {
                bits = bits.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                (bits >> 33) % bound
            };
            for index in INDEXES.repeat(2) {
                let (id, row) = (random(8), vec![random(4), 4 + random(4)]);
                match random(4) {
                    0 => tx.delete(&rows, id).map(|()| model.remove(&id))?,
                    _ => tx.put(&rows, id, &row).map(|()| model.insert(id, row))?,
                };
                let (values, limit) = (random(5)..3 + random(6), 1 + usize::try_from(random(8)).unwrap());
                let entries = model.iter().flat_map(|(id, row)| row.iter().map(|n| (*n, *id)));
                let mut expected: Vec<_> = entries.filter(|(n, _)| values.contains(n)).collect();
                expected.sort_unstable();
                let mut lookup = tx.lookup(&rows, index).from(values.start).before(values.end);
                if random(2) == 0 {
                    expected.reverse();
                    lookup = lookup.descending();
                }
                let expected = expected
                    .iter()
                    .take(limit)
                    .map(|(_, id)| (*id, model[id].clone()));
                assert_eq!(
                    lookup.limit(limit).await?,
                    Vec::from_iter(expected),
                    "seed {seed}"
                );
                assert_eq!(tx.count(&rows).await?, model.len() as u64, "seed {seed}");
            }
            Ok::<_, Error>(model)
        });
        stored = done.await.unwrap();
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_lookup_takes_several_fields_and_lower_case() {
    let (db, _) = open().await;
    let users = db.table::<serde_json::Value>("user:");
    users
        .ensure_index("name", "($.org, lower($.name))")
        .await
        .unwrap();
    let user = |org: &str, name: &str| json!({"org": org, "name": name});
    users.put(1, &user("acme", "Bob")).await.unwrap();
    let attempts = AtomicU32::new(0);
    let found = db.transaction(async |tx| {
        tx.put(&users, 2, &user("acme", "Ada"))?;
        assert_eq!(tx.lookup(&users, "name").equal(("acme", "ADA")).await?.len(), 1);
        let found = tx.lookup(&users, "name").within("acme").before("c").await?;
        match attempts.fetch_add(1, Ordering::Relaxed) {
            0 => users.put(3, &user("acme", "AL")).await?,
            _ => users.put(4, &user("other", "Ada")).await?,
        };
        Ok::<_, Error>(found)
    });
    assert!(found.await.unwrap().iter().map(|(id, _)| id).eq(["2", "3", "1"]));
    assert_eq!(attempts.into_inner(), 2);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn hidden_keys_are_neither_found_nor_a_conflict() {
    let (db, _) = open().await;
    db.tenants().create("a").await.unwrap();
    db.ensure_index("foreign", "$[*]").prefix("b:").await.unwrap();
    let token = db.create_token().role("tenant_a").await.unwrap();
    let tenant = db.as_principal(token.secret.expose());
    let (rows, hidden): (Rows, Rows) = (tenant.table("a:").keyed(), db.table("b:").keyed());
    hidden.put(1, &vec![7]).await.unwrap();
    let attempts = AtomicU32::new(0);
    let done = tenant.transaction(async |tx| {
        assert_eq!(attempts.fetch_add(1, Ordering::Relaxed), 0);
        assert_eq!(tx.lookup(&rows, "shared").equal(7).await?, []);
        hidden.put(2, &vec![7]).await?;
        assert_eq!(
            tx.lookup(&hidden, "shared").await.unwrap_err().code(),
            "forbidden"
        );
        assert_eq!(tx.lookup(&rows, "foreign").await.unwrap_err().code(), "not_found");
        tx.put(&rows, 1, &vec![7])
    });
    done.await.unwrap();
    let counting = tenant.transaction(async |tx| {
        tx.count(&hidden).await?;
        tx.delete(&rows, 1)
    });
    assert_eq!(counting.await.unwrap_err().code(), "forbidden");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_lookup_of_long_values_compares_them_whole_and_commits() {
    let (db, _) = open().await;
    let pages = db.table::<String>("page:");
    pages.ensure_index("own-url", "value").await.unwrap();
    db.ensure_index("shared-url", "value").await.unwrap();
    let url = |end: &str| "x".repeat(600) + end;
    for (id, end) in [("1", "d"), ("2", "b"), ("3", "c"), ("4", "a")] {
        pages.put(id, &url(end)).await.unwrap();
    }
    let ids = |rows: Vec<(String, String)>| rows.into_iter().map(|(id, _)| id).collect::<String>();
    for index in ["own-url", "shared-url"] {
        let attempts = AtomicU32::new(0);
        let done = db.transaction(async |tx| {
            assert_eq!(attempts.fetch_add(1, Ordering::Relaxed), 0);
            let lookup = || tx.lookup(&pages, index);
            assert_eq!(ids(lookup().equal(url("c")).limit(1).await?), "3");
            assert_eq!(ids(lookup().equal(url("none")).await?), "");
            assert_eq!(ids(lookup().limit(1).await?), "4");
            assert_eq!(ids(lookup().before(url("d")).descending().limit(2).await?), "32");
            tx.put(&pages, "0", &url("bb"))?;
            assert_eq!(ids(lookup().after(url("a")).await?), "2031");
            tx.delete(&pages, "0")?;
            tx.put(&db.table("b:"), "result", &true)
        });
        done.await.unwrap();

        // The new row has the last key, but the first value.
        let attempts = AtomicU32::new(0);
        let first = db.transaction(async |tx| {
            let first = ids(tx.lookup(&pages, index).limit(1).await?);
            if attempts.fetch_add(1, Ordering::Relaxed) == 0 {
                pages.put("9", &url("")).await?;
            }
            tx.put(&db.table("b:"), "result", &true).map(|()| first)
        });
        assert_eq!(first.await.unwrap(), "9");
        pages.delete("9").await.unwrap();
    }
    let found = db.lookup("own-url").equal(url("b")).await.unwrap();
    assert!(
        found
            .records
            .iter()
            .map(|record| record.key.to_string())
            .eq(["page:2"])
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_lookup_in_an_index_that_mixes_numbers_commits() {
    let (db, _) = open().await;
    let prices = db.table::<f64>("price:");
    prices.ensure_index("doubled", "value * 2").await.unwrap();
    prices.put("stored", &30.5).await.unwrap();
    let found = db.transaction(async |tx| {
        tx.put(&prices, "own", &0.25)?;
        tx.lookup(&prices, "doubled").await
    });
    assert!(
        found
            .await
            .unwrap()
            .iter()
            .map(|(id, _)| id)
            .eq(["own", "stored"])
    );
    db.shutdown().await.unwrap();
}
