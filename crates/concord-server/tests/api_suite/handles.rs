//! One suite of administration, on an embedded handle, a guest and a remote handle.

use std::path::Path;

use concord_kv::audit::AuditCursor;
use concord_kv::backup::{KeepBackups, RestoreOptions};
use concord_kv::cluster::{HealthLevel, NodeId};
use concord_kv::config::AuditConfig;
use concord_kv::{Concord, Config, Error, ErrorKind, RemoteConfig};

use crate::api_suite::patience::PATIENCE;

const NODE: NodeId = NodeId::new(7);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Handle {
    Embedded,
    Guest,
    Remote,
}

#[tokio::test]
async fn an_embedded_handle_administers_its_node() {
    administer(Handle::Embedded).await;
}

#[tokio::test]
async fn a_guest_administers_the_node_of_the_owner() {
    administer(Handle::Guest).await;
}

#[tokio::test]
async fn a_remote_handle_administers_a_server() {
    administer(Handle::Remote).await;
}

async fn administer(handle: Handle) {
    let root = tempfile::tempdir().unwrap();
    let config = Config::at(root.path().join("data"))
        .node_id(NODE.get())
        .shared()
        .with_auth();
    let config = config.audit(AuditConfig::new()).request_timeout(PATIENCE);
    let http = concord_http::Http::at("127.0.0.1:0");
    let owner = Concord::open(config.clone().interface(http)).await.unwrap();
    owner.wait_until_ready(PATIENCE).await.unwrap();
    let token = async |role: &str| {
        owner
            .create_token()
            .name(format!("the-{role}"))
            .role(role)
            .await
            .unwrap()
    };
    let (admin, viewer) = (token("admin").await, token("viewer").await);
    let opened = match handle {
        Handle::Embedded => owner.clone(),
        Handle::Guest => Concord::open(config).await.unwrap(),
        Handle::Remote => {
            let endpoint = owner.http_address().unwrap().to_string();
            Concord::connect_with(RemoteConfig::new([endpoint]).timeout(PATIENCE)).unwrap()
        }
    };
    assert_eq!(opened.is_guest(), handle == Handle::Guest);
    let db = opened.as_principal(admin.secret.expose());
    status_and_health(&db).await;
    backups(&db, &owner).await;
    backup_files(&db, handle, &root.path().join("copy")).await;
    audit_searches(&db).await;
    rights(
        &opened.as_principal(viewer.secret.expose()),
        &opened.as_principal("unknown"),
    )
    .await;
    for kind in [
        db.status().err(),
        db.metrics().await.err(),
        db.audit().status().err(),
    ] {
        let expected = (handle != Handle::Embedded).then_some(ErrorKind::Unsupported);
        assert_eq!(kind.map(|error| error.kind()), expected);
    }
    opened.shutdown().await.unwrap();
    owner.shutdown().await.unwrap();
}

fn kind<T>(result: Result<T, Error>) -> ErrorKind {
    result.err().unwrap().kind()
}

async fn status_and_health(db: &Concord) {
    let written = db.put("mode", "fast").await.unwrap().revision;
    let status = db.cluster_status().await.unwrap();
    assert_eq!(
        (status.node_id, status.leader, status.ready),
        (NODE, Some(NODE), true)
    );
    assert!(
        status.revision >= written && status.storage.keys == 1,
        "{status:?}"
    );
    assert_eq!(status.members[0].node_id, NODE);
    let health = db.health().await.unwrap();
    assert_eq!(health.node_id, NODE);
    assert_eq!(
        health.cluster_id.map(|id| format!("{id:032x}")),
        status.cluster_id
    );
    let quorum = health.findings.iter().find(|found| found.check == "quorum");
    assert!(quorum.unwrap().level < HealthLevel::Degraded, "{health:?}");
}

