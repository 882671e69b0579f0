//! The rules of the membership for read replicas (ADR 63).
//!
//! A replica is a learner whose store id has a mark (`identity/generation.rs`). The membership has that id, so every leader
//! knows the replicas, also those that do not answer.

use concord_core::ids::NodeId;
use concord_core::machine::Machine;
use concord_core::version::MachineVersion;

use super::Members;
use super::leader::invalid;
use crate::consensus::message::admin::{MembershipAnswer, Seat};
use crate::error::MembershipError;
use crate::types::Peer;

/// The first machine version whose releases never promote a replica.
pub(crate) const REPLICAS_SINCE: MachineVersion = MachineVersion::FOURTH;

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

impl<M: Machine> Members<M> {
    /// Returns why a replica cannot join yet: a member may have an earlier release, which could promote it.
    pub(crate) fn check_all_know_replicas(&self) -> Result<(), String> {
        let needed = REPLICAS_SINCE.min(self.engine.versions.own().machine);
        if self.engine.cluster_version().version >= needed {
            return Ok(());
        }
        Err(format!(
            "a read replica needs machine version {needed}: upgrade or start all members of the cluster"
        ))
    }
}
