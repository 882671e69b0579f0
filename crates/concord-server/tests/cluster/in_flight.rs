//! The budget for memory in flight, on a process that may use 512 MiB and has the default settings.

#![cfg(target_os = "linux")]

mod http2;

use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::join_all;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::Code;
use tonic::transport::Endpoint;

use self::http2::Connection;
use crate::cluster::alone;
use crate::process::{Cluster, PATIENCE, eventually, free_address, ready};
use crate::workers::Api;

const MIB: usize = 1 << 20;
/// The default budget of the process: a sixth of its memory.
const BUDGET: usize = 512 * MIB / 6;
const ROOT: &str = "sk_concord_AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8";
const PUT: &str = "PUT /api/v1/kv/k";

struct Server {
    cluster: Cluster,
    http: SocketAddr,
    etcd: SocketAddr,
}

impl Server {
    async fn start(settings: &str) -> Self {
        let (mut cluster, etcd) = (Cluster::of(1), free_address());
        let node = cluster.node(1);
        node.settings(settings);
        let mut limited = node.command_limited("ulimit -d 524288");
        limited.args(["--etcd", &etcd.to_string()]).env_clear();
        limited.envs([("CONCORD_AUTH_MODE", "on"), ("CONCORD_ROOT_TOKEN", ROOT)]);
        node.start_as(limited);
        ready(node).await;
        let http = node.http;
        Self { cluster, http, etcd }
    }

    /// Returns the most memory that the process has used so far.
    fn peak_bytes(&self) -> usize {
        let pid = self.cluster.nodes[0].pid().as_raw_nonzero();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let peak = status.split("VmHWM:").nth(1).unwrap().split_whitespace().next();
        peak.unwrap().parse::<usize>().unwrap() << 10
    }

    fn assert_within_budget(&self, before: usize) {
        let grown = self.peak_bytes().saturating_sub(before);
        println!("the peak has grown by {} MiB", grown / MIB);
        assert!(grown < BUDGET, "the peak has grown by {} MiB", grown / MIB);
    }
}

/// Sends a head that announces `length` bytes, and then `body`.
async fn send(address: SocketAddr, request: &str, token: &str, length: usize, body: &[u8]) -> TcpStream {
    let mut socket = TcpStream::connect(address).await.unwrap();
    let head = format!(
        "{request} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {token}\r\n\
         content-type: application/octet-stream\r\ncontent-length: {length}\r\n\r\n"
    );
    socket.write_all(head.as_bytes()).await.unwrap();
    // The node may refuse a request before it has read the body.
    let _ = socket.write_all(body).await;
    socket
}

/// Reads no more than the status of the answer.
async fn status(socket: &mut TcpStream) -> u16 {
    let mut line = [0; "HTTP/1.1 200".len()];
    timeout(PATIENCE, socket.read_exact(&mut line))
        .await
        .unwrap()
        .unwrap();
    String::from_utf8_lossy(&line[9..]).parse().unwrap()
}

async fn as_root(address: SocketAddr, request: &str, body: &[u8]) -> u16 {
    status(&mut send(address, request, ROOT, body.len(), body).await).await
}

