//! Cases about tokens, roles, tenants and the settings of the cluster.

use std::time::Duration;

use concord_kv::access::{Permission, Permissions};
use concord_server::Concord;

use crate::api_suite::cases::{keys, put, refusal};

const READ: Permissions = Permissions::of(&[Permission::Read]);
const EDIT: Permissions = Permissions::of(&[Permission::Read, Permission::Write]);

/// Returns a handle for a secret, on a node that knows of it.
async fn holder(db: &Concord, secret: &str) -> Concord {
    db.exists("any").await.unwrap();
    db.as_principal(secret)
}

pub(crate) async fn a_token_has_the_rights_of_its_roles(db: &Concord, other: &Concord) {
    db.create_role_at("team", EDIT, &["a:*"]).await.unwrap();
    let token = db.create_token().name("worker").role("team").await.unwrap();
    let worker = holder(other, token.secret.expose()).await;
    assert_eq!(worker.whoami().await.unwrap().token.unwrap().id, token.id);
    put(&worker, "a:1", 1).await;
    put(db, "b:1", 1).await;
    let seen = async || keys(&worker.scan().await.unwrap().records);
    assert_eq!(seen().await, ["a:1"]);
    db.set_acl("team", "b:*", READ).await.unwrap();
    assert_eq!(seen().await, ["a:1", "b:1"]);
    assert!(!worker.can_i(Permission::Write, "b:1").await.unwrap());
    assert_eq!(
        other.explain_access("worker", "b:1").await.unwrap().permissions,
        READ
    );
    assert_eq!(other.role("team").await.unwrap().acls.len(), 2);
    db.delete_acl("team", "b:*").await.unwrap();
    db.update_role("team", READ).await.unwrap();
    assert_eq!(seen().await, ["a:1"]);
    assert_eq!(refusal(worker.put("a:1", 2).await).code(), "forbidden");

    db.grant_role("worker", "viewer").await.unwrap();
    db.take_role("worker", "team").await.unwrap();
    db.delete_role("team").await.unwrap();
    assert_eq!(seen().await, ["a:1", "b:1"]);
    assert_eq!(other.token("worker").await.unwrap().roles.len(), 1);
    let roles = other.roles(None).await.unwrap();
    assert!(roles.iter().all(|role| role.name.to_string() != "team"));
}

pub(crate) async fn a_rotated_or_revoked_secret_is_refused(db: &Concord, other: &Concord) {
    let old = db.create_token().name("reader").permissions(READ).await.unwrap();
    let new = db.rotate_token("reader", Duration::ZERO).await.unwrap();
    let former = holder(other, old.secret.expose()).await;
    assert_eq!(refusal(former.get("k").await).code(), "unauthorized");
    let reader = holder(other, new.secret.expose()).await;
    let mut watcher = reader.watch().await.unwrap();
    let is_listed = async || {
        other
            .tokens(None)
            .await
            .unwrap()
            .iter()
            .any(|token| token.id == new.id)
    };
    assert!(is_listed().await);
    db.revoke_token("reader").await.unwrap();
    assert_eq!(refusal(watcher.next().await.unwrap()).code(), "unauthorized");
    assert!(!is_listed().await);
}

pub(crate) async fn a_tenant_is_confined_and_counted(db: &Concord, other: &Concord) {
    db.tenants().create("acme").max_keys(1).await.unwrap();
    let token = db.create_token().role("tenant_acme").await.unwrap();
    let member = holder(other, token.secret.expose()).await;
    put(&member, "acme:a", 1).await;
    assert_eq!(refusal(member.put("acme:b", 1).await).code(), "quota_exceeded");
    assert_eq!(refusal(member.put("b", 1).await).code(), "forbidden");
    db.tenants().update("acme").max_keys(2).await.unwrap();
    let guard = member.lock("acme#deploy").acquire().await.unwrap();
    let usage = db.tenants().usage("acme").await.unwrap();
    assert_eq!((usage.keys, usage.leases), (2, 1));
    guard.release().await.unwrap();
    let tenant = other.tenants().get("acme").await.unwrap();
    assert_eq!(
        (tenant.quota.max_keys, tenant.namespace().as_str()),
        (2.into(), "acme:*")
    );
    db.tenants().delete("acme").with_keys().await.unwrap();
    assert!(!other.exists("acme:a").await.unwrap().data);
    assert!(
        other
            .tenants()
            .list()
            .await
            .unwrap()
            .iter()
            .all(|left| left.id != tenant.id)
    );
}

pub(crate) async fn settings_and_the_limit_of_the_store_apply_to_all_nodes(db: &Concord, other: &Concord) {
    other
        .wait_until_ready(crate::api_suite::patience::PATIENCE)
        .await
        .unwrap();
    let before = db.settings().await.unwrap().into_inner();
    let mut small = before;
    small.value_bytes_max = 2_048;
    db.configure(small).await.unwrap();
    assert_eq!(other.settings().await.unwrap().data, small);
    let refused = other.put("large", vec![0; 2_049]).await;
    db.configure(before).await.unwrap();
    assert_eq!(refusal(refused).code(), "value_too_large");
    let limited = db.set_store_limit(Some(1 << 30)).await.unwrap();
    assert_eq!(limited.limit_bytes, Some(1 << 30));
    other.set_store_limit(None).await.unwrap();
    assert!(db.snapshot().await.unwrap().get() > 0);
}
