//! A program that is a difficult host: it changes its directory into another store, and replaces the directory of its own.
//!
//! It has a process of its own for that. The part `difficult-host` of a release also runs it with the features of `serde_json`
//! that change behaviour.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use concord_kv::config::AuditConfig;
use concord_kv::{Concord, Config, Value};
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Offer {
    Fixed { price: f64, stock: u32 },
}

/// Returns settings with which a few writes cause snapshots, and remove files of the log.
fn config(directory: impl Into<PathBuf>) -> Config {
    let mut config = Config::at(directory).request_timeout(Duration::from_secs(60));
    config.log.segment_bytes = 1 << 20;
    config.snapshot.after_entries = 10;
    config.without_compression()
}

async fn create_store(directory: &Path, name: &str) {
    let db = Concord::open(config(directory)).await.unwrap();
    db.put("name", name).await.unwrap();
    db.shutdown().await.unwrap();
}

async fn name_in(directory: &Path) -> String {
    let db = Concord::open(config(directory)).await.unwrap();
    let name = db
        .get("name")
        .await
        .unwrap()
        .data
        .unwrap()
        .text()
        .unwrap()
        .to_owned();
    db.shutdown().await.unwrap();
    name
}

fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => all.extend(files(&path)),
            false => drop(all.insert(path.clone(), fs::read(path).unwrap())),
        }
    }
    all
}

/// Returns whether all writes have succeeded.
async fn fill(db: &Concord) -> bool {
    for _ in 0..60 {
        if db.put("large", vec![7; 60_000]).await.is_err() {
            return false;
        }
    }
    true
}

async fn check_values_and_tables(db: &Concord) {
    let stored = async |key: &str| {
        db.get(key)
            .await
            .unwrap()
            .data
            .unwrap()
            .to_doc::<serde_json::Value>()
            .unwrap()
    };
    let text = r#"{"stock": 1, "price": 9.50, "kind": "Fixed", "tax": 0.190}"#;
    let parsed: serde_json::Value = serde_json::from_str(text).unwrap();
    db.put("offer:parsed", parsed).await.unwrap();
    db.put("offer:text", Value::text(text)).await.unwrap();

    let offers = db.table::<Offer>("offer:");
    assert_eq!(offers.list().await.unwrap().len(), 2);
    for id in ["parsed", "text"] {
        offers
            .update(id, |Offer::Fixed { stock, .. }| *stock += 1)
            .await
            .unwrap();
        let row = stored(&format!("offer:{id}")).await;
        assert_eq!(
            row.to_string(),
            r#"{"kind":"Fixed","price":9.5,"stock":2,"tax":0.19}"#
        );
    }
    assert_eq!(offers.query().filter("value.price < 10").await.unwrap().len(), 2);
}

#[tokio::test]
async fn a_change_of_the_working_directory_harms_no_store() {
    let root = tempfile::tempdir().unwrap();
    let [own, other] = ["own", "other"].map(|name| root.path().join(name));
    create_store(&other.join("data"), "other").await;
    let before = files(&other);
    fs::create_dir(&own).unwrap();
    for is_shared in [false, true] {
        std::env::set_current_dir(&own).unwrap();
        let mut config = config("./data");
        config.shared = is_shared;
        config.backup.dir = Some("backups".into());
        let db = Concord::open(config).await.unwrap();
        std::env::set_current_dir(&other).unwrap();

        db.put("name", "own").await.unwrap();
        assert!(fill(&db).await);
        check_values_and_tables(&db).await;
        let backup = db.backups().create().await.unwrap();
        db.shutdown().await.unwrap();
        assert!(own.join("backups").join(backup.name).exists());
        assert!(files(&other) == before);
    }
    assert_eq!(name_in(&own.join("data")).await, "own");
    assert_eq!(name_in(&other.join("data")).await, "other");
    // Not a test of its own, because two tests of one process would share the working directory.
    outlast_the_first_working_directory(root.path()).await;
}

/// A deploy removes the directory of an old release.
async fn outlast_the_first_working_directory(root: &Path) {
    for (is_shared, path) in [(false, "../../shared/data"), (true, "./.././../shared/data")] {
        let release = root.join("releases/1");
        fs::create_dir_all(&release).unwrap();
        std::env::set_current_dir(&release).unwrap();
        let mut config = config(path);
        config.shared = is_shared;
        config.backup.dir = Some("../../shared/backups".into());
        let db = Concord::open(config).await.unwrap();
        fs::remove_dir_all(root.join("releases")).unwrap();

        assert!(fill(&db).await);
        db.put("name", path).await.unwrap();
        let backup = db.backups().create().await.unwrap();
        db.shutdown().await.unwrap();
        assert!(root.join("shared/backups").join(backup.name).exists());
        std::env::set_current_dir(root).unwrap();
        assert_eq!(name_in(&root.join("shared/data")).await, path);
    }
}

