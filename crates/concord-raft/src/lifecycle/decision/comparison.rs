//! Compares the clusters of a deployment for an operator, and decides whether the choice of one can be carried out (ADR 126).

mod warnings;

use std::collections::BTreeSet;

use concord_core::clusters::ClusterSummary;
use concord_core::ids::Revision;

use super::inputs::{contents_of, has_own_writes};
use super::survivor::{self, Participant};
use super::{Inputs, reasons};
use crate::cluster_id;
use crate::consensus::message::admin::Seat;
use crate::consensus::message::inventory::RecordedHold;
use crate::consensus::message::profile::Profile;
use crate::limits::CALLERS_MAX;
use crate::phase::next_start::{Choice, ChoiceAttempt};

/// One of the compared clusters.
#[derive(Clone, Debug)]
pub(crate) struct Side {
    pub(crate) id: u128,
    /// The nodes that have answered, in the order of their ids.
    pub(crate) nodes: Vec<Participant>,
    serves: bool,
    has_quorum: bool,
    /// A revision that it has issued, by the record of a hold.
    recorded_revision: Option<Revision>,
}

/// The clusters that a node has found, with its own, in the order of their ids.
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    pub(crate) sides: Vec<Side>,
}

/// What the choice of a cluster still needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Work {
    /// A recovery of the cluster with this id.
    Recover(u128),
    /// Nothing: a node recovers the cluster with this id, or has done so.
    Begun(u128),
}

impl Side {
    /// `holds` are those that the answering clusters have recorded.
    fn of(inputs: &Inputs, id: u128, holds: &[RecordedHold]) -> Self {
        let for_this = holds.iter().filter(|hold| hold.other == id);
        Self {
            id,
            nodes: Participant::all_of(inputs, id),
            serves: inputs.serves(id),
            has_quorum: inputs.has_quorum(id),
            recorded_revision: for_this.map(|hold| hold.revision).max(),
        }
    }

    fn profiles(&self) -> impl Iterator<Item = &Profile> + Clone {
        self.nodes.iter().map(|node| &node.profile)
    }

    /// Returns the node with the newest log.
    pub(crate) fn survivor(&self) -> Result<&Participant, String> {
        let newest = survivor::newest(self.nodes.iter().map(|node| (node, &node.profile)));
        newest.map(|(node, _)| node).ok_or_else(|| {
            format!(
                "no node of cluster {:032x} answers that has its log and is no read replica. Start one",
                self.id
            )
        })
    }

    /// Returns the voters of its newest membership: two sets during a change.
    fn voters(&self) -> &[Vec<Seat>] {
        let newest = self.nodes.iter().max_by_key(|node| node.profile.last);
        newest.map_or(&[], |node| &node.profile.voters)
    }

    fn answers(&self, voter: &Seat) -> bool {
        self.profiles().any(|node| node.is_of(voter))
    }

    fn missing_voters(&self) -> BTreeSet<&str> {
        let missing = self
            .voters()
            .iter()
            .flatten()
            .filter(|voter| !self.answers(voter));
        missing.map(|voter| voter.peer.address.as_str()).collect()
    }

    pub(crate) fn has_majority(&self) -> bool {
        let has_most =
            |voters: &Vec<Seat>| voters.iter().filter(|voter| self.answers(voter)).count() * 2 > voters.len();
        self.voters().iter().all(has_most)
    }

    fn revision(&self) -> Option<Revision> {
        let stated = self.nodes.iter().map(|node| Revision::new(node.profile.revision));
        stated.chain(self.recorded_revision).max()
    }

    fn choice(&self) -> Option<&Choice> {
        self.profiles().find_map(|node| node.beginning()?.choice.as_ref())
    }

    /// Returns the attempts for which its nodes are frozen.
    fn begun(&self) -> impl Iterator<Item = &ChoiceAttempt> {
        self.profiles().filter_map(|node| node.choice.begun.as_ref())
    }

    /// Returns whether one of its nodes may have acknowledged writes that a successor lacks.
    fn has_more_than(&self, inputs: &Inputs, successor: u128) -> bool {
        self.profiles().any(|node| inputs.has_more_than(node, successor))
    }

    /// Checks that it has a survivor, and that its other nodes would join that one.
    pub(crate) fn check_can_follow(&self) -> Result<(), String> {
        let survivor = self.survivor()?;
        let mut others = self.nodes.iter().filter(|node| node.address != survivor.address);
        if let Some(node) = others.find(|node| !node.profile.choice.may_join) {
            return Err(format!(
                "{} has cluster.replace_damaged = false, so it would not join the chosen cluster again. Start that node with \
                 the setting on",
                node.address
            ));
        }
        Ok(())
    }
}

