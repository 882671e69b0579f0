//! I38: concurrent requests, quotas and bad leases give a lock one holder, and a refusal changes nothing.

use std::time::Duration;

use concord_kv::ErrorKind;
use reqwest::Method;
use serde_json::{Value as Json, json};

use super::{LONG, until};
use crate::api_suite::access::paths::{ask, root};
use crate::api_suite::cluster::Cluster;
use crate::api_suite::json::{Outcome, Routes, number};
use crate::api_suite::tenants::member;
use crate::api_suite::wire::send;

const ROUNDS: usize = 40;

async fn start() -> (Cluster, Routes) {
    let cluster = Cluster::start(1).await;
    let (write, read) = (cluster.url(0), cluster.url(0));
    (cluster, Routes { write, read })
}

async fn post(routes: &Routes, path: &str, body: Json) -> Outcome<Json> {
    routes.send(Method::POST, path, Some(body)).await
}

async fn grant(routes: &Routes) -> u64 {
    number(&post(routes, "leases", json!({"ttl": "5m"})).await.unwrap()["id"])
}

async fn release(routes: &Routes, name: &str, held: &Json) {
    let path = format!("locks/{name}?lease={}&token={}", held["lease"], held["token"]);
    delete(routes, path).await;
}

async fn delete(routes: &Routes, path: String) {
    routes.send(Method::DELETE, &path, None).await.unwrap();
}

