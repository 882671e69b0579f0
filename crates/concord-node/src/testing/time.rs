//! The clock of a test: the clock of the machine, and the time that the test has added to it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use concord_core::ids::{Millis, Timestamp};
use concord_raft::os::OsClock;
use concord_raft::ports::Clock;

/// The clock that all nodes of a test share.
#[derive(Debug, Default)]
pub struct TestClock {
    added_ms: AtomicU64,
    /// The number of values of [`Skip`].
    skips: AtomicU64,
}

/// Lasts until the cluster's clock has followed an advance.
#[derive(Debug)]
pub struct Skip<'a>(&'a TestClock);

impl Drop for Skip<'_> {
    fn drop(&mut self) {
        self.0.skips.fetch_sub(1, Ordering::SeqCst);
    }
}

impl TestClock {
    /// Moves the clock forward.
    pub fn advance(&self, time: Duration) -> Skip<'_> {
        self.skips.fetch_add(1, Ordering::SeqCst);
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.added_ms.fetch_add(millis, Ordering::SeqCst);
        Skip(self)
    }

    fn added(&self) -> u64 {
        self.added_ms.load(Ordering::SeqCst)
    }
}

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        OsClock.now().plus(Millis::new(self.added()))
    }

    fn is_skipping(&self) -> bool {
        self.skips.load(Ordering::SeqCst) > 0
    }

    fn uptime(&self) -> Option<Duration> {
        OsClock
            .uptime()
            .map(|uptime| uptime + Duration::from_millis(self.added()))
    }
}
