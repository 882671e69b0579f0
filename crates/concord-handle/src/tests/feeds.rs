//! Tests of a feed: it resumes after any event, and reports no progress without its cluster.

use futures::{StreamExt as _, TryStreamExt as _};

use super::link::{PATIENCE, open, remote, remote_without};
use crate::Concord;
use crate::limits::{OUTAGE_PROBE_TIMEOUT, READY_POLL_INTERVAL, WATCH_PAGE_EVENTS, WATCH_PROGRESS_MIN};
use crate::table::{RowEvent, RowWatch};
use crate::testing::Cluster;
use crate::watch::Position;

/// Writes three rows among other keys in one revision, and a fourth one in the next. Returns the position before them.
async fn write_rows(db: &Concord) -> Position {
    let start = Position::behind(db.revision());
    let keys = ["a", "row:a", "row:aa", "row:b", "row:c", "z"];
    db.put_many(keys.map(|key| (key, i64::from(key != "row:aa"))))
        .await
        .unwrap();
    db.put("row:d", 1).await.unwrap();
    start
}

async fn events(watch: RowWatch<'_, String, u32>, count: usize) -> Vec<RowEvent<String, u32>> {
    let events = watch.await.unwrap().events();
    events.take(count).try_collect().await.unwrap()
}

#[tokio::test]
async fn a_feed_resumes_directly_after_any_event() {
    let node = open().await;
    let start = write_rows(&node).await;
    for db in [node.clone(), remote(&node)] {
        let rows = db.table::<u32>("row:");
        let after = |position| rows.watch().filter("value == 1").after(position);
        let all = events(after(start), 4).await;
        assert!(all.iter().map(|event| &event.id).eq(["a", "b", "c", "d"]));
        for (seen, event) in (1..).zip(&all[..3]) {
            let sent_back = event.position.to_string().parse().unwrap();
            assert_eq!(events(after(sent_back), 4 - seen).await, all[seen..]);
        }
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_feed_of_all_tenants_resumes_directly_after_any_event() {
    let node = open().await;
    let start = Position::behind(node.revision());
    let keys = ["a:row:1", "a:z", "b:row:1", "c:row:1"];
    node.put_many(keys.map(|key| (key, 1))).await.unwrap();
    for db in [node.clone(), remote(&node)] {
        let rows = db.tenant_table::<u32>("row:").unwrap();
        let mut position = start;
        for tenant in ["a", "b", "c"] {
            let mut watcher = rows.watch().after(position).await.unwrap();
            let event = watcher.next().await.unwrap().unwrap().events.remove(0).unwrap();
            assert_eq!(event.tenant, tenant);
            position = event.position;
        }
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_feed_resumes_within_a_revision_of_several_batches() {
    let node = open().await;
    let rows = node.table::<u32>("row:");
    let count = WATCH_PAGE_EVENTS + 3;
    let keys: Vec<String> = (0..count).map(|number| format!("row:{number:05}")).collect();
    for part in keys.chunks(500) {
        node.put_many(part.iter().map(|key| (key, 1))).await.unwrap();
    }
    let start = Position::behind(node.revision());
    let clear = crate::txn::prefix("row:").delete();
    node.txn().then(clear).await.unwrap();

    let all = events(rows.watch().after(start), count).await;
    assert!(all.is_sorted_by(|one, next| one.position < next.position));
    for seen in WATCH_PAGE_EVENTS - 1..count {
        let rest = events(rows.watch().after(all[seen - 1].position), count - seen).await;
        assert_eq!(rest, all[seen..]);
    }
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_feed_skips_no_event_if_its_server_sends_no_orders() {
    let node = open().await;
    let start = write_rows(&node).await;
    let rows = remote_without(&node, 123).table::<u32>("row:");
    let all = events(rows.watch().after(start), 5).await;
    assert_eq!(events(rows.watch().after(all[1].position), 5).await, all);
    assert_eq!(events(rows.watch().after(all[3].position), 1).await, all[4..]);
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_watch_reports_no_progress_while_its_node_is_cut_off() {
    let cluster = Cluster::start(3).await.unwrap();
    let leader = cluster.leader().await.unwrap();
    let follower = (leader + 1) % 3;
    let db = cluster.node(follower);
    let watch = db.watch().key("k").progress(WATCH_PROGRESS_MIN).timeout(PATIENCE);
    let mut eventual = watch.clone().eventual().await.unwrap();
    let mut watcher = watch.await.unwrap();
    assert!(watcher.next().await.unwrap().unwrap().is_progress());

    cluster.partition(&[follower]);
    cluster
        .node(leader)
        .put("k", "v")
        .timeout(PATIENCE)
        .await
        .unwrap();
    while db.check_has_cluster().await.is_ok() {
        // tidy-allow(sleep): the node gives no other sign
        tokio::time::sleep(READY_POLL_INTERVAL).await;
    }
    // Long enough for a question to the leader to fail.
    let intervals = OUTAGE_PROBE_TIMEOUT.as_millis() / WATCH_PROGRESS_MIN.as_millis() + 3;
    for _ in 0..intervals {
        tokio::select! {
            biased;
            batch = watcher.next() => panic!("{batch:?}"),
            batch = eventual.next() => assert!(batch.unwrap().unwrap().is_progress()),
        }
    }

    cluster.heal();
    while watcher.next().await.unwrap().unwrap().is_progress() {}
    assert!(watcher.next().await.unwrap().unwrap().is_progress());
    cluster.stop().await.unwrap();
}
