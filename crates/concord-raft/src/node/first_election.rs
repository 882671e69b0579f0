//! Completes the start of an adopted cluster. A node is not ready until the cluster can lose a minority of its voters.
//!
//! After a restore, a majority elects, so a voter with a higher [position](crate::consensus::adopted) than the leader can come later.
//! That voter accepts only a snapshot beyond its position. The leader therefore appends empty entries until its log has
//! passed all positions, and every member purges its log up to there.

use std::sync::Arc;
use std::time::Duration;

use concord_core::batch::Batch;
use concord_core::machine::Machine;
use openraft::ServerState;

use super::Inner;
use crate::consensus::adopted::{RESTORED, is_position};
use crate::consensus::interface::Consensus as _;
use crate::status::NodeStatus;

/// How often a node checks which members it waits for.
const REPORT_EVERY: Duration = Duration::from_secs(5);

/// Runs until the adoption is complete. Returns at once on every other node.
pub(super) async fn run<M: Machine>(inner: Arc<Inner<M>>) {
    if !inner
        .engine
        .metrics()
        .purged
        .is_some_and(|purged| is_position(&purged) || RESTORED.contains(&purged.index))
    {
        return;
    }
    tokio::select! {
        biased;
        _ = inner.engine.stop.stopped() => {}
        _ = futures::future::join(pass_positions(&inner), report(&inner)) => {}
    }
}

/// Logs each change of what the node waits for, and repeats it at growing intervals.
async fn report<M: Machine>(inner: &Inner<M>) {
    let mut logged = String::new();
    for round in 1_u64.. {
        tokio::time::sleep(REPORT_EVERY).await;
        let Some(reason) = inner.unfinished_adoption(&inner.report()) else {
            return;
        };
        if reason != logged || round.is_power_of_two() {
            tracing::warn!("{reason}");
            logged = reason;
        }
    }
}

/// Runs until the log of a restored member begins after all positions.
async fn pass_positions<M: Machine>(inner: &Inner<M>) {
    let (engine, mut is_requested) = (&inner.engine, false);
    loop {
        let metrics = engine.metrics();
        if !metrics
            .purged
            .is_some_and(|purged| RESTORED.contains(&purged.index))
        {
            return;
        }
        if metrics
            .last_applied
            .is_some_and(|applied| applied.index >= RESTORED.end)
        {
            if !std::mem::replace(&mut is_requested, true) {
                inner.purge(RESTORED.end).await;
            }
            engine.backlog.retention().give_up(RESTORED.end);
        } else if metrics.state == ServerState::Leader {
            for _ in metrics.last_log_index.unwrap_or(RESTORED.end)..RESTORED.end {
                let proposed_at = M::clock_of(&engine.views().load().view);
                // After a failure, the next round or the next leader appends the rest.
                drop(
                    engine
                        .append(Batch {
                            proposed_at,
                            groups: Vec::new(),
                        })
                        .await,
                );
            }
        }
        tokio::time::sleep(inner.config.timing.heartbeat).await;
    }
}

impl<M: Machine> Inner<M> {
    /// Returns what an adopted cluster still waits for.
    pub(super) fn unfinished_adoption(&self, status: &NodeStatus) -> Option<String> {
        let members = self.engine.server_metrics().committed_membership_config;
        let needs_all = members.log_id().as_ref().is_some_and(is_position)
            && members.membership().get_joint_config().len() > 1;
        if !needs_all && !RESTORED.contains(&status.applied_index.get()) {
            return None;
        }
        if status.leader.is_some() {
            return Some("the first leader is sending the adopted data to the other members".to_owned());
        }
        let missing = status.voters().filter(|voter| voter.answers != Some(true));
        let missing: Vec<String> = missing
            .map(|voter| format!("member {:x} at {}", voter.node_id.get(), voter.address))
            .collect();
        let needed = match needs_all {
            true => "every voter, because any of them may have the latest write",
            false => "a majority of the restored voters",
        };
        Some(match missing.is_empty() {
            true => "the adopted members are electing their first leader".to_owned(),
            false => format!(
                "the first election needs {needed}: there is no answer from {}",
                missing.join(", ")
            ),
        })
    }
}
