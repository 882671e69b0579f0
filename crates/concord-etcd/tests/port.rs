//! The port for clients of etcd: connections, limits, pages and the services that every gRPC server has.

#![expect(clippy::unwrap_used, reason = "a test stops where its assumptions do")]

use std::convert::Infallible;
use std::future::ready;
use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::http::Request;
use axum::http::header::{CONNECTION, CONTENT_LENGTH, HOST};
use axum::http::uri::PathAndQuery;
use concord_etcd::{Etcd, EtcdConfig};
use concord_kv::limits::{HTTP_DRAIN_TIMEOUT, HTTP_UNREAD_TIMEOUT};
use concord_kv::{Concord, Config};
use concord_net::tls::{Trust, client_config};
use futures::future::try_join_all;
use futures::{Stream, StreamExt as _, stream};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use reqwest::StatusCode;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::client::Grpc;
use tonic::codec::CompressionEncoding;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_prost::ProstCodec;
use tonic_reflection::pb::v1::server_reflection_client::ServerReflectionClient;
use tonic_reflection::pb::v1::server_reflection_request::MessageRequest;
use tonic_reflection::pb::v1::server_reflection_response::MessageResponse;
use tonic_reflection::pb::v1::{ListServiceResponse, ServerReflectionRequest};

struct Node(Concord);

/// The connection was used before.
#[derive(Debug, thiserror::Error)]
#[error("closed")]
struct Closed;

impl Node {
    async fn start() -> Self {
        Self::start_with(EtcdConfig::new("127.0.0.1:0")).await
    }

    async fn start_with(config: EtcdConfig) -> Self {
        let config = Config::temporary().interface(Etcd::new(config));
        let concord = Concord::open(config).await.unwrap();
        concord.wait_until_ready(Duration::from_secs(60)).await.unwrap();
        Self(concord)
    }

    fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.0.etcd_address().unwrap())
    }

    async fn get(&self, path: &str) -> (StatusCode, String) {
        let response = http_client().get(self.url(path)).send().await.unwrap();
        (response.status(), response.text().await.unwrap())
    }

    async fn channel(&self) -> Channel {
        let endpoint = Endpoint::from_shared(self.url("")).unwrap();
        endpoint.connect().await.unwrap()
    }

    /// Opens a connection of HTTP/1. The client does not open another one if it is closed.
    async fn connection(&self) -> SendRequest<Body> {
        let stream = TcpStream::connect(self.0.etcd_address().unwrap()).await.unwrap();
        let (client, connection) = handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        client
    }
}

/// Returns a request whose body has no announced length.
fn streamed(
    verb: &str,
    path: &str,
    body: impl Stream<Item = &'static str> + Send + 'static,
) -> Request<Body> {
    let request = Request::builder()
        .method(verb)
        .uri(path)
        .header(HOST, "localhost");
    request
        .body(Body::from_stream(body.map(Ok::<_, Infallible>)))
        .unwrap()
}

fn http_client() -> reqwest::Client {
    // The library needs a TLS configuration even for plain HTTP.
    let config = client_config(Trust::Authorities(Vec::new()), None).unwrap();
    let client = reqwest::Client::builder().tls_backend_preconfigured(config);
    client.no_proxy().build().unwrap()
}

