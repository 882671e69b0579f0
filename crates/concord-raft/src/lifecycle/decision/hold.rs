//! Decides whether a member serves no client because of another cluster, and when that hold lasts (I28, ADR 126).
//!
//! ```text
//!   serves ──▶ holds ── the other cluster continues, or a stalemate ──▶ recorded ── only an operator ──▶ a new cluster
//!      ▲         │
//!      └─────────┘ the other cluster has stopped too, and has the lower rank
//! ```

#[cfg(test)]
mod tests;

use super::inputs::Cluster;
use super::rank::{self, Stalemate};
use super::{Hold, Inputs, reasons};
use crate::cluster_id::{self, Lineage, Origin};
use crate::consensus::message::inventory::RecordedHold;
use crate::mutants::mutant;

/// Returns `None` if the member may serve. `outranking` is one of `others`.
pub(super) fn decide(
    inputs: &Inputs,
    outranking: Option<&Cluster<'_>>,
    others: &[Cluster<'_>],
) -> Option<Hold> {
    let own_id = inputs.own.description.cluster_id?;
    if let Some(other) = outranking {
        return Some(beside(inputs, own_id, other));
    }
    let find = |id: u128| others.iter().find(|other| other.id == id);
    let recorded = inputs.hold_of(own_id);
    // A recorded hold lasts whatever the ranks are now, because the other cluster may have acknowledged writes since.
    if let Some(other) = recorded.and_then(|recorded| find(recorded.other)) {
        return Some(beside(inputs, own_id, other));
    }
    // A member that has recorded a successor or a hold serves no client, also while the other cluster is silent.
    if let Some(successor) = &inputs.replaced_by {
        return Some(lasting(reasons::replaced(&inputs.rules, successor), recorded));
    }
    if let Some(hold) = recorded {
        return Some(lasting(
            reasons::recorded_hold(&inputs.rules, hold.other),
            recorded,
        ));
    }
    if !inputs.is_held {
        return None;
    }
    // The hold ends if the other cluster has stopped too, because this one has the higher rank now.
    let awaited = inputs.own.yields_to;
    if awaited
        .and_then(find)
        .is_some_and(|other| has_stopped_too(inputs, other.id))
    {
        return None;
    }
    // The hold continues while a node of the other cluster is silent, because that node may still serve.
    let address = inputs.silent_cluster()?;
    Some(Hold {
        reason: reasons::silent_cluster(&inputs.rules, address),
        other: awaited,
        addresses: Vec::new(),
        replaced_by: None,
        recorded: None,
    })
}

/// Returns a hold that only an operator ends, for a cluster that does not answer.
const fn lasting(reason: String, recorded: Option<RecordedHold>) -> Hold {
    Hold {
        reason,
        other: None,
        addresses: Vec::new(),
        replaced_by: None,
        recorded,
    }
}

/// Returns whether no node of the other cluster can serve. A quorum that has yielded also keeps its silent nodes from serving.
fn has_stopped_too(inputs: &Inputs, other: u128) -> bool {
    inputs.hold_of(other).is_some() || (inputs.has_quorum(other) && inputs.has_yielded(other))
}

/// Returns the hold for a cluster that answers.
fn beside(inputs: &Inputs, own_id: u128, other: &Cluster<'_>) -> Hold {
    let is_replaced = is_replaced_for_good(inputs, own_id, other.id);
    let mut recorded = inputs.hold_of(own_id);
    // A replaced cluster records no hold, because it records its successor.
    if recorded.is_none() && !is_replaced && is_certain(inputs, own_id, other) {
        recorded = Some(RecordedHold {
            other: other.id,
            revision: inputs.revision_of(other.id),
        });
    }
    let lasts = is_replaced || recorded.is_some() || inputs.replaced_by.is_some();
    let members = other.through.iter();
    Hold {
        reason: reason(inputs, own_id, other),
        other: (!lasts).then_some(other.id),
        addresses: members.map(|member| member.address.clone()).collect(),
        replaced_by: is_replaced.then_some(other.id),
        recorded,
    }
}

/// Returns whether a choice, or a recovery on running nodes, has put the other cluster in the place of this one.
fn is_replaced_for_good(inputs: &Inputs, own_id: u128, other: u128) -> bool {
    if inputs.is_chosen_over(other, own_id) {
        return true;
    }
    // The recovery of a stopped node does not count, because it may have made a copy for a test.
    cluster_id::replaces(other, own_id) && Lineage::of(other).origin == Origin::RecoveredOnline
}

/// Returns what an operator is told about a hold for a cluster that answers.
fn reason(inputs: &Inputs, own_id: u128, other: &Cluster<'_>) -> String {
    if inputs.has_more_than(&inputs.own, other.id) {
        return reasons::has_more_than(other.id);
    }
    if inputs.is_chosen_over(other.id, own_id) {
        return reasons::given_up(other.id);
    }
    if cluster_id::replaces(other.id, own_id) {
        return reasons::replaced(&inputs.rules, &format!("{:032x}", other.id));
    }
    reasons::second_cluster(inputs, other)
}

/// I28: returns whether this cluster has writes and has stopped, and no later fact can let it serve again.
///
/// The facts of this cluster then stand still, and those of the other can only rise. So the other records a hold too only in a
/// stalemate.
fn is_certain(inputs: &Inputs, own_id: u128, other: &Cluster<'_>) -> bool {
    // A node with a cluster record records no hold, because that record says which log serves.
    if inputs.rules.from_archive {
        return false;
    }
    // An empty cluster records none, because it joins the other one by itself.
    if !inputs.profiles_of(own_id).any(|node| node.has_writes) {
        return false;
    }
    let is_settled = match rank::stalemate_with(inputs, own_id, other) {
        // The older cluster would take an earlier record as leave to serve on.
        Some(Stalemate::Younger) => inputs.has_yielded(other.id),
        // So would the younger one, in whatever state it is.
        Some(Stalemate::Older) => inputs.has_hold_for(other.id, own_id),
        None => inputs.serves(other.id) && inputs.profiles_of(other.id).all(|node| !node.is_held),
    };
    is_settled && stands_still(inputs, own_id) && !mutant!("hold-is-not-recorded")
}

/// Returns whether the rank of this cluster can no longer rise: its nodes have stopped, and one has applied all their entries.
fn stands_still(inputs: &Inputs, own_id: u128) -> bool {
    let mut nodes = inputs.profiles_of(own_id);
    // Without a leader, a silent member may have later writes.
    if !inputs.has_yielded(own_id) || !nodes.clone().any(|node| node.has_leader) {
        return false;
    }
    let last = nodes.clone().filter_map(|node| node.last).max();
    let last_index = last.map_or(0, |last| last.index);
    nodes.any(|node| node.applied >= last_index)
}