async fn lease_count(routes: &Routes) -> usize {
    routes.fetch("leases").await.unwrap()["leases"]
        .as_array()
        .unwrap()
        .len()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i38_a_release_beside_an_acquire_ends_no_lease_and_no_other_lock() {
    let (cluster, routes) = start().await;
    let lease = grant(&routes).await;
    for _ in 0..ROUNDS {
        let first = post(&routes, "locks/a", json!({"lease": lease})).await.unwrap();
        let ((), held) = tokio::join!(
            release(&routes, "a", &first),
            post(&routes, "locks/b", json!({"lease": lease})),
        );
        let shown = routes.fetch("locks/b").await.unwrap();
        assert_eq!(shown["holder"]["token"], held.unwrap()["token"]);
        release(&routes, "b", &shown["holder"]).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn i38_only_the_first_of_a_queue_is_told_that_it_holds_the_lock() {
    let (cluster, routes) = start().await;
    let (one, other) = (grant(&routes).await, grant(&routes).await);
    for round in 0..ROUNDS {
        let path = format!("locks/{round}");
        let answers = tokio::join!(
            post(&routes, &path, json!({"lease": other})),
            post(&routes, &path, json!({"lease": one, "wait": "5ms"})),
            post(&routes, &path, json!({"lease": one})),
        );
        let holder = routes.fetch(&path).await.unwrap()["holder"].take();
        let granted: Vec<_> = <[_; 3]>::from(answers).into_iter().flatten().collect();
        assert_ne!(granted, [] as [Json; 0]);
        assert!(
            granted.iter().all(|held| held["token"] == holder["token"]),
            "{granted:?}"
        );
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_free_lock_is_granted_however_short_the_wait_and_takes_one_entry() {
    let (cluster, routes) = start().await;
    let entries = || cluster.node(0).status().unwrap().last_index.get();
    let lease = grant(&routes).await;
    for body in [
        json!({"wait": "1ms"}),
        json!({"ttl": "5m"}),
        json!({"lease": lease, "wait": "1ms"}),
        json!({"lease": lease}),
    ] {
        let mut fewest = u64::MAX;
        // The node also writes entries of its own, for example for its clock.
        for _ in 0..5 {
            let before = entries();
            let held = post(&routes, "locks/a", body.clone()).await.unwrap();
            release(&routes, "a", &held).await;
            fewest = fewest.min(entries() - before);
        }
        assert_eq!(fewest, 2, "{body}");
    }
    assert_eq!(
        lease_count(&routes).await,
        1,
        "only the lease of the client stays"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn i38_a_refused_request_leaves_no_lease_and_no_key() {
    let (cluster, routes) = start().await;
    let held = post(&routes, "locks/a", json!({"ttl": "5m"})).await.unwrap();
    let url = cluster.url(0);
    for (number, body) in [r#"{"ttl":"5m"}"#, r#"{"ttl":"5m","wait":"5ms"}"#]
        .iter()
        .enumerate()
    {
        for named in [String::new(), format!("\r\nidempotency-key: {number}")] {
            let headers = format!("content-type: application/json{named}");
            let refused = send(&url, "POST", "/api/v1/locks/a", &headers, body.as_bytes()).await;
            assert_eq!(refused.code(), "condition_failed");
            assert_eq!(refused.json()["error"]["details"]["token"], held["token"]);
            assert_eq!(lease_count(&routes).await, 1, "{body} {named}");
        }
    }
    assert_eq!(routes.fetch("locks/a").await.unwrap()["waiting"], json!([]));

    let register = async |body: Json| {
        routes
            .send(Method::PUT, "services/web/instances/a", Some(body))
            .await
    };
    let living = register(json!({"value": "living", "ttl": "5m"})).await.unwrap();
    let ended = grant(&routes).await;
    delete(&routes, format!("leases/{ended}")).await;
    let refused = register(json!({"value": "late", "lease": ended}))
        .await
        .unwrap_err();
    assert_eq!(
        (refused.code.as_str(), refused.may_have_written),
        ("lease_not_found", false)
    );
    let listed = routes.fetch("services/web").await.unwrap();
    assert_eq!(listed["instances"][0]["token"], living["token"]);
    cluster.stop().await;
}

#[tokio::test]
async fn i38_the_retry_of_an_applied_request_is_no_definite_refusal_after_its_lease_has_ended() {
    let (cluster, routes) = start().await;
    let url = cluster.url(0);
    for (method, path) in [("POST", "elections/e"), ("PUT", "services/web/instances/a")] {
        let lease = grant(&routes).await;
        let position = &routes.fetch("write-position").await.unwrap()["position"];
        let headers =
            format!("content-type: application/json\r\nx-concord-write-id: {position}-{lease:032x}");
        let (path, body) = (
            format!("/api/v1/{path}"),
            json!({"lease": lease, "value": "v"}).to_string(),
        );
        assert_eq!(
            send(&url, method, &path, &headers, body.as_bytes()).await.status,
            200
        );
        delete(&routes, format!("leases/{lease}")).await;
        assert_eq!(
            send(&url, method, &path, &headers, body.as_bytes()).await.code(),
            "outcome_unknown"
        );
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_second_campaign_of_the_leader_publishes_its_value() {
    let (cluster, routes) = start().await;
    let lease = grant(&routes).await;
    let campaign = async |value| post(&routes, "elections/e", json!({"lease": lease, "value": value})).await;
    let (first, second) = (campaign("old").await.unwrap(), campaign("new").await.unwrap());
    assert_eq!(first["token"], second["token"]);
    assert_eq!(
        routes.fetch("elections/e").await.unwrap()["holder"]["value"],
        "new"
    );
    cluster.stop().await;
}

#[tokio::test]
async fn i38_a_request_that_is_refused_for_its_rate_or_its_lease_holds_nothing() {
    let cluster = Cluster::start_with_auth(1).await;
    let url = cluster.url(0);
    root(&url, "POST", "/tenants", r#"{"id":"acme","max_ops_per_sec":3}"#).await;
    let issued = root(&url, "POST", "/tokens", r#"{"roles":["tenant_acme"]}"#).await;
    let token = issued["token"].as_str().unwrap();
    let foreign = root(&url, "POST", "/leases", r#"{"ttl":"5m"}"#).await["id"].take();
    let own = ask(&url, token, "POST", "/leases", r#"{"ttl":"5m"}"#)
        .await
        .json()["data"]["id"]
        .take();
    let lifetimes = [
        json!({"lease": own}),
        json!({"ttl": "5m"}),
        json!({"lease": foreign}),
    ];
    let (mut round, mut limited) = (0, 0);
    while round < ROUNDS || limited < 5 {
        let mut body = lifetimes[round % 3].clone();
        let (method, path, shown) = if round % 2 == 0 {
            ("POST", format!("/locks/acme%23{round}"), "/holder/token")
        } else {
            body["value"] = "v".into();
            (
                "PUT",
                format!("/services/acme%23{round}/instances/a"),
                "/instances/0/token",
            )
        };
        let answer = ask(&url, token, method, &path, &body.to_string()).await;
        let state = root(&url, "GET", path.trim_end_matches("/instances/a"), "").await;
        assert_eq!(
            state.pointer(shown),
            answer.json().pointer("/data/token"),
            "{path} {body}"
        );
        assert!(answer.status != 200 || body["lease"] != foreign);
        limited += usize::from(answer.status == 429);
        round += 1;
    }
    cluster.stop().await;
}

#[tokio::test]
async fn a_busy_tenant_keeps_its_locks_but_cannot_flood_the_log_with_renewals() {
    let cluster = Cluster::start_with_auth(1).await;
    let url = cluster.url(0);
    root(&url, "POST", "/tenants", r#"{"id":"acme","max_ops_per_sec":2}"#).await;
    let issued = root(&url, "POST", "/tokens", r#"{"roles":["tenant_acme"]}"#).await;
    let token = issued["token"].as_str().unwrap();
    let held = ask(&url, token, "POST", "/locks/acme%23a", r#"{"ttl":"8s"}"#)
        .await
        .json();
    let body = json!({"lease": held["data"]["lease"]}).to_string();
    let renew = async || {
        ask(&url, token, "POST", "/locks/acme%23a/keep_alive", &body)
            .await
            .status
    };
    let write = async || {
        ask(&url, token, "PUT", "/kv/acme:k", r#"{"value":1}"#)
            .await
            .status
    };
    until("early renewals are refused", async || renew().await == 429).await;
    // The renewal is timely after a second, by the clock of the cluster.
    let began = std::time::Instant::now();
    until("the tenant is busy", async || {
        write().await == 429 && began.elapsed() > Duration::from_millis(1_500)
    })
    .await;
    assert_eq!(renew().await, 200);
    cluster.stop().await;
}

#[tokio::test]
async fn a_guard_is_released_although_its_tenant_has_spent_its_rate() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    db.tenants().create("acme").max_ops_per_sec(10).await.unwrap();
    let acme = member(db, "acme").await;
    let guard = acme.lock("acme#a").ttl(LONG).acquire().await.unwrap();
    db.tenants().update("acme").max_ops_per_sec(2).await.unwrap();
    until("the rate is spent", async || {
        acme.put("acme:k", "v").await.is_err()
    })
    .await;
    guard.release().await.unwrap();
    assert!(db.lock("acme#a").line().await.unwrap().is_empty());
    cluster.stop().await;
}

#[tokio::test]
async fn the_leases_of_a_deleted_tenant_do_not_count_for_a_new_one() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    for _ in 0..2 {
        db.tenants()
            .create("acme")
            .adopt_keys()
            .max_leases(1)
            .await
            .unwrap();
        let acme = member(db, "acme").await;
        let lease = acme.lease_grant(LONG).await.unwrap();
        acme.put("acme:k", "v").lease(lease.id).await.unwrap();
        assert_eq!(
            acme.lease_grant(LONG).await.unwrap_err().kind(),
            ErrorKind::QuotaExceeded
        );
        db.tenants().delete("acme").await.unwrap();
        assert!(db.exists("acme:k").await.unwrap().data, "a holder keeps its key");
    }
    cluster.stop().await;
}
