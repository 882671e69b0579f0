//! After the loss of all disks, a start is refused and advises a restore. Its files must not block that.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;
use std::process::Output;

use concord_kv::Concord;

use super::server::{concord_as, files};
use super::{config, ok, stderr};
use crate::process::{Cluster, concord, eventually, ready, run, succeeded};

fn restore(backup: &Path, dir: &Path) -> Output {
    let mut restore = concord();
    restore.args(["backup", "restore"]).arg(backup);
    restore.arg("--data-dir").arg(dir).output().unwrap()
}

/// Leaves one backup in `backups`, and returns its name.
async fn lose_store(root: &Path) -> String {
    let mut config = config(&root.join("lost"));
    config.backup.dir = Some(root.join("backups"));
    let db = Concord::open(config).await.unwrap();
    db.put("k", "saved").await.unwrap();
    let name = db.backups().create().await.unwrap().name;
    db.shutdown().await.unwrap();
    name
}

#[tokio::test]
async fn a_restore_by_any_user_takes_the_directory_of_a_refused_start() {
    const USER: u32 = 4_242;
    let root = tempfile::tempdir().unwrap();
    let [dir, backups] = &["data", "backups"].map(|name| root.path().join(name));
    let backup = &backups.join(lose_store(root.path()).await);
    fs::create_dir(dir).unwrap();
    let mut start = concord_as(USER).unwrap_or_else(concord);
    if concord_as(USER).is_some() {
        fs::set_permissions(&root, fs::Permissions::from_mode(0o755)).unwrap();
        for path in [dir, backups, backup] {
            chown(path, Some(USER), Some(USER)).unwrap();
        }
    }
    start
        .args(["start", "--http", "127.0.0.1:0", "--data-dir"])
        .arg(dir);
    start.env("CONCORD_BACKUP_DIR", backups);
    let refused = start.env("CONCORD_AUDIT_ENABLED", "true").output().unwrap();
    assert!(stderr(&refused).contains("backup restore"), "{refused:?}");

    succeeded(restore(backup, dir)).unwrap();
    let owner = dir.metadata().unwrap().uid();
    for (path, _) in files(dir) {
        assert_eq!(path.metadata().unwrap().uid(), owner, "{path:?}");
    }
    assert_eq!(ok(dir, "get k"), "saved\n");
    let before = files(dir);
    assert!(stderr(&restore(backup, dir)).contains("is not empty") && files(dir) == before);
}

#[tokio::test]
async fn a_restore_takes_the_directory_of_a_member_that_has_waited_beside_backups() {
    let root = tempfile::tempdir().unwrap();
    let backups = &root.path().join("backups");
    let backup = &backups.join(lose_store(root.path()).await);
    let mut cluster = Cluster::of(2);
    for node in &cluster.nodes {
        node.settings(&format!("[audit]\nenabled = true\n[backup]\ndir = {backups:?}"));
    }
    cluster.start_all();
    let has_advised = async || {
        cluster
            .nodes
            .iter()
            .position(|node| node.log().contains("backup restore"))
    };
    let index = eventually("a node advises the restore", has_advised).await;
    let dir = &cluster.nodes.get(index).unwrap().data_dir().to_owned();
    assert!(stderr(&restore(backup, dir)).contains("in_use"));
    cluster.nodes.iter_mut().for_each(|node| node.kill());

    succeeded(restore(backup, dir)).unwrap();
    let node = cluster.nodes.get_mut(index).unwrap();
    node.start();
    ready(node).await;
    assert_eq!(succeeded(run(node, &["get", "k"])).unwrap().trim(), "saved");
}
