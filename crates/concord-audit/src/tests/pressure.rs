//! Tests with failing disks and full queues.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use tempfile::tempdir;
use tokio::sync::Notify;

use super::*;
use crate::body::{Answered, Body, OK};
use crate::config::{AuditFailure, AuditSync};
use crate::disk::{Appender, Disk};
use crate::{Filter, is_gap_warning};
use concord_core::error::ErrorKind;

/// Controls a [`Moody`] disk.
#[derive(Default)]
struct Switch {
    is_full: AtomicBool,
    /// Notified when a write has failed.
    failed: Notify,
}

impl Switch {
    fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::SeqCst);
    }
}

/// A disk that can be switched to full: it then writes half of the data and fails.
struct Moody(Arc<Switch>);

struct MoodyFile(Arc<Switch>, Box<dyn Appender>);

impl Disk for Moody {
    fn create(&mut self, path: &Path) -> io::Result<Box<dyn Appender>> {
        Ok(Box::new(MoodyFile(Arc::clone(&self.0), OsDisk.create(path)?)))
    }
}

impl Appender for MoodyFile {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.0.is_full.load(Ordering::SeqCst) && !bytes.is_empty() {
            self.1.append(&bytes[..bytes.len() / 2])?;
            self.0.failed.notify_one();
            return Err(io::ErrorKind::StorageFull.into());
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

fn open_moody(dir: &Path, config: &AuditConfig) -> (Recorder, Arc<Switch>) {
    let switch = Arc::new(Switch::default());
    let disk = Box::new(Moody(Arc::clone(&switch)));
    let recorder = Recorder::start(config, dir.to_owned(), NodeId::new(7), disk).unwrap();
    (recorder, switch)
}

/// Waits until the writer has recovered from a failure. A flush makes it try again at once.
async fn recovered(recorder: &Recorder) {
    let flushes = async {
        loop {
            recorder.flush().await;
            if recorder.status().failure.is_none() {
                return;
            }
        }
    };
    let patience = std::time::Duration::from_secs(30);
    tokio::time::timeout(patience, flushes)
        .await
        .expect("the log can be written again");
}

/// Requests continue while the disk is full. Lines that do not fit into the queue are counted and noted. The
/// others are written when there is space again.
#[tokio::test]
async fn a_full_disk_costs_lines_that_are_counted_and_no_request() {
    let dir = tempdir().unwrap();
    let mut config = AuditConfig::new();
    config.queue_lines = 10;
    let (recorder, disk) = open_moody(dir.path(), &config);
    record(&recorder, "before").await.unwrap();
    recorder.flush().await;
    disk.set_full(true);
    record(&recorder, "held").await.unwrap();
    disk.failed.notified().await;
    for number in 0..50 {
        record(&recorder, format!("key:{number:03}")).await.unwrap();
    }
    let lost = recorder.status().lost;
    assert_eq!(lost, 40, "the queue takes ten");
    disk.set_full(false);
    recovered(&recorder).await;
    recorder.close().await;
    let report = verify(dir.path(), &config);
    assert!(report.intact, "what a failed write left is cut off: {report:?}");
    assert_eq!(report.lost, lost);
    assert_eq!(report.events, 52 - lost);
    assert_eq!(of_kind(dir.path(), "lost").len(), 1);
}

#[tokio::test]
async fn a_full_disk_is_no_gap_in_an_earlier_period() {
    let dir = tempdir().unwrap();
    let (recorder, disk) = open_moody(dir.path(), &AuditConfig::new());
    let began = crate::writer::now_micros();
    record(&recorder, "before").await.unwrap();
    recorder.flush().await;
    disk.set_full(true);
    record(&recorder, "held").await.unwrap();
    while recorder.status().failure.is_none() {
        tokio::task::yield_now().await;
    }
    let has_gap = |upto| {
        let filter = Filter {
            upto,
            ..Filter::default()
        };
        let (_, warnings) = recorder.files().unwrap().search(&filter, true, 10, None).unwrap();
        warnings.iter().any(|warning| is_gap_warning(warning))
    };
    assert!(has_gap(None));
    assert!(has_gap(Some(crate::writer::now_micros())));
    assert!(!has_gap(Some(began - 60_000_000)));
    disk.set_full(false);
    recorder.close().await;
}

#[tokio::test]
async fn waiting_lines_keep_to_their_bytes() {
    let (dir, config) = (tempdir().unwrap(), AuditConfig::new());
    let (recorder, disk) = open_moody(dir.path(), &config);
    let held_bytes = recorder.limit_queue(20_000);
    disk.set_full(true);
    record(&recorder, "held").await.unwrap();
    disk.failed.notified().await;
    for number in 0..100 {
        record(&recorder, format!("{number:01000}")).await.unwrap();
    }
    assert!((20_000..23_000).contains(&held_bytes()), "{}", held_bytes());
    let lost = recorder.status().lost;
    assert!(lost >= 80, "{lost}");
    disk.set_full(false);
    recovered(&recorder).await;
    recorder.flush().await;
    recorder.close().await;
    assert!(held_bytes() < 1_000, "{}", held_bytes());
    assert_eq!(verify(dir.path(), &config).events, 101 - lost);
}

/// A node can start on a full disk, because only a running node can delete data.
#[tokio::test]
async fn a_log_opens_on_a_full_disk_and_is_written_later() {
    let dir = tempdir().unwrap();
    let config = AuditConfig::new();
    let disk = Arc::new(Switch::default());
    disk.set_full(true);
    let moody = Box::new(Moody(Arc::clone(&disk)));
    let recorder = Recorder::start(&config, dir.path().to_owned(), NodeId::new(7), moody).unwrap();
    assert!(recorder.status().failure.is_some());
    record(&recorder, "held").await.unwrap();
    disk.set_full(false);
    recovered(&recorder).await;
    recorder.close().await;
    let report = verify(dir.path(), &config);
    assert!(report.intact, "{report:?}");
    assert_eq!((report.events, report.lost), (1, 0));
}

/// With `block`, no line arrives that could wake the writer.
#[tokio::test]
async fn a_log_that_opens_on_a_full_disk_and_blocks_recovers_by_itself() {
    let dir = tempdir().unwrap();
    let mut config = AuditConfig::new();
    config.on_failure = AuditFailure::Block;
    let disk = Arc::new(Switch::default());
    disk.set_full(true);
    let moody = Box::new(Moody(Arc::clone(&disk)));
    let recorder = Recorder::start(&config, dir.path().to_owned(), NodeId::new(7), moody).unwrap();
    let error = record(&recorder, "blocked").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Overloaded);
    disk.set_full(false);
    wait_for_recovery(&recorder).await;
    record(&recorder, "allowed").await.unwrap();
    assert!(verify(dir.path(), &config).intact);
}

/// If the disk works again when the log is closed, the lines that waited in the queue are written too.
#[tokio::test]
async fn a_log_that_is_closed_after_a_failure_keeps_the_lines_in_its_queue() {
    let dir = tempdir().unwrap();
    let config = AuditConfig::new();
    let (recorder, disk) = open_moody(dir.path(), &config);
    disk.set_full(true);
    record(&recorder, "in the backlog").await.unwrap();
    disk.failed.notified().await;
    record(&recorder, "in the queue").await.unwrap();
    disk.set_full(false);
    recorder.close().await;
    let report = verify(dir.path(), &config);
    assert!(report.intact, "{report:?}");
    assert_eq!((report.events, report.lost), (2, 0));
}

#[tokio::test]
async fn a_strict_log_that_blocks_lets_nothing_happen_unrecorded() {
    let dir = tempdir().unwrap();
    let mut config = AuditConfig::new();
    config.sync = AuditSync::Strict;
    config.on_failure = AuditFailure::Block;
    let (recorder, disk) = open_moody(dir.path(), &config);
    record(&recorder, "a").await.unwrap();
    assert_eq!(
        of_kind(dir.path(), "event").len(),
        1,
        "it is in the file when the answer comes"
    );
    disk.set_full(true);
    // The first request detects the failure: it was performed, but its line is not on disk.
    let error = record(&recorder, "b").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::OutcomeUnknown);
    assert!(recorder.status().failure.is_some());
    // The next requests are rejected before they are performed.
    let error = record(&recorder, "c").await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Overloaded);
    assert!(!error.kind().may_have_written());
    disk.set_full(false);
    recovered(&recorder).await;
    record(&recorder, "d").await.unwrap();
    recorder.close().await;
    let keys: Vec<_> = of_kind(dir.path(), "event")
        .iter()
        .map(|event| event["key"].clone())
        .collect();
    assert_eq!(
        keys,
        ["a", "b", "d"],
        "the line that was late is written in its place"
    );
    assert!(verify(dir.path(), &config).intact);
}

