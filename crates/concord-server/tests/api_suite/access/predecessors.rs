//! By default, nothing passes from an earlier state to a later one: no keys to a new tenant, and no tokens from a backup.

use std::path::PathBuf;

use concord_core::error::Detail;
use concord_kv::backup::RestoreOptions;
use concord_kv::backup::RestoredPolicy;
use concord_kv::{Concord, Config, Error, ErrorKind};
use tempfile::TempDir;

use super::READ;
use super::bounds::{open, put, tenant};
use crate::api_suite::wire::send;

const OTHER: RestoreOptions = RestoreOptions {
    policy: RestoredPolicy::Unstated,
    other_cluster: true,
};

async fn backup(dir: &TempDir, db: &Concord) -> PathBuf {
    let name = db.backups().create().await.unwrap().name;
    dir.path().join("backups").join(name)
}

fn assert_reason(error: &Error, reason: &str) {
    assert_eq!(error.kind(), ErrorKind::InvalidRequest, "{error}");
    let expected = ("reason", &Detail::Text(reason.to_owned()));
    assert!(error.details().any(|detail| detail == expected), "{error:?}");
}

#[tokio::test]
async fn a_new_tenant_gets_existing_keys_only_if_it_adopts_them() {
    let (_dir, db) = open().await;
    let url = format!("http://{}", db.http_address().unwrap());
    let remote = Concord::connect([&url]).unwrap();
    put(&tenant(&db, "former").await, "former:k", "v").await;
    let exists = db.tenants().create("former").await.unwrap_err();
    assert_eq!(exists.kind(), ErrorKind::AlreadyExists);
    db.tenants().delete("former").await.unwrap();
    put(&db, "user:1", "v").await;

    for (handle, id) in [(&db, "former"), (&remote, "user")] {
        assert_reason(&handle.tenants().create(id).await.unwrap_err(), "has_keys");
        assert_eq!(
            db.tenants().get(id).await.unwrap_err().kind(),
            ErrorKind::NotFound
        );
        handle.tenants().create(id).adopt_keys().await.unwrap();
        assert_eq!(db.tenants().usage(id).await.unwrap().keys, 1);
    }
    // Only the whole id and its colon count.
    db.tenants().create("use").await.unwrap();

    put(&db, "shop:1", "v").await;
    let json = "content-type: application/json";
    let refused = send(&url, "POST", "/api/v1/tenants", json, br#"{"id":"shop"}"#).await;
    assert_eq!(
        refused.json()["error"]["details"]["reason"],
        "has_keys",
        "{refused:?}"
    );
    let adopted = send(
        &url,
        "POST",
        "/api/v1/tenants",
        json,
        br#"{"id":"shop","adopt_keys":true}"#,
    )
    .await;
    assert_eq!(adopted.status, 200, "{adopted:?}");
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_new_tenant_reads_no_keys_that_were_deleted_before_it() {
    let (_dir, db) = open().await;
    let written = put(&db, "user:1", "of another").await;
    db.delete("user:1").await.unwrap();
    let user = tenant(&db, "user").await;
    let past = user.get("user:1").revision(written).await;
    assert_eq!(past.unwrap_err().kind(), ErrorKind::Compacted);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_last_acl_of_a_built_in_role_stays() {
    let (_dir, db) = open().await;
    for role in ["viewer", "editor"] {
        let token = db.create_token().role(role).await.unwrap();
        let holder = db.as_principal(token.secret.expose());
        db.set_acl(role, "public:*", READ).await.unwrap();
        let refused = db.delete_acl(role, "public:*").await.unwrap_err();
        assert!(refused.message().contains("pattern `*`"), "{refused}");
        assert_eq!(
            holder.get("secret").await.unwrap_err().kind(),
            ErrorKind::Forbidden
        );
        db.set_acl(role, "*", READ).await.unwrap();
        db.delete_acl(role, "public:*").await.unwrap();
        assert!(holder.get("secret").await.is_ok());
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_restore_revives_no_token_unless_it_is_asked_to() {
    let (dir, db) = open().await;
    let token = db.create_token().name("intern").role("admin").await.unwrap();
    let intern = db.as_principal(token.secret.expose());
    db.create_token().name("root").role("admin").await.unwrap();
    let file = backup(&dir, &db).await;
    // The cluster has never had a key, and its only token is now called `root`.
    db.revoke_token("intern").await.unwrap();

    for options in [RestoreOptions::default(), OTHER] {
        let plan = db.backups().plan_restore_file(&file, options).await.unwrap();
        let restored = db.backups().restore_file(&file, options).await.unwrap();
        assert!(plan.access.keeps_policy && restored.access.keeps_policy);
        assert_eq!(intern.whoami().await.unwrap_err().kind(), ErrorKind::Unauthorized);
    }
    let options = RestoreOptions {
        policy: RestoredPolicy::Backup,
        ..OTHER
    };
    db.backups().restore_file(&file, options).await.unwrap();
    intern.whoami().await.unwrap();
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_unused_cluster_gets_the_tokens_of_the_backup() {
    let (dir, db) = open().await;
    let token = db.create_token().role("admin").await.unwrap();
    let file = backup(&dir, &db).await;
    for config in [Config::temporary(), Config::temporary().with_auth()] {
        let unused = Concord::open(config).await.unwrap();
        unused.root_token().await;
        let restored = unused.backups().restore_file(&file, OTHER).await.unwrap();
        assert!(!restored.access.keeps_policy);
        unused.as_principal(token.secret.expose()).whoami().await.unwrap();
        unused.shutdown().await.unwrap();
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_restore_gives_a_tenant_the_keys_of_another_only_by_choice() {
    let (dir, db) = open().await;
    put(&tenant(&db, "acme").await, "acme:k", "of the former").await;
    let with_tenant = backup(&dir, &db).await;
    db.tenants().delete("acme").await.unwrap();
    let with_keys_alone = backup(&dir, &db).await;
    db.delete("acme:k").await.unwrap();
    let successor = tenant(&db, "acme").await;

    for file in [&with_tenant, &with_keys_alone] {
        let refused = db.backups().restore_file(file, RestoreOptions::default()).await;
        assert_reason(&refused.unwrap_err(), "other_tenants");
        assert!(successor.get("acme:k").await.unwrap().is_none());
        assert_eq!(db.backups().restore_progress().await.unwrap(), None);
    }
    let options = RestoreOptions {
        policy: RestoredPolicy::Current,
        ..OTHER
    };
    let restored = db.backups().restore_file(&with_tenant, options).await.unwrap();
    assert_eq!(restored.access.other_tenants, ["acme"]);
    assert!(successor.get("acme:k").await.unwrap().is_some());
    db.shutdown().await.unwrap();
}
