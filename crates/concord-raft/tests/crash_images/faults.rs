//! Failed calls of the disk: the log stops at once and acknowledges no more writes. All acknowledged writes are there
//! when it is opened again.

use std::io::ErrorKind;
use std::sync::Arc;

use concord_raft::StorageError;
use concord_raft::log::{self, LogHealth};
use concord_raft::sim_disk::{Operation, SimDisk};
use concord_raft::types::{Entry, log_id};
use openraft::EntryPayload;

use crate::crash_images::harness::{Work, directory, options, recover, runtime, stride};
use crate::crash_images::model::Promise;

/// Lets the nth write, sync or creation of a run fail, for every n: once, or permanently from then on.
#[test]
fn a_failed_call_poisons_the_log_and_loses_nothing_acknowledged() {
    let mut runs = 0;
    // A short run lets every seventh call fail.
    let every = stride(7);
    for (operation, count) in [
        (Operation::Sync, 200),
        (Operation::Write, 300),
        (Operation::Create, 8),
    ] {
        for error in [ErrorKind::Other, ErrorKind::StorageFull] {
            let every = if error == ErrorKind::Other {
                every
            } else {
                5 * every
            };
            for after in (0..count).step_by(every) {
                for times in [1, u64::MAX] {
                    let what = format!("{operation:?} {after} fails with {error:?}, {times} times");
                    let mut work = Work::new(after);
                    work.disk.fail(operation, after, times, error);
                    let mut steps = 0;
                    while steps < 100 && work.step() {
                        steps += 1;
                    }
                    let acked = work.history.lock().unwrap().acked;
                    // The log stays stopped, even if the disk works again.
                    work.disk.heal();
                    if steps < 100 {
                        for _ in 0..5 {
                            work.step();
                        }
                        assert_eq!(
                            work.history.lock().unwrap().acked,
                            acked,
                            "{what}: acknowledged after a failure"
                        );
                    }
                    let promise = work.promise();
                    work.die();
                    for seed in 0..1 + after % 2 {
                        let image = work.disk.fork(seed);
                        image.power_cut();
                        let found = recover(&image, true).unwrap_or_else(|error| panic!("{what}: {error}"));
                        assert!(promise.allows(&found), "{what}: {}", promise.explain(&found));
                    }
                    runs += 1;
                }
            }
        }
    }
    println!("{runs} runs with a failing call");
    assert!(runs >= 1_200 / every);
}

/// After a failed sync, the page cache can show bytes that never reach the disk. A log that is opened with them reports
/// them to other nodes, so it must first make them durable or drop them. A power cut after the recovery checks
/// that.
#[test]
fn what_a_failed_sync_left_in_the_page_cache_is_made_durable_or_dropped() {
    let mut runs = 0;
    for after in 0..60 {
        let mut work = Work::new(after);
        work.disk.fail(Operation::Sync, after, 1, ErrorKind::Other);
        for _ in 0..120 {
            work.step();
        }
        work.die();
        let found = recover(&work.disk, true).unwrap();
        for seed in 0..3 {
            let image = work.disk.fork(seed);
            image.power_cut();
            let promise = Promise::exactly(found.clone());
            let left = recover(&image, true).unwrap();
            assert!(
                promise.allows(&left),
                "sync {after} failed: {}",
                promise.explain(&left)
            );
            runs += 1;
        }
    }
    println!("{runs} power cuts after a failed sync and a restart");
}

fn blank(index: u64) -> Entry {
    Entry {
        log_id: log_id(1, index),
        payload: EntryPayload::Blank,
    }
}

/// The error names the file, and distinguishes a full disk from a failed one.
#[test]
fn the_failure_names_the_file() {
    for (kind, full) in [(ErrorKind::Other, false), (ErrorKind::StorageFull, true)] {
        let disk = SimDisk::new(1);
        runtime().block_on(async {
            let (mut store, handle) =
                log::open(&directory(), options(false), Arc::new(disk.clone())).unwrap();
            disk.fail(Operation::Sync, 0, 1, kind);
            let (done, outcome) = tokio::sync::oneshot::channel();
            let done = Box::new(move |result| done.send(result).unwrap());
            store.append_entries(vec![blank(0)], done).await.unwrap();
            let error = outcome.await.unwrap().unwrap_err();
            assert_eq!(error.kind() == ErrorKind::StorageFull, full);
            let file = directory().join("0000000000000001.wal");
            assert!(error.to_string().contains(file.to_str().unwrap()), "{error}");
            let Err(error) = store
                .append_entries(vec![blank(1)], Box::new(|_| panic!("refused at once")))
                .await
            else {
                panic!("a failed log took an entry");
            };
            assert_eq!(error.is_full(), full);
            assert!(matches!(&*handle.health().borrow(), LogHealth::Failed(_)));
        });
    }
}

/// The log reports a full disk when there is no space for the next segment, while the current one still has space. The
/// report ends by itself when the disk has space again.
#[test]
fn a_full_disk_is_reported_early_and_until_it_has_space() {
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(9_000));
    runtime().block_on(async {
        let (mut store, handle) = log::open(&directory(), options(false), Arc::new(disk.clone())).unwrap();
        let health = handle.health();
        assert!(matches!(
            &*health.borrow(),
            LogHealth::DiskFull(StorageError::Full { .. })
        ));
        store.set_vote(openraft::Vote::new(1, 1)).await.unwrap();
        assert!(matches!(&*health.borrow(), LogHealth::DiskFull(_)));
        disk.set_capacity(None);
        store.set_vote(openraft::Vote::new(2, 1)).await.unwrap();
        assert!(matches!(&*health.borrow(), LogHealth::Healthy));
    });
}
