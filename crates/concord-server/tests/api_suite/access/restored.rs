//! A restore opens nothing: no tenant reads the past of another, and the caller learns which tokens work again.

use std::path::PathBuf;
use std::time::Duration;

use concord_core::Revision;
use concord_kv::access::{Permission, Permissions};
use concord_kv::backup::RestoreOptions;
use concord_kv::backup::RestoredPolicy;
use concord_kv::{Config, ErrorKind};
use concord_server::Concord;
use tempfile::TempDir;

use super::bounds::{open, put, tenant};
use super::modes::is_protected;
use crate::api_suite::patience::eventually;

const REPLACE: RestoreOptions = RestoreOptions {
    policy: RestoredPolicy::Backup,
    other_cluster: true,
};
const KEEP: RestoreOptions = RestoreOptions {
    policy: RestoredPolicy::Current,
    other_cluster: true,
};

async fn backup(dir: &TempDir, db: &Concord) -> PathBuf {
    dir.path()
        .join("backups")
        .join(db.backups().create().await.unwrap().name)
}

/// Writes a value, and waits until the archive has it.
async fn archived(db: &Concord, key: &str, value: &str) -> Revision {
    let revision = put(db, key, value).await;
    db.node().unwrap().past().unwrap().wait_for(revision).await;
    revision
}

/// Checks that the archive has the value `FOREIGN` at a revision, and that the tenant finds it in no way.
async fn assert_closed(db: &Concord, tenant: &Concord, key: &str, foreign: Revision) {
    assert!(db.get(key).revision(foreign).await.unwrap().is_some());
    let answers = [
        tenant.get(key).revision(foreign).await.map(drop),
        tenant.scan().revision(foreign).await.map(drop),
        tenant.rollback_key(key, foreign).await.map(drop),
        tenant.revert(foreign).await.map(drop),
    ];
    let kinds = answers.map(|answer| answer.map_err(|error| error.kind()));
    assert_eq!(kinds, [Err(ErrorKind::Compacted); 4]);
    for history in [tenant.history(key).await, tenant.history(key).ascending().await] {
        let versions = history.unwrap().data.versions;
        assert!(!format!("{versions:?}").contains("FOREIGN"), "{versions:?}");
    }
    let changes = tenant.changes("").before(foreign.next()).await.unwrap();
    assert!(changes.revisions.iter().all(|it| it.keys.is_empty()));
}

