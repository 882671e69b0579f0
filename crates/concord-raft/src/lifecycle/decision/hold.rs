//! Decides whether a member serves no client because of another cluster, and when that hold lasts (I28, ADR 126).
//!
//! ```text
//!   serves ──▶ holds ── the other cluster continues ──▶ recorded ── only an operator ──▶ a new cluster
//!      ▲         │
//!      └─────────┘ the other cluster has stopped too, and has the lower rank
//! ```

#[cfg(test)]
mod tests;

use super::inputs::Cluster;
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
    let recorded = inputs.hold_of(own_id);
    let yields_to = inputs.own.findings().and_then(|found| found.yields_to);
    let awaited = recorded.map(|recorded| recorded.other).or(yields_to);
    let awaited = others.iter().find(|other| Some(other.id) == awaited);
    if let Some(other) = outranking.or(awaited.filter(|_| recorded.is_some())) {
        return Some(beside(inputs, own_id, other));
    }
    // A quorum that has yielded also keeps the silent nodes of its cluster from serving.
    let has_ended = awaited.is_some_and(|other| {
        inputs.hold_of(other.id).is_some() || (inputs.has_quorum(other.id) && inputs.has_yielded(other.id))
    });
    let (reason, other) = match (&inputs.replaced_by, recorded, inputs.silent_cluster()) {
        (Some(successor), ..) => (reasons::replaced(&inputs.rules, successor), None),
        (None, Some(recorded), _) => (reasons::recorded_hold(&inputs.rules, recorded.other), None),
        (None, None, Some(address)) if inputs.is_held && !has_ended => {
            (reasons::silent_cluster(&inputs.rules, address), yields_to)
        }
        (None, None, _) => return None,
    };
    Some(Hold {
        reason,
        other,
        addresses: Vec::new(),
        replaced_by: None,
        recorded,
    })
}

fn beside(inputs: &Inputs, own_id: u128, other: &Cluster<'_>) -> Hold {
    let is_chosen = inputs.is_chosen_over(other.id, own_id);
    let is_successor = cluster_id::replaces(other.id, own_id);
    let is_replaced = is_chosen || (is_successor && Lineage::of(other.id).origin == Origin::RecoveredOnline);
    let recorded = inputs.hold_of(own_id).or_else(|| {
        (!is_replaced && is_certain(inputs, own_id, other.id)).then(|| RecordedHold {
            other: other.id,
            revision: inputs.revision_of(other.id),
        })
    });
    let lasts = is_replaced || recorded.is_some() || inputs.replaced_by.is_some();
    Hold {
        reason: match is_successor {
            _ if inputs.has_more_than(&inputs.own, other.id) => reasons::has_more_than(other.id),
            _ if is_chosen => reasons::given_up(other.id),
            true => reasons::replaced(&inputs.rules, &format!("{:032x}", other.id)),
            false => reasons::second_cluster(inputs, other),
        },
        other: (!lasts).then_some(other.id),
        addresses: other
            .through
            .iter()
            .map(|member| member.address.clone())
            .collect(),
        replaced_by: is_replaced.then_some(other.id),
        recorded,
    }
}

/// I28: returns whether this cluster has writes and has stopped, and the other one continues.
///
/// The facts of this cluster then stand still, and those of the other can only rise. So the other never records a hold too.
fn is_certain(inputs: &Inputs, own_id: u128, other: u128) -> bool {
    let mut ours = inputs.nodes_of(own_id).map(|(_, node)| node);
    let last = ours.clone().filter_map(|node| node.last()).max();
    let has_stopped = ours.clone().all(|node| node.is_held())
        && ours.clone().any(|node| node.has_leader)
        && ours
            .clone()
            .any(|node| last.is_none_or(|last| node.applied >= last.index));
    let continues = inputs.serves(other) && inputs.nodes_of(other).all(|(_, node)| !node.is_held());
    // A member of release 0.6.0 may serve again, and the other cluster would then stop for it. A cluster record has its own rules.
    let may_record = ours.clone().all(|node| node.inventory().is_some()) && !inputs.rules.from_archive;
    has_stopped
        && continues
        && may_record
        && ours.any(|node| node.has_writes)
        && !mutant!("hold-is-not-recorded")
}
