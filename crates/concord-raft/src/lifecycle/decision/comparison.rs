//! Compares the clusters of a deployment for an operator, and decides whether the choice of one can be carried out (ADR 120).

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
use crate::phase::next_start::Choice;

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

    fn has_majority(&self) -> bool {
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
        let hold = own_id.and_then(|own| inputs.hold_of(own));
        let successor = inputs
            .replaced_by
            .as_ref()
            .map(|id| u128::from_str_radix(id, 16).unwrap_or(0));
        let yields_to = inputs.own.findings().and_then(|found| found.yields_to);
        let has_successor = |silent: u128| {
            ids.iter().any(|id| {
                cluster_id::replaces(*id, silent) && Some(*id) != own_id || inputs.is_chosen_over(*id, silent)
            })
        };
        let awaited = [hold.map(|hold| hold.other), successor, yields_to]
            .into_iter()
            .flatten();
        let awaited: Vec<u128> = awaited.filter(|id| !has_successor(*id)).collect();
        ids.extend(awaited);
        let side = |id: u128| Side {
            id,
            nodes: Participant::all_of(inputs, id),
            serves: inputs.serves(id),
            has_quorum: inputs.has_quorum(id),
            recorded_revision: hold.filter(|hold| hold.other == id).map(|hold| hold.revision),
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
                facts.extend(side.missing_voters().into_iter().flat_map(str::bytes));
            } else if let Some(contents) = contents_of(side.profiles()) {
                facts.extend(contents.written.get().to_le_bytes());
            }
        }
        format!("{:08x}", crc32c::crc32c(&facts))
    }

    /// Returns what an operator should know before a choice.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let warning = |side: &Side| {
            let (id, missing) = (side.id, Vec::from_iter(side.missing_voters()).join(", "));
            if side.nodes.is_empty() {
                Some(format!(
                    "no node of cluster {id:032x} answers. If it is only cut off, it may still serve clients"
                ))
            } else if !side.has_majority() {
                Some(format!(
                    "most voters of cluster {id:032x} do not answer: {missing}. They may have later writes, which even \
                     the choice of this cluster gives up. If they are only cut off, they may still serve clients"
                ))
            } else {
                None
            }
        };
        self.sides
            .iter()
            .filter(|_| self.sides.len() > 1)
            .filter_map(warning)
            .collect()
    }

    /// Decides what the choice of a cluster needs. `keep` may also be the id that the cluster had before an earlier attempt.
    pub(crate) fn work(&self, inputs: &Inputs, keep: u128) -> Result<Work, String> {
        let side = self.find(keep)?;
        let others = || self.sides.iter().filter(|other| other.id != side.id);
        if side.nodes.iter().any(|node| node.details.is_recovering) {
            return Ok(Work::Begun(side.id));
        }
        if let Some(done) = side
            .choice()
            .filter(|choice| others().all(|other| choice.ends(other.id)))
        {
            return Ok(Work::Begun(done.kept));
        }
        if others().next().is_none() {
            return Err(format!(
                "cluster {keep:032x} is the only one that answers, so there is nothing to choose"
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
        side.survivor()?;
        // I5: only a majority is sure to have all acknowledged writes.
        if side.has_quorum && !side.has_majority() {
            return Err(format!(
                "cluster {:032x} has a leader, but most of its voters do not answer this node. Send the command to one of them",
                side.id
            ));
        }
        Ok(Work::Recover(side.id))
    }

    fn find(&self, keep: u128) -> Result<&Side, String> {
        let successors = self.sides.iter().filter_map(|side| Some((side, side.choice()?)));
        let successors: Vec<_> = successors.filter(|(_, choice)| choice.ends(keep)).collect();
        let known = || {
            let ids = self.sides.iter().map(|side| format!("{:032x}", side.id));
            ids.collect::<Vec<_>>().join(", ")
        };
        match successors.as_slice() {
            [] => self
                .side(keep)
                .ok_or_else(|| format!("cluster {keep:032x} is unknown. This node has found: {}", known())),
            [(side, choice)] if choice.kept == keep => Ok(side),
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

    pub(crate) fn choice(&self, kept: u128) -> Choice {
        let ids = self.sides.iter().map(|side| side.id);
        Choice {
            kept,
            given_up: ids.filter(|id| *id != kept).collect(),
            issued: self
                .sides
                .iter()
                .filter_map(Side::revision)
                .max()
                .unwrap_or(Revision::EMPTY),
        }
    }
}
