//! The remote handle against servers that fail, and behind a proxy.

mod balancer;
mod format;
mod gateway;
mod input;
mod renewal;

use std::time::Duration;

use axum::http::StatusCode;
use concord_core::Revision;
use concord_kv::config::AuditConfig;
use concord_kv::{Concord, Config, ErrorKind, Watcher};
use concord_net::tls::TlsSettings;
use concord_remote::RemoteConfig;
use concord_remote::api::header::REVISION;
use concord_remote::http::ClientTls;
use concord_server::HttpConfig;
use futures::future::join_all;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;

use self::gateway::{Fault, Gateway, MARKED};
use crate::api_suite::certificates::{Authority, Holder};
use crate::api_suite::cluster::{Cluster, ROOT, with_http};
use crate::api_suite::patience::{PATIENCE, eventually};

fn connect(endpoints: impl IntoIterator<Item = impl AsRef<str>>) -> Concord {
    Concord::connect_with(RemoteConfig::new(endpoints).timeout(PATIENCE)).unwrap()
}

async fn text(db: &Concord, key: &str) -> String {
    db.get(key)
        .await
        .unwrap()
        .into_inner()
        .unwrap()
        .text()
        .unwrap()
        .to_owned()
}

async fn number(db: &Concord, key: &str) -> i64 {
    db.get(key).await.unwrap().into_inner().unwrap().to_doc().unwrap()
}

async fn next_key(watcher: &mut Watcher) -> Vec<u8> {
    let batch = tokio::time::timeout(PATIENCE, watcher.next()).await;
    let batch = batch.unwrap().unwrap().unwrap();
    assert_eq!(batch.events.len(), 1);
    batch.events[0].key.as_bytes().to_vec()
}

#[tokio::test]
async fn a_write_whose_answer_is_lost_is_repeated_and_applied_once() {
    let cluster = Cluster::start(1).await;
    let gateway = Gateway::to(cluster.url(0)).await;
    gateway.notes.lock().faults = vec![
        Fault::Status(StatusCode::GATEWAY_TIMEOUT),
        Fault::Status(StatusCode::BAD_GATEWAY),
        Fault::Body(b"\0\0\0\0\0"),
        Fault::Body(&[0xff; 40]),
    ];
    connect([&gateway.url]).increment(MARKED, 1).await.unwrap();
    assert!(gateway.notes.lock().faults.is_empty());
    assert_eq!(number(cluster.node(0), MARKED).await, 1);
    cluster.stop().await;
}

#[tokio::test]
async fn a_write_whose_answer_cannot_be_read_may_have_been_applied() {
    let cluster = Cluster::start(1).await;
    let gateway = Gateway::to(cluster.url(0)).await;
    let db = connect([&gateway.url]);
    // A valid frame, whose answer is the byte 255.
    gateway.notes.lock().faults = vec![Fault::Body(b"\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0\x01\xff"); 2];
    assert_eq!(
        db.put(MARKED, "v").await.unwrap_err().kind(),
        ErrorKind::OutcomeUnknown
    );
    assert!(!db.get(MARKED).await.unwrap_err().may_have_written());
    assert_eq!(text(&db, MARKED).await, "v");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_silent_server_does_not_prolong_the_wait_for_readiness() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (db, began) = (
        connect([silent.local_addr().unwrap().to_string()]),
        tokio::time::Instant::now(),
    );
    let error = db.wait_until_ready(Duration::from_secs(1)).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotReady);
    assert!(began.elapsed() < Duration::from_secs(2));
}

#[tokio::test]
async fn a_dropped_call_closes_its_request() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let db = connect([silent.local_addr().unwrap().to_string()]);
    let arrived = async {
        let (mut stream, _) = silent.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        stream
    };
    let mut stream = tokio::select! {
        answer = db.get("k").timeout(10 * PATIENCE).into_future() => panic!("{answer:?}"),
        stream = arrived => stream,
    };
    let closed = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut Vec::new()))
        .await
        .is_ok();
    assert!(closed);
}

