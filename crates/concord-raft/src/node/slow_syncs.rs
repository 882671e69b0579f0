//! Reports syncs that are slow for a while. The node serves meanwhile, but every write and every election waits for them.
//!
//! Not here: a write that does not complete (`stalled_disk.rs`).

use std::time::Duration;

use concord_core::machine::Machine;
use tokio::time::Instant;

use super::Node;

/// The time from which a sync is slow.
const SLOW: Duration = Duration::from_millis(250);
/// How long syncs must be slow, or fast again, before that is logged.
const LOGGED_AFTER: Duration = Duration::from_secs(3);

impl<M: Machine> Node<M> {
    /// Returns how long the syncs of this node's log take, if the last two were slow.
    #[doc(hidden)]
    pub fn slow_syncs(&self) -> Option<Duration> {
        Some(self.inner.log.sync_time()).filter(|took| *took >= SLOW)
    }
}

/// What the log has said about the syncs.
#[derive(Debug, Default)]
pub(super) struct SyncReport {
    is_slow: bool,
    /// Since when the syncs differ from that.
    differs_since: Option<Instant>,
}

impl SyncReport {
    /// Logs a lasting change of the time that a sync takes.
    pub(super) fn log(&mut self, took: Duration, now: Instant) {
        if !self.has_changed(took >= SLOW, now) {
            return;
        }
        if self.is_slow {
            tracing::warn!(
                "the disk is slow: a sync of the log takes {} ms, and writes and elections wait for it. Check the load and \
                 the I/O quota of the volume of the data directory",
                took.as_millis()
            );
        } else {
            tracing::info!("the syncs of the log are fast again");
        }
    }

    fn has_changed(&mut self, is_slow: bool, now: Instant) -> bool {
        if is_slow == self.is_slow {
            self.differs_since = None;
            return false;
        }
        let since = *self.differs_since.get_or_insert(now);
        if now.duration_since(since) < LOGGED_AFTER {
            return false;
        }
        self.is_slow = is_slow;
        self.differs_since = None;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_change_is_logged() {
        let began = Instant::now();
        let mut report = SyncReport::default();
        let mut logged = Vec::new();
        for (second, speed) in (0..).zip("ss.ssssss.s.....".chars()) {
            if report.has_changed(speed == 's', began + Duration::from_secs(second)) {
                logged.push((second, report.is_slow));
            }
        }
        assert_eq!(logged, [(6, true), (14, false)]);
    }
}
