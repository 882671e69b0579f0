//! The memory for large answers. This test has a process of its own, because all answers of a process share the memory.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::time::Duration;

use concord_etcd::Etcd;
use concord_kv::interface::room;
use concord_kv::{Concord, Config};
use concord_net::tls::{Trust, client_config};
use futures::FutureExt as _;
use reqwest::StatusCode;
use tokio::sync::Mutex;

static ALONE: Mutex<()> = Mutex::const_new(());

async fn open() -> (Concord, reqwest::Client) {
    let config = Config::temporary().memory_bytes(256 << 20);
    let db = Concord::open(config.interface(Etcd::at("127.0.0.1:0")))
        .await
        .unwrap();
    db.wait_until_ready(Duration::from_secs(60)).await.unwrap();
    // The library needs a TLS configuration even for plain HTTP.
    let tls = client_config(Trust::Authorities(Vec::new()), None).unwrap();
    let client = reqwest::Client::builder().tls_backend_preconfigured(tls);
    (db, client.no_proxy().build().unwrap())
}

/// A record is copied before it is sorted, and again into the message.
#[tokio::test]
async fn a_sorted_answer_reserves_memory_for_its_records_and_its_message() {
    let _alone = ALONE.lock().await;
    let (db, client) = open().await;
    for number in 0..60 {
        db.put(format!("k{number}"), "x".repeat(10_000)).await.unwrap();
    }
    let url = format!("http://{}/v3/kv/range", db.etcd_address().unwrap());
    let range = async |order: &str| {
        let request = format!(r#"{{"key":"AA==","range_end":"AA==","sort_target":"{order}"}}"#);
        let answer = client.post(&url).body(request).send().await.unwrap();
        let status = answer.status();
        (status, answer.bytes().await.unwrap().len() > 600_000)
    };
    // The rest is enough for one copy of the records, and not for two. The gateway needs four times as much.
    let [answers, ..] = room::usage();
    let taken = room::seat(answers.bytes_max - 4 * 900_000).await;
    assert_eq!(range("KEY").await, (StatusCode::OK, true));
    let waiting = tokio::time::timeout(Duration::from_millis(300), range("VALUE")).await;
    assert!(waiting.is_err(), "{waiting:?}");
    drop(taken);
    assert_eq!(range("VALUE").await, (StatusCode::OK, true));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn watchers_wait_for_memory_before_they_read_large_events_and_small_ones_pass() {
    let _alone = ALONE.lock().await;
    let (db, client) = open().await;
    let [answers, ..] = room::usage();
    assert_eq!(
        answers.bytes_max >> 20,
        15,
        "the budget follows the stated memory"
    );
    let url = format!("http://{}/v3/watch", db.etcd_address().unwrap());
    let request = client.post(url).body(r#"{"create_request":{"key":"aw=="}}"#);
    let mut gateway = request.send().await.unwrap();
    let mut line = async || {
        let mut line = Vec::new();
        while !line.ends_with(b"\n") {
            line.extend(gateway.chunk().await.unwrap().unwrap());
        }
        line.len()
    };
    line().await;
    let mut watcher = db.watch().key("k").await.unwrap();
    watcher.send_to_client();

    let taken = room::Seat::fit(None, answers.bytes_max + 1);
    db.put("k", "small").await.unwrap();
    assert!(line().await < 1_000);
    assert_eq!(watcher.next().await.unwrap().unwrap().size_bytes(), 6);
    let revision = db.put("k", "x".repeat(300_000)).await.unwrap().revision;
    watcher.routed(revision).await;
    assert!(watcher.next().now_or_never().is_none() && watcher.waits_for_memory());
    assert!(
        watcher.position().next_revision() <= revision,
        "it holds no event"
    );

    // The watcher that is not polled does not stop the other one.
    drop(taken);
    assert!(line().await > 400_000);
    assert_eq!(watcher.next().await.unwrap().unwrap().size_bytes(), 300_001);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn paused_watchers_share_a_bounded_memory_and_miss_no_event() {
    let _alone = ALONE.lock().await;
    let (db, _) = open().await;
    let mut watchers = Vec::new();
    for _ in 0..30 {
        let mut watcher = db.watch().prefix("k").await.unwrap();
        watcher.send_to_client();
        watchers.push(watcher);
    }
    let mut revisions = Vec::new();
    for bytes in [100, 500_000].repeat(4) {
        revisions.push(db.put("k", "x".repeat(bytes)).await.unwrap().revision);
    }
    watchers[0].routed(db.revision()).await;
    let mut most = 0;
    for revision in revisions {
        for watcher in &mut watchers {
            assert_eq!(watcher.next().await.unwrap().unwrap().revision, revision);
            most = most.max(room::watch_pages_usage().bytes);
        }
    }
    let pages = room::watch_pages_usage();
    assert!(
        most > 0 && most <= pages.bytes_max && pages.bytes == 0,
        "{most}, {pages:?}"
    );
    db.shutdown().await.unwrap();
}
