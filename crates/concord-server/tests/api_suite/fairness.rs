//! Tenants and logins cannot starve each other, and a withdrawn credential stops working.

use std::time::Duration;

use concord_kv::config::AuditConfig;
use concord_kv::tenants::Limit;
use concord_kv::{Concord, Config, ErrorKind, Secret};
use futures::future::join_all;
use serde_json::Value as Json;

use crate::api_suite::access::paths::{ask, root};
use crate::api_suite::cluster::{Cluster, ROOT};
use crate::api_suite::tenants::member;
use crate::api_suite::wire::send;

const HOUR: Duration = Duration::from_secs(3_600);

async fn add_user(db: &Concord, name: &str, role: &str) {
    db.create_user(name, Some(Secret::new("right"))).await.unwrap();
    db.grant_role(name, role).await.unwrap();
}

#[tokio::test]
async fn the_leases_of_a_tenant_are_limited_for_all_its_tokens_and_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    db.tenants().create("acme").max_leases(3).await.unwrap();
    db.tenants().create("other").max_keys(1).await.unwrap();
    let tokens = [member(&db, "acme").await, member(&db, "acme").await];
    let grants = (0..10).map(|number| tokens[number % 2].lease_grant(HOUR).into_future());
    let (granted, refused): (Vec<_>, Vec<_>) = join_all(grants).await.into_iter().partition(Result::is_ok);
    assert_eq!(granted.len(), 3);
    for error in refused.into_iter().filter_map(Result::err) {
        assert_eq!(
            (error.kind(), error.number("limit")),
            (ErrorKind::QuotaExceeded, Some(3))
        );
    }
    member(&db, "other").await.lease_grant(HOUR).await.unwrap();
    let other = db.tenants().get("other").await.unwrap();
    assert_eq!((other.usage.leases, other.max_leases), (1, Limit::AtMost(1_000)));
    let first = granted[0].as_ref().unwrap().id;
    db.lease_keep_alive(first).await.unwrap();
    db.snapshot().await.unwrap();
    db.shutdown().await.unwrap();

    let db = Concord::open(Config::at(dir.path())).await.unwrap();
    let acme = member(&db, "acme").await;
    assert_eq!(db.tenants().usage("acme").await.unwrap().leases, 3);
    assert_eq!(
        acme.lease_grant(HOUR).await.unwrap_err().kind(),
        ErrorKind::QuotaExceeded
    );
    db.lease_revoke(first).await.unwrap();
    acme.lease_grant(HOUR).await.unwrap();
    db.tenants()
        .update("acme")
        .max_leases(Limit::Unlimited)
        .await
        .unwrap();
    acme.lease_grant(HOUR).await.unwrap();
    assert_eq!(
        db.tenants().get("acme").await.unwrap().max_leases,
        Limit::Unlimited
    );
    db.tenants().delete("acme").await.unwrap();
    db.tenants().create("acme").await.unwrap();
    assert_eq!(
        db.tenants().get("acme").await.unwrap().max_leases,
        Limit::AtMost(10_000)
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_tenant_leaves_watches_for_the_others() {
    let db = Concord::open(Config::temporary().watches_max(50)).await.unwrap();
    db.tenants()
        .create("fixed")
        .max_watches_per_node(2)
        .await
        .unwrap();
    db.tenants().create("a").await.unwrap();
    db.tenants().create("b").await.unwrap();
    let mut open = Vec::new();
    for (tenant, expected) in [("a", 25), ("b", 13), ("fixed", 2)] {
        let handle = member(&db, tenant).await;
        let refused = loop {
            match handle.watch().key(format!("{tenant}:k")).await {
                Ok(watcher) => open.push(watcher),
                Err(refused) => break refused,
            }
        };
        assert_eq!(
            (refused.kind(), refused.number("limit")),
            (ErrorKind::Overloaded, Some(expected))
        );
        assert_eq!(db.tenants().usage(tenant).await.unwrap().watches, expected);
    }
    open.push(db.watch().key("k").await.unwrap());
    drop(open);
    assert_eq!(db.tenants().usage("a").await.unwrap().watches, 0);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn only_logins_with_the_right_password_count_towards_the_rate_of_a_tenant() {
    let cluster = Cluster::start_with_auth(1).await;
    let db = cluster.node(0);
    db.tenants().create("acme").max_ops_per_sec(0).await.unwrap();
    add_user(db, "joe", "tenant_acme").await;
    let log_in = async |password| db.log_in("joe", Secret::new(password), HOUR).await;
    assert_eq!(log_in("wrong").await.unwrap_err().kind(), ErrorKind::Unauthorized);
    assert_eq!(log_in("right").await.unwrap_err().kind(), ErrorKind::RateLimited);
    db.tenants().update("acme").max_ops_per_sec(1).await.unwrap();
    assert!(log_in("right").await.unwrap().is_some());
    assert_eq!(
        db.service().logins(),
        [("ok", 1), ("wrong_password", 1), ("rejected", 1)]
    );
    cluster.stop().await;
}

#[tokio::test]
async fn the_audit_log_names_the_user_of_a_wrong_password_only_if_it_exists() {
    let db = Concord::open(Config::temporary().with_auth().audit(AuditConfig::default()))
        .await
        .unwrap();
    add_user(&db, "joe", "viewer").await;
    for name in ["joe", "a-password-as-name"] {
        db.log_in(name, Secret::new("wrong"), HOUR).await.unwrap_err();
    }
    let page = db
        .audit()
        .query()
        .operation("authenticate")
        .oldest_first()
        .await
        .unwrap();
    assert_eq!(page.lines.len(), 2);
    assert!(page.lines[0].contains(r#""user":"joe""#), "{}", page.lines[0]);
    assert!(!page.lines[1].contains("a-password-as-name"), "{}", page.lines[1]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_rotation_ends_the_logins_of_a_token_and_mentions_its_password() {
    let cluster = Cluster::start_with_auth(1).await;
    let (db, url) = (cluster.node(0), &cluster.url(0));
    add_user(db, "joe", "viewer").await;
    let log_in = async || {
        db.log_in("joe", Secret::new("right"), HOUR)
            .await
            .unwrap()
            .unwrap()
    };
    let login = log_in().await;
    assert_eq!(ask(url, login.expose(), "GET", "/whoami", "").await.status, 200);
    assert_eq!(
        root(url, "POST", "/tokens/joe/rotate", "{}").await["has_password"],
        true
    );
    assert_eq!(ask(url, login.expose(), "GET", "/whoami", "").await.status, 401);
    assert_eq!(root(url, "GET", "/tokens/joe", "").await["has_password"], true);
    assert_eq!(root(url, "GET", "/tokens/root", "").await["has_password"], false);
    assert_eq!(
        ask(url, log_in().await.expose(), "GET", "/whoami", "")
            .await
            .status,
        200
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_secret_finds_its_token_and_no_answer_repeats_it() {
    let cluster = Cluster::start_as(1, |config| config.audit(AuditConfig::default())).await;
    let (db, url) = (cluster.node(0), &cluster.url(0));
    let first = db.create_token().role("editor").await.unwrap();
    let second = db
        .rotate_token(first.secret.expose(), Duration::ZERO)
        .await
        .unwrap();
    let secret = second.secret.expose();
    db.as_principal(secret).put("k", "v").await.unwrap();
    for leaked in [first.secret.expose(), secret] {
        assert_eq!(db.token(leaked).await.unwrap().id, first.id);
        assert_eq!(db.audit().query().principal(leaked).await.unwrap().lines.len(), 1);
    }
    let (token, named) = (format!("/tokens/{secret}"), format!(r#"{{"name":"{secret}"}}"#));
    for (method, path, body, status) in [
        ("GET", token.clone(), "", 200),
        ("PUT", format!("{token}/roles/viewer"), "", 200),
        ("GET", format!("{token}/access?key=k"), "", 200),
        ("DELETE", format!("{token}/roles/viewer"), "", 200),
        ("PUT", format!("{token}/roles/{secret}"), "", 404),
        ("POST", format!("{token}/revoke"), "", 404),
        ("GET", token[..token.len() - 1].to_owned(), "", 404),
        ("POST", "/tokens".to_owned(), &named, 403),
        ("DELETE", token.clone(), "", 200),
        ("DELETE", token.clone(), "", 404),
    ] {
        let reply = ask(url, ROOT, method, &path, body).await;
        assert_eq!(reply.status, status, "{method} {path}: {}", reply.json());
        assert!(
            !reply.json().to_string().contains(&secret[11..30]),
            "{}",
            reply.json()
        );
    }
    assert!(
        !db.audit()
            .query()
            .await
            .unwrap()
            .lines
            .concat()
            .contains(&secret[11..30])
    );
    cluster.stop().await;
}

#[tokio::test]
async fn a_change_of_the_policy_applies_once_under_its_idempotency_key() {
    let cluster = Cluster::start_with_auth(1).await;
    let url = &cluster.url(0);
    let keyed = async |key: &str, method: &str, path: &str, body: &str| {
        let headers = format!(
            "authorization: Bearer {ROOT}\r\ncontent-type: application/json\r\nidempotency-key: {key}"
        );
        let reply = send(url, method, &format!("/api/v1{path}"), &headers, body.as_bytes()).await;
        (reply.status, reply.json())
    };
    let (status, made) = keyed("token", "POST", "/tokens", r#"{"name":"t","roles":["viewer"]}"#).await;
    assert_eq!(status, 200, "{made}");
    let (status, again) = keyed(
        "token",
        "POST",
        "/tokens",
        r#"{ "roles":["viewer"], "name":"t" }"#,
    )
    .await;
    assert_eq!(
        (status, &again["error"]["details"]["id"]),
        (409, &made["data"]["id"])
    );
    let (_, other) = keyed("token", "POST", "/tokens", "{}").await;
    assert_eq!(other["error"]["code"], "idempotency_conflict");
    let changes = [
        ("POST", "/roles", r#"{"role":"r","permissions":["read"]}"#),
        (
            "PUT",
            "/acls",
            r#"{"role":"viewer","pattern":"a:*","permissions":["read"]}"#,
        ),
        ("PUT", "/tokens/t/roles/r", ""),
        ("DELETE", "/tokens/t/roles/r", ""),
        ("DELETE", "/roles/r", ""),
        ("POST", "/tenants", r#"{"id":"acme"}"#),
        ("PATCH", "/tenants/acme", r#"{"max_keys":1}"#),
        ("DELETE", "/tenants/acme", ""),
        ("DELETE", "/tokens/t", ""),
    ];
    let all = async || {
        let mut answers: Vec<Json> = Vec::new();
        for (key, (method, path, body)) in changes.into_iter().enumerate() {
            let (status, answer) = keyed(&key.to_string(), method, path, body).await;
            assert_eq!(status, 200, "{method} {path}: {answer}");
            answers.push(answer);
        }
        (answers, cluster.node(0).auth_status().policy_revision)
    };
    assert_eq!(all().await, all().await);
    cluster.stop().await;
}
