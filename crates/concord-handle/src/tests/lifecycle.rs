//! Tests of the start and the end of a node.

use std::time::Duration;

use tokio::runtime::Runtime;

use crate::Concord;
use crate::config::Config;
use crate::index::IndexProgress;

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
