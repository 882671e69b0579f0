//! Reads of the past with the archive in a bucket.

use std::time::Duration;

use concord_server::Concord;
use tempfile::TempDir;

use crate::process::eventually;
use crate::s3::URL;
use crate::s3::server::{Fault, Server};

/// A read that waited for the silent bucket would take longer than the test may.
const PATIENCE: Duration = Duration::from_secs(600);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_index_in_a_bucket_is_read_and_memory_does_not_wait_for_it() {
    let (server, dir) = (Server::start().await, TempDir::new().unwrap());
    let mut config = crate::s3::config(dir.path(), crate::s3::bucket(&server, URL, crate::s3::keys()));
    (config.backup.continuous, config.compression.enabled) = (true, false);
    let db = Concord::open(config).await.unwrap();
    let past = db.node().unwrap().past().unwrap();
    let first = db.put("k", "first").await.unwrap().revision;
    past.wait_for(first).await;
    let mut last = first;
    for number in 0..3_u8 {
        // A removed value of this size fills a file of the index.
        db.put("large", vec![number; 8 << 20])
            .timeout(PATIENCE)
            .await
            .unwrap();
        db.delete("large").timeout(PATIENCE).await.unwrap();
        last = db.put("k", number.to_string()).await.unwrap().revision;
    }
    let files = || server.keys().iter().filter(|key| key.ends_with(".index")).count();
    eventually("the index has its files", async || (files() >= 3).then_some(())).await;
    db.compact(last).await.unwrap();
    let history = db.history("k").ascending().timeout(PATIENCE).await.unwrap();
    assert_eq!(
        (history.versions.len(), history.versions[0].revision()),
        (4, first)
    );
    db.rollback("k", first).timeout(PATIENCE).await.unwrap();
    assert_eq!(crate::s3::whole::text(&db, "k").await.as_deref(), Some("first"));
    assert_eq!(past.reads(), (2, 0));

    server.fail(Fault::Silent);
    db.put("new", "key").await.unwrap();
    let reads = async {
        assert_eq!(db.changes("").timeout(PATIENCE).await.unwrap().revisions.len(), 2);
        for history in [
            db.history("new").limit(1),
            db.history("k").ascending().after(last),
            db.history("new"),
        ] {
            assert_eq!(history.timeout(PATIENCE).await.unwrap().versions.len(), 1);
        }
    };
    tokio::time::timeout(Duration::from_secs(30), reads)
        .await
        .unwrap();
    server.fail(None);
    db.shutdown().await.unwrap();
}

/// Starts a node with an archive, and waits until it has begun to write its first base.
async fn writing_its_first_base(server: &Server, dir: &TempDir, listens: bool) -> Concord {
    let mut config = crate::s3::config(dir.path(), crate::s3::bucket(server, URL, crate::s3::keys()));
    config.backup.continuous = true;
    let mut config = concord_server::Config::from(config);
    if listens {
        config = config.http("127.0.0.1:0");
    }
    let db = Concord::open(config).await.unwrap();
    db.put("k", "v").await.unwrap();
    let is_base = |request: &String| request.starts_with("PUT") && request.contains(".backup");
    let has_begun = async || server.state().asked.iter().any(is_base).then_some(());
    eventually("the write of the base", has_begun).await;
    db
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_without_a_listener_waits_for_a_slow_first_base() {
    let (server, dir) = (Server::start().await, TempDir::new().unwrap());
    server.fail(Fault::SlowWrite(".backup"));
    let db = writing_its_first_base(&server, &dir, false).await;
    db.shutdown().await.unwrap();
    let keys = server.keys();
    assert!(keys.iter().any(|key| key.ends_with(".backup")), "{keys:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stop_of_a_server_gives_up_the_first_base_after_its_timeout() {
    let (server, dir) = (Server::start().await, TempDir::new().unwrap());
    server.fail(Fault::StalledWrite(".backup"));
    let db = writing_its_first_base(&server, &dir, true).await;
    let began = std::time::Instant::now();
    let stopped = tokio::time::timeout(crate::process::PATIENCE, db.shutdown()).await;
    stopped.expect("the stop waits for the bucket").unwrap();
    assert!(began.elapsed() >= Duration::from_secs(2), "{:?}", began.elapsed());
}
