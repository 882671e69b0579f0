//! Tests of the start and the end of a node.

use std::time::Duration;

use futures::FutureExt as _;
use tokio::runtime::Runtime;

use super::link::{open, remote};
use crate::Concord;
use crate::cluster::StopReason;
use crate::config::Config;
use crate::index::IndexProgress;
use crate::testing::Cluster;

const PATIENCE: Duration = Duration::from_secs(20);

#[test]
fn a_node_stops_when_its_last_handle_is_dropped_outside_of_the_runtime() {
    let runtime = Runtime::new().unwrap();
    let db = runtime.block_on(Concord::open(Config::temporary())).unwrap();
    let mut stopped = db.service().node().stopped();
    drop(db);
    let stop = async { tokio::time::timeout(PATIENCE, stopped.wait_for(Option::is_some)).await };
    assert!(runtime.block_on(stop).is_ok(), "the node still runs");
}

#[test]
fn a_data_directory_can_be_opened_again_after_its_runtime_has_ended() {
    let directory = tempfile::tempdir().unwrap();
    for run in 1..=2 {
        let runtime = Runtime::new().unwrap();
        let db = runtime
            .block_on(Concord::open(Config::at(directory.path())))
            .unwrap();
        let runs = runtime.block_on(async { db.increment("runs", 1).await });
        assert_eq!(runs.unwrap().value, run);
        drop(runtime);
        drop(db);
    }
}

/// The runtime has one thread, so the node cannot stop before this test waits.
#[tokio::test]
async fn a_temporary_directory_exists_until_the_node_has_stopped() {
    let config = Config::temporary();
    let path = config.data_dir.clone();
    drop(Concord::open(config).await.unwrap());
    assert!(path.exists());
    let removed = async {
        while path.exists() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(PATIENCE, removed)
        .await
        .expect("the directory still exists");
}

#[tokio::test]
async fn a_node_that_has_stopped_never_becomes_ready() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    db.shutdown().await.unwrap();
    let waited = tokio::time::timeout(PATIENCE, db.wait_until_ready(Duration::MAX)).await;
    let error = waited.expect("it is still waited for").unwrap_err();
    assert_eq!(error.kind(), crate::ErrorKind::NotReady, "{error}");
}

/// A client reads the first page from one node, and the next one from a node that is behind.
#[tokio::test]
async fn a_page_waits_until_the_node_has_the_revision_of_the_first_one() {
    let (ahead, behind) = (
        Concord::open(Config::temporary()),
        Concord::open(Config::temporary()),
    );
    let (ahead, behind) = (ahead.await.unwrap(), behind.await.unwrap());
    for db in [&ahead, &behind] {
        db.create_index("i", "value").await.unwrap();
        db.put_many([("a", "1"), ("b", "2")]).await.unwrap();
        while db.index("i").await.unwrap().progress != IndexProgress::Ready {
            tokio::task::yield_now().await;
        }
    }
    while ahead.put("c", "3").await.unwrap().revision <= behind.get("a").await.unwrap().revision {}
    let scanned = ahead.scan().limit(1).await.unwrap();
    let found = ahead.query().limit(1).keys().await.unwrap();
    let looked_up = ahead.lookup("i").limit(1).await.unwrap();
    // Polled last, so that the pages are requested before.
    let catch_up = async { while behind.put("c", "3").await.unwrap().revision < looked_up.revision {} };
    let (scanned, found, looked_up, ()) = tokio::join!(
        behind.scan().limit(1).eventual().cursor(scanned.cursor.unwrap()),
        behind
            .query()
            .limit(1)
            .eventual()
            .cursor(found.cursor.unwrap())
            .keys(),
        behind
            .lookup("i")
            .limit(1)
            .eventual()
            .cursor(looked_up.cursor.unwrap()),
        catch_up,
    );
    assert_eq!(scanned.unwrap().records.len(), 1);
    assert_eq!(found.unwrap().records.len(), 1);
    assert_eq!(looked_up.unwrap().records.len(), 1);
    ahead.shutdown().await.unwrap();
    behind.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_operation_accepts_any_timeout() {
    let db = Concord::open(Config::temporary()).await.unwrap();
    db.wait_until_ready(Duration::MAX).await.unwrap();
    let mut changes = db.watch().progress(Duration::MAX).await.unwrap();
    db.put("key", "value").timeout(Duration::MAX).await.unwrap();
    db.scan().strong().timeout(Duration::MAX).await.unwrap();
    assert!(changes.next().await.unwrap().is_ok());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_refused_leave_keeps_the_node_and_its_guards() {
    let db = open().await;
    let guard = db.lock("l").ttl(PATIENCE * 30).acquire().await.unwrap();
    assert_eq!(db.leave().await.unwrap_err().code(), "invalid_request");
    assert!(guard.is_held() && db.stopped().now_or_never().is_none());
    guard.put("fenced", "x").await.unwrap();
    assert!(db.lock("m").try_acquire().await.unwrap().is_some());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_guards_of_a_node_that_has_left_are_lost_and_expire() {
    let (cluster, ttl) = (Cluster::start(3).await.unwrap(), PATIENCE * 30);
    let leader = cluster.leader().await.unwrap();
    let leaving = cluster.node((leader + 1) % 3);
    let guard = leaving.lock("l").ttl(ttl).acquire().await.unwrap();
    leaving.leave().await.unwrap();
    assert!(!guard.is_held());
    cluster.advance(ttl).await.unwrap();
    assert_eq!(cluster.node(leader).lock("l").holder().await.unwrap(), None);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn a_remote_handle_has_stopped_when_its_shutdown_has_released_its_guards() {
    let node = open().await;
    let db = remote(&node);
    let _guard = db.lock("l").ttl(PATIENCE * 30).acquire().await.unwrap();
    assert!(db.stopped().now_or_never().is_none());
    let other = db.clone();
    tokio::spawn(async move { other.shutdown().await });
    assert_eq!(db.stopped().await.unwrap(), StopReason::Shutdown);
    assert_eq!(node.lock("l").holder().await.unwrap(), None);
    node.shutdown().await.unwrap();
}
