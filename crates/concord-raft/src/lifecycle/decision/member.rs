//! The decisions of a node whose directory belongs to a cluster.

use std::time::Duration;

use super::chosen::Fate;
use super::inputs::Cluster;
use super::{Cause, Decision, Inputs, NextStart, Place, Restart, hold, rank, reasons};
use crate::consensus::message::admin::{Acquaintance, Seat};
use crate::consensus::message::profile::Profile;
use crate::consensus::message::{self, Refusal};
use crate::mutants::mutant;
use crate::storage::identity::ANY_CLUSTER;
use crate::{cluster_id, generation};

/// How long a member stays frozen if no node recovers the cluster. The node that froze it may have ended. This does not
/// apply to a choice.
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

/// Returns whether a working member does not know this node's id (ADR 63).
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
    let own_id = inputs.own.description.cluster_id.unwrap_or_default();
    let others = inputs.other_clusters();
    let is_chosen = |other: &Cluster<'_>| inputs.is_chosen_over(other.id, own_id);
    let has_ended = |other: &Cluster<'_>| {
        others
            .iter()
            .any(|later| inputs.is_chosen_over(later.id, other.id))
    };
    // A cluster that has itself yielded is of no use.
    let outranking = others
        .iter()
        .filter(|other| rank::yields_to(inputs, other))
        .min_by_key(|other| (!is_chosen(other), has_ended(other), other.profile.is_held));
    let is_recovering = |(_, node): (_, &Profile)| node.is_recovering;
    let is_lasting = inputs.awaits_choice && !mutant!("timer-ends-a-choice");
    let is_frozen = inputs
        .frozen_for
        .is_some_and(|time| is_lasting || time < FROZEN_MAX || inputs.found().any(is_recovering));
    // During a choice, the rank no longer counts.
    let awaits_choice = is_frozen && inputs.awaits_choice;
    let next = outranking.filter(|other| !awaits_choice || is_chosen(other));
    if let Some(restart) = next.and_then(|other| leave_for(inputs, other)) {
        return Decision::Restart(restart);
    }
    match hold::decide(inputs, outranking, &others) {
        Some(hold) if !awaits_choice || next.is_some_and(|other| is_left_behind(inputs, other.id)) => {
            Decision::Hold(hold)
        }
        _ if is_frozen => Decision::AwaitRecovery,
        _ if inputs.is_sole_voter && inputs.is_listening => Decision::Listen,
        _ => Decision::Serve,
    }
}

/// Returns whether a choice has finished, and this node cannot join its successor. A successor that it has recorded before is
/// not the end of the attempt for which it is frozen now.
fn is_left_behind(inputs: &Inputs, successor: u128) -> bool {
    (!inputs.may_return || inputs.has_more_than(&inputs.own, successor))
        && inputs.replaced_by != Some(format!("{successor:032x}"))
}

/// I5: a member gives its directory up only for a cluster that serves, and that has all of its acknowledged writes, unless an
/// operator has given them up.
fn leave_for(inputs: &Inputs, other: &Cluster<'_>) -> Option<Restart> {
    if !inputs.may_return
        || inputs.has_other_token(other.profile.at_address.as_ref())
        || !inputs.serves(other.id)
    {
        return None;
    }
    let (own, own_id) = (&inputs.own, inputs.own.description.cluster_id?);
    // Under etcd's rules, an operator must announce each member first.
    let joins_by_itself = !inputs.rules.members_only;
    let fate = inputs.fate(other.id, own_id).filter(|_| joins_by_itself);
    let kept_upto = inputs
        .inherited_log(other.id, own_id)
        .filter(|_| joins_by_itself)
        .filter(|kept| own.last <= Some(*kept) || mutant!("later-log-follows-a-recovery"));
    // With several members, a write may be in flight until they have stopped serving.
    let is_unused = own.is_unused()
        || (inputs.is_held && joins_by_itself && inputs.nodes_of(own_id).all(|(_, node)| !node.has_writes))
        || (own.last.is_none() && joins_by_itself)
        || mutant!("sole-voter-gives-up-its-writes");
    let place = Place {
        cluster_id: cluster_to_join(inputs, other),
        generation: 1,
        was_voter: (kept_upto.is_some() || fate.is_some_and(Fate::may_vote)) && own.asker_votes,
        is_given_up: fate.is_some_and(|fate| !fate.may_vote()),
        through: other.through.clone(),
    };
    let (address, node_id) = (other.address, inputs.seat().node_id);
    let reason = match kept_upto {
        Some(_) => format!("{address} has recovered the cluster, and has all entries of this node"),
        None if is_unused => {
            format!("this node has no writes of clients, and belongs in the cluster of {address}")
        }
        None => {
            let reason = format!("an operator has chosen the cluster of {address}, and this node joins it");
            return follow_choice(inputs, other.id, fate?, place).map(|next| Restart { reason, next });
        }
    };
    let next = NextStart::Enter {
        node_id,
        place,
        kept_upto,
    };
    Some(Restart { reason, next })
}

/// Returns the cluster that the next directory may join, with its successors.
fn cluster_to_join(inputs: &Inputs, other: &Cluster<'_>) -> u128 {
    // An unused cluster may itself yield to a third one.
    if other.profile.is_unused() {
        return ANY_CLUSTER;
    }
    // The survivor may fail before this node has joined. A repeated choice then makes another successor of the chosen cluster.
    let chosen = inputs.choice_of(other.id).map(|choice| choice.kept);
    chosen
        .filter(|chosen| cluster_id::replaces(other.id, *chosen))
        .unwrap_or(other.id)
}

/// Decides whether a node follows a choice although the successor does not continue its log.
fn follow_choice(inputs: &Inputs, successor: u128, fate: Fate, place: Place) -> Option<NextStart> {
    let own = &inputs.own;
    match fate {
        Fate::GivenUp => Some(NextStart::GiveUp(place)),
        // I28: the operator has chosen these writes.
        Fate::Kept => None,
        Fate::EarlierAttempt { .. } => {
            let shows_all_writes = inputs.is_held && own.last.is_none_or(|last| last.index <= own.applied);
            (shows_all_writes && !inputs.has_more_than(own, successor)).then_some(NextStart::Withdraw(place))
        }
    }
}
