//! Decides which of two clusters stops serving (I28, ADR 126).
//!
//! The nodes of both clusters call [`yields`] with the same facts, so at most one of the two stops. The facts can change
//! between their calls. Then both may stop for a moment. `hold` records the result when it is certain.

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
    revision: u64,
    /// The revision of its last client write.
    written: u64,
    members: usize,
    is_sole_voter: bool,
    /// Whether its settings lead to the other cluster.
    seeks_other: bool,
    /// Whether one of its nodes has a release before 0.7.0.
    has_old_node: bool,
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
}

/// I28: returns whether `own` must not serve beside `other`.
fn yields(own: &History, other: &History, relation: Relation) -> bool {
    if !own.has_old_node && !other.has_old_node {
        return is_outranked(own, other, relation);
    }
    // Both sides must use the facts that release 0.6.0 knows.
    let (own, other) = (&own.as_released(), &other.as_released());
    let known = Relation {
        has_same_settings: false,
        ..relation
    };
    // Where that release would serve on, only the cluster without its nodes can stop.
    let would_both_serve = own.has_quorum && other.has_quorum && !is_outranked(other, own, known);
    is_outranked(own, other, known)
        || (would_both_serve
            && relation.has_same_settings
            && !own.has_old_node
            && (other.has_writes || !own.has_writes))
}

fn is_outranked(own: &History, other: &History, relation: Relation) -> bool {
    // An operator, or `cluster.takeover_after`, has given the former cluster up.
    if other.replaces(own, relation) {
        return !mutant!("replaced-cluster-keeps-serving");
    }
    if own.replaces(other, relation) || !own.may_stop_for(other, relation) {
        return false;
    }
    let can_both_serve = own.has_quorum && other.has_quorum;
    if own.has_writes != other.has_writes {
        return other.has_writes != mutant!("empty-cluster-outranks-data");
    }
    if !can_both_serve && !mutant!("leftover-member-outranks-a-cluster") {
        return other.has_quorum && !own.has_writes;
    }
    if own.has_own_writes != other.has_own_writes {
        return other.has_own_writes;
    }
    own.rank(other, relation) < other.rank(own, relation) && !mutant!("outranked-cluster-keeps-serving")
}

impl History {
    fn of(inputs: &Inputs, id: u128, best: &Profile) -> Self {
        let nodes = inputs.nodes_of(id).map(|(_, node)| node);
        let revision = inputs.revision_of(id);
        Self {
            id,
            has_writes: nodes.clone().any(|node| node.has_writes),
            has_own_writes: has_own_writes(nodes.clone()),
            has_quorum: inputs.has_quorum(id),
            revision: revision.get(),
            written: contents_of(nodes.clone())
                .map_or(revision, |contents| contents.written)
                .get(),
            members: best.members,
            is_sole_voter: best.members == 1
                || best.states(|details| matches!(details.voters.as_slice(), [voters] if voters.len() == 1)),
            seeks_other: best.seeks_asker,
            has_old_node: nodes.clone().any(|node| node.inventory().is_none()),
        }
    }

    /// Release 0.6.0 counts inherited writes and expiry.
    const fn as_released(&self) -> Self {
        Self {
            has_own_writes: self.has_writes,
            written: self.revision,
            ..*self
        }
    }

    fn lineage(&self) -> Lineage {
        Lineage::of(self.id)
    }

    fn replaces(&self, former: &Self, relation: Relation) -> bool {
        relation.has_same_family
            && cluster_id::replaces(self.id, former.id)
            && !(self.may_be_copy_of(former) && former.has_quorum)
    }

    /// An operator may make a single node from a backup or from a copied directory, while the original still works.
    fn may_be_copy_of(&self, other: &Self) -> bool {
        let lineage = self.lineage();
        self.members == 1
            && matches!(lineage.origin, Origin::Restored | Origin::RecoveredOffline)
            && lineage.formed_at >= other.lineage().formed_at
    }

    /// An address can pass to another deployment. So an address alone stops only a sole voter, and a single node never stops
    /// several members in this way.
    fn may_stop_for(&self, other: &Self, relation: Relation) -> bool {
        let origins = [self.lineage().origin, other.lineage().origin];
        relation.has_same_seed
            || relation.has_same_settings
            || (relation.has_same_family && origins.contains(&Origin::RecoveredOnline))
            || (self.is_sole_voter && self.seeks_other && (self.members == 1 || other.members != 1))
    }

    fn is_sibling_of(&self, other: &Self, relation: Relation) -> bool {
        let origins = [self.lineage().origin, other.lineage().origin];
        relation.has_same_family && origins == [Origin::RecoveredOnline; 2]
    }

    /// Orders two clusters that can both serve. The greater one continues.
    fn rank(&self, other: &Self, relation: Relation) -> impl Ord + use<> {
        // A later recovery has the higher revision, because that jumps with the time. The earlier one has the higher id.
        let is_sibling =
            self.is_sibling_of(other, relation) && !mutant!("later-recovery-outranks-an-earlier-one");
        (
            !self.may_stop_for(other, relation),
            !self.may_be_copy_of(other),
            is_sibling.then_some(self.id),
            // Two empty clusters need an order that never changes, because the one that yields gives its directory up.
            self.has_writes.then_some(self.written),
            Reverse((self.lineage().formed_at, self.id)),
        )
    }
}

/// Returns whether this member must not serve beside another cluster.
pub(super) fn yields_to(inputs: &Inputs, other: &Cluster<'_>) -> bool {
    let Some(own_id) = inputs.own.description.cluster_id else {
        return false;
    };
    if inputs.is_chosen_over(other.id, own_id) {
        return true;
    }
    let their_hold = inputs.hold_of(other.id);
    if inputs.is_chosen_over(own_id, other.id) || their_hold.is_some_and(|hold| hold.other == own_id) {
        return false;
    }
    let own = History {
        is_sole_voter: inputs.is_sole_voter && !mutant!("sole-voter-ignores-other-clusters"),
        seeks_other: true,
        ..History::of(inputs, own_id, &inputs.own)
    };
    let mut theirs = History::of(inputs, other.id, other.profile);
    // A cluster that has stopped for another reason would not serve in the place of this one.
    theirs.has_quorum &= their_hold.is_none()
        && !inputs.nodes_of(other.id).all(|(_, node)| {
            node.is_held()
                && node
                    .findings()
                    .is_some_and(|found| found.yields_to != Some(own_id))
        });
    let has_same_settings = inputs
        .nodes_of(other.id)
        .any(|(_, node)| inputs.has_same_settings(node));
    let is_mixed = own.has_old_node || theirs.has_old_node;
    let relation = Relation {
        has_same_seed: other.is_under_own_name,
        has_same_settings,
        has_same_family: own.lineage().is_related_to(theirs.lineage())
            && ((has_same_settings && !is_mixed) || !inputs.has_other_name(other.profile)),
    };
    yields(&own, &theirs, relation)
}
