//! The time for which a node may serve, if another instance may take its cluster over (I27).
//!
//! That instance waits for `takeover_after` from when it has first seen the record. The lease counts from before the record
//! was sent, and is a quarter shorter. So it ends first, unless one clock runs a third faster than another one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::mutants::mutant;
use crate::ports::Clock;

/// Why a node without a lease serves no client.
pub(crate) const ENDED: &str = "the cluster has not renewed its record in the archive location in time, so another \
     instance may take over. This node serves again when its leader reaches that location";

/// The same for a node that has not caught up since its start.
pub(crate) const AWAITED: &str = "this node waits until its leader has renewed the cluster record";

/// Returns for how long one write of the record lets a cluster serve.
pub(crate) fn length(takeover_after: Duration) -> Duration {
    match mutant!("lease-has-no-margin") {
        true => takeover_after * 5 / 4,
        false => takeover_after * 3 / 4,
    }
}

/// A monotonic clock that also advances while the process or the machine sleeps.
#[derive(Clone, Debug)]
pub(crate) struct Uptime {
    clock: Arc<dyn Clock>,
    started: Instant,
}

impl Uptime {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let started = Instant::now();
        Self { clock, started }
    }

    pub(crate) fn now(&self) -> Duration {
        self.clock.uptime().unwrap_or_else(|| self.started.elapsed())
    }
}

/// The end of the time for which this node may serve. Every request compares it with the clock.
#[derive(Debug)]
pub(crate) struct Lease {
    uptime: Uptime,
    end_ms: AtomicU64,
}

impl Lease {
    /// Returns a lease that has ended.
    pub(crate) const fn new(uptime: Uptime) -> Self {
        let end_ms = AtomicU64::new(0);
        Self { uptime, end_ms }
    }

    pub(crate) fn left(&self) -> Duration {
        Duration::from_millis(self.end_ms.load(Ordering::Acquire)).saturating_sub(self.uptime.now())
    }

    pub(crate) fn extend(&self, from: Duration, length: Duration) {
        let end_ms = u64::try_from(from.saturating_add(length).as_millis()).unwrap_or(u64::MAX);
        self.end_ms.fetch_max(end_ms, Ordering::AcqRel);
    }
}
