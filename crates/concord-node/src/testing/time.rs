//! The clock of a test: the clock of the machine, and the time that the test has added to it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use concord_core::ids::{LeaseId, Millis, Timestamp};
use concord_raft::os::OsClock;
use concord_raft::ports::Clock;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// The clock that all nodes of a test share.
#[derive(Debug, Default)]
pub struct TestClock {
    added_ms: AtomicU64,
    /// By how much the wall clock is wrong.
    stepped_ms: AtomicI64,
    /// The number of values of [`Skip`].
    skips: AtomicU64,
    /// The time that the test has added to the clock of holders.
    holders_ahead: watch::Sender<Duration>,
    /// For each held lease: the number of its node, and when its next renewal is due by the clock of holders.
    renewals: Mutex<BTreeMap<LeaseId, (usize, Instant)>>,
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
    /// Moves the clock forward, for nodes and for holders of leases.
    pub fn advance(&self, time: Duration) -> Skip<'_> {
        self.skips.fetch_add(1, Ordering::SeqCst);
        // Holders first: they notice the end of a lease before the cluster does.
        let for_holders = time.min(Duration::from_millis(concord_core::limits::TTL_MS_MAX));
        self.holders_ahead.send_modify(|ahead| *ahead += for_holders);
        self.advance_without_leases(time);
        Skip(self)
    }

    /// Moves the clock of the nodes forward. The cluster takes more than three seconds for an outage, which it does not
    /// count against leases.
    pub fn advance_without_leases(&self, time: Duration) {
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.added_ms.fetch_add(millis, Ordering::SeqCst);
    }

    /// Sets the wall clock forward or back, as an operator would. No time passes.
    pub fn step_wall_clock(&self, by_ms: i64) {
        self.stepped_ms.fetch_add(by_ms, Ordering::SeqCst);
    }

    /// Returns the time that the test has let pass.
    pub fn advanced(&self) -> Duration {
        Duration::from_millis(self.added())
    }

    /// Returns the time for holders of leases.
    pub fn holders_now(&self) -> Instant {
        Instant::now() + *self.holders_ahead.borrow()
    }

    /// Waits until the clock of holders has reached `deadline`.
    pub async fn holders_sleep_until(&self, deadline: Instant) {
        let mut ahead = self.holders_ahead.subscribe();
        loop {
            let left = deadline.saturating_duration_since(self.holders_now());
            if left.is_zero() || tokio::time::timeout(left, ahead.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Returns for each held lease the number of its node, and when its next renewal is due.
    pub const fn renewals(&self) -> &Mutex<BTreeMap<LeaseId, (usize, Instant)>> {
        &self.renewals
    }

    fn added(&self) -> u64 {
        self.added_ms.load(Ordering::SeqCst)
    }
}

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        let right = OsClock.now().plus(Millis::new(self.added()));
        Timestamp::new(
            right
                .get()
                .saturating_add_signed(self.stepped_ms.load(Ordering::SeqCst)),
        )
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
