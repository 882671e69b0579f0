//! Tests of files that another program takes away while the log is written.

use std::fs;
use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use tempfile::tempdir;

use super::*;
use crate::config::{AuditFailure, AuditSync};
use crate::disk::{Appender, Disk};

const TIMEOUT: Duration = Duration::from_secs(60);

fn strict() -> AuditConfig {
    let mut config = AuditConfig::new();
    config.sync = AuditSync::Strict;
    config.on_failure = AuditFailure::Block;
    config
}

fn keys_in(dir: &Path) -> Vec<serde_json::Value> {
    let events = of_kind(dir, "event");
    events.iter().map(|event| event["key"].clone()).collect()
}

#[tokio::test]
async fn an_acknowledged_write_has_its_line_after_the_file_was_taken_away() {
    let ways: [fn(&Path); 4] = [
        |file| fs::remove_file(file).unwrap(),
        |file| fs::rename(file, file.with_extension("1")).unwrap(),
        |file| fs::write(file, "").unwrap(),
        |file| {
            let dir = file.parent().unwrap();
            fs::rename(dir, dir.with_extension("old")).unwrap();
        },
    ];
    for take_away in ways {
        let root = tempdir().unwrap();
        let dir = root.path().join("audit");
        let recorder = open(&dir, &strict());
        record(&recorder, "before").await.unwrap();
        recorder.probe(TIMEOUT).await;
        take_away(&files::path_of(&dir, 1));
        record(&recorder, "after").await.unwrap();
        assert_eq!(keys_in(&dir), ["after"]);
        assert_eq!(of_kind(&dir, "header")[0]["opened"], "file_lost");
        let status = recorder.probe(TIMEOUT).await;
        assert_eq!((status.failure, status.file, status.missing_files), (None, 2, 1));
        assert!(status.missing.unwrap().contains("audit-0000000001.jsonl"));
        let second = Recorder::start(&strict(), dir.clone(), NodeId::new(8), Box::new(OsDisk));
        assert_eq!(second.unwrap_err().kind(), io::ErrorKind::ResourceBusy);
        recorder.close().await;
        assert!(!verify(&dir, &strict()).intact);
    }
}

#[tokio::test]
async fn a_file_that_is_put_back_makes_the_log_whole() {
    let dir = tempdir().unwrap();
    let recorder = open(dir.path(), &strict());
    record(&recorder, "before").await.unwrap();
    let (file, aside) = (files::path_of(dir.path(), 1), dir.path().join("aside"));
    // The first time it is the current file, the second time a finished one.
    for _ in 0..2 {
        fs::rename(&file, &aside).unwrap();
        assert_eq!(recorder.probe(TIMEOUT).await.missing_files, 1);
        fs::rename(&aside, &file).unwrap();
        fs::remove_file(dir.path().join("head.json")).unwrap();
        assert_eq!(recorder.probe(TIMEOUT).await.missing, None);
        let report = verify(dir.path(), &strict());
        assert!(report.intact, "{report:?}");
    }
}

#[cfg(unix)]
#[tokio::test]
async fn a_file_that_is_replaced_by_its_copy_costs_no_line() {
    let dir = tempdir().unwrap();
    let recorder = open(dir.path(), &strict());
    let (file, copy) = (files::path_of(dir.path(), 1), dir.path().join("copy"));
    fs::copy(&file, &copy).unwrap();
    fs::rename(&copy, &file).unwrap();
    record(&recorder, "after").await.unwrap();
    assert_eq!(recorder.probe(TIMEOUT).await.missing, None);
    assert_eq!(keys_in(dir.path()), ["after"]);
    assert!(verify(dir.path(), &strict()).intact);
}

#[tokio::test]
async fn files_that_the_retention_removes_are_not_missing() {
    let dir = tempdir().unwrap();
    let mut config = small();
    config.retention_bytes = 4_000;
    let recorder = open(dir.path(), &config);
    record_many(&recorder, 30).await;
    assert!(!files::path_of(dir.path(), 1).exists());
    assert_eq!(recorder.probe(TIMEOUT).await.missing, None);
}

