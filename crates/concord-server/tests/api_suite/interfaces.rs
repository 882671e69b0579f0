//! Rules for data and access that must hold alike over HTTP, for the remote handle and at the etcd port.

use std::collections::BTreeSet;
use std::time::Duration;

use concord_kv::access::{Permission, Permissions};
use concord_kv::backup::RestoreOptions;
use concord_kv::{Concord, Config, ErrorKind, RemoteConfig};
use serde_json::{Value as Json, json};

use crate::api_suite::cluster::with_http;
use crate::api_suite::patience::PATIENCE;
use crate::api_suite::wire::{Reply, send};

const LONG: Duration = Duration::from_secs(600);
/// The key or name `x`, in Base64.
const X: &str = "eA==";

async fn open(config: Config) -> Concord {
    let db = Concord::open(with_http(config).etcd("127.0.0.1:0"))
        .await
        .unwrap();
    db.wait_until_ready(PATIENCE).await.unwrap();
    db
}

fn url(db: &Concord) -> String {
    format!("http://{}", db.http_address().unwrap())
}

fn bearer(token: &str) -> String {
    format!("\r\nauthorization: Bearer {token}")
}

async fn http(db: &Concord, method: &str, path: &str, headers: &str, body: &str) -> Reply {
    let headers = format!("content-type: application/json{headers}");
    send(
        &url(db),
        method,
        &format!("/api/v1/{path}"),
        &headers,
        body.as_bytes(),
    )
    .await
}

async fn etcd(db: &Concord, path: &str, headers: &str, body: Json) -> Reply {
    let (url, headers) = (
        format!("http://{}", db.etcd_address().unwrap()),
        format!("accept: */*{headers}"),
    );
    send(
        &url,
        "POST",
        &format!("/v3/{path}"),
        &headers,
        body.to_string().as_bytes(),
    )
    .await
}

fn remote(db: &Concord, token: &str) -> concord_kv::Concord {
    concord_kv::Concord::connect_with(RemoteConfig::new([url(db)]).token(token).timeout(PATIENCE)).unwrap()
}

/// Returns the secret of a new token that may read, write and delete the keys of a pattern.
async fn token_for(db: &Concord, name: &str, pattern: &str) -> String {
    let all = Permissions::of(&[Permission::Read, Permission::Write, Permission::Delete]);
    db.create_role(name, all).await.unwrap();
    db.set_acl(name, pattern, all).await.unwrap();
    db.create_token()
        .name(name)
        .role(name)
        .await
        .unwrap()
        .secret
        .expose()
        .to_owned()
}

/// Returns whether each interface accepts a token.
async fn accepted(db: &Concord, token: &str) -> [bool; 3] {
    [
        http(db, "GET", "kv", &bearer(token), "").await.status == 200,
        etcd(db, "kv/range", &bearer(token), json!({"key": X}))
            .await
            .status
            == 200,
        remote(db, token).get("x").await.is_ok(),
    ]
}

#[tokio::test]
async fn two_stores_share_no_lease_id() {
    let mut ids = BTreeSet::new();
    for store in 0..2 {
        let db = open(Config::temporary()).await;
        for (number, path) in ["leases", "leases", "locks/a", "locks/b"].into_iter().enumerate() {
            // Requests for a lock with equal keys are copies of one request, which share their lease by design.
            let key = format!("\r\nidempotency-key: {}", number * (store + 1));
            http(
                &db,
                "POST",
                path,
                if number % 2 == 0 { &key } else { "" },
                r#"{"ttl":600}"#,
            )
            .await;
        }
        etcd(&db, "lease/grant", "", json!({"TTL": 600})).await;
        etcd(&db, "election/campaign", "", json!({"name": X})).await;
        let remote = concord_kv::Concord::connect([url(&db)]).unwrap();
        remote.lease_grant(LONG).await.unwrap();
        remote.lease_grant(LONG).idempotency_key("remote").await.unwrap();
        let leases = db.leases().await.unwrap();
        assert_eq!(leases.len(), 8);
        ids.extend(leases.iter().map(|(lease, _)| lease.id));
        db.shutdown().await.unwrap();
    }
    assert_eq!(ids.len(), 16);
}

