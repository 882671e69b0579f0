//! The decisions of a node whose directory belongs to a cluster.

use std::time::Duration;

use super::inputs::Cluster;
use super::{Cause, Decision, Hold, Inputs, NextStart, Place, Restart, rank, reasons};
use crate::cluster_id::{self, Lineage, Origin};
use crate::consensus::message::admin::{Acquaintance, Seat};
use crate::consensus::message::profile::{Details, Profile};
use crate::consensus::message::{self, Refusal};
use crate::generation;
use crate::mutants::mutant;
use crate::storage::identity::ANY_CLUSTER;

/// How long a member stays frozen if no node recovers the cluster. The node that froze it may have ended.
const FROZEN_MAX: Duration = Duration::from_secs(30);

/// Returns why a member stops whose new address the leader has refused.
pub(crate) fn after_refusal(refusal: Refusal) -> Cause {
    match refusal.cause {
        message::Cause::Copy => Cause::Copied(refusal.reason),
        message::Cause::UnknownKind | message::Cause::OtherDirectory | message::Cause::Other => {
            Cause::Refused(refusal.reason)
        }
    }
}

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
    let is_known_later = |node: &Profile| {
        members().any(|later| {
            later.applied > node.applied
                && !later.is_of(own)
                && later.description.acquaintance == Acquaintance::Member
        })
    };
    let through = removing.or_else(|| informed(&|node| has_forgotten(node, own) && !is_known_later(node)));
    match (beside_others(inputs), through) {
        (Decision::Serve | Decision::Listen, Some(through)) => Decision::Rejoin { through, was_removed },
        (decision, _) => decision,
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

/// I14, I28: decides whether this member serves beside the other clusters that it has found.
fn beside_others(inputs: &Inputs) -> Decision {
    let others = inputs.other_clusters();
    let mut outranking = others.iter().filter(|other| rank::yields_to(inputs, other));
    // A cluster that has itself yielded is of no use.
    let serving = outranking.clone().find(|other| !other.profile.is_held());
    if let Some(other) = serving.or_else(|| outranking.next()) {
        return leave_for(inputs, other).map_or_else(|| hold_for(inputs, other), Decision::Restart);
    }
    let yields_to = inputs.own.findings().and_then(|found| found.yields_to);
    let hold = |reason: String, other: Option<u128>| {
        Decision::Hold(Hold {
            reason,
            other,
            addresses: Vec::new(),
            replaced_by: None,
        })
    };
    if let Some(successor) = &inputs.replaced_by {
        return hold(reasons::replaced(successor), None);
    }
    let former = others.iter().find(|other| Some(other.id) == yields_to);
    if let Some(other) = former.filter(|other| may_have_served(inputs, other)) {
        return hold_for(inputs, other);
    }
    // A quorum that has yielded also keeps the silent nodes of its cluster from serving.
    let has_ended = former.is_some_and(|other| inputs.has_quorum(other.id) && inputs.has_yielded(other.id));
    let is_recovering = |(_, node): (_, &Profile)| node.states(|details| details.is_recovering);
    match (inputs.silent_cluster(), inputs.frozen_for) {
        (Some(address), _) if inputs.is_held && !has_ended => {
            hold(reasons::silent_cluster(address), yields_to)
        }
        (_, Some(time)) if time < FROZEN_MAX || inputs.found().any(is_recovering) => Decision::AwaitRecovery,
        _ if inputs.is_sole_voter && inputs.is_listening => Decision::Listen,
        _ => Decision::Serve,
    }
}

/// Returns whether the cluster that this member has yielded to may have served since, and has not yielded itself. An outage
/// of that cluster must not give its clients to this one.
fn may_have_served(inputs: &Inputs, other: &Cluster<'_>) -> bool {
    let (time, has_quorum) = (
        inputs.yielded_for.unwrap_or_default(),
        inputs.has_quorum(other.id),
    );
    // A node states this time in whole seconds.
    let had_no_quorum = |node: &Details| !has_quorum && node.without_quorum + Duration::from_secs(1) >= time;
    let mut nodes = inputs.nodes_of(other.id).map(|(_, node)| node);
    nodes.clone().any(|node| node.has_writes)
        && nodes.any(|node| !node.is_held() && !node.states(had_no_quorum))
}

fn hold_for(inputs: &Inputs, other: &Cluster<'_>) -> Decision {
    let own_id = inputs.own.description.cluster_id.unwrap_or_default();
    let is_replaced = cluster_id::replaces(other.id, own_id);
    let is_for_good = is_replaced && Lineage::of(other.id).origin == Origin::RecoveredOnline;
    Decision::Hold(Hold {
        reason: match is_replaced {
            true => reasons::replaced(&format!("{:032x}", other.id)),
            false => reasons::second_cluster(inputs, other),
        },
        other: (!is_for_good && inputs.replaced_by.is_none()).then_some(other.id),
        addresses: other
            .through
            .iter()
            .map(|member| member.address.clone())
            .collect(),
        replaced_by: is_for_good.then_some(other.id),
    })
}

/// I5: a member gives its directory up only if the other cluster has all of its acknowledged writes.
fn leave_for(inputs: &Inputs, other: &Cluster<'_>) -> Option<Restart> {
    if !inputs.may_return || inputs.has_other_token(other.profile.at_address.as_ref()) {
        return None;
    }
    let (own, own_id) = (&inputs.own, inputs.own.description.cluster_id?);
    // Under etcd's rules, an operator must announce each member first.
    let joins_by_itself = !inputs.rules.members_only;
    let kept_upto = inputs
        .nodes_of(other.id)
        .filter_map(|(_, node)| node.details.as_ref()?.recovered_from)
        .find(|from| from.cluster_id == own_id && other.profile.has_leader && joins_by_itself)
        .map(|from| from.last)
        .filter(|kept| own.states(|own| own.last <= Some(*kept)) || mutant!("later-log-follows-a-recovery"));
    // With several members, a write may be in flight until they have stopped serving.
    let is_unused = own.is_unused()
        || (inputs.is_held && joins_by_itself && inputs.nodes_of(own_id).all(|(_, node)| !node.has_writes))
        || (own.states(|own| own.last.is_none()) && joins_by_itself)
        || mutant!("sole-voter-gives-up-its-writes");
    let reason = match kept_upto {
        Some(_) => format!(
            "{} has recovered the cluster, and has all entries of this node",
            other.address
        ),
        None if is_unused => format!(
            "this node has no writes of clients, and belongs in the cluster of {}",
            other.address
        ),
        None => return None,
    };
    let place = Place {
        // An unused cluster may itself yield to a third one.
        cluster_id: if other.profile.is_unused() {
            ANY_CLUSTER
        } else {
            other.id
        },
        generation: 1,
        was_voter: kept_upto.is_some() && own.asker_votes,
        through: other.through.clone(),
    };
    let next = NextStart::Enter {
        node_id: inputs.seat().node_id,
        place,
        kept_upto,
    };
    Some(Restart { reason, next })
}
