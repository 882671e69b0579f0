//! Tests of a revert under the writes of other clients.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::link::{open, remote_with};

#[tokio::test]
async fn a_partial_revert_succeeds_although_another_key_changes_before_each_call() {
    let node = open().await;
    let keys = (0..100).map(|number| (format!("k{number}"), "wrong"));
    let mistake = node.put_many(keys).await.unwrap().revision;
    let writer = node.clone();
    let calls = AtomicUsize::new(0);
    let db = remote_with(&node, move |_| {
        let writer = writer.clone();
        let key = format!("k{}", calls.fetch_add(1, Ordering::Relaxed));
        async move {
            writer.put(key, "later").await.unwrap();
        }
    });
    let done = db.revert(mistake).partial().await.unwrap();
    assert_eq!((done.counts.deleted, done.skipped), (99, 1));
    node.shutdown().await.unwrap();
}
