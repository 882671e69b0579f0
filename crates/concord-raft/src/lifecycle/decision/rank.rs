//! Decides which of two clusters stops serving (I14, ADR 89).
//!
//! The nodes of both clusters make the same comparison, and it rests on their ids. So at least one of the two stops, unless
//! both are from an earlier release and have several voters.

use super::Inputs;
use super::inputs::Cluster;
use crate::cluster_id::{self, Lineage, Origin};
use crate::consensus::message::profile::Profile;
use crate::mutants::mutant;

/// Returns whether this member must not serve beside another cluster.
pub(super) fn yields_to(inputs: &Inputs, other: &Cluster<'_>) -> bool {
    let Some(own_id) = inputs.own.description.cluster_id else {
        return false;
    };
    by_recovery(inputs, own_id, other)
        .or_else(|| by_age(inputs, own_id, other))
        .unwrap_or_else(|| {
            inputs.is_sole_voter
                && !mutant!("sole-voter-ignores-other-clusters")
                && sole_voter_yields(inputs, other)
        })
}

/// A recovered cluster outranks the one that it replaces. `None`: this rule does not decide.
fn by_recovery(inputs: &Inputs, own_id: u128, other: &Cluster<'_>) -> Option<bool> {
    let (own, theirs) = (Lineage::of(own_id), Lineage::of(other.id));
    if !own.is_related_to(theirs) || inputs.has_other_name(other.profile) {
        return None;
    }
    // A recovery of a stopped node may have used a copy. That stray node must not stop a cluster that works.
    let is_unchecked =
        |lineage: Lineage, members: usize| lineage.origin == Origin::RecoveredOffline && members == 1;
    if cluster_id::replaces(other.id, own_id) {
        let is_stray = is_unchecked(theirs, other.profile.members) && inputs.has_quorum(own_id);
        return Some(!is_stray && !mutant!("replaced-cluster-keeps-serving"));
    }
    if cluster_id::replaces(own_id, other.id) {
        return (!is_unchecked(own, inputs.own.members)).then_some(false);
    }
    // Two recoveries could not see each other.
    let is_checked = |lineage: Lineage| lineage.origin == Origin::RecoveredOnline;
    (is_checked(own) && is_checked(theirs)).then_some(own_id < other.id)
}

/// Of two clusters under one name, the younger one stops. `None`: this rule does not decide.
fn by_age(inputs: &Inputs, own_id: u128, other: &Cluster<'_>) -> Option<bool> {
    let (own, theirs) = (Lineage::of(own_id), Lineage::of(other.id));
    let are_single = inputs.own.members == 1 && other.profile.members == 1;
    if !other.is_under_own_name
        || own.is_related_to(theirs)
        || own.formed_at.max(theirs.formed_at) == 0
        || are_single
        || inputs.own.is_unused()
        || other.profile.is_unused()
    {
        return None;
    }
    // An operator restores a backup because the former cluster is lost. A member of it may still run.
    if own.origin == Origin::Restored && !other.profile.has_leader && !inputs.is_held {
        return Some(false);
    }
    let is_younger = (own.formed_at, own_id) > (theirs.formed_at, other.id);
    Some(is_younger && !mutant!("younger-cluster-keeps-serving"))
}

/// A sole voter needs no other node to serve, so it also yields where age decides nothing.
fn sole_voter_yields(inputs: &Inputs, other: &Cluster<'_>) -> bool {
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
