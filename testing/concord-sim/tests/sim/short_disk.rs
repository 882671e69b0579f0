//! One node with the default settings on a small disk, in simulated time: the history gives way before a write is refused.

use std::sync::Arc;
use std::time::Duration;

use concord_checks::random::Random;
use concord_core::ids::Timestamp;
use concord_kv::{Concord, Config, Error};
use concord_node::surroundings::Surroundings;
use concord_raft::log::Host;
use concord_raft::ports::{Clock, Disk};
use concord_raft::sim_disk::SimDisk;
use tokio::time::{Instant, sleep};

use crate::workload::replica;

const MIB: u64 = 1 << 20;
const MINUTE: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
struct Machine {
    disk: SimDisk,
    started: Instant,
    /// A value of 100 kB that does not compress.
    value: Vec<u8>,
}

impl Clock for Machine {
    fn now(&self) -> Timestamp {
        Timestamp::new(1_700_000_000_000 + u64::try_from(self.started.elapsed().as_millis()).expect("short"))
    }

    fn uptime(&self) -> Option<Duration> {
        Some(self.started.elapsed())
    }
}

impl Surroundings for Machine {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.disk.clone())
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::new(self.clone())
    }

    fn memory_bytes(&self) -> Option<u64> {
        Some(4 << 30)
    }

    fn host(&self) -> Host {
        Host::Task
    }
}

impl Machine {
    fn new(disk_mib: u64) -> Self {
        let (disk, mut random) = (SimDisk::new(1), Random::new(1));
        disk.set_capacity(Some(disk_mib * MIB));
        let byte = |_| u8::try_from(random.index(256)).expect("it is below 256");
        Self {
            disk,
            started: Instant::now(),
            value: (0..100_000).map(byte).collect(),
        }
    }

    async fn open(&self) -> Concord {
        let node = concord_node::open_with(Config::at("/data"), Arc::new(self.clone()));
        node.await.expect("it starts").into()
    }

    /// Puts a value that differs from all others in each byte, so that a snapshot does not compress.
    async fn put(&self, db: &Concord, key: usize, number: usize) -> Result<(), Error> {
        let mut value = self.value.clone();
        let [low, high, ..] = number.to_le_bytes();
        value.rotate_left(usize::from(high));
        value.iter_mut().for_each(|byte| *byte ^= low);
        sleep(Duration::from_millis(5)).await;
        db.put(format!("k/{key}"), value).compress(false).await.map(drop)
    }
}

fn is_warned(db: &Concord) -> bool {
    db.status()
        .expect("an embedded node")
        .warnings
        .concat()
        .contains("the disk is short")
}

#[tokio::test(start_paused = true)]
async fn overwrites_shorten_the_history_only_on_a_small_disk_and_none_is_refused() {
    for (disk_mib, puts, is_short) in [(48, 800, true), (128, 100, false)] {
        let machine = Machine::new(disk_mib);
        let db = machine.open().await;
        for number in 0..puts {
            machine.put(&db, number % 10, number).await.unwrap();
        }
        let view = replica(&db).published().view.clone();
        assert_eq!(
            (view.compact_revision().get() > 1, is_warned(&db)),
            (is_short, is_short)
        );
        assert!(view.size().history_bytes > 2 * MIB, "{:?}", view.size());
        db.shutdown().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_disk_that_is_full_of_data_keeps_reads_and_deletes_and_recovers_without_a_compaction() {
    let machine = Machine::new(24);
    let db = machine.open().await;
    let mut keys = 0;
    let refused = loop {
        match machine.put(&db, keys, keys).await {
            Ok(()) => keys += 1,
            Err(error) => break error,
        }
    };
    assert!(
        refused.message().contains("the disk of this node is full"),
        "{refused}"
    );
    assert!(keys > 60, "{keys}");
    assert!(db.get(format!("k/{}", keys - 1)).await.unwrap().is_some());
    // One revision moves all data into the history.
    db.delete_many((0..keys).map(|key| format!("k/{key}")))
        .await
        .unwrap();
    sleep(MINUTE).await;
    machine.put(&db, 0, 0).await.unwrap();
    db.shutdown().await.unwrap();
}

/// It would wait for a segment of its own, and all deletes and renewals would wait behind it.
#[tokio::test(start_paused = true)]
async fn a_large_write_does_not_block_the_log_of_a_disk_that_other_files_have_filled() {
    let machine = Machine::new(128);
    let db = machine.open().await;
    machine.put(&db, 0, 0).await.unwrap();
    machine.disk.set_capacity(Some(0));
    let refused = db
        .put("large", vec![7_u8; 3_000_000])
        .compress(false)
        .await
        .unwrap_err();
    assert!(
        refused.message().contains("the disk of this node is full"),
        "{refused}"
    );
    db.delete("k/0").await.unwrap();
    db.shutdown().await.unwrap();
}

/// A quota leaves no reserve, so the rest may be too small for a snapshot of the data.
#[tokio::test(start_paused = true)]
async fn history_gives_way_under_a_quota_at_the_latest_when_the_data_is_deleted() {
    let mut refusing = Vec::new();
    for quota_mib in [16, 20, 24] {
        let machine = Machine::new(quota_mib);
        machine.disk.hide_capacity();
        let db = machine.open().await;
        for number in 0..300 {
            if machine.put(&db, number % 3, number).await.is_err() {
                refusing.push(quota_mib);
                db.delete_many(["k/0", "k/1", "k/2"]).await.unwrap();
                machine.put(&db, 0, number).await.unwrap();
            }
        }
        assert!(is_warned(&db));
        db.shutdown().await.unwrap();
    }
    assert!(refusing.len() <= 1, "{refusing:?}");
}

#[tokio::test(start_paused = true)]
async fn history_stays_while_no_write_waits_and_while_no_snapshot_would_fit() {
    let machine = Machine::new(128);
    let db = machine.open().await;
    for number in 0..40 {
        machine.put(&db, 0, number).await.unwrap();
    }
    machine.disk.set_capacity(Some(0));
    sleep(MINUTE).await;
    while machine.put(&db, 0, 0).await.is_ok() {}
    sleep(MINUTE).await;
    machine.put(&db, 0, 0).await.unwrap_err();
    machine.disk.set_capacity(None);
    sleep(MINUTE).await;
    machine.put(&db, 0, 0).await.unwrap();
    assert!(replica(&db).published().view.compact_revision().get() <= 1);
    db.shutdown().await.unwrap();
}
