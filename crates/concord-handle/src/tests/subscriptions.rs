//! Tests of the position of a subscription that has no changes.

use std::time::Duration;

use futures::StreamExt as _;

use super::link::{PATIENCE, open, remote};
use crate::testing::Cluster;
use crate::watch::Position;
use crate::{Concord, Revision, Watcher};

async fn create(db: &Concord) -> Revision {
    let created = db.create_subscription("s", db.watch().prefix("order/"));
    created.await.unwrap().acked
}

async fn put(db: &Concord, key: &str) -> Revision {
    db.put(key, "x").await.unwrap().revision
}

async fn until_acked(db: &Concord, revision: Revision) {
    let moved = async { while db.subscription("s").await.unwrap().acked != revision {} };
    tokio::time::timeout(PATIENCE, moved).await.unwrap();
}

/// Reads events, and acknowledges none, until the position is at `revision`.
async fn consume_until_acked(db: &Concord, mut consumer: Watcher, revision: Revision) {
    tokio::select! {
        biased;
        () = async { while consumer.next().await.is_some() {} } => panic!("the consumer has ended"),
        () = until_acked(db, revision) => {}
    }
}

#[tokio::test]
async fn a_consumer_that_stops_after_a_compaction_misses_nothing() {
    for connect in [Concord::clone, remote] {
        let node = open().await;
        let db = connect(&node);
        create(&db).await;
        let mut consumer = db
            .consume("s")
            .progress(Duration::from_millis(100))
            .await
            .unwrap();
        put(&db, "other").await;
        let last = put(&db, "other").await;
        while consumer.next().await.unwrap().unwrap().revision < last {}
        db.compact(last).await.unwrap();
        drop(consumer);
        until_acked(&db, last).await;

        let order = put(&db, "order/1").await;
        let batch = db.consume("s").await.unwrap().next().await.unwrap().unwrap();
        assert_eq!((batch.revision, batch.events.len()), (order, 1));
        node.shutdown().await.unwrap();
    }
}

#[tokio::test]
async fn the_position_follows_a_consumer_up_to_the_first_change_that_is_not_acknowledged() {
    let cluster = Cluster::start(1).await.unwrap();
    let db = cluster.node(0);
    // The next move is then due when a consumer opens.
    let later = async || cluster.advance(Duration::from_secs(5)).await.unwrap();
    create(db).await;
    let quiet = put(db, "other").await;
    later().await;
    consume_until_acked(db, db.consume("s").await.unwrap(), quiet).await;

    let before = put(db, "other").await;
    let order = put(db, "order/1").await;
    let last = put(db, "other").await;
    later().await;
    consume_until_acked(db, db.consume("s").await.unwrap(), before).await;

    db.ack("s", order).await.unwrap();
    later().await;
    let resumed = db.consume("s").after(Position::behind(last)).await.unwrap();
    consume_until_acked(db, resumed, last).await;
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_consumer_that_may_only_read_moves_nothing() {
    let db = open().await;
    db.create_token().role("admin").await.unwrap();
    let token = db.create_token().role("viewer").await.unwrap();
    let began = create(&db).await;
    let viewer = db.as_principal(token.secret.expose());
    let interval = Duration::from_millis(100);
    let mut consumer = viewer.consume("s").progress(interval).await.unwrap();
    let last = put(&db, "other").await;
    while consumer.next().await.unwrap().unwrap().revision < last {}
    db.compact(last).await.unwrap();
    drop(consumer);
    put(&db, "other").await;
    put(&db, "other").await;
    assert_eq!(db.subscription("s").await.unwrap().acked, began);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_revision_is_acknowledged_only_with_its_last_batch_or_event() {
    for connect in [Concord::clone, remote] {
        let node = open().await;
        let db = connect(&node);
        create(&db).await;
        let orders = |numbers: std::ops::Range<usize>| numbers.map(|number| (format!("order/{number}"), "x"));
        for numbers in [0..500, 500..1_000, 1_000..1_001] {
            db.put_many(orders(numbers)).await.unwrap();
        }
        let split = db.txn().then(crate::txn::prefix("order/").delete());
        let split = split.await.unwrap().revision;
        let pair = db.put_many(orders(0..2)).await.unwrap().revision;

        let mut consumer = db.consume("s").after(Position::before(split)).await.unwrap();
        for is_last in [false, true] {
            let batch = consumer.next().await.unwrap().unwrap();
            assert_eq!((batch.revision, batch.is_complete()), (split, is_last));
            let acked = db.ack("s", batch.revision).await.unwrap().acked;
            assert_eq!(acked == split, is_last);
        }
        let mut events = std::pin::pin!(consumer.events());
        for expected in [split, pair] {
            let event = events.next().await.unwrap().unwrap();
            assert_eq!(db.ack("s", event.revision).await.unwrap().acked, expected);
        }
        node.shutdown().await.unwrap();
    }
}
