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
        let newest = self.nodes.iter().max_by_key(|node| node.details.last);
        newest.map_or(&[], |node| &node.details.voters)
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
        let stated = self.nodes.iter().map(|node| Revision::new(node.details.revision));
        stated.chain(self.recorded_revision).max()
    }

    fn choice(&self) -> Option<&Choice> {
        self.profiles().find_map(|node| node.beginning()?.choice.as_ref())
    }

    /// Returns the attempts for which its nodes are frozen.
    fn begun(&self) -> impl Iterator<Item = &ChoiceAttempt> {
        self.profiles()
            .filter_map(|node| node.choice_facts()?.begun.as_ref())
    }

    /// Checks that its nodes would wait for their survivor, and join it.
    pub(crate) fn check_can_follow(&self) -> Result<(), String> {
        let survivor = self.survivor()?;
        let others = || self.nodes.iter().filter(|node| node.address != survivor.address);
        if let Some(node) = others().find(|node| !may_join(&node.profile)) {
            return Err(format!(
                "{} has cluster.replace_damaged = false, so it would not join the chosen cluster again. Start that node with \
                 the setting on",
                node.address
            ));
        }
        // I28: release 0.7.0 ends its freeze after a while, and then gives up the writes that it has acknowledged since.
        let waits = |voter: &&Seat| {
            survivor.profile.is_of(voter)
                || self
                    .profiles()
                    .any(|node| node.is_of(voter) && node.choice_facts().is_some())
        };
        let has_quorum =
            |voters: &Vec<Seat>| voters.iter().filter(|voter| !waits(voter)).count() * 2 > voters.len();
        let votes = |node: &Participant| {
            self.voters()
                .iter()
                .flatten()
                .any(|voter| node.profile.is_of(voter))
        };
        match others().find(|node| node.profile.choice_facts().is_none() && votes(node)) {
            Some(old) if self.voters().iter().all(has_quorum) => Err(format!(
                "{} has release 0.7.0, with which an interrupted choice can lose writes. Upgrade that node with its data \
                 directory",
                old.address
            )),
            Some(_) | None => Ok(()),
        }
    }
}

/// Returns whether the settings of a node let it join another cluster. Release 0.7.0 does not state that.
fn may_join(node: &Profile) -> bool {
    node.choice_facts().is_none_or(|facts| facts.may_join)
}

/// Returns the clusters that the nodes of one cluster wait for: those of their holds, and those of an unfinished choice.
fn awaited_by(inputs: &Inputs, cluster_id: u128) -> Vec<u128> {
    let mut awaited = Vec::new();
    for (_, node) in inputs.nodes_of(cluster_id) {
        awaited.extend(
            node.inventory()
                .and_then(|inventory| inventory.hold)
                .map(|hold| hold.other),
        );
        awaited.extend(node.findings().and_then(|found| found.yields_to));
        if let Some(facts) = node.choice_facts() {
            awaited.extend(&facts.seen);
            awaited.extend(facts.begun.iter().flat_map(|attempt| &attempt.clusters));
        }
    }
    let is_own = inputs.own.description.cluster_id == Some(cluster_id);
    let successor = inputs.replaced_by.as_ref().filter(|_| is_own);
    awaited.extend(successor.map(|id| u128::from_str_radix(id, 16).unwrap_or(0)));
    awaited
}

impl Comparison {
    pub(crate) fn of(inputs: &Inputs) -> Self {
        let own_id = inputs.own.description.cluster_id;
        let mut ids: BTreeSet<u128> = inputs
            .other_clusters()
            .iter()
            .map(|other| other.id)
            .chain(own_id)
            .collect();
        // The name server may show a cluster to only a few nodes of the other one.
        let nodes = || ids.iter().flat_map(|id| inputs.nodes_of(*id));
        let named = nodes()
            .filter_map(|(_, node)| node.inventory())
            .flat_map(|inventory| &inventory.others);
        let named: Vec<u128> = named
            .map(|(id, _)| *id)
            .filter(|id| inputs.nodes_of(*id).next().is_some())
            .collect();
        ids.extend(named);
        // I28: a silent cluster that the choice leaves out could stop the chosen one when it returns.
        let awaited = ids.iter().flat_map(|waiting| {
            let has_successor = |silent: &u128| {
                ids.iter().any(|id| {
                    (cluster_id::replaces(*id, *silent) && id != waiting)
                        || inputs.is_chosen_over(*id, *silent)
                })
            };
            let mut awaited = awaited_by(inputs, *waiting);
            awaited.retain(|silent| !has_successor(silent));
            awaited
        });
        let awaited: Vec<u128> = awaited.collect();
        let holds: Vec<_> = ids.iter().filter_map(|id| inputs.hold_of(*id)).collect();
        ids.extend(awaited);
        let side = |id: u128| Side {
            id,
            nodes: Participant::all_of(inputs, id),
            serves: inputs.serves(id),
            has_quorum: inputs.has_quorum(id),
            recorded_revision: holds
                .iter()
                .filter(|hold| hold.other == id)
                .map(|hold| hold.revision)
                .max(),
        };
        Self {
            sides: ids.into_iter().map(side).collect(),
        }
    }

