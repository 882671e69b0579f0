//! Requests that are refused before their body is read: the client gets the answer, and can go on.

use std::time::Duration;

use concord_server::HttpConfig;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::api_suite::cluster::Cluster;

/// One connection, used as a client does that sends everything before it looks for an answer.
struct Connection(TcpStream);

impl Connection {
    async fn open(url: &str) -> Self {
        Self(
            TcpStream::connect(url.strip_prefix("http://").unwrap())
                .await
                .unwrap(),
        )
    }

    /// The status of the answer, and whether the connection ends with it.
    async fn exchange(&mut self, head: &str, body: &[u8]) -> (u16, bool) {
        let head = format!(
            "{head}\r\nhost: localhost\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        self.0.write_all(head.as_bytes()).await.unwrap();
        self.0.write_all(body).await.unwrap();
        let answered = timeout(Duration::from_secs(30), self.answer());
        let (head, _) = answered.await.expect("there is an answer");
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        (status, head.contains("connection: close"))
    }

    async fn answer(&mut self) -> (String, Vec<u8>) {
        let mut received = Vec::new();
        let end = loop {
            let found = received.windows(4).position(|window| window == b"\r\n\r\n");
            if let Some(end) = found {
                break end + 4;
            }
            assert_ne!(
                self.0.read_buf(&mut received).await.unwrap(),
                0,
                "the connection ended"
            );
        };
        let mut body = received.split_off(end);
        let head = String::from_utf8(received).unwrap().to_lowercase();
        let length = head.split("content-length: ").nth(1).unwrap();
        let length: usize = length.lines().next().unwrap().parse().unwrap();
        while body.len() < length {
            assert_ne!(self.0.read_buf(&mut body).await.unwrap(), 0, "the answer is cut");
        }
        (head, body)
    }
}

const PUT: &str = "PUT /api/v1/kv/k HTTP/1.1\r\ncontent-type: text/plain";

#[tokio::test]
async fn a_connection_serves_the_next_request_after_a_refusal() {
    let cluster = Cluster::start(1).await;
    let mut connection = Connection::open(&cluster.url(0)).await;
    let body = vec![b'x'; 300_000];
    for (head, status) in [
        ("PUT /api/v1/kv/k HTTP/1.1", 415),
        ("PUT /api/v1/kv/k/other HTTP/1.1\r\ncontent-type: text/plain", 404),
        ("PUT /api/v1/kv/k?tll=1 HTTP/1.1\r\ncontent-type: text/plain", 400),
        ("DELETE /api/v1/kv/k HTTP/1.1", 413),
    ] {
        assert_eq!(connection.exchange(head, &body).await, (status, false), "{head}");
        assert_eq!(
            connection.exchange(PUT, b"value").await,
            (200, false),
            "after {head}"
        );
    }
    cluster.stop().await;
}

/// Too much to be read for nothing: the answer comes all the same, and says that the connection ends.
#[tokio::test]
async fn a_client_that_sends_too_much_gets_the_reason() {
    let cluster = Cluster::start_listening(1, |config| {
        let mut http = HttpConfig::new("127.0.0.1:0");
        http.body_bytes_max = 4_096;
        concord_server::Config::from(config.value_bytes_max(4_096)).http_config(http)
    })
    .await;
    let mut connection = Connection::open(&cluster.url(0)).await;
    assert_eq!(connection.exchange(PUT, &vec![b'x'; 20 << 20]).await, (413, true));
    drop(connection);
    cluster.stop().await;
}

/// A client that sends `expect: 100-continue` gets the rejection before it sends its body.
#[tokio::test]
async fn a_refused_client_is_not_asked_for_its_body() {
    let cluster = Cluster::start(1).await;
    let mut connection = Connection::open(&cluster.url(0)).await;
    let head =
        "PUT /api/v1/kv/k HTTP/1.1\r\nhost: localhost\r\nexpect: 100-continue\r\ncontent-length: 5\r\n\r\n";
    connection.0.write_all(head.as_bytes()).await.unwrap();
    let (head, _) = connection.answer().await;
    assert!(
        head.starts_with("http/1.1 415 ") && head.contains("connection: close"),
        "{head}"
    );
    drop(connection);
    cluster.stop().await;
}
