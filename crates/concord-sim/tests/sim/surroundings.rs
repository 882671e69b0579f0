//! The simulated clock and entropy of a node.

use std::cell::RefCell;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use concord_checks::random::Random;
use concord_core::ids::Timestamp;
use concord_raft::ports::{Clock, Entropy};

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
        })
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
        Some(Duration::from_millis(self.time_ms.load(Ordering::Relaxed)))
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
