//! Nodes with small disks in one runtime with simulated time, and the rule for their history.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use concord_checks::random::Random;
use concord_core::Revision;
use concord_kv::config::Start;
use concord_kv::{Concord, Config, Error, PeerConfig, Secret};
use concord_raft::ports::Disk as _;
use concord_raft::sim_disk::SimDisk;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::network::{Network, address_of};
use crate::surroundings::{Process, ROOT, SimClock, SimEntropy};
use crate::trace::Trace;
use crate::workload::replica;

const MIB: u64 = 1 << 20;
pub(super) const SECOND: Duration = Duration::from_secs(1);
/// A shorter absence of a voter costs no history.
pub(super) const RESTART_TIME: Duration = Duration::from_secs(15);
/// How often the network delivers, and the nodes are looked at.
const TICK_MS: u64 = 2;

/// What the check of the history has seen.
#[derive(Default)]
struct Seen {
    nodes: BTreeMap<usize, Concord>,
    /// When the disk of each node was last full.
    full_at: BTreeMap<usize, Instant>,
    /// Since when each absent node has been stopped.
    stopped_at: BTreeMap<usize, Instant>,
    /// Until when a write may wait.
    writes_until: Option<Instant>,
    /// The history up to here may be missing.
    compacted: Revision,
    compactions: usize,
    violation: Option<String>,
}

impl Seen {
    /// History is shortened only if a majority was full or long absent, and only for a write.
    fn look(&mut self, members: usize) {
        let now = Instant::now();
        for (number, db) in &self.nodes {
            if replica(db).is_disk_full() {
                self.full_at.insert(*number, now);
            }
            let compacted = replica(db).published().view.compact_revision();
            // A node that starts again shows a view without data.
            if compacted <= self.compacted || replica(db).stopped().borrow().is_some() {
                continue;
            }
            self.compacted = compacted;
            self.compactions += 1;
            let full = self.full_at.values().filter(|at| now - **at < SECOND).count();
            let is_awaited = self.writes_until.is_some_and(|until| now < until + SECOND);
            let absent = self
                .stopped_at
                .values()
                .filter(|at| now - **at >= RESTART_TIME)
                .count();
            if (full + absent) * 2 <= members || !is_awaited {
                self.violation = Some(format!(
                    "node {number} compacted {compacted} with {full} full disks; a write waited: {is_awaited}"
                ));
            }
        }
    }
}

pub(super) struct Cluster {
    disks: Vec<(SimDisk, u64)>,
    network: Network,
    time_ms: Arc<AtomicU64>,
    seen: Arc<Mutex<Seen>>,
    pub(super) random: Random,
    /// A value of 100 kB that does not compress.
    value: Vec<u8>,
    puts: usize,
}

impl Cluster {
    pub(super) async fn new(seed: u64, disks_mib: &[u64]) -> Self {
        let mut random = Random::new(seed);
        let disks = disks_mib
            .iter()
            .map(|mib| (SimDisk::new(random.bits()), mib * MIB))
            .collect();
        let mut cluster = Self {
            disks,
            network: Network::new(disks_mib.len(), random.fork(), Trace::default()),
            time_ms: Arc::default(),
            seen: Arc::new(Mutex::new(Seen {
                compacted: Revision::new(1),
                ..Seen::default()
            })),
            value: (0..12_500).flat_map(|_| random.bits().to_le_bytes()).collect(),
            random,
            puts: 0,
        };
        let (network, time_ms) = (cluster.network.clone(), Arc::clone(&cluster.time_ms));
        let (seen, members) = (Arc::downgrade(&cluster.seen), disks_mib.len());
        tokio::spawn(async move {
            while let Some(seen) = seen.upgrade() {
                network.step(time_ms.fetch_add(TICK_MS, Ordering::Relaxed) + TICK_MS);
                seen.lock().look(members);
                sleep(Duration::from_millis(TICK_MS)).await;
            }
        });
        for number in 0..members {
            cluster.remove_other_file(number);
            cluster.start(number).await;
        }
        cluster.until_whole().await;
        cluster
    }

