//! The registry for other programs: replacements, observers, tenants and Prometheus.

use std::time::Instant;

use concord_server::Concord;
use futures::TryStreamExt as _;
use reqwest::Method;
use serde_json::{Value as Json, json};

use super::{LONG, open, soon};
use crate::api_suite::access::paths::{ask, root};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::json::{Routes, Sse, number};
use crate::api_suite::wire::send;

async fn register(url: &str, path: &str, value: Json) -> Json {
    let (write, read) = (url.to_owned(), url.to_owned());
    let (routes, body) = (Routes { write, read }, json!({"value": value, "ttl": "5m"}));
    let path = format!("services/{path}");
    routes.send(Method::PUT, &path, Some(body)).await.unwrap()
}

#[tokio::test]
async fn a_replacement_is_one_revision_and_leaves_no_lease() {
    let cluster = Cluster::start(1).await;
    let (db, url) = (cluster.node(0), cluster.url(0));
    let mut last = number(&register(&url, "web/instances/a", json!("v")).await["token"]);
    for _ in 0..5 {
        let token = number(&register(&url, "web/instances/a", json!("v")).await["token"]);
        assert_eq!((token, db.revision().get()), (last + 1, last + 1));
        last = token;
    }
    let leases = send(&url, "GET", "/api/v1/leases", "", b"").await.json();
    assert_eq!(leases["data"]["leases"].as_array().unwrap().len(), 1);
    let own = db.registry().ttl(LONG).register("web", "a", "v").await.unwrap();
    assert_eq!(db.revision().get(), last + 1);
    own.deregister().await.unwrap();
    cluster.stop().await;
}

async fn fill(db: &Concord, count: usize) {
    for instance in 0..count {
        db.put(format!("service:web#{instance}"), "v").await.unwrap();
    }
}

#[tokio::test]
async fn an_observer_that_is_behind_gets_the_present_after_a_few_lists() {
    let (db, _dir) = open().await;
    let mut lists = db.registry().watch("web").unwrap();
    let mut next = async || soon("a list", lists.try_next()).await.unwrap().unwrap().len();
    assert_eq!(next().await, 0);
    fill(&db, 100).await;
    let mut received = 1;
    while next().await < 100 {
        received += 1;
    }
    assert!(received <= 20, "{received} lists");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn observers_over_http_get_about_ten_lists_a_second_and_the_last_one() {
    let cluster = Cluster::start(1).await;
    let mut observers = Vec::new();
    for _ in 0..3 {
        let mut observer = Sse::open(&cluster.url(0), "services/web/observe", None).await;
        assert_eq!(observer.news().await.1["instances"], json!([]));
        observers.push(observer);
    }
    let began = Instant::now();
    fill(cluster.node(0), 200).await;
    for mut observer in observers {
        let mut received = 1;
        while observer.news().await.1["instances"].as_array().unwrap().len() < 200 {
            received += 1;
        }
        assert!(
            received <= 12 + began.elapsed().as_millis() / 100,
            "{received} lists"
        );
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_tenant_sees_its_own_services_and_no_others_at_any_read_level() {
    let cluster = Cluster::start_with_auth(1).await;
    let url = cluster.url(0);
    for id in ["acme", "other"] {
        root(&url, "POST", "/tenants", &json!({"id": id}).to_string()).await;
        let path = format!("/services/{id}%23web/instances/a");
        root(&url, "PUT", &path, r#"{"value":"a:1","ttl":"5m"}"#).await;
    }
    let issued = root(&url, "POST", "/tokens", r#"{"roles":["tenant_acme"]}"#).await;
    let token = issued["token"].as_str().unwrap();
    let get = async |path: String| ask(&url, token, "GET", &path, "").await;
    for level in ["consistency=leader", "consistency=eventual"] {
        for all in ["all=true", "all=false"] {
            let listed = get(format!("/services?{all}&{level}")).await.json();
            assert_eq!(
                listed["data"]["services"],
                json!([{"service": "acme#web", "instances": 1}])
            );
        }
        let targets = get(format!("/prometheus/targets?{level}")).await;
        assert_eq!(targets.json().as_array().unwrap().len(), 1);
        assert_eq!(
            targets.header("x-concord-staleness-ms").is_some(),
            level.ends_with("eventual")
        );
        for path in [
            "services/other%23web?",
            "services/other%23web/observe?",
            "prometheus/targets?service=other%23web&",
        ] {
            let refused = get(format!("/{path}{level}")).await;
            let body = String::from_utf8_lossy(&refused.body);
            assert!(
                body.contains("forbidden") && !body.contains("a:1"),
                "{path}: {body}"
            );
        }
    }
    let all = root(&url, "GET", "/services?all=true", "").await;
    assert_eq!(all["services"].as_array().unwrap().len(), 2);
    cluster.stop().await;
}

#[tokio::test]
async fn prometheus_gets_the_instances_with_an_address() {
    let cluster = Cluster::start(1).await;
    let url = cluster.url(0);
    let described = json!({"address": "b:2", "labels": {"id": "007", "no name": "x"}});
    for (path, value) in [
        ("web/instances/a", json!("a:1")),
        ("web/instances/b", described),
        ("web/instances/c", json!({"port": 3})),
        ("db/instances/d", json!("d:4")),
    ] {
        register(&url, path, value).await;
    }
    let targets = async |query: &str| {
        let reply = send(
            &url,
            "GET",
            &format!("/api/v1/prometheus/targets{query}"),
            "",
            b"",
        )
        .await;
        assert_eq!(reply.header("content-type"), Some("application/json"));
        reply.json()
    };
    let expected = json!([
        {"targets": ["a:1"], "labels": {"__meta_concord_service": "web", "__meta_concord_instance": "a"}},
        {"targets": ["b:2"], "labels": {"__meta_concord_service": "web", "__meta_concord_instance": "b", "id": "007"}},
    ]);
    assert_eq!(targets("?service=web").await, expected);
    assert_eq!(targets("").await.as_array().unwrap().len(), 3);
    assert_eq!(targets("?service=none").await, json!([]));
    cluster.stop().await;
}