#[tokio::test]
async fn a_full_store_has_the_error_the_alarm_and_the_metric_of_etcd() {
    let node = Node::start().await;
    node.0
        .put("k", vec![0_u8; 1 << 20])
        .compress(false)
        .await
        .unwrap();
    node.0.set_store_limit(Some(1 << 20)).await.unwrap();
    let post = async |path: &str, body: &'static str| {
        let response = http_client().post(node.url(path)).body(body).send().await;
        response.unwrap().text().await.unwrap()
    };
    let put = r#"{"key":"YQ==","value":"YQ=="}"#;
    assert!(post("/v3/kv/put", put).await.contains("database space exceeded"));
    assert!(
        post("/v3/lease/grant", r#"{"TTL":3600}"#)
            .await
            .contains("database space exceeded")
    );
    assert!(post("/v3/maintenance/alarm", "{}").await.contains("NOSPACE"));
    assert!(
        node.get("/metrics")
            .await
            .1
            .contains("etcd_server_quota_backend_bytes 1048576")
    );

    post("/v3/kv/deleterange", r#"{"key":"aw=="}"#).await;
    assert!(!post("/v3/maintenance/alarm", "{}").await.contains("NOSPACE"));
    assert!(post("/v3/kv/put", put).await.contains("revision"));
    node.0.shutdown().await.unwrap();
}

/// The effects are those of etcd 3.5.
#[tokio::test]
async fn a_raised_alarm_stops_requests_until_it_is_cleared() {
    let node = Node::start().await;
    let post = async |path: &str, body: &str| {
        let request = http_client().post(node.url(path)).body(body.to_owned());
        request.send().await.unwrap().text().await.unwrap()
    };
    let alarm = async |action: &str, kind: &str| {
        let body = format!(r#"{{"action":"{action}","memberID":"7","alarm":"{kind}"}}"#);
        post("/v3/maintenance/alarm", &body).await.contains(kind)
    };
    let key = r#"{"key":"aw=="}"#;
    let (put, delete) = (
        r#"{"failure":[{"requestPut":{"key":"aw=="}}]}"#,
        r#"{"success":[{"requestDeleteRange":{"key":"aw=="}}]}"#,
    );
    assert!(alarm("ACTIVATE", "NOSPACE").await && alarm("GET", "NOSPACE").await);
    for (path, body, answer) in [
        ("/v3/kv/put", key, "database space exceeded"),
        ("/v3/kv/txn", put, "database space exceeded"),
        ("/v3/lease/grant", r#"{"TTL":60}"#, "database space exceeded"),
        ("/v3/kv/txn", delete, "revision"),
        ("/v3/kv/range", key, "revision"),
        ("/v3/maintenance/status", "{}", "memberID:7 alarm:NOSPACE"),
    ] {
        assert!(post(path, body).await.contains(answer), "{path} {body}");
    }
    assert!(node.get("/health").await.1.contains("ALARM NOSPACE"));
    assert_eq!(node.get("/health?exclude=NOSPACE").await.0, StatusCode::OK);
    assert!(alarm("DEACTIVATE", "NOSPACE").await && !alarm("DEACTIVATE", "NOSPACE").await);
    assert!(post("/v3/kv/put", key).await.contains("revision"));

    assert!(alarm("ACTIVATE", "CORRUPT").await);
    assert!(post("/v3/kv/range", key).await.contains("corrupt cluster"));
    assert_eq!(node.get("/readyz").await.0, StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(
        node.get("/readyz?exclude=data_corruption").await.0,
        StatusCode::OK
    );
    node.0.shutdown().await.unwrap();
}

#[tokio::test]
async fn pages_answer_as_those_of_etcd() {
    let node = Node::start().await;
    let version = r#"{"etcdserver":"3.6.5","etcdcluster":"3.6.0"}"#;
    let health = r#"{"health":"true","reason":""}"#;
    for (path, status, text) in [
        ("/version", StatusCode::OK, version),
        ("/health", StatusCode::OK, health),
        (
            "/health?serializable=true&exclude=NOSPACE",
            StatusCode::OK,
            health,
        ),
        ("/livez", StatusCode::OK, "ok\n"),
        ("/readyz", StatusCode::OK, "ok\n"),
        ("/readyz/linearizable_read", StatusCode::OK, "ok\n"),
        (
            "/livez/serializable_read?verbose",
            StatusCode::OK,
            "[+]serializable_read ok\nok\n",
        ),
        (
            "/livez/linearizable_read",
            StatusCode::NOT_FOUND,
            "404 page not found\n",
        ),
        ("/v2/keys", StatusCode::NOT_FOUND, "404 page not found\n"),
        (
            "/v3/kv/range",
            StatusCode::METHOD_NOT_ALLOWED,
            "Method Not Allowed\n",
        ),
    ] {
        assert_eq!(node.get(path).await, (status, text.to_owned()), "{path}");
    }
    let (_, metrics) = node.get("/metrics").await;
    for line in [
        "etcd_server_has_leader 1\n",
        "etcd_server_is_leader 1\n",
        "etcd_server_version{server_version=\"3.6.5\"} 1\n",
        "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"} ",
        "grpc_server_started_total{grpc_method=\"Range\",grpc_service=\"etcdserverpb.KV\",grpc_type=\"unary\"} ",
    ] {
        assert!(metrics.contains(line), "{line} in {metrics}");
    }
    node.0.shutdown().await.unwrap();
}

/// With authentication off, any web page could otherwise write through the browser of a user.
#[tokio::test]
async fn web_pages_cannot_use_the_port() {
    let node = Node::start().await;
    for (path, kind) in [
        ("/v3/kv/put", "text/plain"),
        ("/etcdserverpb.KV/Put", "application/grpc"),
    ] {
        let request = http_client().post(node.url(path));
        let request = request
            .header("origin", "http://127.0.0.1:2379")
            .header("content-type", kind);
        let response = request.body(r#"{"key":"YQ=="}"#).send().await.unwrap();
        assert_eq!(response.status(), StatusCode::FORBIDDEN, "{path}");
    }
    node.0.shutdown().await.unwrap();
}

/// Some clients, such as Patroni, send a body with every request. It can arrive after the answer is ready.
#[tokio::test]
async fn a_connection_stays_open_after_a_body_that_nothing_reads() {
    let node = Node::start().await;
    let mut client = node.connection().await;
    for (verb, path, has_length, status) in [
        ("GET", "/version", true, StatusCode::OK),
        ("GET", "/version", false, StatusCode::OK),
        ("POST", "/none", true, StatusCode::NOT_FOUND),
        ("POST", "/v3/cluster/member/list", true, StatusCode::OK),
    ] {
        let url = node.url("/version");
        let body = stream::once(async move {
            // The node has handled the head when it answers another request.
            http_client().get(url).send().await.unwrap();
            "{}"
        });
        let mut request = streamed(verb, path, body);
        if has_length {
            request.headers_mut().insert(CONTENT_LENGTH, 2.into());
        }
        client.ready().await.unwrap();
        let response = client.send_request(request).await.unwrap();
        assert_eq!(response.status(), status, "{verb} {path}");
        assert_eq!(response.headers().get(CONNECTION), None, "{verb} {path}");
        to_bytes(Body::new(response.into_body()), 1 << 10).await.unwrap();
    }
    node.0.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_rejected_stream_is_answered_before_its_end() {
    let node = Node::start().await;
    let mut client = node.connection().await;
    let body = stream::iter(["{"]).chain(stream::pending());
    let answer = client.send_request(streamed("POST", "/none", body));
    let response = tokio::time::timeout(HTTP_UNREAD_TIMEOUT / 2, answer)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(response.status(), StatusCode::NOT_FOUND);
    assert_eq!(response.headers()[CONNECTION], "close");
    drop(client);
    node.0.shutdown().await.unwrap();
}

#[tokio::test]
async fn one_connection_carries_thousands_of_streams() {
    let node = Node::start().await;
    let client = HealthClient::new(node.channel().await);
    let opened = (0..2_000).map(|_| async {
        let mut stream = client
            .clone()
            .watch(HealthCheckRequest::default())
            .await?
            .into_inner();
        let first = stream.message().await?;
        Ok::<_, Status>((first.map(|first| first.status()), stream))
    });
    let streams = try_join_all(opened).await.unwrap();
    let mut first = streams.iter().map(|(first, _)| *first);
    assert!(first.all(|status| status == Some(ServingStatus::Serving)));
    client.clone().check(HealthCheckRequest::default()).await.unwrap();
    drop(streams);
    node.0.shutdown().await.unwrap();
}

/// The Go clients of etcd 3.4 and 3.5.0 and the one for Java send such an authority. The client libraries of these tests
/// cannot.
#[tokio::test]
async fn a_malformed_authority_is_accepted() {
    let node = Node::start().await;
    let mut stream = TcpStream::connect(node.0.etcd_address().unwrap()).await.unwrap();
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        let length = u8::try_from(payload.len()).unwrap();
        [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
    };
    stream
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        .await
        .unwrap();
    stream.write_all(&frame(4, 0, 0, &[])).await.unwrap();
    // The second request refers to the authority of the first one. That of the third one is empty.
    for (id, authority) in [
        (1, &b"\x41\x22#initially=[http://127.0.0.1:2379]"[..]),
        (3, b"\xbe"),
        (5, b"\x81"),
    ] {
        let path = b"\x83\x86\x04\x1c/grpc.health.v1.Health/Check";
        let kind = b"\x0f\x10\x10application/grpc";
        let headers = frame(1, 4, id, &[path, authority, kind].concat());
        let message = frame(0, 1, id, &[0; 5]);
        stream.write_all(&[headers, message].concat()).await.unwrap();
        let answer = loop {
            let mut head = [0; 9];
            stream.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; usize::from(head[2])];
            stream.read_exact(&mut payload).await.unwrap();
            assert!(!matches!(head[3], 3 | 7), "the request is rejected: {payload:?}");
            if head[3] == 0 {
                break payload;
            }
        };
        assert_eq!(answer, [0, 0, 0, 0, 2, 8, ServingStatus::Serving as u8]);
    }
    drop(stream);
    node.0.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_message_over_the_limit_is_refused_and_the_connection_stays() {
    let node = Node::start().await;
    let mut client = HealthClient::new(node.channel().await);
    for (bytes, code) in [
        (1 << 20, None),
        (3 << 20, Some(Code::ResourceExhausted)),
        (1, None),
    ] {
        let service = "x".repeat(bytes);
        let checked = client.check(HealthCheckRequest { service }).await;
        assert_eq!(checked.err().map(|status| status.code()), code, "{bytes}");
    }
    node.0.shutdown().await.unwrap();
}

#[tokio::test]
async fn every_service_accepts_compressed_requests() {
    let node = Node::start().await;
    let mut client = Grpc::new(node.channel().await).send_compressed(CompressionEncoding::Gzip);
    for (path, first_field, code) in [
        ("/etcdserverpb.KV/Put", "key".to_owned(), None),
        (
            "/etcdserverpb.KV/Put",
            "x".repeat(5 << 20),
            Some(Code::ResourceExhausted),
        ),
        ("/etcdserverpb.Watch/Watch", String::new(), None),
        ("/etcdserverpb.Lease/LeaseLeases", String::new(), None),
        ("/etcdserverpb.Cluster/MemberList", String::new(), None),
        ("/etcdserverpb.Maintenance/Status", String::new(), None),
        ("/etcdserverpb.Auth/AuthStatus", String::new(), None),
        ("/v3lockpb.Lock/Unlock", "key".to_owned(), None),
        (
            "/v3electionpb.Election/Leader",
            "name".to_owned(),
            Some(Code::Unknown),
        ),
    ] {
        client.ready().await.unwrap();
        // This message stands for each one that begins with a text or is empty.
        let message = HealthCheckRequest { service: first_field };
        let codec = ProstCodec::<_, ()>::default();
        let answer = client.server_streaming(
            tonic::Request::new(message),
            PathAndQuery::from_static(path),
            codec,
        );
        let answered = match answer.await {
            Ok(answer) => answer.into_inner().message().await.map(drop),
            Err(status) => Err(status),
        };
        assert_eq!(answered.err().map(|status| status.code()), code, "{path}");
    }
    assert!(node.0.get("key").await.unwrap().is_none(), "the lock is released");
    node.0.shutdown().await.unwrap();
}

/// A client that sends nothing is disconnected. A client of gRPC connects early, and may wait.
#[tokio::test]
async fn only_connections_that_say_nothing_are_closed() {
    let mut config = EtcdConfig::new("127.0.0.1:0");
    config.http.header_timeout = Duration::from_millis(300);
    let node = Node::start_with(config).await;
    let address = node.0.etcd_address().unwrap();
    let mut stream = Some(TcpStream::connect(address).await.unwrap());
    // This client cannot connect again.
    let connect = tower::service_fn(move |_| ready(stream.take().map(TokioIo::new).ok_or(Closed)));
    let endpoint = Endpoint::from_static("http://localhost");
    let channel = endpoint.connect_with_connector(connect).await.unwrap();
    for start in ["", "GET /version HT", "PRI * HTTP"] {
        let mut silent = TcpStream::connect(address).await.unwrap();
        silent.write_all(start.as_bytes()).await.unwrap();
        let closed = tokio::time::timeout(Duration::from_secs(60), silent.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "{start}");
    }
    let checked = HealthClient::new(channel)
        .check(HealthCheckRequest::default())
        .await;
    assert_eq!(checked.unwrap().into_inner().status(), ServingStatus::Serving);
    node.0.shutdown().await.unwrap();
}

#[tokio::test]
async fn services_are_described_and_their_streams_end_with_the_node() {
    let node = Node::start().await;
    let mut client = ServerReflectionClient::new(node.channel().await);
    let asked = ServerReflectionRequest {
        message_request: Some(MessageRequest::ListServices(String::new())),
        ..ServerReflectionRequest::default()
    };
    // The client does not end its stream.
    let requests = futures::stream::once(async { asked }).chain(futures::stream::pending());
    let mut answers = client
        .server_reflection_info(requests)
        .await
        .unwrap()
        .into_inner();
    let first = answers.message().await.unwrap().unwrap();
    let Some(MessageResponse::ListServicesResponse(ListServiceResponse { service })) = first.message_response
    else {
        panic!("not a list: {first:?}");
    };
    for name in ["etcdserverpb.KV", "v3lockpb.Lock", "grpc.health.v1.Health"] {
        assert!(
            service.iter().any(|service| service.name == name),
            "{name} in {service:?}"
        );
    }
    let began = Instant::now();
    node.0.shutdown().await.unwrap();
    assert!(began.elapsed() < HTTP_DRAIN_TIMEOUT);
    assert!(answers.message().await.unwrap().is_none());
}
