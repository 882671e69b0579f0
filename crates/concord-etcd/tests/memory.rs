//! The memory for large answers. This test has a process of its own, because all answers of a process share the memory.

use std::time::Duration;

use concord_etcd::Etcd;
use concord_kv::interface::room;
use concord_kv::{Concord, Config};
use concord_net::tls::{Trust, client_config};
use reqwest::StatusCode;

/// A record is copied before it is sorted, and again into the message.
#[tokio::test]
async fn a_sorted_answer_reserves_memory_for_its_records_and_its_message() {
    let config = Config::temporary().interface(Etcd::at("127.0.0.1:0"));
    let db = Concord::open(config).await.unwrap();
    db.wait_until_ready(Duration::from_secs(60)).await.unwrap();
    for number in 0..60 {
        db.put(format!("k{number}"), "x".repeat(10_000)).await.unwrap();
    }
    // The library needs a TLS configuration even for plain HTTP.
    let tls = client_config(Trust::Authorities(Vec::new()), None).unwrap();
    let client = reqwest::Client::builder().tls_backend_preconfigured(tls);
    let client = client.no_proxy().build().unwrap();
    let url = format!("http://{}/v3/kv/range", db.etcd_address().unwrap());
    let range = async |order: &str| {
        let request = format!(r#"{{"key":"AA==","range_end":"AA==","sort_target":"{order}"}}"#);
        let answer = client.post(&url).body(request).send().await.unwrap();
        let status = answer.status();
        (status, answer.bytes().await.unwrap().len() > 600_000)
    };
    // The rest is enough for one copy of the records, and not for two. The gateway needs four times as much.
    let [answers, ..] = room::usage();
    let taken = room::seat(answers.bytes_max - 4 * 900_000).await;
    assert_eq!(range("KEY").await, (StatusCode::OK, true));
    let waiting = tokio::time::timeout(Duration::from_millis(300), range("VALUE")).await;
    assert!(waiting.is_err(), "{waiting:?}");
    drop(taken);
    assert_eq!(range("VALUE").await, (StatusCode::OK, true));
    db.shutdown().await.unwrap();
}
