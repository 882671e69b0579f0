//! Tracks whether this node is up to date. Readiness requires this besides a membership and a leader that gets the
//! requests of this node (`proposer/reach.rs`).
//!
//! ```text
//!   a leader is known ───> a strong read: the leader sends its commit index, this node applies it ──> up to date
//!        ^                                                                                                │
//!        └── no leader for a while, or further behind than READY_LAG_MAX <── checked twice a second <─────┘
//! ```
//!
//! A node becomes up to date when one read succeeds in time. It remains so while it is less than [`READY_LAG_MAX`]
//! behind. The second condition is much weaker than the first, so that readiness does not flap under load. After a
//! stall of its disk, a node must catch up again.

use std::sync::Arc;
use std::time::Duration;

use concord_core::machine::Machine;
use openraft::metrics::RaftMetrics;
use tokio::time::Instant;

use super::Inner;
use super::report::committed;
use crate::consensus::interface::Consensus;
use crate::consensus::read::{ReadConsistency, ReadError};
use crate::limits::READY_LAG_MAX;
use crate::phase::Progress;
use crate::types::TypeConfig;

/// How often an up-to-date node checks that it still is.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// Runs until the node stops.
pub(super) async fn run<M: Machine>(inner: Arc<Inner<M>>) {
    let retry = inner.config.timing.heartbeat;
    while inner.engine.stop.reason().is_none() {
        // Heartbeats are recorded without a notification, so this has to poll.
        if !inner.has_leader(&inner.engine.metrics()) || inner.disk_stall().is_some() {
            inner.pause(retry).await;
            continue;
        }
        let asked_at = Instant::now();
        let read = ReadConsistency::Strong;
        let deadline = asked_at + inner.patience();
        // The view must not live in the `match`, which lasts as long as the node stays up to date.
        let caught_up = inner.server.reads.read(read, deadline).await.map(drop);
        match caught_up {
            Ok(()) => inner.keep_up(asked_at).await,
            Err(ReadError::ShuttingDown) => return,
            Err(_) => inner.pause(retry).await,
        }
    }
}

impl<M: Machine> Inner<M> {
    /// Returns how long the leader or a quorum may be silent before this node counts as leaderless.
    pub(super) fn patience(&self) -> Duration {
        self.config.timing.election_max * 2
    }

    /// Returns whether this node leads with a quorum, or receives messages from a leader.
    pub(super) fn has_leader(&self, metrics: &RaftMetrics<TypeConfig<M>>) -> bool {
        let patience = self.patience();
        match self.engine.quorum_silence(metrics) {
            Some(silence) => silence < patience,
            None => self.engine.contact.hears_leader(patience),
        }
    }

    /// Waits for the given time, or until the node stops.
    pub(super) async fn pause(&self, pause: Duration) {
        tokio::time::timeout(pause, self.engine.stop.stopped()).await.ok();
    }

    /// Watches how far this node is behind. Returns when the node must catch up again.
    async fn keep_up(&self, asked_at: Instant) {
        let (contact, views) = (&self.engine.contact, self.engine.views());
        let committed_now = || {
            let metrics = self.engine.metrics();
            let silence = self.engine.quorum_silence(&metrics);
            (
                committed(&metrics),
                Instant::now(),
                silence.unwrap_or_else(|| contact.silence()),
            )
        };
        self.engine.lifecycle.reach(Progress::CaughtUp);
        contact.was_fresh(asked_at);
        contact.was_current(asked_at);
        let mut mark = committed_now();
        while contact.is_fresh(READY_LAG_MAX)
            && self.has_leader(&self.engine.metrics())
            && self.disk_stall().is_none()
            && self.engine.stop.reason().is_none()
        {
            self.pause(LOOK_INTERVAL).await;
            let (committed, at, silence) = mark;
            if views.load().applied >= committed {
                contact.was_fresh(at);
                // This node knows no commit that came after its last contact with the others.
                contact.was_current(at.checked_sub(silence).unwrap_or(asked_at));
                mark = committed_now();
            }
        }
        contact.fell_behind();
    }
}
