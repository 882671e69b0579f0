//! Detects a disk that does not complete a write, and transfers leadership away from its node.
//!
//! A leader with such a disk keeps sending heartbeats, so the other nodes would not elect a new one. Its own log is not
//! needed for a majority, but it delays everything that waits for this disk.
//!
//! The leader gives up only if the other voters are a faster majority. Otherwise its successor would be as slow, and the
//! election would stop all writes for several syncs (ADR 138).

mod other_voters;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use concord_core::batch::Batch;
use concord_core::ids::Timestamp;
use concord_core::machine::Machine;
use openraft::metrics::RaftMetrics;
use tokio::time::{Instant, timeout};

use self::other_voters::{OtherVoters, Speed};
use super::{Inner, full_disk};
use crate::mutants::mutant;
use crate::types::TypeConfig;

/// How long a write may take. A disk that works needs a thousandth of this.
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(1);
/// How long a write may take before the node is not ready, if the syncs before it were fast.
const UNREADY_AFTER: Duration = Duration::from_secs(2);
/// The same as a multiple of the time of these syncs. A write that ends a segment has three.
const UNREADY_AFTER_SYNCS: u32 = 4;
/// The same, however slow they were.
const UNREADY_AFTER_MAX: Duration = Duration::from_secs(10);
/// The interval between two checks of a leader.
const LOOK: Duration = Duration::from_millis(250);

const SLOWER: &str = "the disk does not complete a write, and those of the other voters do";

impl<M: Machine> Inner<M> {
    /// Returns for how long the disk has not completed a write, if that makes this node unready.
    pub(super) fn disk_stall(&self) -> Option<Duration> {
        let busy = self.log.busy_for();
        (busy >= self.write_limit() && !mutant!("stalled-disk-counts-as-ready")).then_some(busy)
    }

    /// Returns how long a write may take on this disk before it counts as stalled.
    pub(super) fn write_limit(&self) -> Duration {
        (self.log.sync_time() * UNREADY_AFTER_SYNCS).clamp(UNREADY_AFTER, UNREADY_AFTER_MAX)
    }
}

/// Describes a stalled disk for an operator.
pub(super) fn describe(stalled_ms: u64, is_full: bool) -> String {
    let remedy = if is_full {
        "the disk is full, so free space on it or enlarge it"
    } else {
        "check the device of the data directory"
    };
    let stalled_s = stalled_ms / 1_000;
    format!("the disk of this node has not completed a write to the log for {stalled_s} s: {remedy}")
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
        let Some(why) = watch(&inner).await else {
            continue;
        };
        // A node that leads again is compared again, so it needs no pause after a transfer.
        if !full_disk::transfer(&inner, why).await {
            inner
                .pause(inner.config.timing.election_max * full_disk::RETRY)
                .await;
        }
    }
}

/// Returns why this leader must give up. `None`: it no longer leads, or the node stops.
async fn watch<M: Machine>(inner: &Inner<M>) -> Option<&'static str> {
    let engine = &inner.engine;
    let mut others = OtherVoters::default();
    let mut first_term = None;
    loop {
        inner.pause(LOOK).await;
        let term = engine.leading_since()?;
        if *first_term.get_or_insert(term) != term || engine.stop.reason().is_some() {
            return None;
        }
        let now = Instant::now();
        let metrics = engine.metrics();
        others.look(metrics.last_log_index, stored_by_others::<M>(&metrics), now);
        let busy = inner.log.busy_for();
        if busy < STALLED_AFTER {
            continue;
        }
        if inner.log.loss().is_some() {
            return Some("the log is lost");
        }
        if mutant!("slow-leader-always-gives-up") {
            return Some(SLOWER);
        }
        match others.compare(busy, now) {
            Speed::Faster => return Some(SLOWER),
            Speed::NotFaster => {}
            Speed::Unknown if engine.is_sole_voter() || engine.is_frozen() => {}
            Speed::Unknown => {
                let empty = Batch {
                    // A timestamp of 0 leaves the replicated clock unchanged.
                    proposed_at: Timestamp::new(0),
                    groups: Vec::new(),
                };
                // The next look shows how long the others need for it.
                drop(timeout(LOOK, engine.append_in(term, &empty)).await);
            }
        }
    }
}

/// Returns the last entry that a majority of each set of voters has stored, without this leader.
fn stored_by_others<M: Machine>(metrics: &RaftMetrics<TypeConfig<M>>) -> Option<u64> {
    let replication = metrics.replication.as_ref()?;
    let of_majority = |voters: &BTreeSet<u64>| {
        let others = voters.iter().filter(|voter| **voter != metrics.id);
        let mut stored: Vec<u64> = others
            .filter_map(|voter| Some(replication.get(voter)?.as_ref()?.index))
            .collect();
        stored.sort_unstable();
        stored.into_iter().rev().nth(voters.len() / 2)
    };
    let sets = metrics.membership_config.membership().get_joint_config();
    sets.iter().map(of_majority).min()?
}
