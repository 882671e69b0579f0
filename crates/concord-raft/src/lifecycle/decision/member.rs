//! The decisions of a node whose directory belongs to a cluster.

use super::inputs::Cluster;
use super::{Cause, Decision, Inputs, Place, Restart, reasons};
use crate::consensus::message::admin::{Acquaintance, Seat};
use crate::consensus::message::profile::Profile;
use crate::lifecycle::generation;
use crate::mutants::mutant;
use crate::storage::identity::ANY_CLUSTER;

pub(super) fn decide(inputs: &Inputs) -> Decision {
    let own = inputs.seat();
    let is_ours = |profile: &Profile| profile.description.cluster_id == inputs.own.description.cluster_id;
    let members = || {
        inputs
            .found()
            .map(|(_, profile)| profile)
            .filter(|profile| is_ours(profile))
    };
    if let Some(later) = members().find_map(|profile| successor(own, profile)) {
        return Decision::Stop(Cause::Outdated(reasons::outdated(later)));
    }
    // I13: the copy is the directory that is not at the recorded address. A node may also reach itself under another name.
    let original = members().find(|profile| profile.is_of(own) && profile.description.node != *own);
    if let Some(original) = original.filter(|_| inputs.has_moved) {
        return Decision::Stop(Cause::Copied(reasons::copied(&original.description.node)));
    }
    // A member that is behind may not know that this node has joined.
    let informed = |says: &dyn Fn(&Profile) -> bool| {
        let mut ours = inputs.clusters(|_, node| {
            is_ours(node) && node.applied >= inputs.own.applied && !node.is_of(own) && says(node)
        });
        ours.pop().map(|cluster| cluster.through)
    };
    let removing = informed(&|node| node.description.acquaintance == Acquaintance::Removed);
    let was_removed = removing.is_some();
    if (was_removed || inputs.is_removed) && !inputs.may_rejoin {
        return Decision::Stop(Cause::Removed);
    }
    match removing.or_else(|| informed(&|node| has_forgotten(node, own))) {
        Some(through) => Decision::Rejoin { through, was_removed },
        None if inputs.is_sole_voter && !mutant!("sole-voter-ignores-other-clusters") => sole_voter(inputs),
        None => Decision::Serve,
    }
}

/// Returns whether a working member does not know this node's id (ADR 64).
fn has_forgotten(member: &Profile, own: &Seat) -> bool {
    let is_unknown = match &member.description.acquaintance {
        Acquaintance::Unknown => true,
        Acquaintance::Replaced(other) => other.node_id != own.node_id,
        Acquaintance::Member | Acquaintance::Removed => false,
    };
    is_unknown && member.has_leader && member.members > 0
}

/// Returns the member with this node's id and a later generation, if another node knows one (I13).
fn successor<'a>(own: &Seat, profile: &'a Profile) -> Option<&'a Seat> {
    let Acquaintance::Replaced(member) = &profile.description.acquaintance else {
        return None;
    };
    let is_later = generation::of(member.peer.store_id) > generation::of(own.peer.store_id);
    (member.node_id == own.node_id && is_later).then_some(member)
}

/// I14: a sole voter needs no other node to serve, so only this check keeps it from being a second cluster.
fn sole_voter(inputs: &Inputs) -> Decision {
    let others = inputs.clusters(|answer, profile| inputs.shows_other_cluster(answer, profile));
    let Some(other) = others.into_iter().find(|other| yields_to(inputs, other)) else {
        return match inputs.silent_cluster() {
            Some(address) if inputs.is_held => Decision::Wait(reasons::silent_cluster(address)),
            _ if inputs.is_listening => Decision::Listen,
            _ => Decision::Serve,
        };
    };
    let is_unused = inputs.own.is_unused() || mutant!("sole-voter-gives-up-its-writes");
    if !is_unused || !inputs.may_return || inputs.has_other_token(other.profile.at_address.as_ref()) {
        return Decision::Wait(reasons::second_cluster(&other));
    }
    Decision::Restart(Restart {
        node_id: inputs.seat().node_id,
        reason: format!(
            "this node has no writes of clients, and belongs in the cluster of {}",
            other.address
        ),
        place: Place {
            // An unused cluster may itself yield to a third one.
            cluster_id: if other.profile.is_unused() {
                ANY_CLUSTER
            } else {
                other.id
            },
            generation: 1,
            was_voter: false,
            through: other.through,
        },
    })
}

/// Returns whether a sole voter must not serve beside another cluster.
fn yields_to(inputs: &Inputs, other: &Cluster<'_>) -> bool {
    let (own, theirs) = (&inputs.own, other.profile);
    if theirs.members != 1 {
        // After a recovery, a minority of the former members may still run. It serves no client.
        return theirs.has_leader || inputs.is_held || own.is_unused();
    }
    if own.members > 1 {
        // A stray node never stops a cluster of several.
        return false;
    }
    if theirs.has_writes || !theirs.seeks_asker {
        return true;
    }
    // The other node makes the same comparison. A rank never falls, so the two do not both yield.
    let rank = |node: &Profile| (node.has_writes, node.has_served, node.description.cluster_id);
    rank(own) < rank(theirs)
}
