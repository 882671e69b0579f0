//! The login with a password over HTTP.

use std::time::Duration;

use concord_kv::Secret;
use concord_server::{Concord, EtcdConfig};
use serde_json::json;

use super::paths::ask;
use crate::api_suite::cluster::{Cluster, with_http};
use crate::api_suite::patience::eventually;
use crate::api_suite::wire::{Reply, send};

const PATH: &str = "/api/v1/login";
const JSON: &str = "content-type: application/json";
const HOUR: Duration = Duration::from_secs(3_600);

/// Starts a node without authentication, whose logins last an hour. It has the user `system:joe` of etcd.
async fn start() -> Cluster {
    let cluster = Cluster::start_listening(1, |mut config| {
        let mut etcd = EtcdConfig::new("127.0.0.1:0");
        etcd.token_ttl = HOUR;
        config.bcrypt_cost = 4;
        with_http(config).etcd_config(etcd)
    })
    .await;
    let db = cluster.node(0);
    db.create_user(JOE, Some(Secret::new("sécret"))).await.unwrap();
    db.grant_role(JOE, "admin").await.unwrap();
    cluster
}

const JOE: &str = "etcd@system@3ajoe";

async fn log_in(url: &str, name: &str, password: &str) -> Reply {
    let body = json!({ "name": name, "password": password }).to_string();
    send(url, "POST", PATH, JSON, body.as_bytes()).await
}

async fn is_required(url: &str, headers: &str) -> bool {
    let answer = send(url, "GET", PATH, headers, b"").await.json();
    answer["data"]["required"].as_bool().unwrap()
}

#[tokio::test]
async fn a_password_gives_a_token_until_it_changes() {
    let cluster = start().await;
    let (db, url): (&Concord, _) = (cluster.node(0), &cluster.url(0));
    assert!(!is_required(url, "").await);
    assert!(log_in(url, "anyone", "x").await.json()["data"]["token"].is_null());
    db.require_tokens(true).await.unwrap();
    assert!(is_required(url, "").await && is_required(url, "authorization: Basic eA==").await);

    let wrong = log_in(url, "system:joe", "other").await;
    assert_eq!(wrong.status, 401);
    assert_eq!(wrong.json()["error"]["code"], "unauthorized");
    assert_eq!(log_in(url, "nobody", "sécret").await.body, wrong.body);
    let right = log_in(url, "system:joe", "sécret").await;
    assert_eq!(right.header("cache-control"), Some("no-store"));
    let login = &right.json()["data"];
    assert_eq!(login["ttl_ms"], 3_600_000);
    let token = login["token"].as_str().unwrap();
    let through_proxy = format!("authorization: Basic eA==\r\nx-api-key: {token}");
    assert!(!is_required(url, &through_proxy).await);
    let whoami = send(url, "GET", "/api/v1/whoami", &through_proxy, b"").await;
    assert_eq!(whoami.json()["data"]["token"]["name"], JOE);

    db.set_password(JOE, Some(Secret::new("new"))).await.unwrap();
    assert_eq!(ask(url, token, "GET", "/whoami", "").await.status, 401);
    cluster.stop().await;
}

#[tokio::test]
async fn a_request_over_http_renews_a_login() {
    let cluster = start().await;
    let db = cluster.node(0);
    db.require_tokens(true).await.unwrap();
    let token = db
        .log_in(JOE, Secret::new("sécret"), HOUR / 4)
        .await
        .unwrap()
        .unwrap();
    let caller = concord_kv::interface::Caller::showing(token.expose());
    let is_due = || db.service().due_extension(&caller, HOUR).is_some();
    assert!(is_due());
    assert_eq!(
        ask(&cluster.url(0), token.expose(), "GET", "/whoami", "")
            .await
            .status,
        200
    );
    eventually("the renewal", async || (!is_due()).then_some(())).await;
    cluster.stop().await;
}

#[tokio::test]
async fn a_malformed_login_is_rejected_without_its_password() {
    let cluster = start().await;
    let url = &cluster.url(0);
    cluster.node(0).require_tokens(true).await.unwrap();
    for body in [
        r#"{"name":"a","password":987654}"#,
        r#"{"name":"a","987654":""}"#,
        "987654",
    ] {
        let reply = send(url, "POST", PATH, JSON, body.as_bytes()).await;
        assert_eq!(reply.status, 400, "{body}");
        assert!(!String::from_utf8_lossy(&reply.body).contains("987654"), "{body}");
    }
    assert_eq!(log_in(url, "a", &"x".repeat(10_000)).await.status, 413);
    assert_eq!(
        send(url, "POST", PATH, "content-type: text/plain", b"{}")
            .await
            .status,
        415
    );
    cluster.stop().await;
}
