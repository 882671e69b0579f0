//! Users with passwords, ranges of keys, and a cluster that requires tokens, as HTTP sees them.

use std::time::Duration;

use concord_core::KeyRange;
use concord_kv::access::Permissions;
use concord_kv::{Concord, Config, Secret};

use crate::api_suite::cluster::Cluster;
use crate::api_suite::wire::{Reply, send};

const TTL: Duration = Duration::from_secs(60);

/// Creates an administrator with a password, and makes the cluster require tokens.
async fn require_tokens(db: &Concord) {
    let password = Secret::new("secret");
    db.create_user("boss", Some(password)).await.unwrap();
    db.grant_role("boss", "admin").await.unwrap();
    db.require_tokens(true).await.unwrap();
}

async fn log_in(db: &Concord, name: &str) -> String {
    let token = db.log_in(name, Secret::new("secret"), TTL).await.unwrap();
    token.unwrap().expose().to_owned()
}

async fn ask(url: &str, method: &str, target: &str, token: Option<&str>, body: &str) -> Reply {
    let mut headers = "content-type: application/json".to_owned();
    if let Some(token) = token {
        headers.push_str(&format!("\r\nauthorization: Bearer {token}"));
    }
    send(url, method, target, &headers, body.as_bytes()).await
}

#[tokio::test]
async fn http_needs_a_token_on_every_node_as_soon_as_the_cluster_does() {
    let cluster = Cluster::start(2).await;
    let (db, value) = (cluster.node(0), r#"{"value":1}"#);
    for place in 0..2 {
        assert_eq!(
            ask(&cluster.url(place), "PUT", "/api/v1/kv/k", None, value)
                .await
                .status,
            200
        );
    }
    require_tokens(db).await;
    for place in 0..2 {
        let url = cluster.url(place);
        let token = log_in(cluster.node(place), "boss").await;
        let refused = ask(&url, "PUT", "/api/v1/kv/k", None, value).await;
        assert_eq!((refused.status, refused.code()), (401, "unauthorized".to_owned()));
        assert_eq!(
            ask(&url, "PUT", "/api/v1/kv/k", Some("x"), value).await.status,
            401
        );
        assert_eq!(ask(&url, "GET", "/health", None, "").await.status, 200);
        for other in 0..2 {
            let reply = ask(&cluster.url(other), "PUT", "/api/v1/kv/k", Some(&token), value).await;
            assert_eq!(
                reply.status, 200,
                "a login on node {place} is valid on node {other}"
            );
        }
    }
    db.require_tokens(false).await.unwrap();
    assert_eq!(
        ask(&cluster.url(0), "PUT", "/api/v1/kv/k", None, value)
            .await
            .status,
        200
    );
    cluster.stop().await;
}

#[tokio::test]
async fn http_shows_applies_and_removes_ranges() {
    let cluster = Cluster::start(1).await;
    let (db, url) = (cluster.node(0), cluster.url(0));
    require_tokens(db).await;
    let boss = log_in(db, "boss").await;
    db.create_user("joe", Some(Secret::new("secret"))).await.unwrap();
    db.create_role("app", Permissions::NONE).await.unwrap();
    db.add_permissions("app", &KeyRange::between("b", "d"), super::EDIT)
        .await
        .unwrap();
    db.add_permissions("app", &KeyRange::prefix("x/"), super::READ)
        .await
        .unwrap();
    db.grant_role("joe", "app").await.unwrap();
    let joe = log_in(db, "joe").await;
    for (key, status) in [("a~", 403), ("b", 200), ("c~", 200), ("d", 403), ("x%2F1", 403)] {
        let target = format!("/api/v1/kv/{key}");
        let reply = ask(&url, "PUT", &target, Some(&joe), r#"{"value":1}"#).await;
        assert_eq!(reply.status, status, "{key}");
    }
    let role = ask(&url, "GET", "/api/v1/roles/app", Some(&boss), "")
        .await
        .json();
    let patterns: Vec<&str> = role["data"]["acls"]
        .as_array()
        .unwrap()
        .iter()
        .map(|acl| acl["pattern"].as_str().unwrap())
        .collect();
    assert_eq!(patterns, ["x/*", "[b, d)"]);
    let explained = ask(&url, "GET", "/api/v1/tokens/joe/access?key=c", Some(&boss), "")
        .await
        .json();
    assert_eq!(
        explained["data"]["because"][0]["pattern"], "[b, d)",
        "{explained}"
    );
    let removed = ask(
        &url,
        "DELETE",
        "/api/v1/acls?role=app&pattern=%5Bb,%20d)",
        Some(&boss),
        "",
    )
    .await;
    assert_eq!(removed.status, 200);
    assert_eq!(ask(&url, "GET", "/api/v1/kv/b", Some(&joe), "").await.status, 403);
    cluster.stop().await;
}

/// An operator without a token can create a new one with access to a node's settings.
#[tokio::test]
async fn an_operator_gets_a_new_root_token() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    require_tokens(&db).await;
    db.shutdown().await.unwrap();
    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    assert!(db.root_token().await.is_none(), "there is an administrator");
    db.shutdown().await.unwrap();
    let mut config = Config::at(dir.path());
    config.recover_root = true;
    let db = Concord::open(config).await.unwrap();
    let secret = db
        .root_token()
        .await
        .expect("it is made although there is an administrator");
    let root = db.as_principal(secret.expose());
    assert_eq!(root.whoami().await.unwrap().everywhere, Permissions::ALL);
    db.shutdown().await.unwrap();
}

/// An operator should notice the one node whose settings do not ask for tokens.
#[tokio::test]
async fn a_node_without_authentication_warns_if_there_are_tokens() {
    let cluster = Cluster::start(1).await;
    let db = cluster.node(0);
    let warns = || {
        let warnings = db.status().unwrap().warnings;
        warnings
            .iter()
            .any(|warning| warning.contains("requires no token"))
    };
    assert!(!warns());
    db.create_token().name("t").role("admin").await.unwrap();
    assert!(warns());
    cluster.stop().await;
}
