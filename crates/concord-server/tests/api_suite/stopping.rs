//! What clients of a stopping node see: first that it stops, and no request that gets no answer.

use std::time::Duration;

use concord_kv::cluster::Readiness;
use concord_server::{Concord, Config, HttpConfig};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::api_suite::patience::{PATIENCE, eventually};
use crate::api_suite::wire::send;

async fn open(drain: Option<Duration>) -> (Concord, String, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let mut http = HttpConfig::new("127.0.0.1:0");
    http.drain = drain;
    let db = Concord::open(Config::at(dir.path()).http_config(http))
        .await
        .unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    let url = format!("http://{}", db.http_address().unwrap());
    (db, url, dir)
}

/// Load balancers and clients have the time to notice.
#[tokio::test]
async fn a_node_that_stops_is_not_ready_while_it_still_serves() {
    let (db, url, _dir) = open(Some(Duration::from_secs(300))).await;
    let stopping = tokio::spawn({
        let db = db.clone();
        async move { db.shutdown().await }
    });
    let reason = eventually("not ready", async || {
        let reply = send(&url, "GET", "/ready", "", b"").await;
        (reply.status == 503).then(|| reply.json()["error"]["message"].to_string())
    })
    .await;
    assert!(reason.contains("is stopping"), "{reason}");
    assert!(matches!(db.readiness(), Readiness::NotReady { .. }));
    let put = send(&url, "PUT", "/api/v1/kv/k", "content-type: text/plain", b"v").await;
    assert_eq!(put.status, 200, "it still serves");
    assert!(!stopping.is_finished());
    // The node ends with its last handle: the test need not wait for five minutes.
    stopping.abort();
}

/// A connection that closed between two requests would leave the next one without an answer.
#[tokio::test]
async fn a_connection_in_use_ends_with_an_answer() {
    let (db, url, _dir) = open(None).await;
    let host = url.strip_prefix("http://").unwrap();
    let mut stream = BufReader::new(TcpStream::connect(host).await.unwrap());
    let mut stopping = None;
    for count in 0.. {
        let request = format!("GET /health HTTP/1.1\r\nhost: {host}\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let (mut length, mut closes) = (0, false);
        loop {
            let mut line = String::new();
            let read = stream.read_line(&mut line).await.unwrap();
            assert!(read > 0, "request {count} got no answer");
            let line = line.trim_end().to_ascii_lowercase();
            if let Some(value) = line.strip_prefix("content-length: ") {
                length = value.parse().unwrap();
            }
            closes |= line == "connection: close";
            if line.is_empty() {
                break;
            }
        }
        stream.read_exact(&mut vec![0; length]).await.unwrap();
        if closes {
            break;
        }
        if count == 3 {
            let db = db.clone();
            stopping = Some(tokio::spawn(async move { db.shutdown().await }));
        }
    }
    assert_eq!(stream.read(&mut [0]).await.unwrap(), 0, "and then it closes");
    stopping.expect("a stop was requested").await.unwrap().unwrap();
}
