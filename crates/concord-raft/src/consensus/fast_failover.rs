//! Replaces a leader whose process has ended, without waiting for the end of its lease.
//!
//! ```text
//!   the leader's append stream ends ──▶ its address refuses connections ──▶ the node no longer honours the lease
//!                                                                      └──▶ pre-votes of the voters, in turn
//! ```
//!
//! The lease only keeps a working leader in office. Reads do not rely on it (ADR 148), so a node that is mistaken about
//! the process causes an unnecessary election at most. A majority must see the same, because the other nodes reject the
//! pre-vote. If a machine or the network fails, nothing refuses connections, and `node/election_timer.rs` replaces the leader
//! later.

use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use openraft::raft::TransferLeaderRequest;

use crate::consensus::engine::Engine;
use crate::ports::{PeerAddress, Transport};
use crate::types::Vote;

/// How often a node asks whether the process has ended. A system that ends a process may close its connections before
/// its listener.
const LOOKS: usize = 3;
/// The time between two of these questions, and the time in which the other nodes notice the same.
const SETTLE: Duration = Duration::from_millis(10);
/// The time that a voter has before the next one stands for election.
const TURN: Duration = Duration::from_millis(50);

/// Elects a new leader if `peer`, whose append stream has ended, leads and its process has ended.
pub(crate) async fn after_stream<M: Machine>(engine: &Engine<M>, transport: &dyn Transport, peer: NodeId) {
    let Some(vote) = leadership(engine, peer) else {
        return;
    };
    let Some(seat) = engine.book.get(peer.get()) else {
        return;
    };
    let address = PeerAddress {
        node_id: Some(peer),
        address: seat.address,
    };
    if !is_gone(transport, &address).await {
        return;
    }
    tracing::info!(leader = %peer, "the address of the leader refuses connections: electing a new one");
    // To openraft, this is the leader's own permission to replace it. Naming the lost leader as the successor only ends
    // the lease on this node.
    let permission = TransferLeaderRequest::new(vote, peer.get(), None);
    if engine.raft.handle_transfer_leader(permission).await.is_err() {
        // openraft has stopped, which another task detects.
        return;
    }
    // If this node has just restarted, it may have confirmed leases before. They belonged to this leader or to earlier ones.
    engine.votes.end_leases();
    stand(engine, peer, vote).await;
}

async fn is_gone(transport: &dyn Transport, address: &PeerAddress) -> bool {
    for _ in 1..LOOKS {
        if transport.is_gone(address).await {
            return true;
        }
        tokio::time::sleep(SETTLE).await;
    }
    transport.is_gone(address).await
}

/// Waits for the turn of this voter, and then stands for election unless the leadership has changed.
async fn stand<M: Machine>(engine: &Engine<M>, lost: NodeId, vote: Vote) {
    let membership = engine.membership();
    let mut voters = membership.voter_ids().filter(|voter| *voter != lost.get());
    let Some(place) = voters.position(|voter| voter == engine.node_id.get()) else {
        return;
    };
    let turn = TURN.saturating_mul(u32::try_from(place).unwrap_or(u32::MAX));
    tokio::time::sleep(SETTLE + turn).await;
    let is_over = engine.stop.reason().is_some() || !engine.may_stand();
    if is_over || leadership(engine, lost) != Some(vote) {
        return;
    }
    // If a majority disagrees, nothing changes. An error means that openraft has stopped, which another task detects.
    let _ = engine.raft.trigger().elect(true).await;
}

/// Returns the vote by which `peer` leads, if this node follows it.
fn leadership<M: Machine>(engine: &Engine<M>, peer: NodeId) -> Option<Vote> {
    let vote = engine.metrics().vote;
    (vote.committed && vote.leader_id.voted_for == peer.get()).then_some(vote)
}
