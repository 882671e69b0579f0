//! The clock of a handle, by which jobs and schedules are due. Not here: the clock of lease holders (`lease/clock.rs`).

use std::time::{Duration, SystemTime};

use concord_core::ids::Timestamp;

use super::{Concord, by_backend};

/// The longest wait without a look at the clock, which can run at another speed than timers, or jump.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// # The clock
impl Concord {
    /// Returns the time by which jobs and schedules are due, in whole milliseconds. Does not wait or use the network.
    ///
    /// An embedded node returns the clock of its cluster, which follows `testing::Cluster::advance`. A remote handle
    /// returns the clock of this machine.
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(self.timestamp().get())
    }

    pub(crate) fn timestamp(&self) -> Timestamp {
        by_backend! { self,
            local => {
                let service = local.service();
                let view = &service.node().published().view;
                // Without a lease the log can rest, and a node that has just caught up does not know for how long.
                let rest = if view.lease_count() == 0 { service.clock_ahead_seconds() } else { 0.0 };
                let rest = Duration::try_from_secs_f64(rest).unwrap_or_default();
                concord_node::authorizer::later(service.present(view), rest)
            },
            _ => {
                let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
                Timestamp::new(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
            },
        }
    }

    /// Waits until [`Concord::now`] has reached this time.
    pub(crate) async fn sleep_until(&self, time: Timestamp) {
        #[cfg(feature = "testing")]
        let mut views = (self.node().ok())
            .filter(|node| node.test_clock().get().is_some())
            .map(|node| node.service().node().views());
        while let left @ 1.. = time.since(self.timestamp()).get() {
            let pause = Duration::from_millis(left).min(LOOK_INTERVAL);
            // The clock of a test jumps with an entry of the log.
            #[cfg(feature = "testing")]
            if let Some(views) = &mut views
                && tokio::time::timeout(pause, views.changed()).await != Ok(false)
            {
                continue;
            }
            tokio::time::sleep(pause).await;
        }
    }
}
