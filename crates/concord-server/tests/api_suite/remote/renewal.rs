//! Clients that outlive their token.

use std::fs;

use concord_remote::http::{Client, Request};

use super::*;

#[tokio::test]
async fn calls_watches_and_streams_continue_with_the_new_secret_in_a_token_file() {
    let cluster = Cluster::start_with_auth(1).await;
    let node = cluster.node(0);
    let file = tempfile::NamedTempFile::new().unwrap();
    let first = node.create_token().name("app").role("editor").await.unwrap();
    fs::write(file.path(), first.secret.expose()).unwrap();
    let config = RemoteConfig::new([cluster.url(0)]).timeout(PATIENCE);
    let handle = || Concord::connect_with(config.clone().token_file(file.path())).unwrap();
    let client = || {
        let client = Client::secured(
            [cluster.url(0)],
            PATIENCE,
            &ClientTls::default(),
            Some(first.secret.expose()),
        );
        client.unwrap().with_token_file(file.path())
    };
    // Each is the first of its connections to meet the refusal.
    let (writer, sender) = (handle(), client());
    writer.increment("n", 1).await.unwrap();
    let mut watcher = handle().watch().prefix("w:").await.unwrap();
    let mut stream = client().follow_closely(Request::get("/api/v1/watch").query("prefix", Some("w:")));
    stream.next().await.unwrap();

    let second = node.rotate_token("app", Duration::ZERO).await.unwrap();
    assert_eq!(writer.get("n").await.unwrap_err().kind(), ErrorKind::Unauthorized);
    fs::write(file.path(), format!("{}\n", second.secret.expose())).unwrap();
    node.put("w:1", 1).await.unwrap();

    for written in join_all((0..10).map(|_| writer.increment("n", 1).into_future())).await {
        written.unwrap();
    }
    assert_eq!(number(node, "n").await, 11);
    sender.send(&Request::get("/api/v1/kv/n")).await.unwrap();
    assert_eq!(next_key(&mut watcher).await, b"w:1");
    while !stream.next().await.unwrap().data.contains("w:1") {}

    // The file belongs to the handle, and not to another token that it sends.
    let refused = writer
        .as_principal(first.secret.expose())
        .get("n")
        .await
        .unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::Unauthorized);
    fs::write(file.path(), "").unwrap();
    let empty = Concord::connect_with(config.clone().token_file(file.path())).unwrap_err();
    assert!(empty.message().contains("has no token"), "{empty}");
    cluster.stop().await;
}