#[tokio::test]
async fn unfinished_bodies_share_the_budget_and_stop_no_other_request() {
    let _alone = alone().await;
    let server = Server::start("").await;
    let (before, http, etcd) = (server.peak_bytes(), server.http, server.etcd);
    let body: Arc<[u8]> = [b"{\"key\":\"".as_slice(), &vec![b'A'; 2 * MIB]].concat().into();
    let clients = [(http, PUT), (etcd, "POST /v3/kv/put")].repeat(50).into_iter();
    let clients = clients.map(|(address, request)| {
        let body = Arc::clone(&body);
        tokio::spawn(async move { send(address, request, ROOT, body.len() + 1, &body).await })
    });
    let clients: Vec<_> = clients.collect();
    assert_eq!(as_root(http, PUT, b"small").await, 200);
    assert_eq!(as_root(http, "GET /ready", b"").await, 200);
    assert_eq!(as_root(etcd, "POST /v3/lease/grant", br#"{"TTL":60}"#).await, 200);
    let sockets = join_all(clients).await;
    // It waits behind the others, which lose their memory because they send nothing.
    let large = vec![7; 15 * MIB];
    let mut last = send(
        http,
        "PUT /api/v1/kv/k?compress=false",
        ROOT,
        large.len(),
        &large[..MIB],
    )
    .await;
    server.assert_within_budget(before);
    last.write_all(&large[MIB..]).await.unwrap();
    if status(&mut last).await != 200 {
        // The line was longer than a request waits. Now it is gone.
        assert_eq!(
            as_root(http, "PUT /api/v1/kv/k?compress=false", &large).await,
            200
        );
    }
    drop(sockets);
}

#[derive(Clone, prost::Message)]
struct Pair {
    #[prost(bytes = "vec", tag = "1")]
    key: Vec<u8>,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// Sends `count` messages with a value of `bytes` on one connection, all at once.
async fn call(etcd: SocketAddr, path: &'static str, count: usize, bytes: usize) -> Vec<Code> {
    let channel = Endpoint::from_shared(format!("http://{etcd}")).unwrap();
    let channel = channel.timeout(PATIENCE).connect().await.unwrap();
    let one = async |_| {
        let (key, value) = (b"k".to_vec(), vec![b'v'; bytes]);
        let mut request = tonic::Request::new(Pair { key, value });
        request.metadata_mut().insert("token", ROOT.parse().unwrap());
        let mut client = tonic::client::Grpc::new(channel.clone());
        client.ready().await.unwrap();
        let codec = tonic_prost::ProstCodec::<Pair, ()>::default();
        let answer = client.unary(request, path.parse().unwrap(), codec).await;
        answer.map_or_else(|status| status.code(), |_| Code::Ok)
    };
    join_all((0..count).map(one)).await
}

#[tokio::test]
async fn large_messages_on_one_connection_do_not_wait_for_each_other() {
    let _alone = alone().await;
    let server = Server::start("").await;
    let codes = call(server.etcd, "/etcdserverpb.KV/Put", 40, MIB).await;
    let is_decided = |code: &Code| [Code::Ok, Code::ResourceExhausted].contains(code);
    assert!(
        codes.contains(&Code::Ok) && codes.iter().all(is_decided),
        "{codes:?}"
    );
    assert_eq!(
        call(server.etcd, "/etcdserverpb.KV/Put", 1, MIB).await,
        [Code::Ok]
    );
}

#[tokio::test]
async fn clients_without_a_token_get_little_memory() {
    let _alone = alone().await;
    let server = Server::start("").await;
    let (before, etcd) = (server.peak_bytes(), server.etcd);
    for (address, path) in [(etcd, "/etcdserverpb.Watch/Watch"), (server.http, "/api/v1/txn")] {
        let mut flood = Connection::open(address).await;
        for _ in 0..16_384 {
            flood.request("POST", path);
        }
        let closed = async { while flood.answer().await.is_ok() {} };
        timeout(PATIENCE, closed).await.expect("the connection is closed");
    }
    let login = call(etcd, "/etcdserverpb.Auth/Authenticate", 1, MIB).await;
    assert_eq!(login, [Code::ResourceExhausted]);
    let values = format!(r#"{{"x":[{}]}}"#, vec![r#"{"":0}"#; 440_000].join(","));
    for (path, token, refusal) in [
        ("kv/range", "", 401),
        ("auth/authenticate", "", 429),
        ("kv/range", ROOT, 429),
    ] {
        let mut socket = send(
            etcd,
            &format!("POST /v3/{path}"),
            token,
            values.len(),
            values.as_bytes(),
        )
        .await;
        assert_eq!(status(&mut socket).await, refusal, "{path}");
    }
    assert_eq!(
        as_root(etcd, "POST /v3/kv/range", br#"{"key":"aw=="}"#).await,
        200
    );
    server.assert_within_budget(before);
}

#[tokio::test]
async fn streams_without_a_message_count_also_with_a_token() {
    let _alone = alone().await;
    let server = Server::start("").await;
    let (before, mut floods) = (server.peak_bytes(), Vec::new());
    for _ in 0..8 {
        let mut flood = Connection::open(server.etcd).await;
        flood.token = ROOT;
        for _ in 0..1_024 {
            flood.request("POST", "/etcdserverpb.Watch/Watch");
        }
        let last = flood.request("GET", "/etcdserverpb.KV/Range");
        while timeout(PATIENCE, flood.answer()).await.unwrap().unwrap().0 != last {}
        floods.push(flood);
    }
    assert_eq!(
        call(server.etcd, "/etcdserverpb.KV/Put", 1, 100).await,
        [Code::Ok]
    );
    server.assert_within_budget(before);
}

#[tokio::test]
async fn idle_clients_without_a_token_give_way_at_the_limit_of_connections() {
    let _alone = alone().await;
    let server = Server::start("[http]\nconnections_max = 4\nheader_timeout = \"1s\"\n").await;
    let mut idle = Vec::new();
    for _ in 0..4 {
        let mut connection = Connection::open(server.etcd).await;
        idle.push(tokio::spawn(async move { connection.answer().await }));
    }
    let range = async || as_root(server.etcd, "POST /v3/kv/range", br#"{"key":"aw=="}"#).await;
    assert_eq!(range().await, 200);
    let mut streams = Vec::new();
    for _ in 0..4 {
        streams.push(send(server.etcd, "POST /v3/watch", "", 100, b"").await);
    }
    assert_eq!(range().await, 200);
}

#[tokio::test]
async fn answers_of_the_gateway_count_until_they_are_read() {
    let _alone = alone().await;
    let server = Server::start("").await;
    for key in 0..6 {
        let put = format!("{PUT}{key}?compress=false");
        assert_eq!(as_root(server.http, &put, &vec![7; MIB]).await, 200);
    }
    let (before, all) = (server.peak_bytes(), br#"{"key":"AA==","range_end":"AA=="}"#);
    let client = async |_| {
        let mut socket = send(server.etcd, "POST /v3/kv/range", ROOT, all.len(), all).await;
        (status(&mut socket).await, socket)
    };
    let clients = join_all((0..16).map(client)).await;
    assert!(clients.iter().any(|(status, _)| *status == 200));
    server.assert_within_budget(before);
}

#[tokio::test]
async fn watches_do_not_block_the_other_requests_of_their_connection() {
    let _alone = alone().await;
    let cluster = Cluster::start(1).await;
    let mut connection = Connection::open(cluster.nodes[0].http).await;
    for key in 0..300 {
        connection.request("GET", &format!("/api/v1/watch?key=k{key}"));
    }
    let last = connection.request("GET", "/api/v1/kv");
    for _ in 0..=last / 2 {
        let (stream, is_ok) = timeout(PATIENCE, connection.answer()).await.unwrap().unwrap();
        assert!(is_ok, "stream {stream}");
    }
}

#[tokio::test]
async fn clients_that_wait_for_a_lock_or_an_election_stop_no_scan() {
    let _alone = alone().await;
    let server = Server::start("").await;
    let mut api = Api::new([format!("http://{}", server.http)]);
    api.token = Some(ROOT.to_owned());
    let lock = ("POST locks/l", json!({"ttl": 600, "wait": "5m"}));
    let election = ("POST elections/e", json!({"ttl": 600, "wait": "5m", "value": 1}));
    let mut clients = tokio::task::JoinSet::new();
    for (count, (request, body)) in (1..=16).zip([lock, election].into_iter().cycle()) {
        let client = api.clone();
        clients.spawn(async move { client.send(request, &body, None).await });
        eventually("the client is in its queue", async || {
            let keys = api.send("GET kv", &Value::Null, None).await.unwrap();
            (keys["count"] == count).then_some(())
        })
        .await;
    }
}