/// Returns the clusters of this deployment that have answered.
fn answering_clusters(inputs: &Inputs) -> BTreeSet<u128> {
    let mut found: BTreeSet<u128> = inputs.other_clusters().iter().map(|other| other.id).collect();
    found.extend(inputs.own.description.cluster_id);
    // A cluster that one of their nodes names counts too, because the name server may show it to only a few nodes.
    let mut clusters = found.clone();
    for node in found.iter().flat_map(|id| inputs.profiles_of(*id)) {
        for (named, _) in &node.others {
            if inputs.profiles_of(*named).next().is_some() {
                clusters.insert(*named);
            }
        }
    }
    clusters
}

/// Returns the clusters that the nodes of one cluster wait for: those of their holds, and those of an unfinished choice.
fn awaited_by(inputs: &Inputs, cluster_id: u128) -> Vec<u128> {
    let mut awaited = Vec::new();
    for node in inputs.profiles_of(cluster_id) {
        awaited.extend(node.hold.map(|hold| hold.other));
        awaited.extend(node.yields_to);
        awaited.extend(&node.choice.seen);
        if let Some(attempt) = &node.choice.begun {
            awaited.extend(&attempt.clusters);
        }
    }
    if inputs.own.description.cluster_id == Some(cluster_id)
        && let Some(successor) = &inputs.replaced_by
    {
        // 0 stands for an id that damage has destroyed.
        awaited.push(u128::from_str_radix(successor, 16).unwrap_or(0));
    }
    awaited
}

/// Returns whether one of the answering clusters has taken the place of the cluster for which `waiting` waits.
fn has_successor(inputs: &Inputs, answering: &BTreeSet<u128>, waiting: u128, awaited: u128) -> bool {
    answering.iter().any(|id| {
        // The waiting cluster is no such successor by a recovery, because it has stopped for the awaited one all the same.
        let is_recovered = *id != waiting && cluster_id::replaces(*id, awaited);
        is_recovered || inputs.is_chosen_over(*id, awaited)
    })
}

/// Checks that this node belongs to the chosen cluster, or may join it.
fn check_may_join(inputs: &Inputs, chosen: u128) -> Result<(), String> {
    let is_given_up = inputs.own.description.cluster_id.is_some_and(|own| own != chosen);
    if is_given_up && !inputs.may_return {
        return Err("this node has cluster.replace_damaged = false, so it would not join the chosen cluster. Send the \
                    command to a node of that cluster".to_owned());
    }
    Ok(())
}

impl Comparison {
    pub(crate) fn of(inputs: &Inputs) -> Self {
        let answering = answering_clusters(inputs);
        // I28: an awaited cluster is compared even if it is silent, because it could stop the chosen one when it returns.
        let mut ids = answering.clone();
        for waiting in &answering {
            for awaited in awaited_by(inputs, *waiting) {
                if !has_successor(inputs, &answering, *waiting, awaited) {
                    ids.insert(awaited);
                }
            }
        }
        let holds: Vec<_> = answering.iter().filter_map(|id| inputs.hold_of(*id)).collect();
        Self {
            sides: ids.into_iter().map(|id| Side::of(inputs, id, &holds)).collect(),
        }
    }

    /// Returns all clusters except one.
    fn others(&self, id: u128) -> impl Iterator<Item = &Side> {
        self.sides.iter().filter(move |side| side.id != id)
    }

    /// Lists the ids of the clusters for a message.
    fn listed(&self) -> String {
        let ids = self.sides.iter().map(|side| format!("{:032x}", side.id));
        ids.collect::<Vec<_>>().join(", ")
    }

    pub(crate) fn side(&self, id: u128) -> Option<&Side> {
        self.sides.iter().find(|side| side.id == id)
    }

    /// Returns whether any of the clusters lets only clients with a token in.
    pub(crate) fn requires_tokens(&self) -> bool {
        let mut nodes = self.sides.iter().flat_map(|side| &side.nodes);
        nodes.any(|node| node.profile.requires_tokens)
    }

    pub(crate) fn summaries(&self) -> Vec<ClusterSummary> {
        self.sides.iter().map(|side| self.summary(side)).collect()
    }