#[tokio::test]
async fn a_tenant_reads_only_its_own_revisions_across_restores() {
    let (dir, db) = open().await;
    let steady = tenant(&db, "steady").await;
    let own = archived(&db, "steady:k", "own").await;
    let empty = backup(&dir, &db).await;
    let former = tenant(&db, "acme").await;
    let of_former = archived(&db, "acme:former", "FOREIGN").await;
    let with_former = backup(&dir, &db).await;
    db.tenants().delete("acme").with_keys().await.unwrap();

    // The backup has no mark of the deletion.
    db.backups().restore_file(&empty, REPLACE).await.unwrap();
    let successor = tenant(&db, "acme").await;
    let of_successor = archived(&db, "acme:successor", "FOREIGN").await;
    assert_closed(&db, &successor, "acme:former", of_former).await;

    // A restore that keeps this tenant must not give it more than it had.
    let with_successor = backup(&dir, &db).await;
    for (file, options) in [(&with_successor, REPLACE), (&empty, KEEP)] {
        db.backups().restore_file(file, options).await.unwrap();
        assert_closed(&db, &successor, "acme:former", of_former).await;
        assert!(
            successor
                .get("acme:successor")
                .revision(of_successor)
                .await
                .unwrap()
                .is_some()
        );
    }

    let restored = db.backups().restore_file(&with_former, REPLACE).await.unwrap();
    assert_eq!(restored.access.other_tenants, ["acme"]);
    assert_closed(&db, &former, "acme:successor", of_successor).await;
    assert!(steady.get("steady:k").revision(own).await.unwrap().is_some());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn the_tenant_of_another_cluster_reads_nothing_of_this_one() {
    let ((_dir, db), (other_dir, other)) = (open().await, open().await);
    let local = tenant(&db, "acme").await;
    other.tenants().create("acme").await.unwrap();
    let token = other.create_token().role("tenant_acme").await.unwrap();
    let file = backup(&other_dir, &other).await;
    let foreign = archived(&db, "acme:k", "FOREIGN").await;

    let lease = local.lease_grant(Duration::from_secs(3_600)).await.unwrap();
    local.put("acme:leased", "FOREIGN").lease(lease.id).await.unwrap();
    let refused = db.backups().restore_file(&file, REPLACE).await.unwrap_err();
    assert!(refused.message().contains("on leases"), "{refused}");
    local.delete("acme:leased").await.unwrap();

    db.backups().restore_file(&file, REPLACE).await.unwrap();
    assert_closed(&db, &db.as_principal(token.secret.expose()), "acme:k", foreign).await;
    db.shutdown().await.unwrap();
    other.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_plan_says_what_the_restore_then_does_to_tokens() {
    let (dir, db) = open().await;
    let admin = async |name| {
        let token = db.create_token().name(name).role("admin").await.unwrap();
        db.as_principal(token.secret.expose())
    };
    let (steady, intern, leaked) = (
        admin("steady").await,
        admin("intern").await,
        admin("leaked").await,
    );
    let file = backup(&dir, &db).await;
    db.revoke_token("intern").await.unwrap();
    db.rotate_token("leaked", Duration::ZERO).await.unwrap();
    let late = admin("late").await;

    let plan = async |caller: &Concord, options| {
        let plan = caller.backups().plan_restore_file(&file, options).await;
        plan.unwrap().access
    };
    let kept = plan(&late, KEEP).await;
    assert!(kept.keeps_policy && kept.tokens == Default::default() && !kept.caller_loses_access);
    assert!(!plan(&steady, REPLACE).await.caller_loses_access);
    let planned = plan(&late, REPLACE).await;
    assert!(planned.caller_loses_access);
    assert_eq!(planned.tokens.revived, ["intern"]);
    assert_eq!(planned.tokens.old_secrets, ["leaked"]);
    assert_eq!(planned.tokens.ended, ["late"]);
    assert!(intern.whoami().await.is_err(), "a plan changes nothing");

    let restored = late.backups().restore_file(&file, REPLACE).await.unwrap();
    assert_eq!(restored.access, planned);
    for (caller, works) in [(steady, true), (intern, true), (leaked, true), (late, false)] {
        assert_eq!(caller.whoami().await.is_ok(), works);
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_plan_names_the_tokens_whose_rights_change() {
    let (dir, db) = open().await;
    for (name, role) in [
        ("same", "admin"),
        ("demoted", "viewer"),
        ("promoted", "none"),
        ("narrowed", "editor"),
    ] {
        db.create_token().name(name).role(role).await.unwrap();
    }
    let file = backup(&dir, &db).await;
    db.take_role("demoted", "viewer").await.unwrap();
    db.grant_role("promoted", "viewer").await.unwrap();
    db.grant_role("same", "viewer").await.unwrap();
    let read = Permissions::of(&[Permission::Read]);
    db.set_acl("editor", "a:*", read).await.unwrap();

    let plan = db.backups().plan_restore_file(&file, REPLACE).await.unwrap();
    assert_eq!(plan.access.tokens.gained_rights, ["demoted", "narrowed"]);
    assert_eq!(plan.access.tokens.lost_rights, ["promoted"]);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_open_cluster_serves_a_protected_backup_only_by_choice() {
    let source_dir = TempDir::new().unwrap();
    let source = Concord::open(Config::at(source_dir.path()).with_auth())
        .await
        .unwrap();
    source.put("secret", "v").await.unwrap();
    let is_recorded = async || is_protected(&source).then_some(());
    eventually("the cluster records its mode", is_recorded).await;
    let file = backup(&source_dir, &source).await;
    source.shutdown().await.unwrap();

    let unstated = RestoreOptions {
        other_cluster: true,
        ..RestoreOptions::default()
    };
    let (_dir, db) = open().await;
    put(&db, "used", "v").await;
    let refused = db.backups().restore_file(&file, unstated).await.unwrap_err();
    assert!(
        refused.message().contains("the backup requires tokens"),
        "{refused}"
    );
    assert!(db.get("secret").await.unwrap().data.is_none());
    db.backups().restore_file(&file, KEEP).await.unwrap();
    assert!(db.get("secret").await.unwrap().data.is_some());
    db.shutdown().await.unwrap();

    let off_dir = TempDir::new().unwrap();
    let off = Concord::open(Config::at(off_dir.path()).without_auth())
        .await
        .unwrap();
    put(&off, "used", "v").await;
    off.backups().restore_file(&file, unstated).await.unwrap();
    off.shutdown().await.unwrap();
}
