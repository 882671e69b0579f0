//! Tests of concurrent updates of one row.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join_all, try_join_all};

use crate::{Concord, Config, Table};

const HOUR: Duration = Duration::from_secs(3_600);

/// Opens a table whose row `n` is 0.
async fn open(config: Config) -> (Concord, Table<u64>) {
    let db = Concord::open(config).await.unwrap();
    let numbers = db.table("n:");
    numbers.put("n", &0).timeout(HOUR).await.unwrap();
    (db, numbers)
}

fn patient() -> Config {
    Config::temporary().request_timeout(Duration::from_secs(60))
}

fn syncs(db: &Concord) -> u64 {
    db.service().node().log_stats().sync_micros.counts().count()
}

#[tokio::test]
async fn updates_of_64_tasks_share_syncs_and_each_has_its_own_revision() {
    let (db, numbers) = open(patient()).await;
    let (before, first) = (syncs(&db), db.revision().get());
    let tasks = (0..64).map(|_| {
        let numbers = numbers.clone();
        tokio::spawn(async move {
            let mut rows = Vec::new();
            for _ in 0..5 {
                rows.push(numbers.update("n", |n| *n += 1).await.unwrap().unwrap());
            }
            rows
        })
    });
    let rows = try_join_all(tasks).await.unwrap().concat();
    assert!(
        rows.iter()
            .map(|row| row.value)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .eq(1..=320)
    );
    for row in rows {
        assert_eq!(
            (row.mod_revision.get(), row.version),
            (first + row.value, 1 + row.value)
        );
    }
    let syncs = syncs(&db) - before;
    println!("320 updates took {syncs} syncs");
    assert!(syncs <= 320 / 4, "{syncs} syncs");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_thousand_tasks_update_one_row_within_the_default_timeout_and_without_a_conflict() {
    let (db, numbers) = open(Config::temporary()).await;
    let tasks = (0..1_000).map(|_| {
        let numbers = numbers.clone();
        tokio::spawn(async move {
            let mut calls = 0;
            let change = |n: &mut u64| (calls, *n) = (calls + 1, *n + 1);
            numbers.update("n", change).await.unwrap();
            calls
        })
    });
    assert_eq!(try_join_all(tasks).await.unwrap().iter().sum::<u32>(), 1_000);
    assert_eq!(numbers.get("n").await.unwrap().unwrap().value, 1_000);
    db.shutdown().await.unwrap();
}

/// Each update is polled once before the node runs, so the later ones see a value that is never stored.
#[tokio::test]
async fn no_update_builds_on_or_returns_a_value_that_was_rejected() {
    let (db, numbers) = open(patient()).await;
    numbers.ensure_index("unique", "$").unique().await.unwrap();
    numbers.put("other", &1_000).await.unwrap();
    let mut seen = Vec::new();
    let (rejected, unchanged, unfit, added) = tokio::join!(
        numbers.update("n", |n| *n = 1_000),
        numbers.update("n", |n| seen.push(*n)),
        async { db.table::<u8>("n:").update("n", |_| {}).await },
        numbers.update("n", |n| *n += 1),
    );
    assert_eq!(rejected.unwrap_err().code(), "unique_violation");
    assert_eq!(seen[0], 1_000);
    assert!(unchanged.unwrap().unwrap().value <= 1 && unfit.unwrap().unwrap().value <= 1);
    assert_eq!(added.unwrap().unwrap().value, 1);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_cancelled_or_panicking_update_leaves_its_successors_correct() {
    let (db, numbers) = open(patient()).await;
    let mut cancelled = numbers.update("n", |n| *n += 100).boxed();
    assert!((&mut cancelled).now_or_never().is_none());
    let panicking = numbers.update("n", |n| {
        *n += 10;
        panic!("on purpose");
    });
    let (panicked, added, ()) = tokio::join!(
        std::panic::AssertUnwindSafe(panicking).catch_unwind(),
        join_all((0..3).map(|_| numbers.update("n", |n| *n += 1))),
        async move { drop(cancelled) },
    );
    assert!(panicked.is_err());
    let mut added: Vec<_> = added.into_iter().map(|row| row.unwrap().unwrap().value).collect();
    added.sort_unstable();
    // The outcome of the cancelled update is unknown.
    assert!(added == [1, 2, 3] || added == [101, 102, 103], "{added:?}");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_write_inside_a_chain_is_not_lost_and_its_deadline_stays() {
    let (db, numbers) = open(patient()).await;
    for (between, expected) in [(1, 2), (50, 51)] {
        numbers.put("n", &0).await.unwrap();
        let (first, written, last) = tokio::join!(
            numbers.update("n", |n| *n += 1),
            numbers.put("n", &between).ttl(HOUR).into_future(),
            numbers.update("n", |n| *n += 1),
        );
        assert_eq!(first.unwrap().unwrap().value, 1);
        let (last, stored) = (last.unwrap().unwrap(), numbers.get("n").await.unwrap().unwrap());
        assert!(last.mod_revision > written.unwrap().revision && last.expires_at.is_some());
        assert_eq!((last.value, last), (expected, stored));
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn no_update_returns_before_its_write_is_durable() {
    let config = |config: Config| config.request_timeout(Duration::from_secs(60));
    let cluster = crate::testing::Cluster::start_with(1, config).await.unwrap();
    let numbers = cluster.node(0).table::<u64>("n:");
    numbers.put("n", &0).await.unwrap();
    cluster.stall_disk(0);
    let updates = [1, 0, 1].map(|step| numbers.update("n", move |n| *n += step).boxed());
    let mut any = futures::future::select_all(updates);
    let early = tokio::time::timeout(Duration::from_millis(100), &mut any).await;
    assert!(early.is_err());
    cluster.release_disk(0);
    let rows = try_join_all(any.into_inner()).await.unwrap();
    assert!(rows.iter().flatten().map(|row| row.value).eq([1, 1, 2]));
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_token_that_may_not_read_the_row_sees_no_value_of_a_chain() {
    let (db, numbers) = open(patient().with_auth()).await;
    let token = db.create_token().role("none").await.unwrap();
    let foreign = db.as_principal(token.secret.expose()).table::<u64>("n:");
    let (own, refused) = tokio::join!(
        numbers.update("n", |n| *n += 1),
        foreign.update("n", |n| panic!("the closure sees {n}")),
    );
    assert!(own.is_ok() && refused.unwrap_err().code() == "forbidden");
    db.shutdown().await.unwrap();
}
