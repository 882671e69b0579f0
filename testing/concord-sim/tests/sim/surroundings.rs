//! The simulated surroundings of a node. The node starts, repairs its directory and joins its cluster by its own code.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use concord_checks::random::Random;
use concord_core::ids::Timestamp;
use concord_core::version::MachineVersion;
use concord_kv::{Concord, Config, OpenError};
use concord_node::surroundings::{Step, Surroundings};
use concord_raft::log::Host;
use concord_raft::ports::{Clock, Disk, Entropy, Transport};
use concord_raft::sim_disk::SimDisk;
use concord_raft::{NodeConfig, Observer};

use crate::network::Network;
use crate::trace::Trace;

/// The data directory of every node.
pub(crate) const ROOT: &str = "/data";

/// What a process has reported since its start.
#[derive(Debug, Default)]
pub(crate) struct Reported {
    pub(crate) is_formed: bool,
    pub(crate) failure: Option<String>,
    /// The node has not set its damaged data aside, because that may be the only copy.
    pub(crate) keeps_its_copy: bool,
}

/// The surroundings of one process of a node.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) number: usize,
    pub(crate) disk: SimDisk,
    /// The disk of its archive, if it has one.
    pub(crate) backup_disk: Option<Arc<dyn Disk>>,
    pub(crate) clock: Arc<SimClock>,
    pub(crate) entropy: Arc<SimEntropy>,
    pub(crate) network: Network,
    pub(crate) trace: Trace,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    /// The newest machine version of the node, if it has an earlier release.
    pub(crate) machine_upto: Option<MachineVersion>,
    /// Whether the disk may have damage, or an outdated directory. Otherwise a repair is a failure.
    pub(crate) is_damaged: bool,
    /// Set when the node gives its data up.
    pub(crate) has_lost_data: Arc<AtomicBool>,
    pub(crate) reported: Arc<parking_lot::Mutex<Reported>>,
}

impl Process {
    pub(crate) async fn open(self, config: Config) -> Result<Concord, OpenError> {
        concord_node::open_with(config, Arc::new(self))
            .await
            .map(Concord::from)
    }
}

impl Surroundings for Process {
    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.disk.clone())
    }

    fn backup_disk(&self) -> Arc<dyn Disk> {
        let own = || Arc::new(concord_raft::os::OsDisk) as Arc<dyn Disk>;
        self.backup_disk.clone().unwrap_or_else(own)
    }

    fn archive_tick(&self) -> Duration {
        crate::archive::TICK
    }

    fn clock(&self) -> Arc<dyn Clock> {
        Arc::<SimClock>::clone(&self.clock)
    }

    fn entropy(&self) -> Arc<dyn Entropy> {
        Arc::<SimEntropy>::clone(&self.entropy)
    }

    fn memory_bytes(&self) -> Option<u64> {
        Some(1 << 30)
    }

    fn host(&self) -> Host {
        Host::Task
    }

    fn has_sockets(&self) -> bool {
        false
    }

    fn transport(&self, _: Arc<dyn Transport>) -> Arc<dyn Transport> {
        self.network.transport(self.number)
    }

    fn adjust(&self, settings: &mut NodeConfig) {
        settings.machine_upto = self.machine_upto;
        settings.observer.clone_from(&self.observer);
    }

    fn reached(&self, step: Step<'_>) {
        let mut reported = self.reported.lock();
        match step {
            Step::FoundDamage(damage) if self.is_damaged => {
                self.trace
                    .note(format_args!("node {} found damage: {damage}", self.number));
            }
            Step::FoundDamage(damage) => reported.failure = Some(format!("start: {damage}")),
            Step::Rewritten => self.trace.mark("damaged files rewritten"),
            Step::SetsAside => {
                self.has_lost_data.store(true, Ordering::Relaxed);
                self.trace.mark("damaged data set aside");
            }
            Step::KeptOnlyCopy => reported.keeps_its_copy = true,
            Step::Started(inbound) => {
                // A node that starts again in its process ends the connections of the former one.
                self.network.detach(self.number);
                self.network.attach(self.number, inbound);
            }
            Step::Formed(Ok(())) => reported.is_formed = true,
            Step::Formed(Err(error)) => reported.failure = Some(format!("form: {error}")),
        }
    }
}

thread_local! {
    /// The simulated time of the run in this thread.
    static TIME_MS: RefCell<Arc<AtomicU64>> = RefCell::default();
}

/// Returns the simulated time in milliseconds since the start of the run. It does not depend on the clocks of the nodes.
pub(crate) fn real_ms() -> u64 {
    TIME_MS.with_borrow(|time_ms| time_ms.load(Ordering::Relaxed))
}

/// The wall clock of one node: simulated time with an offset and a drift.
#[derive(Debug)]
pub(crate) struct SimClock {
    time_ms: Arc<AtomicU64>,
    offset_ms: AtomicI64,
    /// Milliseconds gained each second.
    drift_per_mille: i64,
    /// The speed of its monotonic clock.
    speed_percent: AtomicU64,
}

/// The start of simulated time, far enough from zero that a clock can be days behind.
const EPOCH_MS: u64 = 1_700_000_000_000;

impl SimClock {
    pub(crate) fn new(time_ms: &Arc<AtomicU64>, drift_per_mille: i64) -> Arc<Self> {
        TIME_MS.set(Arc::clone(time_ms));
        Arc::new(Self {
            time_ms: Arc::clone(time_ms),
            offset_ms: AtomicI64::new(0),
            drift_per_mille,
            speed_percent: AtomicU64::new(100),
        })
    }

    /// Sets the speed of the monotonic clock. No process may run.
    pub(crate) fn set_speed(&self, percent: u64) {
        self.speed_percent.store(percent, Ordering::Relaxed);
    }

    pub(crate) fn jump(&self, by_ms: i64) {
        self.offset_ms.fetch_add(by_ms, Ordering::Relaxed);
    }
}

impl Clock for SimClock {
    fn now(&self) -> Timestamp {
        let time_ms = self.time_ms.load(Ordering::Relaxed);
        let drift = i64::try_from(time_ms).unwrap_or(i64::MAX) / 1_000 * self.drift_per_mille;
        let wrong_by = self.offset_ms.load(Ordering::Relaxed) + drift;
        Timestamp::new((EPOCH_MS + time_ms).saturating_add_signed(wrong_by))
    }

    fn uptime(&self) -> Option<Duration> {
        let percent = self.speed_percent.load(Ordering::Relaxed);
        Some(Duration::from_millis(
            self.time_ms.load(Ordering::Relaxed) * percent / 100,
        ))
    }
}

/// The entropy of one node, from the seed of the run.
#[derive(Debug)]
pub(crate) struct SimEntropy(Mutex<Random>);

impl SimEntropy {
    pub(crate) fn new(random: Random) -> Arc<Self> {
        Arc::new(Self(Mutex::new(random)))
    }
}

impl Entropy for SimEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        let mut random = self.0.lock().expect("no task panics while it draws");
        for chunk in bytes.chunks_mut(8) {
            let drawn = random.bits().to_le_bytes();
            chunk.copy_from_slice(&drawn[..chunk.len()]);
        }
    }
}
