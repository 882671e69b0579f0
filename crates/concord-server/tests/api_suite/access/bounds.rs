//! Where the rights of a token begin and end: at one key, at all keys, in the past, and during a watch.

use concord_core::Revision;
use concord_kv::config::AuditConfig;
use concord_kv::{Concord, Config, ErrorKind};
use tempfile::TempDir;

use super::confined;
use crate::api_suite::cluster::with_http;
use crate::api_suite::patience::PATIENCE;
use crate::api_suite::wire::send;

pub(super) async fn open() -> (TempDir, Concord) {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config::at(dir.path())
        .audit(AuditConfig::new())
        .request_timeout(PATIENCE);
    config.backup.continuous = true;
    let db = Concord::open(with_http(config)).await.unwrap();
    (dir, db)
}

pub(super) async fn put(db: &Concord, key: &str, value: &str) -> Revision {
    db.put(key, value).await.unwrap();
    db.revision()
}

pub(super) async fn tenant(db: &Concord, id: &str) -> Concord {
    db.tenants().create(id).await.unwrap();
    let token = db.create_token().role(format!("tenant_{id}")).await.unwrap();
    db.as_principal(token.secret.expose())
}

#[tokio::test]
async fn a_new_tenant_reads_nothing_of_a_deleted_one() {
    let (_dir, db) = open().await;
    let past = db.node().unwrap().past().unwrap();
    past.wait_for(put(&db, "beta:k", "before its tenant").await).await;
    db.create_index("n", "$.n").await.unwrap();
    let old = put(&tenant(&db, "acme").await, "acme:k", "old").await;
    // Their removal takes several revisions.
    for part in 0..5 {
        db.put_many((0..500).map(|number| (format!("acme:{part}:{number}"), "old")))
            .await
            .unwrap();
    }
    db.tenants().delete("acme").with_keys().await.unwrap();
    let new = tenant(&db, "acme").await;
    db.tenants().create("beta").adopt_keys().await.unwrap();
    let token = db.create_token().role("tenant_beta").await.unwrap();
    let first = db.as_principal(token.secret.expose());
    assert_eq!(new.scan().count().await.unwrap().count, 0);
    let removal = db.revision();
    let own = put(&new, "acme:k", "new").await;
    let newest = put(&new, "acme:k", "newer").await;
    for is_archived in [false, true] {
        if is_archived {
            past.wait_for(newest).await;
            db.compact(newest).await.unwrap();
        }
        let answers = [
            new.get("acme:k").revision(old).await.map(drop),
            new.get_many(["acme:k"]).revision(old).await.map(drop),
            new.scan().revision(old).await.map(drop),
            new.query().revision(old).await.map(drop),
            new.lookup("n").revision(old).await.map(drop),
            new.watch().from_revision(removal).await.map(drop),
            new.rollback("acme:", old).await.map(drop),
            new.revert(removal).await.map(drop),
        ];
        assert_eq!(
            answers.map(|answer| answer.map_err(|error| error.kind())),
            [Err(ErrorKind::Compacted); 8]
        );
        assert_eq!(new.history("acme:k").await.unwrap().versions.len(), 2);
        assert_eq!(new.history("acme:k").ascending().await.unwrap().versions.len(), 2);
        assert!(new.removed("").await.unwrap().keys.is_empty());
        assert!(new.changes("").before(own).await.unwrap().revisions.is_empty());
        assert_eq!(new.changes("").before(newest).await.unwrap().revisions.len(), 1);
        assert!(new.get("acme:k").revision(own).await.unwrap().is_some());
        assert!(db.get("acme:k").revision(old).await.unwrap().is_some());
        assert!(first.get("beta:k").revision(old).await.unwrap().is_some());
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn rights_at_one_key_and_at_all_keys_count() {
    let (_dir, db) = open().await;
    let all = confined(&db, "all", &["*"]).await;
    all.status().unwrap();
    all.statistics().unwrap();
    all.health().await.unwrap();
    assert_eq!(all.settings().await.unwrap_err().kind(), ErrorKind::Forbidden);

    let flags = confined(&db, "flags", &["app:*:flag"]).await;
    let first = put(&flags, "app:1:flag", "a").await;
    put(&flags, "app:1:flag", "b").await;
    assert_eq!(
        flags
            .rollback_key("app:1:flag", first)
            .await
            .unwrap()
            .counts
            .changed,
        1
    );
    assert_eq!(
        flags.rollback("app:1:flag", first).await.unwrap_err().kind(),
        ErrorKind::Forbidden
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_ended_watch_and_a_foreign_web_page_are_audited() {
    let (_dir, db) = open().await;
    let reader = confined(&db, "reader", &["a:*"]).await;
    let mut watcher = reader.watch().prefix("a:").await.unwrap();
    db.revoke_token("reader").await.unwrap();
    assert_eq!(
        watcher.next().await.unwrap().unwrap_err().kind(),
        ErrorKind::Unauthorized
    );
    let ended = db
        .audit()
        .query()
        .principal("reader")
        .operation("watch")
        .result("unauthorized");
    assert_eq!(ended.await.unwrap().lines.len(), 1);

    let url = format!("http://{}", db.http_address().unwrap());
    let reply = send(
        &url,
        "POST",
        "/api/v1/cluster/snapshot",
        "origin: https://other.example",
        b"",
    )
    .await;
    assert_eq!(reply.status, 403);
    let refused = db.audit().query().operation("authenticate").result("forbidden");
    assert_eq!(refused.await.unwrap().lines.len(), 1);
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn an_error_names_a_path_only_to_a_caller_who_may_read_the_status() {
    let (dir, db) = open().await;
    let viewer = db.create_token().role("viewer").await.unwrap();
    let (viewer, acme) = (db.as_principal(viewer.secret.expose()), tenant(&db, "acme").await);
    db.archived(put(&acme, "acme:k", "old").await).await.unwrap();
    let (root, backups) = (dir.path().to_str().unwrap(), dir.path().join("backups"));
    std::fs::rename(&backups, dir.path().join("away")).unwrap();
    while std::fs::write(&backups, "no directory").is_err() {
        drop(std::fs::remove_dir_all(&backups));
    }
    let unarchived = put(&acme, "acme:k", "newer").await;
    for (caller, may_see) in [(&acme, false), (&viewer, true)] {
        let error = caller.archived(unarchived).await.unwrap_err();
        assert_eq!(
            (error.kind(), error.message().contains(root)),
            (ErrorKind::BackupFailed, may_see),
            "{error}"
        );
    }
    std::fs::rename(dir.path().join("log"), dir.path().join("moved")).unwrap();
    db.health().await.unwrap();
    for (caller, may_see) in [(&acme, false), (&viewer, true)] {
        let error = caller
            .wait_until_ready(std::time::Duration::ZERO)
            .await
            .unwrap_err();
        assert_eq!(error.message().contains(root), may_see, "{error}");
    }
    let refused = acme.put("acme:k", "lost").await.unwrap_err();
    assert!(
        refused.kind() == ErrorKind::NotReady && !refused.message().contains(root),
        "{refused}"
    );
    std::fs::rename(dir.path().join("moved"), dir.path().join("log")).unwrap();
    db.health().await.unwrap();
    drop(db.shutdown().await);
}