#[tokio::test]
async fn writes_and_a_watch_continue_when_their_server_stops() {
    let cluster = Cluster::start(3).await;
    let db = connect((0..3).map(|place| cluster.url(place)));
    let mut watcher = db.watch().prefix("w").await.unwrap();
    db.put("w1", "").await.unwrap();
    assert_eq!(next_key(&mut watcher).await, b"w1");
    let count = async {
        for _ in 0..20 {
            db.increment("n", 1).await.unwrap();
        }
    };
    let ((), stopped) = tokio::join!(count, cluster.node(0).shutdown());
    stopped.unwrap();
    db.put("w2", "").await.unwrap();
    assert_eq!(next_key(&mut watcher).await, b"w2");
    assert_eq!(number(&db, "n").await, 20);
    db.shutdown().await.unwrap();
    assert_eq!(
        watcher.next().await.unwrap().unwrap_err().kind(),
        ErrorKind::ShuttingDown
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_write_and_a_watch_outlast_the_restart_of_the_only_server() {
    let cluster = Cluster::start(1).await;
    let gateway = Gateway::to(cluster.url(0)).await;
    let db = connect([&gateway.url]);
    let mut watcher = db.watch().await.unwrap();
    let dirs = cluster.stop().await;
    let restart = async {
        eventually("attempts fail", async || {
            (gateway.notes.lock().batches.len() > 2).then_some(())
        })
        .await;
        let node = Concord::open(with_http(Config::at(dirs[0].path())))
            .await
            .unwrap();
        gateway.notes.lock().node = format!("http://{}", node.http_address().unwrap());
        node
    };
    let (put, key, node) = tokio::join!(db.put("k", "v").into_future(), next_key(&mut watcher), restart);
    put.unwrap();
    assert_eq!(key, b"k");
    node.shutdown().await.unwrap();
}

#[tokio::test]
async fn calls_share_requests_within_the_limit_of_a_proxy_and_a_slow_one_delays_none() {
    let cluster = Cluster::start(1).await;
    let gateway = Gateway::to(cluster.url(0)).await;
    let db = connect([&gateway.url]);
    let value = "v".repeat(4_000);
    db.put("small", value.as_str()).await.unwrap();
    db.put("large", "v".repeat(200_000)).await.unwrap();
    gateway.notes.lock().batches.clear();
    // This read is answered only after all the writes, which follow the reads of its own batch.
    let slow = db
        .get("small")
        .min_revision(Revision::new(db.revision().get() + 300));
    let others = async {
        let keys = ["small"; 40].into_iter().chain(["large"; 2]);
        let lengths = join_all(keys.map(async |key| text(&db, key).await.len())).await;
        assert_eq!(lengths.iter().sum::<usize>(), 560_000);
        join_all((0..300).map(async |at| db.put(at.to_string(), value.as_str()).await.unwrap())).await;
    };
    tokio::join!(biased; slow.into_future(), others).0.unwrap();
    let sizes: Vec<_> = gateway.notes.lock().batches.iter().map(Vec::len).collect();
    assert!(sizes[0] > 1 && sizes.len() < 100, "{sizes:?}");
    let error = db.put("k", "v".repeat(1 << 20)).await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::ValueTooLarge && error.message().contains("gateway"),
        "{error}"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_server_of_an_earlier_release_is_passed_or_named() {
    let cluster = Cluster::start(1).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let old = listener.local_addr().unwrap().to_string();
    let router = axum::Router::new().fallback(async || (StatusCode::NOT_FOUND, [(REVISION, "1")]));
    tokio::spawn(axum::serve(listener, router).into_future());
    connect([&old, &cluster.url(0)]).put("k", "v").await.unwrap();
    let error = connect([&old]).put("k", "v").await.unwrap_err();
    assert!(
        error.kind() == ErrorKind::Unsupported && error.message().contains("upgrade the servers"),
        "{error}"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn each_call_has_the_rights_and_the_rate_of_its_token() {
    let cluster = Cluster::start_with_auth(1).await;
    let nobody = connect([cluster.url(0)]);
    let root = nobody.as_principal(ROOT);
    root.tenants().create("acme").await.unwrap();
    let token = root.create_token().role("tenant_acme").await.unwrap();
    let acme = nobody.as_principal(token.secret.expose());
    let handles = [&root, &acme, &nobody, &nobody.as_principal("line\nbreak")];
    let codes =
        join_all(handles.map(async |db| db.put("k", "v").await.err().map(|error| error.code()))).await;
    assert_eq!(
        codes,
        [
            None,
            Some("forbidden"),
            Some("unauthorized"),
            Some("unauthorized")
        ]
    );
    let error = nobody.get("k").await.unwrap_err();
    assert_eq!(error.details().count(), 0, "{error:?}");
    assert!(!format!("{root:?}").contains(ROOT));

    let mut watcher = acme.watch().prefix("acme:").await.unwrap();
    root.tenants().update("acme").max_ops_per_sec(3).await.unwrap();
    let reads = join_all((0..200).map(|_| acme.get("acme:k").into_future())).await;
    let mut errors = reads.into_iter().filter_map(Result::err).peekable();
    assert!(errors.peek().is_some() && errors.all(|error| error.kind() == ErrorKind::RateLimited));
    root.revoke_token(&token.id.to_string()).await.unwrap();
    assert_eq!(
        watcher.next().await.unwrap().unwrap_err().kind(),
        ErrorKind::Unauthorized
    );
    cluster.stop().await;
}

#[tokio::test]
async fn each_call_is_audited_with_its_address_and_counted() {
    let cluster = Cluster::start_as(1, |config| config.audit(AuditConfig::new())).await;
    let db = connect([cluster.url(0)]);
    join_all((0..5).map(async |at| db.put(at.to_string(), "v").await.unwrap())).await;
    db.lease_info(concord_kv::lease::LeaseId::new(9))
        .await
        .unwrap_err();
    let lines = cluster.node(0).audit().query().await.unwrap().lines;
    let is_remote_put =
        |line: &&String| line.contains(r#""put""#) && line.contains(r#""source":"127.0.0.1""#);
    assert_eq!(lines.iter().filter(is_remote_put).count(), 5, "{lines:?}");
    let metrics = crate::api_suite::http_client().get(format!("{}/metrics", cluster.url(0)));
    let metrics = metrics.send().await.unwrap().text().await.unwrap();
    let is_refusal =
        |line: &str| line.contains(r#""CALL""#) && line.contains("4xx") && line.ends_with(" 1.0");
    assert!(metrics.lines().any(is_refusal), "{metrics}");
    cluster.stop().await;
}

#[tokio::test]
async fn a_handle_shows_its_certificate_and_is_told_if_it_has_none() {
    let authority = Authority::new();
    let server: TlsSettings = authority.write("server", &Holder::default());
    let http = HttpConfig::new("127.0.0.1:0").tls(server.ca(authority.path("ca.pem")));
    let node = Concord::open(concord_server::Config::from(Config::temporary()).http_config(http))
        .await
        .unwrap();
    let alice = authority.write(
        "alice",
        &Holder {
            common_name: Some("alice"),
            ..Holder::default()
        },
    );
    let connect = |identity| {
        let config = RemoteConfig::new([format!("localhost:{}", node.http_address().unwrap().port())]);
        let ca_cert = Some(authority.path("ca.pem"));
        Concord::connect_with(config.timeout(PATIENCE).tls(ClientTls { ca_cert, identity })).unwrap()
    };
    connect(Some((alice.certificate, alice.key)))
        .put("k", "v")
        .await
        .unwrap();
    let error = connect(None).get("k").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NoQuorum, "{error}");
    node.shutdown().await.unwrap();
}

#[test]
fn a_handle_works_in_several_runtimes_also_if_one_rests_or_has_ended() {
    let servers = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let cluster = servers.block_on(Cluster::start(1));
    let db = connect([cluster.url(0)]);
    let count = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async { db.increment("n", 1).await }).unwrap();
        runtime
    };
    drop(count());
    let _resting = count();
    assert_eq!(count().block_on(number(&db, "n")), 3);
    servers.block_on(cluster.stop());
}

#[tokio::test]
async fn a_transaction_takes_a_table_of_any_handle_of_its_cluster_and_of_no_other() {
    let (own, other) = (Cluster::start(1).await, Cluster::start(1).await);
    for db in [own.node(0).clone(), connect([own.url(0)])] {
        // These handles have had no answer yet.
        for (cluster, refusal) in [(&other, Some(ErrorKind::InvalidRequest)), (&own, None)] {
            let table = connect([cluster.url(0)]).table::<i64>("n:");
            let done = db.transaction(async |tx| tx.add(&table, "x", 1)).await;
            assert_eq!(done.err().map(|error| error.kind()), refusal);
        }
    }
    assert_eq!(number(own.node(0), "n:x").await, 2);
    own.stop().await;
    other.stop().await;
}
