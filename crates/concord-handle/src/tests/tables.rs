//! Tests of counts, bulk reads, additions, watches and mirrors of tables, on every kind of handle.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::try_join_all;

use super::link::{open, remote, remote_with};
use crate::blocking::{self, Wait as _, WaitEach as _};
use crate::watch::ChangeKind;
use crate::{Concord, Config, Error};

/// Runs a case on an embedded and on a remote handle. It runs in a task, so its future must be `Send`.
async fn on_both<F: Future<Output = Result<(), Error>> + Send + 'static>(case: fn(Concord) -> F) {
    for connect in [Concord::clone, remote] {
        let node = open().await;
        tokio::spawn(case(connect(&node))).await.unwrap().unwrap();
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn rows_are_counted_read_together_and_cleared() {
    on_both(|db| async move {
        let (numbers, texts) = (db.table::<u32>("n:").keyed::<u32>(), db.table::<u32>("t:"));
        db.put_many((1..=500).map(|id| (numbers.key(id), id))).await?;
        db.put_many([(texts.key("a"), 1), (texts.key("b"), 2)]).await?;
        assert_eq!((numbers.count().await?, texts.count().await?), (500, 2));
        assert_eq!(numbers.range(..11).count().await?, 10);
        assert_eq!(numbers.list().limit(3).count().await?, 3);
        assert_eq!(numbers.query().filter("value > 498").count().await?, 2);

        let rows = numbers.get_many((0..=501).rev()).await?;
        let found = rows.iter().map(|row| row.as_ref().map(|row| (row.id, row.value)));
        assert!(
            found.eq((0..=501)
                .rev()
                .map(|id| (1..=500).contains(&id).then_some((id, id))))
        );
        let rows = texts.get_many(["b", "c", "b"]).await?;
        let values: Vec<_> = rows.into_iter().map(|row| row.map(|row| row.value)).collect();
        assert_eq!(values, [Some(2), None, Some(2)]);
        assert!(texts.get_many([0; 0]).await?.is_empty());
        db.put("t:bad", "x").await?;
        let error = texts.get_many(["a", "bad"]).await.unwrap_err();
        assert!(error.code() == "invalid_value" && error.message().contains("t:bad"));

        let cleared = numbers.clear().await?;
        assert_eq!((cleared.count, cleared.revision), (500, db.revision()));
        assert_eq!((numbers.clear().await?.count, texts.count().await?), (0, 3));
        Ok(())
    })
    .await;
}

/// Each request reads all rows.
#[tokio::test]
async fn every_listing_of_sorted_rows_takes_two_requests() -> Result<(), Error> {
    let node = open().await;
    let requests = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&requests);
    let db = remote_with(&node, move |attempt| {
        counter.fetch_add(usize::from(!attempt.call.is_empty()), Ordering::Relaxed);
        std::future::ready(())
    });
    for first in (0..2_500_u32).step_by(500) {
        let rows = (first..first + 500).map(|number| (format!("n:{number}"), number));
        node.put_many(rows).await?;
    }
    let check = |values: Vec<u32>| {
        assert!(values.into_iter().eq(0..2_500));
        assert_eq!(requests.swap(0, Ordering::Relaxed), 2);
    };
    let table = db.table::<u32>("n:");
    let rows = || table.query().order_by("value");
    let values = |rows: Vec<crate::table::Row<u32>>| rows.into_iter().map(|row| row.value).collect();
    check(values(rows().await?));
    check(values(rows().limit(2_500).await?));
    check(values(rows().with_revision().await?.rows));

    let query = || db.query().prefix("n:").order_by("value");
    assert_eq!(query().all().await?.scanned, 2 * 2_500);
    assert_eq!(query().first(2_400).await?.scanned, 2 * 2_500);
    assert_eq!(query().limit(1_000).all().await?.scanned, 3 * 2_500);
    node.shutdown().await
}

