//! Tests of the thread on which a scan runs, and of scans without a right.

use std::sync::mpsc;

use concord_auth::{Permission, Permissions};
use futures::FutureExt as _;

use super::link::{open, remote};
use crate::Concord;
use crate::concord::{Lookup, Scan};
use crate::limits::{PACK_INLINE_BYTES, SCAN_PAGE_DEFAULT};

/// Returns a handle whose token may read the keys that match these patterns.
pub(crate) async fn reader(db: &Concord, patterns: &[&str]) -> Concord {
    let read = Permissions::of(&[Permission::Read]);
    db.create_role_at("reader", read, patterns).await.unwrap();
    let token = db.create_token().role("reader").await.unwrap();
    db.as_principal(token.secret.expose())
}

fn stays_on_thread(scan: Scan<'_>) -> bool {
    is_ready_without_thread(scan.eventual())
}

/// Returns whether a read has its answer in a runtime whose only thread for blocking work is busy.
fn is_ready_without_thread<T>(read: impl IntoFuture<Output = Result<T, crate::Error>>) -> bool {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().max_blocking_threads(1).build().unwrap();
    let (release, gate) = mpsc::channel::<()>();
    drop(runtime.spawn_blocking(move || gate.recv()));
    let answer = {
        let _entered = runtime.enter();
        read.into_future().now_or_never()
    };
    drop(release);
    runtime.shutdown_background();
    answer.transpose().unwrap().is_some()
}

#[tokio::test]
async fn a_short_scan_moves_only_if_its_own_page_is_costly() {
    let db = open().await;
    let limited = reader(&db, &["own:*", "some:*x"]).await;
    let before = db.put("own:small:1", "v").await.unwrap().revision;
    db.put("own:small:2", "a".repeat(2_000)).await.unwrap();
    let large = "a".repeat(PACK_INLINE_BYTES * 2 / 3);
    for key in ["own:large:1", "own:large:2", "other"] {
        db.put(key, large.clone()).await.unwrap();
    }
    for db in [&db, &limited] {
        let scan = |prefix: &str| db.scan().prefix(prefix);
        assert!(stays_on_thread(scan("own:small:")));
        assert!(stays_on_thread(scan("own:large:").keys_only()));
        assert!(stays_on_thread(scan("own:large:").limit(1)));
        assert!(stays_on_thread(scan("own:large:").count()));

        assert!(!stays_on_thread(scan("own:large:")));
        assert!(!stays_on_thread(scan("own:small:").count().revision(before)));
        assert!(!stays_on_thread(scan("own:small:").limit(SCAN_PAGE_DEFAULT + 1)));
        assert!(!stays_on_thread(scan("own:small:").revision(before)));

        let moved = scan("own:large:").await.unwrap().records;
        assert!(
            moved
                .iter()
                .map(|record| record.text())
                .eq([Some(large.as_str()); 2])
        );
    }
    // These can pass any number of hidden keys, or seek once for each ACL.
    assert!(!stays_on_thread(limited.scan().prefix("some:")));
    assert!(!stays_on_thread(limited.scan().prefix("some:").count()));
    assert!(!stays_on_thread(limited.scan().keys_only()));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn only_the_rights_decide_whether_the_cursor_of_a_full_page_is_sealed() {
    let db = open().await;
    let limited = reader(&db, &["own:*"]).await;
    db.put_many([("own:1", "v"), ("own:2", "v")]).await.unwrap();
    for (prefix, is_sealed) in [("own:", false), ("own", true)] {
        let scan = |db: &Concord| {
            let db = db.clone();
            async move { db.scan().prefix(prefix).limit(1).await.unwrap().cursor.unwrap() }
        };
        let cursor = scan(&limited).await;
        assert_eq!(cursor.to_string() != scan(&db).await.to_string(), is_sealed);
        let rest = limited.scan().prefix(prefix).cursor(cursor).await.unwrap();
        assert_eq!(rest.records[0].key.to_string(), "own:2");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_short_lookup_moves_only_if_its_own_page_is_costly() {
    let db = open().await;
    let limited = reader(&db, &["own:*"]).await;
    db.ensure_index("kind", "$.kind").await.unwrap();
    let large = "a".repeat(PACK_INLINE_BYTES * 2 / 3);
    let rows = db.table::<serde_json::Value>("");
    for (key, kind, text) in [
        ("own:1", "small", ""),
        ("own:2", "large", large.as_str()),
        ("own:3", "large", large.as_str()),
        ("own:4", "shared", ""),
        ("other", "shared", ""),
    ] {
        let row = serde_json::json!({"kind": kind, "text": text});
        rows.put(key, &row).await.unwrap();
    }
    let stays = |lookup: Lookup<'_>| is_ready_without_thread(lookup.eventual());
    for db in [&db, &limited] {
        let lookup = |kind: &str| db.lookup("kind").equal(kind);
        assert!(stays(lookup("small")));
        assert!(stays(lookup("large").limit(1)));
        assert!(!stays(lookup("large")));
        assert_eq!(lookup("large").await.unwrap().records.len(), 2);
    }
    let shared = limited.lookup("kind").equal("shared");
    assert!(!stays(shared.clone()));
    assert_eq!(shared.await.unwrap().records.len(), 1);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_remote_scan_without_a_right_is_empty_only_if_it_lists() {
    let db = open().await;
    db.put("app/a", "v").await.unwrap();
    let limited = reader(&db, &["app/*"]).await;
    let client = remote(&limited);
    assert_eq!(client.scan().prefix("app/").await.unwrap().count, 1);
    for scan in [
        client.scan().prefix("other/"),
        client.scan().prefix("@queue:q#").count(),
        client.scan().prefix("service:").keys_only(),
        client.scan().from("lock:").keys_only(),
    ] {
        assert_eq!(scan.clone().listing().await.unwrap().count, 0);
        assert_eq!(scan.await.unwrap_err().code(), "forbidden");
    }
    db.shutdown().await.unwrap();
}