/// A disk that deletes the file in this variable at the moment of the next write.
#[derive(Clone, Default)]
struct Deleting(Arc<Mutex<Option<std::path::PathBuf>>>);

impl Disk for Deleting {
    fn create(&mut self, path: &Path) -> io::Result<Box<dyn Appender>> {
        Ok(Box::new((self.clone(), OsDisk.create(path)?)))
    }
}

impl Appender for (Deleting, Box<dyn Appender>) {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if let Some(path) = self.0.0.lock().take_if(|_| !bytes.is_empty()) {
            fs::remove_file(path)?;
        }
        self.1.append(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.1.sync()
    }

    fn truncate(&mut self, len: u64) -> io::Result<()> {
        self.1.truncate(len)
    }
}

#[tokio::test]
async fn a_line_whose_file_is_deleted_during_the_write_is_written_again() {
    let (dir, disk) = (tempdir().unwrap(), Deleting::default());
    let boxed = Box::new(disk.clone());
    let recorder = Recorder::start(&strict(), dir.path().to_owned(), NodeId::new(7), boxed).unwrap();
    *disk.0.lock() = Some(files::path_of(dir.path(), 1));
    record(&recorder, "raced").await.unwrap();
    assert_eq!(keys_in(dir.path()), ["raced"]);
}

#[tokio::test]
async fn a_probe_fails_while_the_directory_takes_no_file() {
    let dir = tempdir().unwrap();
    let recorder = open(dir.path(), &strict());
    let obstacle = dir.path().join("head.json.new");
    fs::create_dir(&obstacle).unwrap();
    assert!(recorder.probe(TIMEOUT).await.failure.is_some());
    fs::remove_dir(&obstacle).unwrap();
    wait_for_recovery(&recorder).await;
    assert_eq!(recorder.probe(TIMEOUT).await.failure, None);
}

/// A power failure can come between the creation of a file and the sync of its header.
#[tokio::test]
async fn only_the_newest_file_may_be_empty() {
    let dir = tempdir().unwrap();
    written(dir.path(), &strict(), 1).await;
    fs::write(files::path_of(dir.path(), 2), "").unwrap();
    assert!(verify(dir.path(), &strict()).intact);
    fs::write(files::path_of(dir.path(), 3), "").unwrap();
    assert!(!verify(dir.path(), &strict()).intact);
}

#[cfg(unix)]
#[tokio::test]
async fn the_log_of_a_store_that_has_taken_the_path_stays_as_it_is() {
    let root = tempdir().unwrap();
    let [data, moved, other] = ["data", "moved", "other"].map(|name| root.path().join(name));
    let dir = data.join("audit");
    written(&other.join("audit"), &strict(), 1).await;
    let recorder = Recorder::open(&strict(), &data, NodeId::new(7)).unwrap();
    record(&recorder, "before").await.unwrap();
    recorder.probe(TIMEOUT).await;
    fs::rename(&data, &moved).unwrap();
    fs::rename(&other, &data).unwrap();
    let contents = || {
        (
            files::list(&dir).unwrap(),
            fs::read(dir.join("head.json")).unwrap(),
        )
    };
    let before = contents();

    record(&recorder, "meanwhile").await.unwrap_err();
    assert!(recorder.probe(TIMEOUT).await.failure.is_some());
    assert_eq!(contents(), before);
    assert!(verify(&dir, &strict()).intact);

    fs::rename(&data, &other).unwrap();
    fs::rename(&moved, &data).unwrap();
    wait_for_recovery(&recorder).await;
    recorder.close().await;
    assert_eq!(keys_in(&dir), ["before", "meanwhile"]);
    assert!(verify(&dir, &strict()).intact);
}
