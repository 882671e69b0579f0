//! I34: no node takes an empty mount point for the folder of its backups.

use std::fs;
use std::path::Path;
use std::time::Duration;

use concord_kv::{Concord, Config};

use super::server::{copy, files, health};
use super::{config, fails, ok, stdout};
use crate::process::{Cluster, concord, eventually, run, succeeded};

/// Leaves an empty folder in the place of this one.
fn unmount(folder: &Path) {
    fs::rename(folder, folder.with_extension("away")).unwrap();
    fs::create_dir(folder).unwrap();
}

fn mount(folder: &Path) {
    fs::rename(folder.with_extension("away"), folder).unwrap();
}

fn with_backups(dir: &Path, backups: &Path) -> Config {
    let mut config = config(dir);
    config.backup.dir = Some(backups.to_owned());
    config
}

#[tokio::test]
async fn i34_an_application_serves_without_its_backup_disk_until_that_is_back_or_replaced() {
    let root = tempfile::tempdir().unwrap();
    let [dir, backups] = &["data", "backups"].map(|name| root.path().join(name));
    let mut config = with_backups(dir, backups);
    config.backup.continuous = true;
    config.backup.interval = Some(Duration::from_secs(3_600));
    let db = Concord::open(config.clone()).await.unwrap();
    db.put("k", 1).await.unwrap();
    db.backups().create().await.unwrap();
    db.shutdown().await.unwrap();

    unmount(backups);
    let db = Concord::open(config).await.unwrap();
    db.put("k", 2).await.unwrap();
    let (code, found) = health(dir, "settings");
    assert!(
        code == 1 && found.contains("another folder than before"),
        "{found}"
    );
    fails(dir, "backup create", "accept-move");
    assert!(files(backups).is_empty());
    mount(backups);
    ok(dir, "backup create");

    unmount(backups);
    fails(dir, "backup create", "accept-move");
    let accepted = succeeded(concord().arg("accept-move").arg(dir).output().unwrap()).unwrap();
    assert!(accepted.contains("the folder that is now at"), "{accepted}");
    ok(dir, "backup create");
    assert!(!health(dir, "settings").1.contains("degraded"));
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn i34_a_backup_of_any_member_identifies_the_folder_and_one_of_another_cluster_does_not() {
    let root = tempfile::tempdir().unwrap();
    let [other, backups, foreign] = &["other", "backups", "foreign"].map(|name| root.path().join(name));
    let mut cluster = Cluster::of(2);
    for node in &cluster.nodes {
        node.settings(&format!("[backup]\ndir = {backups:?}\nkeep_count = 1"));
    }
    cluster.start_all();
    cluster.ready().await;
    for node in &cluster.nodes {
        succeeded(run(node, &["backup", "create"])).unwrap();
    }
    let first = cluster.nodes.first().unwrap();
    let db = Concord::open(with_backups(other, foreign)).await.unwrap();
    db.backups().create().await.unwrap();
    db.shutdown().await.unwrap();

    fs::rename(backups, backups.with_extension("away")).unwrap();
    fs::rename(foreign, backups).unwrap();
    assert!(succeeded(run(first, &["backup", "create"])).is_err());
    fs::rename(backups, foreign).unwrap();
    // A new mount has other inodes.
    copy(&backups.with_extension("away"), backups);
    succeeded(run(first, &["backup", "create"])).unwrap();
}

#[tokio::test]
async fn i34_an_instance_without_disks_waits_for_its_folder_and_forms_no_cluster_in_the_mount_point() {
    let root = tempfile::tempdir().unwrap();
    let backups = &root.path().join("backups");
    let mut cluster = Cluster::of(1);
    let settings = format!("[backup]\ndir = {backups:?}\n[cluster]\nfrom_archive = true");
    cluster.node(1).settings(&settings);
    cluster.start_all();
    cluster.ready().await;
    let node = cluster.node(1);
    succeeded(run(node, &["put", "k", "v"])).unwrap();
    node.terminate();
    node.exited().await;

    unmount(backups);
    node.start();
    let has_noticed = async || node.log().contains("another folder than before").then_some(());
    eventually("the node names the folder", has_noticed).await;
    assert!(!run(node, &["ready"]).status.success() && files(backups).is_empty());
    mount(backups);
    cluster.ready().await;
    assert_eq!(stdout(&run(cluster.node(1), &["get", "k"])), "v\n");
}
