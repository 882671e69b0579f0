//! The log's thread after a wake-up that comes before its request. Linux counts how often the thread sleeps.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::{DIRECTORY, append, entry};
use crate::storage::log::{LogOptions, open};
use crate::storage::sim_disk::SimDisk;

/// Returns how often a thread has gone to sleep.
fn sleeps_of(thread: &Path) -> u64 {
    let status = fs::read_to_string(Path::new("/proc").join(thread).join("status")).unwrap();
    let count = status
        .lines()
        .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"));
    count.unwrap().trim().parse().unwrap()
}

#[tokio::test]
async fn the_thread_sleeps_again_after_an_early_wake_up_and_syncs_nothing() {
    let disk = SimDisk::new(1);
    let options = LogOptions::new(5, 64 << 10);
    let (mut store, handle) = open(Path::new(DIRECTORY), options, Arc::new(disk)).unwrap();
    let (done, durable) = tokio::sync::oneshot::channel();
    let report_thread = move |outcome: std::io::Result<()>| {
        outcome.unwrap();
        done.send(fs::read_link("/proc/thread-self").unwrap()).unwrap();
    };
    store
        .append_entries(vec![entry(0, 10)], Box::new(report_thread))
        .await
        .unwrap();
    let thread = durable.await.unwrap();
    let syncs = || handle.stats().sync_micros.counts();
    let syncs_before = syncs();

    // The timer of the thread explains only the first few sleeps.
    let deadline = Instant::now() + Duration::from_mins(1);
    for _ in 0..10 {
        let sleeps_before = sleeps_of(&thread);
        handle.wake_writer();
        while sleeps_of(&thread) == sleeps_before {
            assert!(
                Instant::now() < deadline,
                "the thread has not woken, or stays awake"
            );
            std::thread::yield_now();
        }
    }
    assert_eq!(syncs(), syncs_before);

    handle.wake_writer();
    append(&mut store, vec![entry(1, 10)]).await;
    assert_ne!(syncs(), syncs_before);
}
