//! I12: a log whose directory is deleted, moved or replaced while it is open.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tokio::sync::oneshot::{self, Receiver, error::TryRecvError};

use super::{append, entry};
use crate::os::OsDisk;
use crate::storage::log::{LogHandle, LogOptions, LogStore, open, segment};
use crate::types::log_id;

struct Log {
    directory: PathBuf,
    moved: PathBuf,
    store: LogStore,
    handle: LogHandle,
    _root: TempDir,
}

fn open_in(directory: &Path) -> (LogStore, LogHandle) {
    open(directory, LogOptions::new(5, 64 << 10), Arc::new(OsDisk)).unwrap()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for (name, content) in files(from) {
        fs::write(to.join(name), content).unwrap();
    }
}

fn files(directory: &Path) -> Vec<(std::ffi::OsString, Vec<u8>)> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let mut files = Vec::from_iter(entries.map(|entry| (entry.file_name(), fs::read(entry.path()).unwrap())));
    files.sort();
    files
}

async fn until(holds: impl Fn() -> bool) {
    let mut checks = tokio::time::interval(Duration::from_millis(5));
    let wait = async {
        while !holds() {
            checks.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
}

impl Log {
    /// Opens a log with entries up to this index, and waits until its next segment exists.
    async fn with_entries(last: u64) -> Self {
        let root = TempDir::new().unwrap();
        let [directory, moved] = ["log", "moved"].map(|name| root.path().join(name));
        let (mut store, handle) = open_in(&directory);
        for index in 0..=last {
            append(&mut store, vec![entry(index, 10_000)]).await;
        }
        until(|| handle.shared.ready_bytes() > 0).await;
        Self {
            directory,
            moved,
            store,
            handle,
            _root: root,
        }
    }

    fn replace_by_copy(&self) {
        fs::rename(&self.directory, &self.moved).unwrap();
        copy(&self.moved, &self.directory);
    }

    /// Appends an entry, and checks that the log notices its loss and gives no answer.
    async fn append_in_vain(&mut self, index: u64, bytes: usize) -> Receiver<std::io::Result<()>> {
        let (done, mut answer) = oneshot::channel();
        let done = Box::new(move |outcome| done.send(outcome).unwrap());
        self.store
            .append_entries(vec![entry(index, bytes)], done)
            .await
            .unwrap();
        until(|| self.handle.loss().is_some() || !answer.is_empty()).await;
        assert!(matches!(answer.try_recv(), Err(TryRecvError::Empty)));
        answer
    }
}

#[tokio::test]
async fn i12_the_first_entry_after_a_move_is_acknowledged_only_when_the_log_is_back() {
    let mut log = Log::with_entries(0).await;
    fs::rename(&log.directory, &log.moved).unwrap();
    let answer = log.append_in_vain(1, 10).await;
    fs::rename(&log.moved, &log.directory).unwrap();
    answer.await.unwrap().unwrap();
    append(&mut log.store, vec![entry(2, 10)]).await;
}

#[tokio::test]
async fn i12_the_first_entry_after_a_deletion_fails_when_the_node_stops() {
    let mut log = Log::with_entries(0).await;
    fs::remove_dir_all(&log.directory).unwrap();
    // The stop may begin before the writer notices the loss.
    log.handle.abandon_waiting();
    let (done, answer) = oneshot::channel();
    let done = Box::new(move |outcome| done.send(outcome).unwrap());
    log.store.append_entries(vec![entry(1, 10)], done).await.unwrap();
    answer.await.unwrap().unwrap_err();
}

#[tokio::test]
async fn a_copy_that_replaces_the_log_stays_unchanged() {
    const LAST: u64 = 20;
    // These requests write in place, begin the next segment, need a larger one, and remove segments.
    for (entry_bytes, purges) in [(10, false), (50_000, false), (200_000, false), (10, true)] {
        let mut log = Log::with_entries(LAST).await;
        log.replace_by_copy();
        let before = files(&log.directory);
        if purges {
            log.store.purge_upto(log_id(1, LAST - 1)).await.unwrap();
        }
        let answer = log.append_in_vain(LAST + 1, entry_bytes).await;
        drop(log.store);
        answer.await.unwrap().unwrap_err();
        log.handle.closed().await;

        assert!(files(&log.directory) == before, "{entry_bytes} {purges}");
        let (copy, _handle) = open_in(&log.directory);
        assert_eq!(copy.reader().ends(), (None, Some(log_id(1, LAST))));
    }
}

#[tokio::test]
async fn a_deleted_spare_segment_is_created_again() {
    let mut log = Log::with_entries(0).await;
    fs::remove_file(segment::path(&log.directory, 2)).unwrap();
    let appended = async {
        for index in 1..=10 {
            append(&mut log.store, vec![entry(index, 10_000)]).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), appended)
        .await
        .unwrap();
    drop(log.store);
    log.handle.closed().await;
    let (store, _handle) = open_in(&log.directory);
    assert_eq!(store.reader().ends(), (None, Some(log_id(1, 10))));
}

#[tokio::test]
async fn a_moved_spare_segment_can_be_moved_back() {
    let mut log = Log::with_entries(0).await;
    let spare = segment::path(&log.directory, 2);
    fs::rename(&spare, &log.moved).unwrap();
    let answer = log.append_in_vain(1, 60_000).await;
    fs::rename(&log.moved, &spare).unwrap();
    answer.await.unwrap().unwrap();
    drop(log.store);
    log.handle.closed().await;
    let (store, _handle) = open_in(&log.directory);
    assert_eq!(store.reader().ends(), (None, Some(log_id(1, 1))));
}

#[test]
fn a_copy_of_an_incomplete_segment_does_not_get_its_name() {
    let root = TempDir::new().unwrap();
    let [directory, moved] = ["log", "moved"].map(|name| root.path().join(name));
    fs::create_dir(&directory).unwrap();
    let mut replace = |_| {
        fs::rename(&directory, &moved).unwrap();
        copy(&moved, &directory);
        Ok(u64::MAX)
    };
    let created = segment::create(&OsDisk, &directory, 5, 1, 64 << 10, &mut replace);
    assert!(created.unwrap_err().is_missing());
    assert!(!segment::path(&directory, 1).exists());
}
