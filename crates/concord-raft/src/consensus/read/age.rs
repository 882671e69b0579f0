//! How stale the views of this node are at most.
//!
//! A view that has applied the read index of a round contains every write that was acknowledged before the round began.
//! The age of that beginning is the bound. This node measures it alone, so it needs no synchronized clocks, no writes and
//! no heartbeats. Delays of the network, of the leader and of apply all count.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use concord_core::ids::LogIndex;
use tokio::time::Instant;

use crate::ports::Clock;

/// A time on the monotonic clock of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment(Duration);

/// The result of a round.
#[derive(Clone, Copy, Debug)]
pub(super) struct Confirmed {
    pub(super) began: Moment,
    pub(super) index: LogIndex,
}

/// The latest round whose read index this node has applied.
#[derive(Debug)]
pub(super) struct Age {
    clock: Arc<dyn Clock>,
    started: Instant,
    latest: ArcSwapOption<Confirmed>,
}

impl Age {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            started: Instant::now(),
            latest: ArcSwapOption::empty(),
        }
    }

    /// Returns the present. The time for which the machine has slept counts, if the system tells it.
    pub(super) fn now(&self) -> Moment {
        Moment(self.clock.uptime().unwrap_or_else(|| self.started.elapsed()))
    }

    /// Records that the published view has applied the read index of a round. Only one task calls this.
    pub(super) fn applied(&self, round: Confirmed) {
        let latest = self.latest.load().as_ref().map(|latest| latest.began);
        if latest < Some(round.began) {
            self.latest.store(Some(Arc::new(round)));
        }
    }

    /// Returns how stale a view with this applied index is at most. `None`: unknown.
    pub(super) fn of(&self, applied: LogIndex) -> Option<Duration> {
        let latest = self.latest.load();
        let round = latest.as_ref().filter(|round| round.index <= applied)?;
        Some(self.now().0.saturating_sub(round.began.0))
    }
}