async fn backups(db: &Concord, owner: &Concord) {
    let backups = db.backups();
    let first = backups.create().await.unwrap();
    assert_eq!((first.node_id, first.counts["keys"]), (NODE, 1));
    db.delete("mode").await.unwrap();
    let second = backups.create().await.unwrap();
    let listed = backups.list().await.unwrap();
    assert_eq!(listed, owner.backups().list().await.unwrap());
    assert_eq!(
        (&listed[0].backup, listed[0].answered_by),
        (&Ok(first.clone()), Some(NODE))
    );
    let verified = backups.verify(&first.name).await.unwrap();
    assert_eq!(verified, owner.backups().verify(&first.name).await.unwrap());
    assert_eq!(verified.answered_by, Some(NODE));
    assert_eq!(backups.archive().await.unwrap(), None);

    let options = RestoreOptions::default();
    let plan = backups.plan_restore(&first.name, options).await.unwrap();
    assert!(plan.access.keeps_policy && !db.exists("mode").await.unwrap().data);
    assert_eq!(backups.restore(&first.name, options).await.unwrap().backup, first);
    assert!(db.exists("mode").await.unwrap().data);
    assert_eq!(backups.restore_progress().await.unwrap(), None);

    let keep = KeepBackups {
        count: Some(1),
        days: None,
    };
    let cleaned = backups.clean_up(keep, false).await.unwrap();
    assert_eq!(
        (cleaned.removed, cleaned.answered_by),
        (vec![first.name.clone()], Some(NODE))
    );
    backups.remove(&second.name).await.unwrap();
    assert_eq!(kind(backups.verify(&first.name).await), ErrorKind::NotFound);
    assert_eq!(
        kind(backups.clean_up(KeepBackups::default(), true).await),
        ErrorKind::InvalidRequest
    );
}

async fn backup_files(db: &Concord, handle: Handle, path: &Path) {
    let backups = db.backups();
    let mut stream = backups.stream().await.unwrap();
    let mut bytes = Vec::new();
    while let Some(piece) = stream.next().await {
        bytes.extend(piece.unwrap());
    }
    std::fs::write(path, bytes).unwrap();
    let restored = backups.restore_file(path, RestoreOptions::default()).await;
    if handle == Handle::Remote {
        return assert_eq!(kind(restored), ErrorKind::Unsupported);
    }
    assert_eq!(restored.unwrap().backup.revision, stream.revision);
}

async fn audit_searches(db: &Concord) {
    for number in 0..3 {
        db.put(format!("page:{number}"), "").await.unwrap();
    }
    let query = db
        .audit()
        .query()
        .principal("the-admin")
        .operation("put")
        .prefix("page:");
    let query = query.oldest_first().limit(2);
    let first = query.clone().await.unwrap();
    assert_eq!((first.lines.len(), first.answered_by), (2, Some(NODE)));
    let cursor = first.cursor.unwrap();
    assert_eq!(cursor.to_string().parse::<AuditCursor>().unwrap(), cursor);
    let rest = query.clone().cursor(cursor).await.unwrap();
    assert!(
        rest.lines.len() == 1 && rest.lines[0].contains("page:2"),
        "{rest:?}"
    );

    // The same cursor, as another server would have given it.
    let mut foreign = serde_json::to_value(cursor).unwrap();
    foreign["node_id"] = 8.into();
    let foreign = query.clone().cursor(serde_json::from_value(foreign).unwrap());
    assert_eq!(kind(foreign.await), ErrorKind::InvalidRequest);
    assert_eq!(kind(query.clone().limit(0).await), ErrorKind::InvalidRequest);

    let all = query.of_all_nodes(None).await.unwrap();
    assert_eq!((all.lines, all.answered_by), (first.lines, NODE));
}

async fn rights(viewer: &Concord, unknown: &Concord) {
    assert_eq!(viewer.cluster_status().await.unwrap().node_id, NODE);
    assert_eq!(kind(unknown.cluster_status().await), ErrorKind::Unauthorized);
    assert_eq!(kind(unknown.health().await), ErrorKind::Unauthorized);
    let refusals = [
        kind(viewer.backups().create().await),
        kind(viewer.backups().list().await),
        kind(viewer.backups().stream().await),
        kind(viewer.audit().query().await),
        kind(viewer.audit().query().of_all_nodes(None).await),
    ];
    assert_eq!(refusals, [ErrorKind::Forbidden; 5]);
}
