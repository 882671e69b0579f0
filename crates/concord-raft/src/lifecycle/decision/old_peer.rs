//! Refuses the peers that run a release before 0.8.0 (ADR 20).
//!
//! This node does not know the state of such a peer, so the other modules see it as silent. But it may have data (I14, I28).
//! So beside it, no node forms a cluster, takes one over, recovers one, or gives its directory up.

#[cfg(test)]
mod tests;

use concord_core::version::MachineVersion;

use super::{Answer, Cause, Decision, Hold, Inputs, NoProfile, Source, reasons};
use crate::cluster_id;
use crate::consensus::message::admin::{Acquaintance, Description};

/// The first machine version that no old peer supports.
const WITHOUT_OLD_PEERS: MachineVersion = MachineVersion::EIGHTH;

/// Replaces a decision that an old peer forbids.
pub(super) fn restrict(inputs: &Inputs, decision: Decision) -> Decision {
    // A node without a cluster waits for any old peer, because that may have the cluster in which the node belongs.
    let Some(own_id) = inputs.own.description.cluster_id else {
        return match inputs.check_no_old_peer() {
            Ok(()) => decision,
            Err(reason) => Decision::Wait(reason),
        };
    };
    let member = inputs
        .old_peers()
        .find(|(_, peer)| peer.cluster_id == Some(own_id));
    // An upgrade has skipped a release. This node stops, so that it never leads the old members, and they serve on.
    if let Some((answer, _)) = member
        && inputs.machine_version < WITHOUT_OLD_PEERS
    {
        return Decision::Stop(Cause::OldPeer(reasons::old_peer(&answer.address)));
    }
    // A member serves no client beside an old cluster, because it cannot tell which of the two has the higher rank.
    let mut peers = inputs.old_peers();
    if let Some((answer, peer)) = peers.find(|(answer, peer)| inputs.shows_old_cluster(answer, peer)) {
        return hold_instead(inputs, decision, &answer.address, peer.cluster_id);
    }
    // An old member of an upgraded cluster stops by itself (I24). Until then this node serves, but keeps its log.
    if let Some((answer, _)) = member
        && matches!(decision, Decision::Restart(_) | Decision::Epoch(_))
    {
        return hold_instead(inputs, decision, &answer.address, None);
    }
    decision
}

/// Returns a decision by which a member keeps its data and serves no client. `other` is the cluster that it waits for.
fn hold_instead(inputs: &Inputs, decision: Decision, address: &str, other: Option<u128>) -> Decision {
    let reason = reasons::old_peer(address);
    match decision {
        Decision::Hold(hold) => return Decision::Hold(Hold { reason, ..hold }),
        Decision::Stop(_) | Decision::AwaitRecord { .. } | Decision::AwaitRecovery => return decision,
        Decision::Start(_)
        | Decision::Serve
        | Decision::Listen
        | Decision::Wait(_)
        | Decision::Refuse(_)
        | Decision::Epoch(_)
        | Decision::Rejoin { .. }
        | Decision::Restart(_) => {}
    }
    // I28: a member that takes part in a choice stays frozen, because a hold would end its freeze.
    if inputs.awaits_choice {
        return Decision::AwaitRecovery;
    }
    let recorded = inputs.own_hold();
    let lasts = recorded.is_some() || inputs.replaced_by.is_some();
    Decision::Hold(Hold {
        reason,
        other: if lasts { None } else { other },
        addresses: vec![address.to_owned()],
        replaced_by: None,
        recorded,
    })
}

impl Inputs {
    fn old_peers(&self) -> impl Iterator<Item = (&Answer, &Description)> {
        self.answers.iter().filter_map(|answer| match &answer.profile {
            Err(NoProfile::OldPeer { description, .. }) => Some((answer, &**description)),
            Ok(_) | Err(NoProfile::Silent(_)) => None,
        })
    }

    /// Fails with the message for an operator if an old peer has answered.
    pub(crate) fn check_no_old_peer(&self) -> Result<(), String> {
        match self.old_peers().next() {
            Some((answer, _)) => Err(reasons::old_peer(&answer.address)),
            None => Ok(()),
        }
    }

    /// Returns whether an old peer has another cluster that this node may belong in.
    pub(crate) fn shows_old_cluster(&self, answer: &Answer, peer: &Description) -> bool {
        let Some(theirs) = peer.cluster_id else {
            return false;
        };
        let Some(own) = self.own.description.cluster_id else {
            return true;
        };
        // A cluster that a recovery has replaced does not count, because an operator has given it up.
        if theirs == own || cluster_id::replaces(own, theirs) {
            return false;
        }
        if answer.source == Source::Settings || cluster_id::replaces(theirs, own) {
            return true;
        }
        // A caller counts only if it misses a member at this address, because it may belong to another deployment.
        let Acquaintance::Replaced(member) = &peer.acquaintance else {
            return false;
        };
        self.rules.has_fixed_address && member.peer.address == self.seat().peer.address
    }
}