    fn summary(&self, side: &Side) -> ClusterSummary {
        let contents = contents_of(side.profiles());
        let addresses = side.nodes.iter().map(|node| node.address.as_str());
        let informed = side.profiles().max_by_key(|node| node.applied);
        let mut summary = ClusterSummary::default();
        summary.cluster_id = format!("{:032x}", side.id);
        addresses
            .min()
            .unwrap_or_default()
            .clone_into(&mut summary.address);
        summary.serves = side.serves;
        summary.members = informed.map_or(0, |node| node.members as u64);
        summary.answering = side.nodes.len() as u64;
        summary.keys = contents.map(|contents| contents.keys);
        summary.bytes = contents.map(|contents| contents.bytes);
        summary.revision = side.revision();
        // A silent cluster counts as having writes, because nothing shows that it has none.
        summary.has_own_writes = side.nodes.is_empty() || has_own_writes(side.profiles());
        if summary.has_own_writes {
            summary.last_write = contents.and_then(|contents| contents.written_at);
        }
        summary.plan = self.plan(side.id);
        summary
    }

    /// Returns a checksum of what the choice of a cluster gives up. Further writes of that cluster itself do not change it.
    fn plan(&self, kept: u128) -> String {
        let mut facts = kept.to_le_bytes().to_vec();
        for side in &self.sides {
            facts.extend(side.id.to_le_bytes());
            // The silent voters of the kept cluster count only if no majority answers. Beside a majority they have no
            // acknowledged write of their own, and one of them may be the failed survivor.
            if side.id == kept && !side.has_majority() {
                facts.extend(side.missing_voters().into_iter().flat_map(str::bytes));
            }
            if side.id != kept
                && let Some(contents) = contents_of(side.profiles())
            {
                facts.extend(contents.written.get().to_le_bytes());
            }
        }
        format!("{:08x}", crc32c::crc32c(&facts))
    }

    /// Decides what the choice of a cluster needs. `keep` may also be the id that the cluster had before an earlier attempt.
    pub(crate) fn work(&self, inputs: &Inputs, keep: u128, confirmed: Option<&str>) -> Result<Work, String> {
        inputs.check_no_old_peer()?;
        let side = self.find(inputs, keep, confirmed)?;
        // A repeated command starts nothing if an earlier one is being carried out, or has finished.
        if side.profiles().any(|node| node.is_recovering) {
            return Ok(Work::Begun(side.id));
        }
        if let Some(done) = side.choice()
            && self.has_ended_all(inputs, side)
        {
            return Ok(Work::Begun(done.kept));
        }
        if self.others(side.id).next().is_none() && side.begun().next().is_none() {
            return Err(format!(
                "cluster {keep:032x} is the only one that answers, so there is nothing to choose"
            ));
        }
        // I28: a command without a plan gives up no cluster that has appeared since its first attempt. A node may have missed the
        // end of its choice, and a later recovery.
        let is_new = |other: &&Side| side.begun().any(|attempt| attempt.leaves_out(other.id));
        if confirmed.is_none()
            && let Some(new) = self.others(side.id).find(is_new)
        {
            return Err(format!(
                "cluster {:032x} was no part of the unfinished choice. Compare the clusters with `concord cluster choose`, and \
                 name a plan",
                new.id
            ));
        }
        self.check_can_recover(inputs, side)?;
        Ok(Work::Recover(side.id))
    }

    /// Checks that the nodes can carry the choice of a cluster out.
    fn check_can_recover(&self, inputs: &Inputs, side: &Side) -> Result<(), String> {
        // Under a cluster record two histories can have one id, and under etcd's rules no node joins by itself.
        if inputs.rules.from_archive || inputs.rules.members_only {
            return Err(format!(
                "the command cannot choose under cluster.from_archive, or in the place of etcd. {}",
                reasons::how_to_choose(&inputs.rules)
            ));
        }
        if self.others(side.id).count() > CALLERS_MAX {
            return Err(format!(
                "over {CALLERS_MAX} other clusters answer: stop the nodes of some"
            ));
        }
        side.check_can_follow()?;
        check_may_join(inputs, side.id)?;
        // I5: a working cluster is not continued from a minority, because only a majority has all acknowledged writes for sure.
        if side.has_quorum && !side.has_majority() {
            return Err(format!(
                "cluster {:032x} has a leader, but most of its voters do not answer this node. Send the command to one of them",
                side.id
            ));
        }
        Ok(())
    }

    /// Returns whether a finished choice has made a cluster, and the nodes of all others follow it without a further one.
    fn has_ended_all(&self, inputs: &Inputs, side: &Side) -> bool {
        if side.choice().is_none() || side.begun().next().is_some() {
            return false;
        }
        let follows =
            |other: &Side| inputs.is_chosen_over(side.id, other.id) && !other.has_more_than(inputs, side.id);
        self.others(side.id).all(follows)
    }

