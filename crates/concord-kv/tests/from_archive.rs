//! Nodes without lasting disks, which share a directory for their archive.

#![expect(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::path::Path;
use std::time::Duration;

use concord_kv::cluster::HealthLevel;
use concord_kv::{Concord, Config, ErrorKind, PeerConfig, Secret};
use concord_raft::Continuation;
use concord_raft::backup::BackupRepository;
use concord_raft::os::{OsDisk, OsEntropy};
use futures::future::join_all;

const LONG: Duration = Duration::from_secs(60);

fn config(place: &Path) -> Config {
    let mut config = Config::temporary();
    (config.from_archive, config.backup.dir) = (true, Some(place.to_owned()));
    config.log.segment_bytes = 1 << 20;
    config.timing.heartbeat = Duration::from_millis(30);
    config.timing.election_min = Duration::from_millis(150);
    config.timing.election_max = Duration::from_millis(300);
    config
}

/// For a node whose stop is expected to fail.
fn giving_up(mut config: Config) -> Config {
    config.close_timeout = Some(Duration::from_secs(2));
    config
}

async fn open(config: Config) -> Concord {
    let db = Concord::open(config).await.unwrap();
    db.wait_until_ready(LONG).await.unwrap();
    db
}

fn with_peers(place: &Path) -> Config {
    let mut config = config(place).peers(PeerConfig::new(
        "127.0.0.1:0",
        Secret::new("a secret of this test"),
    ));
    config.timing = Config::dev().timing;
    config
}