    pub(crate) fn side(&self, id: u128) -> Option<&Side> {
        self.sides.iter().find(|side| side.id == id)
    }

    /// Returns whether any of the clusters lets only clients with a token in.
    pub(crate) fn requires_tokens(&self) -> bool {
        let mut nodes = self.sides.iter().flat_map(|side| &side.nodes);
        nodes.any(|node| node.details.requires_tokens)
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
        summary.has_own_writes = side.nodes.is_empty() || has_own_writes(side.profiles());
        summary.last_write = contents
            .and_then(|contents| contents.written_at)
            .filter(|_| summary.has_own_writes);
        summary.plan = self.plan(side.id);
        summary
    }

    /// Returns a checksum of what the choice of a cluster gives up. Further writes of that cluster itself do not change it.
    fn plan(&self, kept: u128) -> String {
        let mut facts = kept.to_le_bytes().to_vec();
        for side in &self.sides {
            facts.extend(side.id.to_le_bytes());
            if side.id == kept {
                // Beside a majority, a silent voter has no acknowledged write of its own. It may be the failed survivor.
                let missing = side.missing_voters().into_iter().filter(|_| !side.has_majority());
                facts.extend(missing.flat_map(str::bytes));
            } else if let Some(contents) = contents_of(side.profiles()) {
                facts.extend(contents.written.get().to_le_bytes());
            }
        }
        format!("{:08x}", crc32c::crc32c(&facts))
    }

    /// Decides what the choice of a cluster needs. `keep` may also be the id that the cluster had before an earlier attempt.
    pub(crate) fn work(&self, inputs: &Inputs, keep: u128, confirmed: Option<&str>) -> Result<Work, String> {
        let side = self.find(inputs, keep, confirmed)?;
        let others = || self.sides.iter().filter(|other| other.id != side.id);
        if side.nodes.iter().any(|node| node.details.is_recovering) {
            return Ok(Work::Begun(side.id));
        }
        if let Some(done) = side.choice().filter(|_| self.has_ended_all(inputs, side)) {
            return Ok(Work::Begun(done.kept));
        }
        if others().next().is_none() && side.begun().next().is_none() {
            return Err(format!(
                "cluster {keep:032x} is the only one that answers, so there is nothing to choose"
            ));
        }
        // I28: a node may have missed the end of its choice, and a later recovery. Its old command must not give that up.
        let is_new = |other: &&Side| side.begun().any(|attempt| attempt.leaves_out(other.id));
        if let Some(new) = others().find(is_new).filter(|_| confirmed.is_none()) {
            return Err(format!(
                "cluster {:032x} was no part of the unfinished choice. Compare the clusters with `concord cluster choose`, and \
                 name a plan",
                new.id
            ));
        }
        if inputs.rules.from_archive || inputs.rules.members_only {
            return Err(format!(
                "the command cannot choose under cluster.from_archive, or in the place of etcd. {}",
                reasons::how_to_choose(&inputs.rules)
            ));
        }
        if others().count() > CALLERS_MAX {
            return Err(format!(
                "over {CALLERS_MAX} other clusters answer: stop the nodes of some"
            ));
        }
        let mut nodes = self.sides.iter().flat_map(|side| &side.nodes);
        if let Some(old) = nodes.find(|node| node.profile.inventory().is_none()) {
            return Err(format!(
                "{} has a release before 0.7.0: upgrade that node, or stop it",
                old.address
            ));
        }
        side.check_can_follow()?;
        if !inputs.may_return
            && inputs
                .own
                .description
                .cluster_id
                .is_some_and(|own| own != side.id)
        {
            return Err("this node has cluster.replace_damaged = false, so it would not join the chosen cluster. Send the \
                        command to a node of that cluster".to_owned());
        }
        // I5: only a majority is sure to have all acknowledged writes.
        if side.has_quorum && !side.has_majority() {
            return Err(format!(
                "cluster {:032x} has a leader, but most of its voters do not answer this node. Send the command to one of them",
                side.id
            ));
        }
        Ok(Work::Recover(side.id))
    }

