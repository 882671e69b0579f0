//! Folders and searches over HTTP show only what the token may read.

use std::time::Duration;

use serde_json::{Value as Json, json};

use crate::api_suite::cluster::{Cluster, ROOT};
use crate::api_suite::wire::send;

#[tokio::test]
async fn folders_and_searches_show_only_readable_keys() {
    let cluster = Cluster::start_with_auth(1).await;
    let (db, url) = (cluster.node(0), cluster.url(0));
    for key in ["a/1.own", "a/2", "b/1", "c/1.own", "d"] {
        db.put(key, "a Needle").await.unwrap();
    }
    drop(super::confined(db, "own", &["*.own"]).await);
    let own = db.rotate_token("own", Duration::ZERO).await.unwrap();
    let own = own.secret.expose();
    let ask = async |token: &str, query: &str| {
        let header = format!("authorization: Bearer {token}");
        let reply = send(&url, "GET", &format!("/api/v1/browse?{query}"), &header, b"").await;
        reply.json()
    };
    let folder =
        |prefix: &str, keys: u64| json!({"kind": "folder", "prefix": prefix, "keys": keys, "more": false});

    let all = ask(ROOT, "separators=/").await;
    assert_eq!(all["data"]["items"][0], folder("a/", 2));
    assert_eq!(all["data"]["items"][3]["record"]["key"], "d");

    let first = ask(own, "separators=/&limit=1").await;
    assert_eq!(first["data"]["items"], json!([folder("a/", 1)]));
    let cursor = first["data"]["next_cursor"].as_str().unwrap();
    assert!(cursor.starts_with('s'), "the cursor is not sealed");
    let second = ask(own, &format!("separators=/&cursor={cursor}")).await;
    assert_eq!(second["data"]["items"], json!([folder("c/", 1)]));
    assert_eq!(second["data"]["next_cursor"], Json::Null);

    let found = ask(own, "search=NEEDLE&in_values").await;
    let items = found["data"]["items"].as_array().unwrap();
    let keys: Vec<_> = items.iter().map(|item| &item["record"]["key"]).collect();
    assert_eq!(keys, ["a/1.own", "c/1.own"]);
    assert_eq!(items[0]["excerpt"], "a Needle");
    assert_eq!(found["data"]["scanned"], 2);

    for (query, parameter) in [
        (format!("prefix=b&cursor={cursor}"), "cursor"),
        ("separators=%C3%A4".to_owned(), "separators"),
        (format!("search={}", "x".repeat(1025)), "search"),
        ("limit=1001".to_owned(), "limit"),
    ] {
        assert_eq!(ask(own, &query).await["error"]["details"]["parameter"], parameter);
    }
    cluster.stop().await;
}
