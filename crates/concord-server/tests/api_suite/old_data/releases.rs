//! The data directory and the backups of each release open whole: I24. `testdata/README.md` says how they were made.

use concord_kv::backup::RestoreOptions;
use tempfile::TempDir;

use super::{answers_as_before, directory, facts, is_raised, open, replays_to_the_byte, testdata};
use crate::process::{concord, succeeded};

const RELEASES: [&str; 11] = [
    "release-0.1.0",
    "release-0.2.0",
    "release-0.4.0",
    "release-0.5.0",
    "release-0.6.0",
    "release-0.7.0",
    "release-0.8.0",
    "release-0.9.0",
    "release-0.10.0",
    "release-0.11.0",
    "release-0.12.0",
];

#[tokio::test]
async fn i24_the_log_of_each_release_makes_its_snapshot_to_the_byte() {
    for set in RELEASES {
        let (version, _) = replays_to_the_byte(set).await;
        assert_eq!(facts(set)["machine"], version.get(), "{set}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_directory_of_each_release_answers_as_before_in_the_newest_machine() {
    for set in RELEASES {
        let dir = directory(set);
        let node = open(dir.path()).await;
        is_raised(&node).await;
        answers_as_before(set, &node).await;
        node.snapshot().await.unwrap();
        node.shutdown().await.unwrap();
        let node = open(dir.path()).await;
        answers_as_before(set, &node).await;
        node.shutdown().await.unwrap();
    }
}

/// The program that uses the directory may be older than the command.
#[test]
fn a_command_that_opens_the_directory_of_a_release_keeps_its_machine_version() {
    let dir = directory("release-0.5.0");
    let run = |args: &[&str]| {
        let output = concord().arg("--dir").arg(dir.path()).args(args).output();
        succeeded(output.unwrap()).unwrap()
    };
    run(&["put", "new", "x"]);
    run(&["cluster", "settings", "set", "--keep-revisions", "4321"]);
    run(&["cluster", "settings", "set", "--keep", "7h"]);
    let settings = run(&["cluster", "settings"]);
    assert!(settings.contains("4321") && settings.contains("7h"), "{settings}");
    let status: serde_json::Value = serde_json::from_str(&run(&["--output", "json", "status"])).unwrap();
    assert_eq!(status["machine"]["version"], 6);
    assert_ne!(status["machine"]["known"], 6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_backup_of_each_release_is_restored() {
    for set in RELEASES {
        let dir = TempDir::new().unwrap();
        let node = open(dir.path()).await;
        is_raised(&node).await;
        let options = RestoreOptions {
            other_cluster: true,
            ..RestoreOptions::default()
        };
        let backup = testdata(set, "behind.backup");
        node.backups().restore_file(&backup, options).await.unwrap();
        let packed = "abc".repeat(1_000);
        for (key, text) in [
            ("text", Some("newest")),
            ("packed", Some(&*packed)),
            ("behind/a", Some("x")),
            ("alone", None),
        ] {
            let found = node.get(key).await.unwrap();
            assert_eq!(
                found.as_ref().and_then(|entry| entry.text()),
                text,
                "{set}: {key}"
            );
        }
        node.shutdown().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_of_each_release_replays_to_the_answers_of_its_node() {
    for set in RELEASES.into_iter().skip(2) {
        archive_replays(set).await;
    }
}

async fn archive_replays(set: &str) {
    let dir = TempDir::new().unwrap();
    let (archive, restored) = (testdata(set, "backups"), dir.path().join("data"));
    let verified = concord()
        .args(["backup", "verify", "--replay"])
        .arg(&archive)
        .output();
    let verified = succeeded(verified.unwrap()).unwrap();
    assert!(verified.contains("proven: a replay of history 1"), "{verified}");
    let mut restore = concord();
    restore.args(["backup", "restore"]).arg(&archive);
    succeeded(restore.arg("--data-dir").arg(&restored).output().unwrap()).unwrap();
    let node = open(&restored).await;
    for (key, text) in [("text", "newest"), ("before-restore", "kept"), ("alone", "x")] {
        let found = node.get(key).await.unwrap();
        assert_eq!(found.as_ref().and_then(|entry| entry.text()), Some(text), "{key}");
    }
    node.shutdown().await.unwrap();
}