#[tokio::test]
async fn a_node_changes_no_file_of_a_store_that_has_taken_its_path() {
    let root = tempfile::tempdir().unwrap();
    let [data, moved, other] = ["data", "moved", "other"].map(|name| root.path().join(name));
    create_store(&other, "other").await;
    let db = Concord::open(config(&data)).await.unwrap();
    db.put("name", "own").await.unwrap();
    fs::rename(&data, &moved).unwrap();
    fs::rename(&other, &data).unwrap();
    let before = files(&data);

    // It needs a new segment, and so waits for the directory.
    let large = db.put("large", vec![7; 900_000]).timeout(Duration::from_secs(3));
    assert!(large.await.is_err());
    assert!(db.backups().create().await.is_err());
    drop(db.shutdown().await);
    assert!(files(&data) == before);
    assert_eq!(name_in(&data).await, "other");
    assert_eq!(name_in(&moved).await, "own");
}

/// A handle can outlive its node for long. An open file would keep the space of a deleted store, and prevent `umount`.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_node_that_has_stopped_keeps_no_file_open() {
    let root = tempfile::tempdir().unwrap();
    let mut config = config(root.path()).audit(AuditConfig::new());
    config.backup.continuous = true;
    let db = Concord::open(config).await.unwrap();
    assert!(fill(&db).await);
    db.backups().create().await.unwrap();
    db.shutdown().await.unwrap();

    // A shutdown does not wait for a check of the archive, which ends by itself.
    let mut checks = tokio::time::interval(Duration::from_millis(20));
    let began = checks.tick().await;
    loop {
        let descriptors = fs::read_dir("/proc/self/fd").unwrap();
        let targets = descriptors.filter_map(|entry| fs::read_link(entry.unwrap().path()).ok());
        let open: Vec<PathBuf> = targets.filter(|path| path.starts_with(root.path())).collect();
        if open.is_empty() {
            break;
        }
        assert!(began.elapsed() < Duration::from_secs(60), "{open:#?}");
        checks.tick().await;
    }
}

#[tokio::test]
async fn a_write_waits_while_a_parent_of_the_directory_has_another_name() {
    let root = tempfile::tempdir().unwrap();
    let [parent, moved] = ["parent", "moved"].map(|name| root.path().join(name));
    let db = Concord::open(config(parent.join("data"))).await.unwrap();
    db.put("name", "own").await.unwrap();
    for attempt in 1.. {
        fs::rename(&parent, &moved).unwrap();
        // No segment that exists has room for this value.
        let put = async { db.put("large", vec![7; 900_000]).await };
        let rename_back = async {
            let mut checks = tokio::time::interval(Duration::from_millis(20));
            while db.readiness().reason().is_none() {
                checks.tick().await;
            }
            fs::rename(&moved, &parent).unwrap();
        };
        let (written, ()) = tokio::join!(put, rename_back);
        db.wait_until_ready(Duration::from_secs(60)).await.unwrap();
        let Err(refusal) = written else { break };
        // The node has noticed the new name before the write arrived.
        assert!(refusal.code() == "not_ready" && attempt < 10, "{refusal}");
    }
    assert!(fill(&db).await);
    db.shutdown().await.unwrap();
    assert_eq!(name_in(&parent.join("data")).await, "own");
}

/// I12. The thread of the test soon syncs its own writes, and must not wait in them for the directory.
#[cfg(unix)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_is_acknowledged_from_the_moment_in_which_the_log_is_moved() {
    let root = tempfile::tempdir().unwrap();
    let [data, log, moved] = ["data", "data/log", "moved"].map(|name| root.path().join(name));
    let db = Concord::open(Config::at(&data).request_timeout(Duration::from_secs(60)))
        .await
        .unwrap();
    for _ in 0..50 {
        db.put("name", "before").await.unwrap();
    }
    fs::rename(&log, &moved).unwrap();
    let first = db.put("name", "during").timeout(Duration::from_millis(300));
    first.await.unwrap_err();
    fs::rename(&moved, &log).unwrap();
    db.wait_until_ready(Duration::from_secs(60)).await.unwrap();
    db.put("name", "after").await.unwrap();
    db.shutdown().await.unwrap();
    assert_eq!(name_in(&data).await, "after");
}
