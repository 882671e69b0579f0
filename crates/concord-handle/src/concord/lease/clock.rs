//! The clock by which a holder trusts and renews its lease: that of the runtime, unless `testing::Cluster` moves it.

#![cfg_attr(
    not(feature = "testing"),
    expect(unused_variables, reason = "only a test has another clock")
)]

use concord_core::ids::LeaseId;
use tokio::time::Instant;

use crate::concord::Concord;

#[cfg(feature = "testing")]
fn of_test(concord: &Concord) -> Option<&(std::sync::Arc<concord_node::testing::TestClock>, usize)> {
    concord.node().ok()?.test_clock().get()
}

pub(super) fn now(concord: &Concord) -> Instant {
    #[cfg(feature = "testing")]
    if let Some((clock, _)) = of_test(concord) {
        return clock.holders_now();
    }
    Instant::now()
}

pub(super) async fn sleep_until(concord: &Concord, deadline: Instant) {
    #[cfg(feature = "testing")]
    if let Some((clock, _)) = of_test(concord) {
        return clock.holders_sleep_until(deadline).await;
    }
    tokio::time::sleep_until(deadline).await;
}

/// The schedule of the task that renews a lease. A test moves the clock from one renewal to the next.
pub(super) struct Renewals {
    concord: Concord,
    #[cfg(feature = "testing")]
    lease: LeaseId,
}

impl Renewals {
    /// Call it before the task starts, so that a test waits for the task.
    pub(super) fn new(concord: &Concord, lease: LeaseId) -> Self {
        let renewals = Self {
            concord: concord.clone(),
            #[cfg(feature = "testing")]
            lease,
        };
        #[cfg(feature = "testing")]
        renewals.announce(now(concord));
        renewals
    }

    pub(super) const fn concord(&self) -> &Concord {
        &self.concord
    }

    /// Waits until the next renewal is due.
    pub(super) async fn wait_until(&self, due: Instant) {
        #[cfg(feature = "testing")]
        self.announce(due);
        sleep_until(&self.concord, due).await;
    }

    #[cfg(feature = "testing")]
    fn announce(&self, due: Instant) {
        if let Some((clock, node)) = of_test(&self.concord) {
            clock.renewals().lock().insert(self.lease, (*node, due));
        }
    }
}

#[cfg(feature = "testing")]
impl Drop for Renewals {
    fn drop(&mut self) {
        if let Some((clock, _)) = of_test(&self.concord) {
            clock.renewals().lock().remove(&self.lease);
        }
    }
}
