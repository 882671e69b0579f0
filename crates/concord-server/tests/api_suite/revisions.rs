//! Which revision an answer names: the one that it shows, so that a watch from behind it misses nothing.

use concord_kv::{ErrorKind, Revision};
use concord_server::Concord;
use serde_json::json;

use crate::api_suite::cluster::Cluster;
use crate::api_suite::wire::send;

const JSON: &str = "content-type: application/json";

/// Four versions of one key; the revision of the second.
async fn four_versions(db: &Concord) -> Revision {
    let mut written = Vec::new();
    for number in 0..4_u8 {
        written.push(db.put("a", number.to_string()).await.unwrap().revision);
    }
    written[1]
}

#[tokio::test]
async fn an_answer_about_the_past_names_the_past() {
    let cluster = Cluster::start(1).await;
    let (db, url) = (cluster.node(0), cluster.url(0));
    let past = four_versions(db).await;
    assert_eq!(db.get("a").revision(past).await.unwrap().revision, past);
    assert_eq!(db.get_many(["a"]).revision(past).await.unwrap().revision, past);
    let shown = past.to_string();
    let many = send(
        &url,
        "POST",
        &format!("/api/v1/kv/bulk/get?revision={past}"),
        JSON,
        b"{\"keys\":[\"a\",\"b\"]}",
    )
    .await;
    assert_eq!(many.header("x-concord-revision"), Some(shown.as_str()));
    assert_eq!(many.json()["data"]["revision"], json!(past.get()));
    for (key, status) in [("a", 200), ("b", 404)] {
        let one = send(&url, "GET", &format!("/api/v1/kv/{key}?revision={past}"), "", b"").await;
        assert_eq!(
            (one.status, one.header("x-concord-revision")),
            (status, Some(shown.as_str()))
        );
    }
    // A watch from behind it has all that came after.
    let watch = format!("/api/v1/watch?key=a&wait=10s&after={past}");
    let seen = send(&url, "GET", &watch, "", b"").await.json();
    assert_eq!(seen["data"]["events"].as_array().map(Vec::len), Some(2), "{seen}");
    cluster.stop().await;
}

#[tokio::test]
async fn a_refusal_names_the_revision_that_was_read() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let revision = db.put("a", "1").await.unwrap().revision;
    let missing = db.subscription("none").await.unwrap_err();
    assert_eq!(
        (missing.kind(), missing.revision()),
        (ErrorKind::NotFound, Some(revision))
    );
    // Of a condition that does not hold, at least the one of the record that it shows.
    let url = cluster.url(0);
    let refused = send(&url, "PUT", "/api/v1/kv/a?absent", JSON, b"{\"value\":1}").await;
    assert_eq!(
        (refused.status, refused.header("x-concord-revision")),
        (412, Some(revision.to_string().as_str()))
    );
    cluster.stop().await;
}