async fn waits_for(db: &Concord, text: &str) {
    let named = async {
        while !db.readiness().reason().expect("it should wait").contains(text) {
            // tidy-allow(sleep): the pause between two looks at a condition, which has a deadline
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let waited = tokio::time::timeout(LONG, named).await;
    assert!(waited.is_ok(), "{:?}", db.readiness());
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else if let Err(error) = std::fs::copy(entry.path(), target) {
            assert_eq!(error.kind(), std::io::ErrorKind::NotFound, "{error}");
            // A running node has replaced it with a file that this listing may lack.
            return copy(from, to);
        }
    }
}

#[tokio::test]
async fn a_node_without_peers_continues_the_same_store_after_each_stop() {
    let place = tempfile::tempdir().unwrap();
    let db = Concord::open(config(place.path())).await.unwrap();
    let first = db.put("k", "0").await.unwrap().revision;
    let lease = db.lease_grant(LONG).await.unwrap().id;
    let (cluster_id, mut last) = (db.status().unwrap().cluster_id, first);
    db.shutdown().await.unwrap();
    for epoch in 2..12 {
        let db = Concord::open(config(place.path())).await.unwrap();
        let written = db.put("k", epoch.to_string()).await.unwrap().revision;
        assert_eq!(written.get(), last.get() + 1);
        last = written;
        assert_eq!(
            db.get("k").revision(first).await.unwrap().data.unwrap().text(),
            Some("0")
        );
        db.lease_info(lease).await.unwrap();
        let status = db.status().unwrap();
        assert_eq!(
            (status.cluster_id, status.epoch.unwrap().epoch),
            (cluster_id, epoch)
        );
        db.shutdown().await.unwrap();
    }
    let count = |folder: &Path| std::fs::read_dir(folder).unwrap().count();
    assert_eq!(
        (count(place.path()), count(&place.path().join("cluster-record"))),
        (2, 8)
    );
}

#[tokio::test]
async fn instances_that_start_and_stop_together_are_one_store_and_lose_nothing() {
    let (place, mut keys) = (tempfile::tempdir().unwrap(), Vec::new());
    for (round, count) in [4, 3].into_iter().enumerate() {
        let all = join_all((0..count).map(|_| open(with_peers(place.path()).with_auth()))).await;
        for (number, db) in all.iter().enumerate() {
            keys.push(format!("{round}-{number}"));
            db.put(keys.last().unwrap(), "v").await.unwrap();
        }
        for key in &keys {
            assert!(all[0].get(key).await.unwrap().data.is_some(), "{key}");
        }
        assert_eq!(all[0].tokens(None).await.unwrap().len(), 1);
        for stopped in join_all(all.iter().map(Concord::shutdown)).await {
            stopped.unwrap();
        }
    }
}

#[tokio::test]
async fn after_a_crash_an_instance_names_the_command_and_then_skips_revisions() {
    let (place, crashed) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let db = open(config(place.path())).await;
    let kept = db.put("k", "kept").await.unwrap().revision;
    db.archived(kept).await.unwrap();
    let future = db.archived(kept.next()).await.unwrap_err();
    assert_eq!(future.kind(), ErrorKind::FutureRevision);
    copy(place.path(), crashed.path());
    let lost = db.put("k", "lost").await.unwrap().revision;
    db.shutdown().await.unwrap();

    let db = Concord::open(config(crashed.path())).await.unwrap();
    waits_for(&db, "concord backup continue").await;
    let found = Continuation::of(&BackupRepository::directory(
        crashed.path(),
        std::sync::Arc::new(OsDisk),
    ))
    .unwrap();
    assert_eq!(found.newest.unwrap().revision, kept);
    found.confirm(&OsEntropy).unwrap();
    db.wait_until_ready(LONG).await.unwrap();
    let read = db.get("k").await.unwrap();
    assert_eq!(read.data.unwrap().text(), Some("kept"));
    assert!(read.revision.get() > lost.get() + 1_000_000);
    assert_eq!(db.archived(lost).await.unwrap_err().kind(), ErrorKind::Compacted);
    let past = db.get("k").revision(kept).await.unwrap_err();
    assert!(past.to_string().contains("takeover"), "{past}");
    let health = db.health().await.unwrap().findings;
    let epoch = health.iter().find(|finding| finding.check == "epoch").unwrap();
    assert!(
        epoch.level == HealthLevel::Warning && epoch.message.contains(&format!("revision {kept}")),
        "{epoch:?}"
    );
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_damaged_record_or_a_missing_archive_is_no_empty_place() {
    let place = tempfile::tempdir().unwrap();
    let db = open(config(place.path())).await;
    db.put("k", "v").await.unwrap();
    let archive = format!("archive-{:032x}", db.status().unwrap().cluster_id.unwrap());
    db.shutdown().await.unwrap();
    let records = std::fs::read_dir(place.path().join("cluster-record")).unwrap();
    let newest = records.map(|entry| entry.unwrap().path()).max().unwrap();
    let (intact, away) = (std::fs::read(&newest).unwrap(), place.path().join("away"));
    std::fs::write(&newest, &intact[1..]).unwrap();
    std::fs::rename(place.path().join(&archive), &away).unwrap();

    let db = Concord::open(config(place.path())).await.unwrap();
    waits_for(&db, "no cluster record").await;
    std::fs::write(&newest, intact).unwrap();
    waits_for(&db, "has no base").await;
    std::fs::rename(&away, place.path().join(&archive)).unwrap();
    db.wait_until_ready(LONG).await.unwrap();
    assert!(db.get("k").await.unwrap().data.is_some());
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_node_that_may_form_no_cluster_names_its_empty_place() {
    let place = tempfile::tempdir().unwrap();
    let mut config = with_peers(place.path());
    config.allow_new_cluster = Some(false);
    let db = Concord::open(config).await.unwrap();
    waits_for(&db, &format!("{} has no cluster record", place.path().display())).await;
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn a_store_with_a_disk_gets_a_record_and_keeps_its_directory_if_it_cannot_close_that() {
    let root = tempfile::tempdir().unwrap();
    let (place, away) = (root.path().join("place"), root.path().join("away"));
    let with_disk = |from_archive| {
        let mut config = Config::at(root.path().join("data"));
        (config.from_archive, config.backup.dir) = (from_archive, Some(place.clone()));
        config.timing = self::config(&place).timing;
        config
    };
    let db = open(with_disk(false)).await;
    db.put("before", "v").await.unwrap();
    db.shutdown().await.unwrap();
    open(with_disk(true)).await.shutdown().await.unwrap();

    let db = open(giving_up(with_disk(true))).await;
    std::fs::rename(&place, &away).unwrap();
    std::fs::write(&place, "no directory").unwrap();
    db.put("during", "v").await.unwrap();
    let error = db.shutdown().await.unwrap_err();
    assert!(
        error.to_string().contains("could not close the cluster record"),
        "{error}"
    );
    std::fs::remove_file(&place).unwrap();
    std::fs::rename(&away, &place).unwrap();
    open(with_disk(true)).await.shutdown().await.unwrap();

    let db = open(config(&place)).await;
    for key in ["before", "during"] {
        assert!(db.get(key).await.unwrap().data.is_some(), "{key}");
    }
    db.shutdown().await.unwrap();
}

#[tokio::test]
async fn without_the_setting_a_new_cluster_names_the_archive_that_it_finds() {
    let place = tempfile::tempdir().unwrap();
    let plain = || {
        let mut config = config(place.path());
        (config.from_archive, config.backup.continuous) = (false, true);
        config
    };
    let db = open(plain()).await;
    db.archived(db.put("k", "v").await.unwrap().revision)
        .await
        .unwrap();
    let folder = format!("archive-{:032x}", db.status().unwrap().cluster_id.unwrap());
    db.shutdown().await.unwrap();
    let mut allowed = plain();
    allowed.allow_new_cluster = Some(true);
    let db = open(allowed).await;
    let named = async {
        while !format!("{:?}", db.health().await.unwrap()).contains(&format!("{folder} --other-cluster")) {
            // tidy-allow(sleep): the pause between two looks at a condition, which has a deadline
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(LONG, named).await.unwrap();
    db.shutdown().await.unwrap();
}

/// An empty mount point must not get a second record.
#[tokio::test]
async fn a_cluster_whose_record_has_vanished_stops_serving_before_a_takeover() {
    let root = tempfile::tempdir().unwrap();
    let (place, away) = (root.path().join("place"), root.path().join("away"));
    let mut config = config(&place);
    config.takeover_after = Some(Duration::from_secs(3));
    let db = open(giving_up(config)).await;
    db.archived(db.put("k", "v").await.unwrap().revision)
        .await
        .unwrap();
    std::fs::rename(&place, &away).unwrap();
    let stops = async {
        while db.get("k").await.is_ok() {
            // tidy-allow(sleep): the pause between two looks at a condition, which has a deadline
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LONG, stops).await.unwrap();
    assert!(db.readiness().reason().is_some());
    assert!(db.shutdown().await.is_err());
}

/// Whether the place vanishes under the node or before its start, nothing counts as archived there.
#[tokio::test]
async fn an_empty_mount_point_gets_no_archive() {
    let root = tempfile::tempdir().unwrap();
    let (place, away) = (root.path().join("place"), root.path().join("away"));
    let with_disk = || {
        let mut config = Config::at(root.path().join("data"));
        (config.from_archive, config.backup.dir) = (true, Some(place.clone()));
        config.timing = self::config(&place).timing;
        config
    };
    open(with_disk()).await.shutdown().await.unwrap();
    let db = open(giving_up(with_disk())).await;
    let marked = async {
        while !root.path().join("data/record-place").exists() {
            // tidy-allow(sleep): the pause between two looks at a condition, which has a deadline
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(LONG, marked).await.unwrap();
    std::fs::rename(&place, &away).unwrap();
    std::fs::create_dir(&place).unwrap();
    let check = async |db: Concord, key: &str| {
        let revision = db.put(key, "v").await.unwrap().revision;
        let archived =
            tokio::time::timeout(Duration::from_millis(500), async { db.archived(revision).await });
        assert!(!matches!(archived.await, Ok(Ok(_))));
        let error = db.shutdown().await.unwrap_err().to_string();
        assert!(error.contains("mount its disk"), "{error}");
        let names = std::fs::read_dir(&place)
            .unwrap()
            .map(|entry| entry.unwrap().file_name());
        assert_eq!(names.filter(|name| name != "cluster-record").count(), 0);
    };
    check(db, "running").await;
    check(open(giving_up(with_disk())).await, "restarted").await;

    std::fs::remove_dir_all(&place).unwrap();
    std::fs::rename(&away, &place).unwrap();
    open(with_disk()).await.shutdown().await.unwrap();
    let db = open(config(&place)).await;
    for key in ["running", "restarted"] {
        assert!(db.get(key).await.unwrap().data.is_some(), "{key}");
    }
    db.shutdown().await.unwrap();
}

#[test]
fn settings_that_cannot_work_are_refused() {
    let refusal = |change: fn(&mut Config)| {
        let mut config = config(Path::new("shared"));
        change(&mut config);
        config.validate().unwrap_err().to_string()
    };
    assert!(refusal(|config| config.close_timeout = Some(Duration::ZERO)).contains("a second"));
    assert!(refusal(|config| config.backup.dir = None).contains("backup.s3.url"));
    assert!(refusal(|config| config.takeover_after = Some(Duration::from_secs(1))).contains("10 times"));
    assert!(
        refusal(|config| (config.from_archive, config.takeover_after) = (false, Some(LONG)))
            .contains("cluster.from_archive")
    );
}
