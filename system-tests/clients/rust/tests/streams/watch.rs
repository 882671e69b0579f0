//! Watches of the client `etcd-client`.

use concord_kv::txn::key;
use etcd_client::{EventType, WatchOptions, WatchResponse, WatchStream};

use super::{client, node};

async fn next(stream: &mut WatchStream) -> WatchResponse {
    stream.message().await.unwrap().unwrap()
}

/// Returns the revisions of the events in a response.
fn revisions(response: &WatchResponse) -> Vec<i64> {
    let events = response.events().iter();
    events.map(|event| event.kv().unwrap().mod_revision()).collect()
}

#[tokio::test]
async fn one_stream_has_many_watches() {
    let db = node().await;
    let mut client = client(&db).await;
    let mut stream = client.watch("key:0", None).await.unwrap();
    assert!(next(&mut stream).await.created());
    for id in 1..2_000 {
        stream.watch(format!("key:{id}"), None).await.unwrap();
        let created = next(&mut stream).await;
        assert!(created.created() && created.watch_id() == id);
    }
    let all = WatchOptions::new().with_prefix().with_prev_key();
    stream.watch("key:", Some(all)).await.unwrap();
    assert_eq!(next(&mut stream).await.watch_id(), 2_000);
    for id in [7, 1_999, 0, 7] {
        db.put(format!("key:{id}"), "x").await.unwrap();
        let mut ids = [
            next(&mut stream).await.watch_id(),
            next(&mut stream).await.watch_id(),
        ];
        ids.sort_unstable();
        assert_eq!(ids, [id, 2_000]);
    }
    stream.cancel(7).await.unwrap();
    assert!(next(&mut stream).await.canceled());
    db.delete("key:7").await.unwrap();
    let deleted = next(&mut stream).await;
    let event = deleted.events().first().unwrap();
    assert_eq!(
        (deleted.watch_id(), event.event_type()),
        (2_000, EventType::Delete)
    );
    assert_eq!(event.prev_kv().unwrap().value(), b"x");
    stream.request_progress().await.unwrap();
    let progress = next(&mut stream).await;
    assert_eq!((progress.watch_id(), progress.events().len()), (-1, 0));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_watch_survives_a_compaction_that_it_has_passed() {
    let db = node().await;
    let mut client = client(&db).await;
    let mut stream = client.watch("k", None).await.unwrap();
    assert!(next(&mut stream).await.created());
    for round in 2..6 {
        db.put("k", "x").await.unwrap();
        assert_eq!(revisions(&next(&mut stream).await), [round]);
        db.compact(db.revision()).await.unwrap();
    }
    let old = WatchOptions::new().with_start_revision(2);
    stream.watch("k", Some(old)).await.unwrap();
    assert!(next(&mut stream).await.created());
    let canceled = next(&mut stream).await;
    assert!(canceled.canceled() && canceled.watch_id() == 1);
    assert_eq!(canceled.compact_revision(), 5);
    let future = WatchOptions::new().with_start_revision(7);
    stream.watch("k", Some(future)).await.unwrap();
    assert!(next(&mut stream).await.created());
    db.put("k", "x").await.unwrap();
    assert_eq!((revisions(&next(&mut stream).await)), [6]);
    db.put("k", "x").await.unwrap();
    for _ in 0..2 {
        assert_eq!((revisions(&next(&mut stream).await)), [7]);
    }
    db.shutdown().await.unwrap();
}

/// The client reads nothing while more is written than its connection can hold. Another client on its own connection
/// is as fast as before, and the slow one receives everything in the end.
#[tokio::test]
async fn a_slow_reader_gets_everything_later() {
    let db = node().await;
    let (mut slow, mut quick) = (client(&db).await, client(&db).await);
    let mut slow = slow.watch("k", None).await.unwrap();
    let mut quick = quick.watch("k", None).await.unwrap();
    assert!(next(&mut slow).await.created() && next(&mut quick).await.created());
    let value = "x".repeat(100 << 10);
    for revision in 2..202 {
        db.put("k", value.as_str()).await.unwrap();
        assert_eq!(revisions(&next(&mut quick).await), [revision]);
    }
    let mut seen = Vec::new();
    while seen.len() < 200 {
        seen.extend(revisions(&next(&mut slow).await));
    }
    assert_eq!(seen, (2..202).collect::<Vec<_>>());
    db.shutdown().await.unwrap();
}

/// A node that stops ends its streams with an error that makes clients go to another member.
#[tokio::test]
async fn a_stopping_node_ends_its_streams() {
    let db = node().await;
    let mut client = client(&db).await;
    let mut stream = client.watch("k", None).await.unwrap();
    assert!(next(&mut stream).await.created());
    db.txn().then(key("k").put("x")).await.unwrap();
    assert_eq!(revisions(&next(&mut stream).await), [2]);
    db.shutdown().await.unwrap();
    let error = stream.message().await.unwrap_err().to_string();
    assert!(error.contains("etcdserver: server stopped"), "{error}");
}