    /// Returns the cluster that an operator means.
    fn find(&self, inputs: &Inputs, keep: u128, confirmed: Option<&str>) -> Result<&Side, String> {
        match self.successors_of(inputs, keep).as_slice() {
            [] => self.side(keep).ok_or_else(|| {
                format!(
                    "cluster {keep:032x} is unknown. This node has found: {}",
                    self.listed()
                )
            }),
            [(side, choice)] if choice.kept == keep => {
                self.find_beside_successor(inputs, keep, side, confirmed)
            }
            [(side, _)] => Err(format!(
                "cluster {keep:032x} was given up for cluster {:032x}. Its nodes keep its files",
                side.id
            )),
            _ => Err(format!(
                "several clusters have taken the place of {keep:032x}. Choose one of: {}",
                self.listed()
            )),
        }
    }

    /// Returns the clusters that a choice has put in the place of one, unless a later choice has ended them too.
    fn successors_of(&self, inputs: &Inputs, ended: u128) -> Vec<(&Side, &Choice)> {
        let mut successors = Vec::new();
        for side in &self.sides {
            let is_replaced = self
                .sides
                .iter()
                .any(|later| inputs.is_chosen_over(later.id, side.id));
            if let Some(choice) = side.choice()
                && choice.ends(ended)
                && !is_replaced
            {
                successors.push((side, choice));
            }
        }
        successors
    }

    /// Returns the cluster that an operator means by the id of one that was chosen before, and continues as `successor`.
    fn find_beside_successor<'a>(
        &'a self,
        inputs: &Inputs,
        keep: u128,
        successor: &'a Side,
        confirmed: Option<&str>,
    ) -> Result<&'a Side, String> {
        let has_more = |ended: &&Side| ended.has_more_than(inputs, successor.id);
        let kept = self.side(keep).filter(has_more);
        // The id means the successor if no node has writes that it lacks, so that the command can be repeated.
        let Some(ended) = kept.or_else(|| self.sides.iter().find(has_more)) else {
            return Ok(successor);
        };
        // I28: the id means the former cluster only with its plan, because that shows that the operator has seen both.
        if ended.id == keep && confirmed == Some(self.plan(keep).as_str()) {
            return Ok(ended);
        }
        Err(format!(
            "cluster {keep:032x} was chosen, and continues as {:032x}. But a node of cluster {:032x} may have writes \
             that it lacks. Compare them with `concord cluster choose`, and name a plan. To give the successor up, stop its \
             clients before that",
            successor.id, ended.id
        ))
    }

    /// I28: a choice gives up only the writes of which its operator was told.
    pub(crate) fn check_plan(&self, kept: u128, confirmed: Option<&str>) -> Result<(), String> {
        if confirmed.is_some_and(|confirmed| confirmed != self.plan(kept)) {
            return Err("the plan has changed: other nodes answer now, or clients have written to a cluster that would be \
                        given up. Show the plan again. If those clients cannot be stopped, choose without naming a plan"
                .to_owned());
        }
        Ok(())
    }

    /// Returns what the nodes record of an attempt to keep a cluster. Its id is at least `proposed_id`.
    pub(crate) fn attempt(&self, kept: u128, proposed_id: u128) -> ChoiceAttempt {
        let chosen = self.side(kept);
        let begun: Vec<&ChoiceAttempt> = self.sides.iter().flat_map(Side::begun).collect();
        // The id exceeds those of all unfinished attempts, because only a higher one takes a freeze over. The clock of an earlier
        // attempt may have been ahead.
        let next_ids = begun.iter().map(|earlier| earlier.id.saturating_add(1));
        let others = self.others(kept).map(|side| side.id);
        let nodes = chosen.into_iter().flat_map(|side| &side.nodes);
        let mut attempt = ChoiceAttempt {
            id: next_ids.fold(proposed_id, u128::max),
            has_majority: chosen.is_some_and(Side::has_majority),
            clusters: std::iter::once(kept).chain(others).collect(),
            earlier: Vec::new(),
            addresses: nodes.map(|node| node.address.clone()).take(CALLERS_MAX).collect(),
        };
        attempt.replace(begun);
        attempt
    }

    /// Returns what the successor of a kept cluster records.
    pub(crate) fn choice(&self, kept: u128) -> Choice {
        let mut given_up: Vec<u128> = self.others(kept).map(|side| side.id).collect();
        // A cluster that was given up for the chosen one stays so, because it may only be silent.
        let earlier = self.side(kept).and_then(Side::choice);
        for id in earlier.iter().flat_map(|earlier| &earlier.given_up) {
            if given_up.len() < CALLERS_MAX && !given_up.contains(id) {
                given_up.push(*id);
            }
        }
        let issued = self.sides.iter().filter_map(Side::revision).max();
        Choice {
            kept,
            given_up,
            issued: issued.unwrap_or(Revision::EMPTY),
        }
    }
}
