//! The decisions of a node without data that finds a cluster, or has lost one.

use std::collections::BTreeSet;

use super::inputs::Cluster;
use super::{Decision, Founding, Inputs, NextStart, Place, Restart, Source, Step, reasons};
use crate::consensus::message::admin::{Acquaintance, PromiseRequest, Seat};
use crate::mutants::mutant;
use crate::storage::identity;
use crate::{cluster_id, generation};

/// Returns `None` if the node knows of no cluster.
pub(super) fn decide(inputs: &Inputs) -> Option<Decision> {
    match only_cluster(inputs) {
        Err(reason) => Some(Decision::Wait(reason)),
        Ok(Some(cluster)) => Some(enter(inputs, &cluster)),
        Ok(None) => inputs
            .returns_to
            .map(|_| Decision::Wait(reasons::cluster_not_found(inputs))),
    }
}

/// Returns the cluster that a node without one belongs in, or why it cannot tell.
pub(crate) fn only_cluster(inputs: &Inputs) -> Result<Option<Cluster<'_>>, String> {
    let may_join = |id: &u128| identity::may_join(inputs.returns_to, *id);
    let mut clusters = inputs.clusters(|answer, node| {
        inputs.shows_other_cluster(answer, node)
            && (answer.source == Source::Settings || inputs.is_under_own_name(node))
    });
    clusters.retain(|cluster| may_join(&cluster.id));
    if clusters.is_empty() {
        clusters = inputs.clusters(|answer, profile| {
            inputs.shows_other_cluster(answer, profile)
                || profile.description.cluster_id == inputs.own.promised
        });
        clusters.retain(|cluster| may_join(&cluster.id));
    }
    let mut ids: BTreeSet<u128> = inputs.suggested.iter().copied().filter(may_join).collect();
    ids.extend(clusters.iter().map(|cluster| cluster.id));
    ids.retain(|id| !clusters.iter().any(|other| inputs.is_chosen_over(other.id, *id)));
    let is_replaced = |id: u128| clusters.iter().any(|other| cluster_id::replaces(other.id, id));
    let is_used = |id: u128| inputs.has_quorum(id) && inputs.nodes_of(id).any(|(_, node)| node.has_writes);
    // A cluster that has yielded to another one takes no members.
    let has_yielded = |id: u128| {
        (inputs.resolves_seeds || is_replaced(id)) && inputs.nodes_of(id).any(|(_, node)| node.is_held)
    };
    // Nor do leftover members, beside a cluster that is in use.
    let is_leftover = |id: u128| {
        let outlives = |other: u128| is_used(other) && !has_yielded(other) && !is_replaced(other);
        inputs.resolves_seeds && !inputs.has_quorum(id) && clusters.iter().any(|other| outlives(other.id))
    };
    if !ids.iter().all(|id| has_yielded(*id)) && !mutant!("empty-node-joins-one-of-two-clusters") {
        ids.retain(|id| !has_yielded(*id) && !is_leftover(*id));
    }
    // I14: only an operator can say which of several clusters is meant.
    if ids.len() > 1 && !mutant!("empty-node-joins-one-of-two-clusters") {
        return Err(reasons::two_clusters(inputs, &ids, &clusters));
    }
    Ok(clusters.into_iter().find(|cluster| ids.contains(&cluster.id)))
}

fn enter(inputs: &Inputs, cluster: &Cluster<'_>) -> Decision {
    let (own, known) = (inputs.seat(), cluster.profile);
    let acquaintance = &known.description.acquaintance;
    let was_removed = *acquaintance == Acquaintance::Removed;
    if let Some(promise) = inputs.promise.as_ref().filter(|_| !was_removed) {
        return with_promise(inputs, cluster, promise);
    }
    let generation = generation::of(own.peer.store_id);
    match acquaintance {
        // A founder that has given up its promise. The cluster may need its vote to elect a leader.
        Acquaintance::Member if known.asker_votes && generation == 0 => {
            return Decision::Start(Step::Belong(cluster.id));
        }
        Acquaintance::Member => {}
        Acquaintance::Replaced(member) if member.node_id == own.node_id => {
            return in_place_of(inputs, cluster, member);
        }
        Acquaintance::Replaced(_) | Acquaintance::Unknown | Acquaintance::Removed => {
            let member = known.at_address.as_ref();
            if inputs.has_other_token(member) && inputs.returns_to != Some(cluster.id) {
                return Decision::Wait(reasons::other_token(cluster));
            }
            if let Some(member) = member.filter(|_| inputs.rules.takes_member_id) {
                return in_place_of(inputs, cluster, member);
            }
        }
    }
    if was_removed && !(inputs.may_rejoin && generation > 0) {
        return Decision::Refuse(format!("{}: {}", cluster.address, reasons::removed(own.node_id)));
    }
    Decision::Start(match generation {
        0 => Step::Join(cluster.through.clone()),
        _ => Step::Return {
            place: place(cluster, generation),
            was_removed,
        },
    })
}

fn with_promise(inputs: &Inputs, cluster: &Cluster<'_>, promise: &PromiseRequest) -> Decision {
    if promise.cluster_id == cluster.id {
        return Decision::Start(Step::Belong(cluster.id));
    }
    // I14: a cluster forms only with all of its founders, so it cannot form if one belongs to another cluster.
    let mut nodes = inputs.found().map(|(_, profile)| &profile.description);
    let is_void =
        nodes.any(|node| node.cluster_id == Some(cluster.id) && promise.members.contains(&node.node));
    if is_void || matches!(inputs.founding, Founding::Counted(_)) {
        return Decision::Start(Step::Release);
    }
    Decision::Refuse(format!(
        "this node has promised to form cluster {:032x} with its seeds; start it with the same seeds, or clear its data \
         directory first",
        promise.cluster_id
    ))
}

/// Decides whether this directory takes the place of a member's lost one (I13).
fn in_place_of(inputs: &Inputs, cluster: &Cluster<'_>, member: &Seat) -> Decision {
    let refusal = || format!("{}: {}", cluster.address, reasons::wiped(member));
    if inputs.returns_to.is_none() {
        if !inputs.may_return {
            return Decision::Refuse(refusal());
        }
        if inputs.found().any(|(_, profile)| profile.is_of(member)) {
            return Decision::Wait(refusal());
        }
    }
    let (node_id, place) = (
        member.node_id,
        place(cluster, generation::after(member.peer.store_id)),
    );
    if node_id == inputs.seat().node_id {
        let was_removed = false;
        return Decision::Start(Step::Return { place, was_removed });
    }
    let reason = format!("this node has the address of member {node_id}, but not its data");
    let next = NextStart::Enter {
        node_id,
        place,
        kept_upto: None,
    };
    Decision::Restart(Restart { reason, next })
}

fn place(cluster: &Cluster<'_>, generation: u32) -> Place {
    Place {
        cluster_id: cluster.id,
        generation,
        was_voter: cluster.profile.asker_votes,
        is_given_up: false,
        through: cluster.through.clone(),
    }
}
