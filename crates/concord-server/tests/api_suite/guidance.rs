//! Helpful answers for other clients than our own: browsers, connection pools, and clients of other stores.

use std::time::Duration;

use concord_server::HttpConfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::api_suite::cluster::Cluster;
use crate::api_suite::wire::send;

#[tokio::test]
async fn the_root_leads_people_to_a_page_and_programs_to_the_api() {
    let cluster = Cluster::start_with_auth(1).await;
    let url = cluster.url(0);
    let page = send(&url, "GET", "/", "accept: text/html,*/*;q=0.8", b"").await;
    assert_eq!((page.status, page.header("location")), (307, Some("console")));
    let places = send(&url, "GET", "/", "", b"").await;
    assert_eq!((places.status, places.header("vary")), (200, Some("accept")));
    let places = places.json()["data"].clone();
    assert_eq!(places["api"], "/api/v1");
    for place in ["openapi", "docs", "console"] {
        let target = places[place].as_str().unwrap();
        assert!(
            [200, 303, 307, 308].contains(&send(&url, "GET", target, "", b"").await.status),
            "{place}: {target}"
        );
    }
    cluster.stop().await;
}

/// In other stores `app/x` is a path.
#[tokio::test]
async fn a_key_with_a_bare_slash_is_refused_with_the_way_to_write_it() {
    let cluster = Cluster::start(1).await;
    let url = cluster.url(0);
    let text = "content-type: text/plain";
    let refused = send(&url, "PUT", "/api/v1/kv/app/x", text, b"1").await;
    assert_eq!((refused.status, refused.code().as_str()), (404, "not_found"));
    let message = refused.json()["error"]["message"].to_string();
    assert!(message.contains("write a slash in it as %2F"), "{message}");
    assert_eq!(
        send(&url, "PUT", "/api/v1/kv/app%2Fx", text, b"1").await.status,
        200
    );
    let elsewhere = send(&url, "GET", "/api/v1/no/x", "", b"").await.json();
    let message = elsewhere["error"]["message"].to_string();
    assert!(!message.contains("%2F"), "{message}");
    cluster.stop().await;
}

#[tokio::test]
async fn a_connection_without_a_next_request_ends_after_its_idle_timeout() {
    let cluster = Cluster::start_listening(1, |config| {
        let mut http = HttpConfig::new("127.0.0.1:0");
        http.header_timeout = Duration::from_secs(3_600);
        http.idle_timeout = Duration::from_millis(50);
        concord_server::Config::from(config).http_config(http)
    })
    .await;
    let url = cluster.url(0);
    let mut stream = TcpStream::connect(url.strip_prefix("http://").unwrap())
        .await
        .unwrap();
    let request = b"GET /health HTTP/1.1\r\nhost: localhost\r\n\r\n";
    stream.write_all(request).await.unwrap();
    let mut received = Vec::new();
    let reading = stream.read_to_end(&mut received);
    let ended = tokio::time::timeout(Duration::from_secs(30), reading).await;
    ended.expect("the node closes the connection").unwrap();
    let answer = String::from_utf8(received).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 "), "{answer}");
    assert!(!answer.contains("connection: close"), "{answer}");
    cluster.stop().await;
}
