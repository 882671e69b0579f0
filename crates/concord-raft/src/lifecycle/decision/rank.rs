//! Decides which of two clusters stops serving (I28, ADR 126).
//!
//! The nodes of both clusters call [`yields`] with the same facts, so at most one of the two stops, except in a [`Stalemate`].
//! The facts can change between their calls. Then both may stop for a moment. `hold` records the result when it is certain.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;

use super::Inputs;
use super::inputs::{Cluster, contents_of, has_own_writes};
use crate::cluster_id::{self, Lineage, Origin};
use crate::consensus::message::profile::Profile;
use crate::mutants::mutant;

/// A cluster, as far as its rank depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct History {
    id: u128,
    /// Whether it may have writes of clients, also those of a former cluster.
    has_writes: bool,
    /// Whether it may have any since its restore or recovery.
    has_own_writes: bool,
    /// Whether it serves, or could do so if the other cluster stopped.
    has_quorum: bool,
    /// The revision of its last client write.
    written: u64,
    members: usize,
    is_sole_voter: bool,
    /// Whether its settings lead to the other cluster.
    seeks_other: bool,
}

/// What shows that two clusters belong to one deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Relation {
    /// Whether their seeds are one name in DNS.
    has_same_seed: bool,
    /// Whether they have the same list of seeds, or the same `cluster.name`.
    has_same_settings: bool,
    /// Whether one was recovered from the other, or both from a third one.
    has_same_family: bool,
    /// Whether `concord cluster choose` works for the two.
    can_choose: bool,
}

/// The part of a cluster in a stalemate: both have writes of their own, and only its revision speaks for the younger one.
/// Both stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stalemate {
    Older,
    Younger,
}

/// I28: returns whether `own` must not serve beside `other`. The first case that applies decides.
fn yields(own: &History, other: &History, relation: Relation) -> bool {
    // A cluster stops for the one that was recovered from it, because an operator or a takeover has given it up.
    if other.replaces(own, relation) {
        return !mutant!("replaced-cluster-keeps-serving");
    }
    if own.replaces(other, relation) {
        return false;
    }
    // A cluster that may belong to another deployment serves on, because the two may have met by accident.
    if !own.may_stop_for(other, relation) {
        return false;
    }
    // An empty cluster stops for one with writes, even if that has no quorum, because its clients would miss their data.
    if own.has_writes != other.has_writes {
        return other.has_writes != mutant!("empty-cluster-outranks-data");
    }
    // Unless both can serve, only an empty cluster stops. A leftover member must not stop a cluster that is in use.
    let can_both_serve = own.has_quorum && other.has_quorum;
    if !can_both_serve && !mutant!("leftover-member-outranks-a-cluster") {
        return other.has_quorum && !own.has_writes;
    }
    // A cluster that has only inherited its writes stops, because none of its clients has written anything to lose.
    if own.has_own_writes != other.has_own_writes {
        return other.has_own_writes;
    }
    let is_outranked = own.rank(other, relation) < other.rank(own, relation);
    (is_outranked || stalemate(own, other, relation).is_some()) && !mutant!("outranked-cluster-keeps-serving")
}

/// Returns the part of `own` if the two are in a stalemate. A few heartbeats give a new cluster a higher revision than the one
/// with the data, so that revision must not decide.
fn stalemate(own: &History, other: &History, relation: Relation) -> Option<Stalemate> {
    let is_contender = |one: &History, two: &History| {
        one.has_own_writes
            && one.has_quorum
            && one.may_stop_for(two, relation)
            && !one.replaces(two, relation)
    };
    if !relation.can_choose || !is_contender(own, other) || !is_contender(other, own) {
        return None;
    }
    let ours = own.rank(other, relation);
    let theirs = other.rank(own, relation);
    // One of the cases before the revision decides.
    if ours.is_no_copy != theirs.is_no_copy || ours.sibling_id != theirs.sibling_id {
        return None;
    }
    let is_older = (ours.age, ours.id) > (theirs.age, theirs.id);
    let older_is_higher = match is_older {
        true => own.written > other.written,
        false => other.written > own.written,
    };
    // The clusters of one family have one age, so their ids give them their parts, but do not show which is older.
    if older_is_higher && !relation.has_same_family {
        return None;
    }
    Some(if is_older {
        Stalemate::Older
    } else {
        Stalemate::Younger
    })
}

/// The order of two clusters that can both serve. The first field that differs decides, and the greater cluster continues.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// If only one of the two can be stopped, that one must stop.
    cannot_be_stopped: bool,
    is_no_copy: bool,
    /// The id, if both were recovered on running nodes from one cluster. The earlier recovery has the higher id. Revisions
    /// would favour the later one, because they jump with the time.
    sibling_id: Option<u128>,
    /// `None` without writes. Two empty clusters need an order that never changes, because one gives its directory up.
    written: Option<u64>,
    /// The older cluster continues.
    age: Reverse<u128>,
    id: Reverse<u128>,
}

impl History {
    /// `best` is the best informed node of the cluster.
    fn of(inputs: &Inputs, id: u128, best: &Profile) -> Self {
        let nodes = inputs.profiles_of(id);
        let contents = contents_of(nodes.clone());
        let has_one_voter = matches!(best.voters.as_slice(), [voters] if voters.len() == 1);
        Self {
            id,
            has_writes: nodes.clone().any(|node| node.has_writes),
            has_own_writes: has_own_writes(nodes),
            has_quorum: inputs.has_quorum(id),
            written: contents.map_or(0, |contents| contents.written.get()),
            members: best.members,
            is_sole_voter: best.members == 1 || has_one_voter,
            seeks_other: best.seeks_asker,
        }
    }