#[tokio::test]
async fn a_clear_spares_other_tables_recipes_and_queues() {
    on_both(|db| async move {
        let keys = [
            "order1",
            "order_item:1",
            "order:1",
            "sequence:ids",
            "@queue:q#job#1",
        ];
        db.put_many(keys.map(|key| (key, 1))).await?;
        for (prefix, cause) in [
            ("order", "a letter or digit"),
            ("v2", "a letter or digit"),
            ("größ", "a letter or digit"),
            ("", "overlaps"),
            ("@", "`@queue:`"),
            ("rate-", "`rate-limiter:`"),
            ("sequence:", "`sequence:`"),
            ("lock:mine:", "`lock:`"),
        ] {
            let refused = db.table::<u32>(prefix).clear().await.unwrap_err();
            let names_cause = refused.message().contains(cause);
            assert!(refused.code() == "invalid_request" && names_cause, "{refused}");
        }
        assert_eq!(db.scan().count().await?.count, 5);
        assert_eq!(db.table::<u32>("order:").clear().await?.count, 1);
        assert_eq!(db.table::<u32>("locks:").clear().await?.count, 0);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn concurrent_additions_all_count_and_keep_the_deadline() {
    on_both(|db| async move {
        let hits = db.table::<u64>("hits:").keyed::<String>();
        hits.add("a", 1).ttl(Duration::from_secs(600)).await?;
        let additions: Vec<_> = (0..20).map(|_| hits.add("a", 2).into_future()).collect();
        try_join_all(additions).await?;
        assert_eq!(hits.add("a", u64::MAX).await.unwrap_err().code(), "invalid_value");
        let row = hits.get("a".to_owned()).await?.unwrap();
        assert!(row.value == 41 && row.expires_at.is_some());
        assert_eq!(db.table::<i64>("debt:").add(7, -5).await?.value, -5);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn each_method_of_a_keyed_table_takes_a_str_as_the_same_id() {
    on_both(|db| async move {
        let ages = db.table::<u8>("age:").keyed::<String>();
        let name = "a #b".to_owned();
        assert_eq!(ages.key("a #b"), ages.key(&name));
        ages.insert("a #b", &1).await?;
        ages.put("a #b", &2).await?;
        ages.update("a #b", |age| *age += 1).await?;
        assert_eq!(ages.get(&name).await?.unwrap().value, 3);
        ages.delete(name).await?;
        assert!(ages.get("a #b").await?.is_none());
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn triples_are_listed_under_one_and_two_leading_parts() {
    on_both(|db| async move {
        let files = db.table::<u8>("file:").keyed::<(String, u16, [u8; 16])>();
        let ids = [("ada", 9, 255), ("ada", 10, 1), ("ada", 10, 16), ("ada b", 10, 1)];
        for (value, (owner, year, byte)) in (0..).zip(ids) {
            files.put((owner.into(), year, [byte; 16]), &value).await?;
        }
        let values = |rows: Vec<crate::table::KeyedRow<_, u8>>| -> Vec<_> {
            rows.into_iter().map(|row| row.value).collect()
        };
        assert_eq!(values(files.list().await?), [0, 1, 2, 3]);
        assert_eq!(values(files.starting_with("ada").await?), [0, 1, 2]);
        assert_eq!(values(files.starting_with(("ada", 10)).await?), [1, 2]);
        let listed = db.transaction(async |tx| tx.list(&files).starting_with(("ada", 9)).await);
        assert_eq!(listed.await?, [(("ada".to_owned(), 9, [255; 16]), 0)]);
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_watch_has_typed_events_and_outlasts_records_that_do_not_fit() {
    on_both(|db| async move {
        let prices = db.table::<u32>("price:").keyed::<u64>();
        let mut watcher = prices.watch().with_previous().await?;
        db.put_many([(prices.key(1), "x"), ("price:x".to_owned(), "1")])
            .await?;
        db.put("other", 1).await?;
        let written = prices.put(2, &20).await?.revision;
        prices.delete(2).await?;

        let unfit = watcher.next().await.unwrap()?;
        let codes: Vec<_> = unfit
            .events
            .into_iter()
            .map(|event| event.unwrap_err().code())
            .collect();
        assert_eq!(codes, ["invalid_value", "invalid_key"]);
        let put = watcher.next().await.unwrap()?.events.remove(0)?;
        assert_eq!((put.id, put.value, put.revision), (2, Some(20), written));
        let deleted = watcher.next().await.unwrap()?.events.remove(0)?;
        assert_eq!(
            (deleted.kind, deleted.value, deleted.previous),
            (ChangeKind::Delete, None, Some(20))
        );

        let resumed = db.table::<u32>("price:").watch().after(unfit.position).await?;
        let again = Box::pin(resumed.events()).next().await.unwrap()?;
        assert_eq!(
            (again.id.as_str(), again.value),
            ("00000000000000000002", Some(20))
        );
        Ok(())
    })
    .await;
}

#[tokio::test]
async fn a_mirror_of_a_keyed_table_has_typed_ids() {
    on_both(|db| async move {
        let limits = db.table::<u32>("limit:").keyed::<i32>();
        limits.put(10, &1).await?;
        let mut mirror = limits.mirror().await?;
        limits.put(-2, &2).await?;
        assert_eq!(mirror.changed().await?.get(-2)?, Some(&2));
        let snapshot = mirror.reached(db.put("limit:7", 3).await?.revision).await?;
        assert!(snapshot.iter().eq([(-2, &2), (10, &1)]));
        assert!(snapshot.errors().map(|error| error.code()).eq(["invalid_key"]));
        assert_eq!((mirror.get(10)?, mirror.get(7)?), (Some(1), None));
        assert_eq!(db.table::<u32>("limit:").mirror().await?.get("7")?, Some(3));
        Ok(())
    })
    .await;
}

#[test]
fn a_program_without_a_runtime_has_the_same_methods() -> Result<(), Error> {
    let db = blocking::Concord::open(Config::temporary()).unwrap();
    let hits = db.table::<u64>("hits:").keyed::<Vec<u8>>();
    let (watcher, mirror) = (hits.watch().wait()?, hits.mirror().wait()?);
    let added = hits.add(b"a", 3).wait()?;
    assert_eq!(watcher.events().wait_each().next().unwrap()?.id, b"a");
    assert_eq!(mirror.reached(added.revision).wait()?.get(b"a")?, Some(&3));
    assert_eq!(hits.get_many([b"a", b"b"]).wait()?.iter().flatten().count(), 1);
    assert_eq!((hits.count().wait()?, hits.clear().wait()?.count), (1, 1));
    db.shutdown().wait()
}
