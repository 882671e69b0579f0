//! Transfers leadership away from a node whose disk is full to another voter, which may have space.
//!
//! New data that arrives through other nodes still goes through the leader's log. This crate does not know
//! which voters have space. If all disks are full, leadership therefore rotates slowly.

use std::sync::Arc;

use concord_core::machine::Machine;

use super::Inner;
use crate::consensus::message::admin::MembershipChange;
use crate::error::MembershipError;
use crate::storage::log::LogHealth;

/// How long a node keeps leadership that returns to it after a transfer. Counted in longest election timeouts.
const KEPT: u32 = 20;
/// The pause after a failed transfer, until another voter may be able to take over. Counted in the same way.
pub(super) const RETRY: u32 = 2;

/// Runs until the node stops.
pub(super) async fn run<M: Machine>(inner: Arc<Inner<M>>) {
    let mut health = inner.log.health();
    let is_full = |health: &LogHealth| matches!(health, LogHealth::DiskFull(_));
    let engine = &inner.engine;
    loop {
        tokio::select! {
            biased;
            _ = engine.stop.stopped() => return,
            full = health.wait_for(is_full) => if full.is_err() { return },
        }
        tokio::select! {
            biased;
            _ = engine.stop.stopped() => return,
            room = health.wait_for(|health| !is_full(health)) => match room {
                Ok(_) => continue,
                Err(_) => return,
            },
            goes_on = engine.until_server(|metrics| metrics.state == openraft::ServerState::Leader) => {
                if !goes_on { return }
            }
        }
        let has_moved = transfer(&inner, "the disk is full").await;
        let pause = inner.config.timing.election_max * if has_moved { KEPT } else { RETRY };
        tokio::select! {
            biased;
            _ = engine.stop.stopped() => return,
            () = tokio::time::sleep(pause) => {}
        }
    }
}

/// Transfers leadership to any other voter. Returns `false` if that has certainly failed.
pub(super) async fn transfer<M: Machine>(inner: &Inner<M>, why: &str) -> bool {
    match inner.members.serve(MembershipChange::Transfer(None)).await {
        Ok(()) => {
            tracing::warn!("{why}: transferred leadership to another voter");
            true
        }
        Err(MembershipError::OutcomeUnknown { .. }) => true,
        // This also happens if there is no other voter.
        Err(error) => {
            tracing::debug!(%error, "{why}, but leadership was not transferred");
            false
        }
    }
}