    pub(super) async fn start(&mut self, number: usize) {
        let mut peers = PeerConfig::new(address_of(number), Secret::new("no socket uses this secret"));
        peers.start = Start::Seeds((0..self.disks.len()).map(address_of).collect());
        let process = Process {
            number,
            disk: self.disks[number].0.clone(),
            backup_disk: None,
            clock: SimClock::new(&self.time_ms, 0),
            entropy: SimEntropy::new(self.random.fork()),
            network: self.network.clone(),
            trace: Trace::default(),
            observer: None,
            machine_upto: None,
            is_damaged: false,
            has_lost_data: Arc::default(),
            reported: Arc::default(),
        };
        let db = process.open(Config::at(ROOT).peers(peers)).await.unwrap();
        self.seen.lock().nodes.insert(number, db);
        self.seen.lock().stopped_at.remove(&number);
    }

    pub(super) async fn stop(&self, number: usize) {
        let db = self.seen.lock().nodes.remove(&number).unwrap();
        // The last answer to a heartbeat is slightly older.
        self.seen
            .lock()
            .stopped_at
            .insert(number, Instant::now() - SECOND / 2);
        db.shutdown().await.unwrap();
        self.network.detach(number);
    }

    /// Stops a node so that calls to it get neither an answer nor a refusal.
    pub(super) async fn switch_off(&self, number: usize) {
        self.stop(number).await;
        (0..self.disks.len()).for_each(|from| self.network.hold(from, number, true));
    }

    pub(super) async fn switch_on(&mut self, number: usize) {
        self.network.heal();
        self.start(number).await;
    }

    pub(super) fn db(&self, number: usize) -> Concord {
        self.seen.lock().nodes[&number].clone()
    }

    /// Lets another file take all free space of a disk, except `left_bytes`.
    pub(super) fn add_other_file(&self, number: usize, left_bytes: u64) {
        self.remove_other_file(number);
        let (disk, capacity) = &self.disks[number];
        let free_bytes = disk.free_bytes(Path::new(ROOT)).unwrap();
        disk.set_capacity(Some(capacity - free_bytes.saturating_sub(left_bytes)));
    }

    pub(super) fn remove_other_file(&self, number: usize) {
        let (disk, capacity) = &self.disks[number];
        disk.set_capacity(Some(*capacity));
    }

    /// Puts a large value through a node. It differs from all others in each byte, so that a snapshot does not compress.
    pub(super) async fn put(&mut self, through: usize, key: usize) -> Result<(), Error> {
        self.puts += 1;
        let mut value = self.value.clone();
        let [low, high, ..] = self.puts.to_le_bytes();
        value.rotate_left(usize::from(high));
        value.iter_mut().for_each(|byte| *byte ^= low);
        self.write(through, format!("large/{key}"), value).await
    }

    pub(super) async fn write(&self, through: usize, key: String, value: Vec<u8>) -> Result<(), Error> {
        self.seen.lock().writes_until = Some(Instant::now() + SECOND * 60);
        let written = self.db(through).put(key, value).compress(false).await;
        self.seen.lock().writes_until = Some(Instant::now());
        written.map(drop)
    }

    /// Deletes all large values, and compacts the history as an operator does.
    pub(super) async fn delete_all(&self, through: usize) -> Result<(), Error> {
        let db = self.db(through);
        let deleted = db.txn().then(concord_kv::txn::prefix("large/").delete()).await?;
        if deleted.revision > replica(&db).published().view.compact_revision() {
            self.seen.lock().compacted = deleted.revision;
            db.compact(deleted.revision).await?;
        }
        Ok(())
    }

    /// Returns how often the history was shortened. Fails if that has broken the rule.
    pub(super) fn compactions(&self) -> usize {
        let seen = self.seen.lock();
        assert_eq!(seen.violation, None);
        seen.compactions
    }

    /// Waits until all members are ready, vote, and have the same entries.
    pub(super) async fn until_whole(&self) {
        let mut statuses = Vec::new();
        for _ in 0..400 {
            statuses = Vec::from_iter((0..self.disks.len()).map(|number| replica(&self.db(number)).status()));
            let is_whole = |status: &concord_raft::NodeStatus| {
                status.is_ready()
                    && status.voters().count() == statuses.len()
                    && status.applied_index == statuses[0].applied_index
            };
            if statuses.iter().all(is_whole) {
                return;
            }
            sleep(SECOND / 2).await;
        }
        let describe = |status: &concord_raft::NodeStatus| {
            (
                status.role,
                status.applied_index,
                status.voters().count(),
                status.unready.clone(),
            )
        };
        panic!(
            "not all members recover: {:#?}",
            Vec::from_iter(statuses.iter().map(describe))
        );
    }

    pub(super) async fn end(self) {
        self.compactions();
        for number in 0..self.disks.len() {
            self.stop(number).await;
        }
    }
}
