//! The drivers against a real node, and against servers that refuse, break off or stay silent.

use std::convert::Infallible;
use std::sync::Arc;

use concord_server::{Concord, Config};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::driver::{Driver, Watch};
use super::embedded::Embedded;
use super::fan_out::FanOut;
use super::grpc::{Grpc, leader};
use super::http::Http;
use super::redis::Redis;
use super::*;

fn options(workload: Workload) -> Options {
    Options {
        workload,
        seconds: 0.1,
        warmup_seconds: 0.0,
        timeout_seconds: 10.0,
        ..Options::of(DriverKind::Nothing)
    }
}

fn keys() -> Arc<KeySpace> {
    Arc::new(KeySpace::new(20, 100, 1))
}

/// Measures for longer each time, until an operation has ended within a measurement. A disk may stall for
/// longer than the first one takes.
async fn measure(driver: &impl Driver, options: &Options) -> Row {
    let mut options = options.clone();
    loop {
        let outcome = run(driver, &keys(), &options, 2).await.unwrap();
        if outcome.operations > 0 || !outcome.errors.is_empty() || options.seconds > 30.0 {
            return Row { callers: 2, outcome };
        }
        options.seconds *= 2.0;
    }
}

/// Writes, reads and watches. A node of Concord serves all of it.
async fn serves(driver: impl Watch) {
    preload(&driver, &keys(), &options(Workload::Put)).await.unwrap();
    for workload in [Workload::Put, Workload::Get] {
        let row = measure(&driver, &options(workload)).await;
        assert!(row.is_clean(), "{workload:?}: {:?}", row.outcome);
    }
    let watched = FanOut::new(driver, keys(), 5);
    let row = measure(&watched, &options(Workload::Watch)).await;
    assert!(row.is_clean(), "{:?}", row.outcome);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_is_loaded_by_each_interface() {
    let config = Config::from(concord_handle::Config::temporary())
        .http("127.0.0.1:0")
        .etcd("127.0.0.1:0");
    let node = Concord::open(config).await.unwrap();
    let http = vec![node.http_address().unwrap().to_string()];
    let etcd = vec![node.etcd_address().unwrap().to_string()];
    serves(Http::new(http.clone(), Consistency::Leader)).await;
    let shared = Http::new(http.clone(), Consistency::Leader).with_shared_watch_connections();
    let row = measure(&FanOut::new(shared, keys(), 12), &options(Workload::Watch)).await;
    assert!(row.is_clean(), "{:?}", row.outcome);
    let handle = Embedded::connect(&http, Consistency::Leader).unwrap();
    for workload in [Workload::Put, Workload::Get] {
        let row = measure(&handle, &options(workload)).await;
        assert!(row.is_clean(), "{workload:?}: {:?}", row.outcome);
    }
    assert_eq!(leader(&etcd).await, Ok(0));
    serves(Grpc::new(etcd.clone(), Consistency::Leader)).await;
    let pages = grpc::pages::Pages::new(Grpc::new(etcd, Consistency::Leader), &keys(), 7);
    assert!(measure(&pages, &options(Workload::Get)).await.is_clean());
    node.put("one more", "value").await.unwrap();
    assert!(!measure(&pages, &options(Workload::Get)).await.is_clean());
    node.shutdown().await.unwrap();
}

/// Asserts that there is no rate, and that the errors say why.
async fn fails(driver: impl Driver, options: &Options, why: &str) {
    let row = measure(&driver, options).await;
    assert_eq!((row.operations_per_second(), row.micros(0.5)), (None, None));
    let errors = &row.outcome.errors;
    assert!(errors.keys().all(|error| error.contains(why)), "{errors:?}");
    assert!(!errors.is_empty());
    let preloaded = preload(&driver, &keys(), options).await;
    assert!(preloaded.is_err_and(|error| error.contains(why)));
}

/// Starts a server that sends these bytes for whatever it receives.
async fn parrot(answer: &'static [u8]) -> Vec<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                while stream.read(&mut [0; 4096]).await.is_ok_and(|count| count > 0) {
                    if stream.write_all(answer).await.is_err() {
                        return;
                    }
                }
            });
        }
    });
    vec![address]
}

/// Starts a member of etcd that has lost its leader.
async fn leaderless() -> Vec<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let refuse = service_fn(|_| async {
                let status = tonic::Status::unavailable("etcdserver: no leader");
                Ok::<_, Infallible>(status.into_http::<tonic::body::Body>())
            });
            tokio::spawn(
                http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), refuse),
            );
        }
    });
    vec![address]
}

#[tokio::test]
async fn store_that_refuses_has_no_rate() {
    let put = options(Workload::Put);
    let busy = parrot(b"HTTP/1.1 503 Busy\r\nContent-Length: 20\r\n\r\n{\"code\":\"not_ready\"}").await;
    fails(
        Http::new(busy, Consistency::Leader),
        &put,
        "status 503: not_ready",
    )
    .await;
    let loading = parrot(b"-LOADING Redis is loading the dataset in memory\r\n").await;
    fails(Redis::new(loading), &put, "LOADING").await;
    let leaderless = leaderless().await;
    assert!(
        leader(&leaderless)
            .await
            .is_err_and(|error| error.contains("no leader"))
    );
    fails(
        Grpc::new(leaderless, Consistency::Leader),
        &put,
        "Unavailable: etcdserver: no leader",
    )
    .await;
}

#[tokio::test]
async fn store_that_is_not_there_has_no_rate() {
    let put = options(Workload::Put);
    let nowhere = vec![concord_launch::free_address().unwrap().to_string()];
    fails(Http::new(nowhere.clone(), Consistency::Leader), &put, "connect:").await;
    fails(Redis::new(nowhere.clone()), &put, "connect:").await;
    fails(Grpc::new(nowhere, Consistency::Leader), &put, "connect:").await;
}

#[tokio::test]
async fn store_that_never_answers_ends_the_measurement() {
    // The system accepts connections for a listener that does not.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoints = vec![silent.local_addr().unwrap().to_string()];
    let put = Options {
        timeout_seconds: 0.1,
        ..options(Workload::Put)
    };
    let why = "no answer within 0.1 s";
    fails(Http::new(endpoints.clone(), Consistency::Leader), &put, why).await;
    fails(Redis::new(endpoints.clone()), &put, why).await;
    fails(Grpc::new(endpoints, Consistency::Leader), &put, why).await;
}

#[tokio::test]
async fn wrong_value_has_no_rate() {
    let other = parrot(b"$5\r\nother\r\n").await;
    let row = measure(&Redis::new(other), &options(Workload::Get)).await;
    assert_eq!(row.operations_per_second(), None);
    assert!(
        row.outcome
            .errors
            .keys()
            .all(|error| error.starts_with("wrong answer"))
    );
}