#[tokio::test]
async fn a_strict_log_that_allows_waits_for_a_working_disk_only() {
    let dir = tempdir().unwrap();
    let mut config = AuditConfig::new();
    config.sync = AuditSync::Strict;
    let (recorder, disk) = open_moody(dir.path(), &config);
    disk.set_full(true);
    record(&recorder, "a").await.unwrap();
    record(&recorder, "b").await.unwrap();
    disk.set_full(false);
    recovered(&recorder).await;
    recorder.close().await;
    assert_eq!(of_kind(dir.path(), "event").len(), 2);
}

/// D-AUD-4: the first line of a new day begins a new file.
#[tokio::test]
async fn a_new_day_begins_a_new_file() {
    const DAY: u64 = 86_400 * 1_000_000;
    let dir = tempdir().unwrap();
    let recorder = open(dir.path(), &AuditConfig::new());
    let today = crate::writer::now_micros();
    let shared = recorder.shared().unwrap();
    for time in [today, today + DAY, today + DAY, today + 2 * DAY] {
        let mut body = Body::new("put", |_| false, None, &Vec::new());
        let (event, bytes) = body.answered(&Answered {
            time,
            result: OK,
            revision: None,
            took_micros: 1,
            origin: None,
        });
        assert!(shared.queue.push(event, bytes, None));
    }
    recorder.close().await;
    let in_files: Vec<usize> = files::list(dir.path())
        .unwrap()
        .values()
        .map(|path| {
            std::fs::read_to_string(path)
                .unwrap()
                .matches("\"kind\":\"event\"")
                .count()
        })
        .collect();
    // For the writer, the clock steps back after these lines. That can begin a further file.
    assert_eq!(in_files[..3], [1, 2, 1]);
    assert!(verify(dir.path(), &AuditConfig::new()).intact);
}