    /// Returns whether a finished choice has made a cluster, and the nodes of all others follow it without a further one.
    fn has_ended_all(&self, inputs: &Inputs, side: &Side) -> bool {
        let follows = |other: &Side| {
            inputs.is_chosen_over(side.id, other.id)
                && !other.profiles().any(|node| inputs.has_more_than(node, side.id))
        };
        side.choice().is_some()
            && side.begun().next().is_none()
            && self.sides.iter().filter(|other| other.id != side.id).all(follows)
    }

    /// Returns the cluster that an operator means.
    fn find(&self, inputs: &Inputs, keep: u128, confirmed: Option<&str>) -> Result<&Side, String> {
        let is_replaced = |side: &Side| {
            self.sides
                .iter()
                .any(|later| inputs.is_chosen_over(later.id, side.id))
        };
        let successors = self.sides.iter().filter(|side| !is_replaced(side));
        let successors = successors.filter_map(|side| Some((side, side.choice()?)));
        let successors: Vec<_> = successors.filter(|(_, choice)| choice.ends(keep)).collect();
        let known = || {
            let ids = self.sides.iter().map(|side| format!("{:032x}", side.id));
            ids.collect::<Vec<_>>().join(", ")
        };
        match successors.as_slice() {
            [] => self
                .side(keep)
                .ok_or_else(|| format!("cluster {keep:032x} is unknown. This node has found: {}", known())),
            [(side, choice)] if choice.kept == keep => {
                let has_more =
                    |ended: &&Side| ended.profiles().any(|node| inputs.has_more_than(node, side.id));
                let Some(ended) = self
                    .side(keep)
                    .filter(has_more)
                    .or_else(|| self.sides.iter().find(has_more))
                else {
                    return Ok(side);
                };
                // I28: a repeated command gives up neither of the two. Only the plan shows that the operator has seen both.
                if ended.id == keep && confirmed == Some(self.plan(keep).as_str()) {
                    return Ok(ended);
                }
                Err(format!(
                    "cluster {keep:032x} was chosen, and continues as {:032x}. But a node of cluster {:032x} may have writes \
                     that it lacks. Compare them with `concord cluster choose`, and name a plan. To give the successor up, stop its \
                     clients before that",
                    side.id, ended.id
                ))
            }
            [(side, _)] => Err(format!(
                "cluster {keep:032x} was given up for cluster {:032x}. Its nodes keep its files",
                side.id
            )),
            _ => Err(format!(
                "several clusters have taken the place of {keep:032x}. Choose one of: {}",
                known()
            )),
        }
    }

    /// I28: a choice gives up only the writes of which its operator was told.
    pub(crate) fn check_plan(&self, kept: u128, confirmed: Option<&str>) -> Result<(), String> {
        match confirmed.is_none_or(|confirmed| confirmed == self.plan(kept)) {
            true => Ok(()),
            false => Err("the plan has changed: other nodes answer now, or clients have written to a cluster that would be \
                          given up. Show the plan again. If those clients cannot be stopped, choose without naming a plan"
                .to_owned()),
        }
    }

    /// Returns what the nodes record of an attempt to keep a cluster. Its id is at least `proposed_id`.
    pub(crate) fn attempt(&self, kept: u128, proposed_id: u128) -> ChoiceAttempt {
        let (chosen, begun) = (self.side(kept), || self.sides.iter().flat_map(Side::begun));
        let others = self.sides.iter().map(|side| side.id).filter(|id| *id != kept);
        let nodes = chosen.into_iter().flat_map(|side| &side.nodes);
        let mut attempt = ChoiceAttempt {
            // Only a higher id takes a freeze over, and the clock of an earlier attempt may have been ahead.
            id: begun()
                .map(|earlier| earlier.id.saturating_add(1))
                .fold(proposed_id, u128::max),
            has_majority: chosen.is_some_and(Side::has_majority),
            clusters: std::iter::once(kept).chain(others).collect(),
            earlier: Vec::new(),
            addresses: nodes.map(|node| node.address.clone()).take(CALLERS_MAX).collect(),
        };
        attempt.replace(begun());
        attempt
    }

    pub(crate) fn choice(&self, kept: u128) -> Choice {
        let mut given_up: Vec<u128> = self
            .sides
            .iter()
            .map(|side| side.id)
            .filter(|id| *id != kept)
            .collect();
        // A cluster that was given up for the chosen one stays so, also if it is silent.
        let earlier = self.side(kept).and_then(Side::choice);
        for id in earlier.iter().flat_map(|earlier| &earlier.given_up) {
            if given_up.len() < CALLERS_MAX && !given_up.contains(id) {
                given_up.push(*id);
            }
        }
        Choice {
            kept,
            given_up,
            issued: self
                .sides
                .iter()
                .filter_map(Side::revision)
                .max()
                .unwrap_or(Revision::EMPTY),
        }
    }
}
