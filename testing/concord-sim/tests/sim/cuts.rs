//! The power fails at every change that a whole node makes to its disk: to its log, its snapshots and its small files.
//!
//! One node writes, takes snapshots and restarts. Each change gives a copy of its disk. Another node starts from each copy
//! after a power cut. It must have every acknowledged write (I5, I12).

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use concord_checks::random::Random;
use concord_core::ReadView;
use concord_kv::{Concord, Config};
use concord_raft::sim_disk::SimDisk;

use crate::network::Network;
use crate::surroundings::{Process, ROOT, SimClock, SimEntropy};
use crate::tests::is_simulation;
use crate::trace::Trace;
use crate::workload::{key_bytes, number_in, replica};
use crate::world::new_runtime;

/// Write number n, from 1 on, stores n in key n % `KEYS`.
const KEYS: u64 = 20;
const WRITES_BETWEEN_RESTARTS: u64 = 100;
/// Each cut keeps another part of the unsynced data.
const CUTS_OF_A_CHANGE: u64 = 2;

/// The numbers of the last write that was sent, and of the last one that was acknowledged.
#[derive(Default)]
struct Progress {
    sent: AtomicU64,
    acknowledged: AtomicU64,
}

/// A copy of the disk. Its last write must be in the range.
type Image = (SimDisk, std::ops::RangeInclusive<u64>);

async fn start(disk: &SimDisk, seed: u64) -> Result<Concord, String> {
    let mut config = Config::at(ROOT);
    config.log.segment_bytes = 8 << 10;
    config.snapshot.after_entries = 40;
    config.snapshot.log_entries_kept = 10;
    config.replace_damaged = false;
    let process = Process {
        backup_disk: None,
        number: 0,
        disk: disk.clone(),
        clock: SimClock::new(&Arc::default(), 0),
        entropy: SimEntropy::new(Random::new(seed)),
        network: Network::new(1, Random::new(seed), Trace::default()),
        trace: Trace::default(),
        observer: None,
        machine_upto: None,
        is_damaged: false,
        has_lost_data: Arc::default(),
        reported: Arc::default(),
    };
    process.open(config).await.map_err(|error| error.to_string())
}

fn key_of(write: u64) -> usize {
    usize::try_from(write % KEYS).expect("few keys")
}

async fn write(node: &Concord, number: u64, progress: &Progress) {
    progress.sent.store(number, Ordering::Relaxed);
    let put = node.put(key_bytes(key_of(number)), number.to_string());
    put.await.expect("the disk works");
    progress.acknowledged.store(number, Ordering::Relaxed);
}

/// Returns the number of the last write, if the view has exactly the writes up to it.
fn last_write(view: &ReadView) -> Result<u64, String> {
    let stored = |write| number_in(view, key_of(write)).map(i64::cast_unsigned);
    let last = (0..KEYS).filter_map(stored).max().unwrap_or(0);
    let missing = (last.saturating_sub(KEYS) + 1..=last).find(|write| stored(*write) != Some(*write));
    match missing {
        Some(write) => Err(format!("it has write {last}, but not write {write}")),
        None => Ok(last),
    }
}

/// Starts a node after a power cut, and checks its writes.
fn check((disk, allowed): &Image, seed: u64) -> Result<(), String> {
    let disk = disk.fork(seed);
    disk.power_cut();
    let last = new_runtime(0).block_on(async {
        let node = start(&disk, seed).await?;
        node.settings()
            .strong()
            .await
            .map_err(|error| error.to_string())?;
        last_write(&replica(&node).published().view)
    })?;
    if allowed.contains(&last) {
        return Ok(());
    }
    Err(format!("its last write is {last}, not in {allowed:?}"))
}

#[test]
fn a_node_has_all_acknowledged_writes_after_a_power_cut_at_every_change() {
    let writes = if is_simulation() { 5_000 } else { 50 };
    let (disk, progress) = (SimDisk::new(1), Arc::new(Progress::default()));
    let images: Arc<Mutex<Vec<Image>>> = Arc::default();
    let (to, of) = (Arc::clone(&images), Arc::clone(&progress));
    disk.observe(move |copy| {
        let allowed = of.acknowledged.load(Ordering::Relaxed)..=of.sent.load(Ordering::Relaxed);
        to.lock().expect("no task has panicked").push((copy, allowed));
    });
    let mut cuts = 0;
    for first in (1..=writes).step_by(usize::try_from(WRITES_BETWEEN_RESTARTS).expect("small")) {
        new_runtime(0).block_on(async {
            let node = start(&disk, first).await.expect("the disk works");
            for number in first..(first + WRITES_BETWEEN_RESTARTS).min(writes + 1) {
                write(&node, number, &progress).await;
            }
            node.shutdown().await.expect("the disk works");
        });
        for image in std::mem::take(&mut *images.lock().expect("no task has panicked")) {
            for _ in 0..CUTS_OF_A_CHANGE {
                cuts += 1;
                check(&image, cuts)
                    .unwrap_or_else(|fault| panic!("cut {cuts}, after {:?}: {fault}", image.1));
            }
        }
    }
    let has_snapshot = disk
        .paths()
        .iter()
        .any(|path| path.starts_with("/data/snapshots"));
    println!("{writes} writes: {cuts} power cuts");
    assert!(has_snapshot && cuts >= 4 * writes);
}
