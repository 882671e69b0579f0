//! The rules of the membership for read replicas (ADR 63).
//!
//! A replica is a learner whose store id has a mark (`identity/generation.rs`). The membership has that id, so every leader
//! knows the replicas, also those that do not answer.

use concord_core::ids::NodeId;

use super::leader::invalid;
use crate::consensus::message::admin::{MembershipAnswer, Seat};
use crate::error::MembershipError;
use crate::types::Peer;

/// Rejects a vote or leadership for a replica.
pub(super) fn check_may_vote(node: NodeId, peer: &Peer) -> MembershipAnswer {
    if !peer.is_replica() {
        return Ok(());
    }
    Err(invalid(format!(
        "node {node} is a read replica, which never votes or leads. For another voter, add a node without \
         `peers.replica`"
    )))
}

/// Rejects a returning node if it is a replica and the member was none, or the reverse.
pub(super) fn check_same_kind(returning: &Seat, known: &Peer) -> MembershipAnswer {
    let (is, setting) = match (known.is_replica(), returning.peer.is_replica()) {
        (true, false) => ("a", "with"),
        (false, true) => ("no", "without"),
        (true, true) | (false, false) => return Ok(()),
    };
    let reason = format!(
        "member {} is {is} read replica. Clear the data directory of this node, and start it {setting} \
         `peers.replica`, or with another id",
        returning.node_id
    );
    Err(MembershipError::Conflict { reason })
}
