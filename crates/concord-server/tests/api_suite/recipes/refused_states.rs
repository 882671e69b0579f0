//! The state of an instance stays true while the store refuses to list it, or to keep its cause.

use concord_kv::ErrorKind;
use concord_kv::recipes::InstanceState;
use concord_server::Concord;
use serde_json::{Value as Json, json};

use super::{LONG, open, until};
use crate::api_suite::access::paths::{ask, root};
use crate::api_suite::cluster::{Cluster, ROOT};

const SERVICE: &str = "acme#web";
const REFUSED: &str =
    "failing: it is ready, but a quota, a full store or a unique index keeps it out of the list";

/// Returns the state and the cause of the last instance.
async fn shown(db: &Concord) -> String {
    let one = db.registry().states(SERVICE).await.unwrap().pop().unwrap();
    format!("{}: {}", one.state, one.cause.as_deref().unwrap_or("none"))
}

async fn until_shown(db: &Concord, expected: &str) {
    until(expected, async || shown(db).await == expected).await;
}

async fn limit_keys(db: &Concord, keys: u64) {
    db.tenants().update("acme").max_keys(keys).await.unwrap();
}

async fn leave_no_bytes(db: &Concord) {
    let used = db.tenants().usage("acme").await.unwrap().storage_bytes;
    db.tenants().update("acme").max_storage_bytes(used).await.unwrap();
}

#[tokio::test]
async fn an_instance_that_a_quota_keeps_out_shows_neither_its_old_failure_nor_its_old_drain() {
    let (db, _dir) = open().await;
    db.tenants().create("acme").await.unwrap();
    let registry = db.registry().ttl(LONG);
    let one = registry.register_failing(SERVICE, "a", "address", "404");
    let one = one.await.unwrap();
    limit_keys(&db, 1).await;
    let refused = one.set_serving().await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::QuotaExceeded);
    assert_eq!(shown(&db).await, REFUSED);
    let revision = db.revision();
    one.set_serving().await.unwrap_err();
    one.update("address").await.unwrap_err();
    assert_eq!(db.revision(), revision, "only a change writes");
    limit_keys(&db, 3).await;
    until_shown(&db, "serving: none").await;

    registry.drain(SERVICE, "a").allow_last().await.unwrap();
    limit_keys(&db, 1).await;
    registry.undrain(SERVICE, "a").await.unwrap();
    until_shown(&db, REFUSED).await;
    limit_keys(&db, 2).await;
    until_shown(&db, "serving: none").await;
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_failing_instance_leaves_the_list_and_stays_visible_although_the_quota_refuses_its_cause() {
    let (db, _dir) = open().await;
    db.tenants().create("acme").await.unwrap();
    let registry = db.registry().ttl(LONG);
    let one = registry.register(SERVICE, "a", "address").await.unwrap();
    let fillers = (0..500).map(|number| (format!("acme:{number:0>200}"), ""));
    db.put_many(fillers.collect::<Vec<_>>()).await.unwrap();
    // That is far more than the reserve.
    db.tenants()
        .update("acme")
        .max_storage_bytes(1_u64)
        .await
        .unwrap();
    let refused = one.set_failing(&"x".repeat(1_000)).await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::QuotaExceeded);
    assert!(registry.instances(SERVICE).await.unwrap().is_empty());
    assert_eq!(shown(&db).await, "failing: ");
    assert_eq!(one.state(), Some(InstanceState::Failing));
    db.tenants()
        .update("acme")
        .max_storage_bytes(1_u64 << 20)
        .await
        .unwrap();
    one.set_serving().await.unwrap();
    assert_eq!(registry.instances(SERVICE).await.unwrap().len(), 1);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_instance_that_a_unique_index_keeps_out_says_so() {
    let (db, _dir) = open().await;
    db.tenants().create("acme").await.unwrap();
    let index = db.create_index("port", "$.port").prefix("acme:service:web#");
    index.unique().await.unwrap();
    let registry = db.registry().ttl(LONG);
    let first = registry.register(SERVICE, "a", json!({"port": 80}));
    let first = first.await.unwrap();
    let second = registry.register_failing(SERVICE, "b", json!({"port": 80}), "starts");
    let second = second.await.unwrap();
    let refused = second.set_serving().await.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::UniqueViolation);
    assert_eq!(shown(&db).await, REFUSED);
    first.deregister().await.unwrap();
    until_shown(&db, "serving: none").await;
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_node_keeps_the_state_of_a_client_true_and_lists_it_when_there_is_room() {
    const INSTANCE: &str = "/services/acme%23web/instances/a";
    let cluster = Cluster::start_with_auth(1).await;
    let (db, url) = (cluster.node(0), &cluster.url(0));
    db.tenants().create("acme").await.unwrap();
    let body = r#"{"value":{"address":"a:1"},"ttl":"5m","state":"failing","cause":"404"}"#;
    let lease = root(url, "PUT", INSTANCE, body).await["lease"].take();
    let post = async |route: &str, mut body: Json| {
        body["lease"] = lease.clone();
        let path = format!("{INSTANCE}/{route}");
        let reply = ask(url, ROOT, "POST", &path, &body.to_string()).await;
        match reply.status {
            200 => reply.json()["data"]["state"].take(),
            _ => json!(reply.code()),
        }
    };
    limit_keys(db, 1).await;
    assert_eq!(post("update", json!({"state": "serving"})).await, "failing");
    assert_eq!(shown(db).await, REFUSED);
    assert_eq!(post("keep_alive", json!({})).await, "failing");
    limit_keys(db, 2).await;
    assert_eq!(post("keep_alive", json!({})).await, "serving");

    leave_no_bytes(db).await;
    let long = "x".repeat(1_000);
    assert_eq!(post("update", json!({"value": long})).await, "quota_exceeded");
    assert_eq!(shown(db).await, "serving: none");
    let failing = json!({"state": "failing", "cause": long});
    assert_eq!(post("update", failing).await, "failing");
    assert_eq!(shown(db).await, format!("failing: {long}"));
    assert_eq!(post("update", json!({"state": "serving"})).await, "serving");
    let listed = root(url, "GET", "/services/acme%23web", "").await;
    assert_eq!(listed["instances"][0]["value"], json!({"address": "a:1"}));
    cluster.stop().await;
}

#[tokio::test]
async fn an_instance_is_listed_although_that_takes_more_requests_than_the_rate_allows_at_once() {
    let (db, _dir) = open().await;
    db.tenants().create("acme").max_ops_per_sec(2).await.unwrap();
    let token = db.create_token().role("tenant_acme").await.unwrap();
    let registry = db.as_principal(token.secret.expose()).registry().ttl(LONG);
    let _one = registry.register(SERVICE, "a", "address").await.unwrap();
    assert_eq!(shown(&db).await, "serving: none");
    db.shutdown().await.unwrap();
}
