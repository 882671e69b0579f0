//! Background work of a node, one task for each job:
//!
//! - wait until leases confirmed before a restart have ended, then allow the node to vote
//! - check the node's place in its cluster
//! - complete work that another leader left unfinished
//! - choose the voters, or stand by for a vote
//! - replace a lost leader
//! - check the files, and hand over leadership if the disk is full or stalls
//! - stop the whole node when one part fails

use std::sync::Arc;

use concord_core::machine::Machine;
use tokio::time::Instant;

use super::{
    Inner, Node, election_timer, file_check, freshness, full_disk, lost_files, member_lifecycle, rollout,
    snapshots, stalled_disk, transition_log,
};
use crate::error::StopReason;
use crate::phase::{Progress, State};
use crate::storage::log::Host;
use crate::tasks::spawn_alone;

/// Starts openraft and the background tasks.
pub(super) async fn run<M: Machine>(node: &Node<M>, is_restart: bool) {
    let inner = &node.inner;
    if is_restart {
        inner.engine.votes.withhold();
        inner.engine.allow_elections(false);
    }
    let raft = inner.engine.raft.clone();
    let running = async move {
        raft.run();
        // Once this call returns, openraft has published its recovered state. Otherwise the status of a node that has
        // just started would look like that of an empty one.
        raft.is_initialized().await
    };
    if let Err(error) = inner.engine.tasks.scope(running).await {
        tracing::warn!(%error, "consensus stopped while it started");
    }
    if inner.engine.had_caught_up() {
        let reopened = |state: &mut State| (state.progress, state.was_new) = (Progress::Reopened, false);
        inner.engine.lifecycle.change(reopened);
    }
    if is_restart {
        spawn_alone(open_votes(Arc::clone(inner)));
    }
    spawn_alone(Arc::clone(&inner.members).finish_changes());
    spawn_alone(Arc::clone(&inner.members).keep_voters());
    spawn_alone(Arc::clone(&inner.server.driver).run());
    spawn_alone(member_lifecycle::call_silent_members(Arc::clone(inner)));
    if !node.only_reads() {
        spawn_alone(snapshots::run(Arc::clone(inner)));
    }
    spawn_alone(super::first_election::run(Arc::clone(inner)));
    spawn_alone(rollout::run(Arc::clone(inner)));
    spawn_alone(freshness::run(Arc::clone(inner)));
    spawn_alone(transition_log::run(Arc::clone(inner)));
    spawn_alone(full_disk::run(Arc::clone(inner)));
    spawn_alone(election_timer::run(Arc::clone(inner)));
    spawn_alone(election_timer::suspend_while_led(Arc::clone(inner)));
    if !node.only_reads() {
        spawn_alone(file_check::run(Arc::clone(inner)));
    }
    spawn_alone(stalled_disk::run(Arc::clone(inner)));
    // Nothing but its node changes a simulated disk.
    if inner.config.host == Host::Thread && !node.only_reads() {
        spawn_alone(lost_files::run(Arc::clone(inner)));
    }
    spawn_alone(supervise(Arc::clone(inner)));
}

/// Stops all other parts when one has failed, and answers all waiting callers.
async fn supervise<M: Machine>(inner: Arc<Inner<M>>) {
    let reason = inner.engine.stop.stopped().await;
    if reason != StopReason::Shutdown {
        inner.quit.send_replace(true);
        inner.end_raft().await;
    }
}

/// Allows the node to vote again. The only voter may vote immediately. Any other node waits until every leader lease
/// that it may have confirmed before the stop has ended, and until its address belongs to it alone.
async fn open_votes<M: Machine>(inner: Arc<Inner<M>>) {
    let engine = &inner.engine;
    let began = Instant::now();
    let own = engine.node_id.get();
    let known = engine.until_server(|metrics| metrics.membership_config.log_id().is_some());
    // Without a membership there is no election, but one may arrive at any time.
    let membership_known = tokio::time::timeout(inner.config.timing.election_max, known)
        .await
        .is_ok();
    // Asked first: once the node is seated, no membership means a lost directory by its id.
    let alone = membership_known && engine.is_seated() && engine.membership().voter_ids().eq([own]);
    if !alone {
        // I13: a copy of a member's directory must not vote in addition to the member.
        let (driver, lease) = (&inner.server.driver, inner.config.timing.election_max);
        if inner.formation.old_address().is_some() {
            driver.request_round();
            driver.settled().await;
        }
        engine.votes.leases_ended(began + lease).await;
        // I14: a recovery may have replaced this cluster. Silent addresses must not delay an election for long.
        drop(tokio::time::timeout_at(began + lease * 3, driver.settled()).await);
        if engine.stop.reason().is_some() {
            return;
        }
    }
    engine.votes.open();
    engine.stand_when_seated().await;
    if alone {
        // An only voter need not wait for other nodes. If the call fails, openraft has stopped, which another task
        // detects.
        let raft = engine.raft.clone();
        let electing = async move { raft.trigger().elect(false).await };
        let _ = engine.tasks.scope(electing).await;
    }
}
