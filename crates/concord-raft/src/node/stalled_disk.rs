//! Detects a disk that does not complete a write, and transfers leadership away from its node.
//!
//! A leader with such a disk keeps sending heartbeats, so the other nodes would not elect a new one. Its own log is not
//! needed for a majority, but it delays everything that waits for this disk.

use std::sync::Arc;
use std::time::Duration;

use concord_core::machine::Machine;

use super::{Inner, full_disk};
use crate::mutants::mutant;

/// How long a write may take. A disk that works needs a thousandth of this.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(1);
/// How long a write may take before the node is not ready.
const UNREADY_AFTER: Duration = Duration::from_secs(2);
/// The interval between two checks of a leader.
const LOOK: Duration = Duration::from_millis(250);

impl<M: Machine> Inner<M> {
    /// Returns for how long the disk has not completed a write, if that makes this node unready.
    pub(super) fn disk_stall(&self) -> Option<Duration> {
        let busy = self.log.busy_for();
        (busy >= UNREADY_AFTER && !mutant!("stalled-disk-counts-as-ready")).then_some(busy)
    }
}

/// Describes a stalled disk for an operator.
pub(super) fn describe(stalled_ms: u64) -> String {
    format!(
        "the disk of this node has not completed a write to the log for {} s: check the device of the data directory",
        stalled_ms / 1_000
    )
}

/// Runs until the node stops.
pub(super) async fn run<M: Machine>(inner: Arc<Inner<M>>) {
    let engine = &inner.engine;
    loop {
        tokio::select! {
            biased;
            _ = engine.stop.stopped() => return,
            leads = engine.until_server(|metrics| metrics.state == openraft::ServerState::Leader) => {
                if !leads { return }
            }
        }
        let pause = match inner.log.busy_for() {
            busy if busy < STALLED_AFTER => LOOK,
            _ if inner.log.loss().is_some() => full_disk::transfer(&inner, "the log is lost").await,
            _ => full_disk::transfer(&inner, "the disk does not complete a write").await,
        };
        tokio::select! {
            biased;
            _ = engine.stop.stopped() => return,
            () = tokio::time::sleep(pause) => {}
        }
    }
}