    fn lineage(&self) -> Lineage {
        Lineage::of(self.id)
    }

    /// Returns whether this cluster was recovered from `former`, and takes its place.
    fn replaces(&self, former: &Self, relation: Relation) -> bool {
        // A single node does not replace a cluster that still has a quorum, because it may be a copy for a test.
        if self.may_be_copy_of(former) && former.has_quorum {
            return false;
        }
        relation.has_same_family && cluster_id::replaces(self.id, former.id)
    }

    /// An operator may make a single node from a backup or from a copied directory, while the original still works.
    fn may_be_copy_of(&self, other: &Self) -> bool {
        let lineage = self.lineage();
        self.members == 1
            && matches!(lineage.origin, Origin::Restored | Origin::RecoveredOffline)
            && lineage.formed_at >= other.lineage().formed_at
    }

    /// Returns whether the two clusters are so closely related that this one may stop for the other.
    fn may_stop_for(&self, other: &Self, relation: Relation) -> bool {
        if relation.has_same_seed || relation.has_same_settings {
            return true;
        }
        // A recovery on running nodes stays in its deployment. That of a stopped node may make a copy for another one.
        let origins = [self.lineage().origin, other.lineage().origin];
        if relation.has_same_family && origins.contains(&Origin::RecoveredOnline) {
            return true;
        }
        // Only an address connects the two, and it can pass to another deployment. So a single node stops no larger cluster,
        // and nothing but a sole voter stops.
        if other.members == 1 && self.members != 1 {
            return false;
        }
        self.is_sole_voter && self.seeks_other
    }

    fn is_sibling_of(&self, other: &Self, relation: Relation) -> bool {
        let origins = [self.lineage().origin, other.lineage().origin];
        relation.has_same_family && origins == [Origin::RecoveredOnline; 2]
    }

    fn rank(&self, other: &Self, relation: Relation) -> Rank {
        let is_sibling =
            self.is_sibling_of(other, relation) && !mutant!("later-recovery-outranks-an-earlier-one");
        Rank {
            cannot_be_stopped: !self.may_stop_for(other, relation),
            is_no_copy: !self.may_be_copy_of(other),
            sibling_id: is_sibling.then_some(self.id),
            written: self.has_writes.then_some(self.written),
            age: Reverse(self.lineage().formed_at),
            id: Reverse(self.id),
        }
    }
}

/// Returns whether this member must not serve beside another cluster.
pub(super) fn yields_to(inputs: &Inputs, other: &Cluster<'_>) -> bool {
    let Some(own_id) = inputs.own.description.cluster_id else {
        return false;
    };
    // The choice of an operator stands, whatever the ranks are.
    if inputs.is_chosen_over(other.id, own_id) {
        return true;
    }
    if inputs.is_chosen_over(own_id, other.id) {
        return false;
    }
    // This cluster serves if the other has recorded a hold for it, because that one never serves again. But in a stalemate the
    // younger cluster records its hold first, and the older one stays stopped.
    if inputs.has_hold_for(other.id, own_id) {
        let mut own_nodes = inputs.profiles_of(own_id);
        let has_stopped = own_nodes.any(|node| node.yields_to == Some(other.id));
        return has_stopped && stalemate_with(inputs, own_id, other) == Some(Stalemate::Older);
    }
    let [own, theirs] = histories(inputs, own_id, other);
    yields(&own, &theirs, Relation::of(inputs, own_id, other))
}

/// Returns the part of the cluster of this member, if it is in a stalemate with another one.
pub(super) fn stalemate_with(inputs: &Inputs, own_id: u128, other: &Cluster<'_>) -> Option<Stalemate> {
    let [own, theirs] = histories(inputs, own_id, other);
    stalemate(&own, &theirs, Relation::of(inputs, own_id, other))
}

/// Returns the cluster of this member, and another one.
fn histories(inputs: &Inputs, own_id: u128, other: &Cluster<'_>) -> [History; 2] {
    let own = History {
        is_sole_voter: inputs.is_sole_voter && !mutant!("sole-voter-ignores-other-clusters"),
        seeks_other: true,
        ..History::of(inputs, own_id, &inputs.own)
    };
    let mut theirs = History::of(inputs, other.id, other.profile);
    // A cluster that has stopped for another reason counts as having no quorum, because it would not serve in place of this one.
    if has_stopped_for_another_reason(inputs, other.id, own_id) {
        theirs.has_quorum = false;
    }
    [own, theirs]
}

fn has_stopped_for_another_reason(inputs: &Inputs, other: u128, own_id: u128) -> bool {
    if let Some(hold) = inputs.hold_of(other) {
        return hold.other != own_id;
    }
    let mut nodes = inputs.profiles_of(other);
    nodes.all(|node| node.is_held && node.yields_to != Some(own_id))
}

impl Relation {
    fn of(inputs: &Inputs, own_id: u128, other: &Cluster<'_>) -> Self {
        let has_same_settings = inputs
            .profiles_of(other.id)
            .any(|node| inputs.has_same_settings(node));
        // A common former cluster proves nothing under another name, because a copy may run as another deployment.
        let may_be_same_deployment = has_same_settings || !inputs.has_other_name(other.profile);
        let is_related = Lineage::of(own_id).is_related_to(Lineage::of(other.id));
        let mut nodes = inputs.profiles_of(own_id).chain(inputs.profiles_of(other.id));
        let can_follow_choice = nodes.all(|node| node.choice.may_join && node.record.is_none());
        Self {
            can_choose: can_follow_choice && !inputs.rules.from_archive && !inputs.rules.members_only,
            has_same_seed: other.is_under_own_name,
            has_same_settings,
            has_same_family: is_related && may_be_same_deployment,
        }
    }
}
