//! Replaces a lost leader as soon as its lease has ended.
//!
//! ```text
//!   last message ── election_max (lease) + heartbeat ──▶ pre-vote of the 1st voter ── election_min / 2 ──▶ of the 2nd …
//! ```
//!
//! By itself, openraft starts the election one more election timeout later. No leader can be elected before the lease has
//! ended, because until then the voters reject other candidates. The voters start their elections in turn,
//! so that they do not split the votes. Each election begins with a pre-vote. A pre-vote that fails changes no term, so
//! it does not disturb the cluster. If all of them fail, openraft's own timeout remains.

use std::sync::Arc;
use std::time::Duration;

use concord_core::machine::Machine;
use openraft::ServerState;

use super::Inner;
use crate::config::Timing;

/// Runs until the node stops.
pub(super) async fn run<M: Machine>(inner: Arc<Inner<M>>) {
    let (engine, timing) = (&inner.engine, &inner.config.timing);
    let mut pause = timing.election_max;
    loop {
        tokio::select! {
            biased;
            _ = engine.stop.stopped() => return,
            () = tokio::time::sleep(pause) => {}
        }
        pause = timing.election_max;
        let metrics = engine.metrics();
        if metrics.state == ServerState::Leader || !engine.may_stand() {
            continue;
        }
        let voters = metrics.membership_config.membership().voter_ids();
        let Some(place) = voters
            .filter(|voter| Some(*voter) != metrics.current_leader)
            .position(|voter| voter == engine.node_id.get())
        else {
            continue;
        };
        let left = turn(timing, place).saturating_sub(engine.contact.unexplained_silence());
        if !left.is_zero() {
            pause = left;
            continue;
        }
        let raft = engine.raft.clone();
        let pre_vote = async move { raft.trigger().elect(true).await };
        if engine.tasks.scope(pre_vote).await.is_err() {
            // openraft has stopped, which another task detects.
            return;
        }
    }
}

/// Suspends openraft's own timeout while the node hears its leader. openraft counts only complete messages, and heartbeats can
/// wait for seconds behind a large entry (ADR 138). Runs until the node stops.
pub(super) async fn suspend_while_led<M: Machine>(inner: Arc<Inner<M>>) {
    let (engine, timing) = (&inner.engine, &inner.config.timing);
    loop {
        let state = engine.server_metrics().state;
        let follows = matches!(state, ServerState::Follower | ServerState::Learner);
        let left = timing
            .election_max
            .saturating_sub(engine.contact.unexplained_silence());
        let hears_leader = follows && !left.is_zero();
        engine.note_hears_leader(hears_leader);
        tokio::select! {
            biased;
            _ = engine.stop.stopped() => return,
            goes_on = engine.until_server(|now| now.state != state) => if !goes_on { return },
            () = tokio::time::sleep(if hears_leader { left } else { timing.election_min }), if follows => {}
        }
    }
}

/// Returns the time between the last message of the leader and the pre-vote of the voter in this place.
fn turn(timing: &Timing, place: usize) -> Duration {
    let place = u32::try_from(place).unwrap_or(u32::MAX);
    // The last message may have reached the other voters a heartbeat later.
    let first = timing.election_max + timing.heartbeat;
    first.saturating_add((timing.election_min / 2).saturating_mul(place))
}