#[tokio::test]
async fn a_token_neither_deletes_nor_sees_the_keys_of_others_through_leases_and_elections() {
    let mut config = Config::temporary().with_auth();
    config.shared_leases = true;
    let db = open(config).await;
    let (token, wide) = (
        token_for(&db, "narrow", "a:*").await,
        bearer(&token_for(&db, "wide", "*").await),
    );
    let (handle, narrow) = (remote(&db, &token), bearer(&token));
    let lease = handle.lease_grant(LONG).await.unwrap().id;
    let campaign = json!({"name": X, "lease": lease.get()});
    assert_eq!(etcd(&db, "election/campaign", &wide, campaign).await.status, 200);

    assert_eq!(
        handle.lease_revoke(lease).await.unwrap_err().kind(),
        ErrorKind::Forbidden
    );
    assert_eq!(
        http(&db, "DELETE", &format!("leases/{lease}"), &narrow, "")
            .await
            .status,
        403
    );
    for (path, body) in [
        ("election/leader", json!({"name": X})),
        ("lease/revoke", json!({"ID": lease.get()})),
    ] {
        let refused = etcd(&db, path, &narrow, body.clone()).await;
        assert!(
            String::from_utf8_lossy(&refused.body).contains("permission denied"),
            "{path}"
        );
        assert_eq!(etcd(&db, path, &wide, body).await.status, 200, "{path}");
    }
    assert_ne!(
        etcd(&db, "election/campaign", &narrow, json!({"name": X}))
            .await
            .status,
        200
    );
    assert!(
        db.leases().await.unwrap().is_empty(),
        "a refused campaign leaves no lease"
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_rotation_ends_logins_and_a_revocation_ends_all_secrets() {
    let mut config = Config::temporary().with_auth();
    config.bcrypt_cost = 4;
    let db = open(config).await;
    let (first, user) = (
        token_for(&db, "ada", "*").await,
        json!({"name": "ada", "password": "a password"}),
    );
    let admin = bearer(db.create_token().role("admin").await.unwrap().secret.expose());
    assert_eq!(
        etcd(&db, "auth/user/changepw", &admin, user.clone()).await.status,
        200
    );
    let login = etcd(&db, "auth/authenticate", "", user).await.json();
    let login = login["token"].as_str().unwrap();
    assert_eq!(accepted(&db, login).await, [true; 3]);

    db.rotate_token("ada", LONG).await.unwrap();
    assert_eq!(
        [accepted(&db, login).await, accepted(&db, &first).await],
        [[false; 3], [true; 3]]
    );
    db.revoke_token("ada").await.unwrap();
    assert_eq!(accepted(&db, &first).await, [false; 3]);
    db.shutdown().await.unwrap();
}

/// I26
#[tokio::test]
async fn a_restore_keeps_the_present_leader_of_an_etcd_election_and_repeats_no_token() {
    let directory = tempfile::tempdir().unwrap();
    let db = open(Config::at(directory.path())).await;
    let campaign = async || {
        etcd(&db, "election/campaign", "", json!({"name": X}))
            .await
            .json()["leader"]
            .take()
    };
    let proclaims = async |db: &Concord, leader: &Json| {
        etcd(db, "election/proclaim", "", json!({"leader": leader, "value": X}))
            .await
            .status
            == 200
    };
    let first = campaign().await;
    let backup = db.backups().create().await.unwrap();
    etcd(&db, "election/resign", "", json!({"leader": first})).await;
    let second = campaign().await;
    db.backups()
        .restore(&backup.name, RestoreOptions::default())
        .await
        .unwrap();
    assert!(!proclaims(&db, &first).await && proclaims(&db, &second).await);

    let other = open(Config::temporary()).await;
    let options = RestoreOptions {
        other_cluster: true,
        ..RestoreOptions::default()
    };
    other
        .backups()
        .restore_file(&directory.path().join("backups").join(&backup.name), options)
        .await
        .unwrap();
    assert!(!proclaims(&other, &first).await && !proclaims(&other, &second).await);
    assert!(other.revision() > db.revision());
    other.shutdown().await.unwrap();
    db.shutdown().await.unwrap();
}
