//! Decides whether a cluster may be recovered on its running nodes (ADR 90), and chooses the log for a recovery or a takeover.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use concord_core::ids::NodeId;

use super::{Inputs, joiner, reasons};
use crate::cluster_id;
use crate::consensus::message::profile::Profile;
use crate::mutants::mutant;
use crate::types::LogPosition;

/// A node of the cluster that has answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Participant {
    /// Where it has answered.
    pub(crate) address: String,
    pub(crate) profile: Profile,
}

impl Participant {
    pub(crate) fn new(address: &str, profile: Profile) -> Self {
        Self {
            address: address.to_owned(),
            profile,
        }
    }

    /// Returns the answering nodes of a cluster, in the order of their ids.
    pub(super) fn all_of(inputs: &Inputs, cluster_id: u128) -> Vec<Self> {
        let mut seen = BTreeSet::new();
        // One node may answer at several addresses.
        let distinct = inputs.nodes_of(cluster_id).filter(|(_, profile)| {
            let node = &profile.description.node;
            seen.insert((node.node_id, node.peer.store_id))
        });
        let mut nodes: Vec<Self> = distinct
            .map(|(address, profile)| Self::new(address, profile.clone()))
            .collect();
        nodes.sort_by_key(|node| node.profile.description.node.node_id);
        nodes
    }
}

/// The nodes of a cluster that can be recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Participants {
    pub(crate) cluster_id: u128,
    /// Sorted by node id, so that two recoveries meet at the first node that both reach.
    pub(crate) nodes: Vec<Participant>,
    /// The newest log that any node has seen since the loss of the quorum, and its node.
    pub(crate) newest_seen: Option<(LogPosition, NodeId)>,
    /// What an operator is told if none of them has a log.
    pub(crate) no_data: String,
}

/// Chooses the newest log among nodes of one cluster. It has every entry that any of the others knows to be committed.
pub(crate) fn newest<'a, T>(nodes: impl Iterator<Item = (T, &'a Profile)>) -> Option<(T, &'a Profile)> {
    let mut able = nodes.filter(|(_, node)| node.last.is_some() && !node.description.node.peer.is_replica());
    if mutant!("recovery-takes-any-log") {
        return able.next();
    }
    // A leader may still append to its log.
    able.max_by_key(|(_, node)| (node.last, node.leads_in, Reverse(node.description.node.node_id)))
}

/// Returns the nodes that take part in a recovery, or why there is none.
pub(crate) fn participants(inputs: &Inputs) -> Result<Participants, String> {
    if inputs.rules.members_only {
        return Err(
            "a member that runs in the place of etcd is recovered with --force-new-cluster".to_owned(),
        );
    }
    inputs.check_no_old_peer()?;
    let cluster_id = match inputs.own.description.cluster_id {
        Some(own) => own,
        None => {
            joiner::only_cluster(inputs)?
                .ok_or_else(|| reasons::no_data(inputs))?
                .id
        }
    };
    if let Some(successor) = &inputs.replaced_by {
        return Err(format!(
            "the cluster was recovered already: {}",
            reasons::replaced(&inputs.rules, successor)
        ));
    }
    let successors = inputs.other_clusters();
    if let Some(successor) = successors
        .iter()
        .find(|other| cluster_id::replaces(other.id, cluster_id))
    {
        return Err(format!(
            "the cluster was recovered already: {} belongs to its successor, {:032x}",
            successor.address, successor.id
        ));
    }
    if inputs.has_quorum(cluster_id) && !mutant!("recovery-ignores-the-quorum") {
        return Err(match inputs.hold_of(cluster_id) {
            Some(hold) => format!(
                "the cluster has a quorum, but has stopped for cluster {:032x}. {}",
                hold.other,
                reasons::how_to_choose(&inputs.rules)
            ),
            None => HAS_QUORUM.to_owned(),
        });
    }
    let nodes = Participant::all_of(inputs, cluster_id);
    if let Some(node) = nodes.iter().find(|node| node.profile.is_recovering) {
        return Err(format!("{} recovers the cluster already", node.address));
    }
    let witnesses = nodes.iter().map(|node| &node.profile).chain([&inputs.own]);
    let newest_seen = witnesses.filter_map(|node| node.newest_log).max();
    Ok(Participants {
        cluster_id,
        nodes,
        newest_seen,
        no_data: reasons::no_data(inputs),
    })
}

/// Why a recovery is refused while the cluster can work.
pub(crate) const HAS_QUORUM: &str = "a quorum of the voters answers, so the cluster needs no recovery. If it has no leader, check the network between the \
     voters";

impl Participants {
    /// Returns the node with the newest log.
    pub(crate) fn survivor(&self) -> Result<&Participant, String> {
        match newest(self.nodes.iter().map(|node| (node, &node.profile))) {
            Some((survivor, _)) => Ok(survivor),
            None if self.nodes.iter().all(|node| node.profile.last.is_none()) => Err(self.no_data.clone()),
            None => Err(
                "only read replicas have data: stop one, and use `concord recover --force-new-cluster`"
                    .to_owned(),
            ),
        }
    }

    /// Names a node that has answered with a newer log than that of the survivor, and is silent now.
    pub(crate) fn newer_log(&self) -> Option<String> {
        let survivor = self.survivor().ok()?;
        let (last, node) = self
            .newest_seen
            .filter(|(last, _)| Some(*last) > survivor.profile.last)?;
        let is_silent = self
            .nodes
            .iter()
            .all(|other| other.profile.description.node.node_id != node);
        is_silent.then(|| {
            format!(
                "node {node} has a newer log than node {}, up to entry {} of term {}. It has answered since the quorum was \
                 lost, but is silent now",
                survivor.profile.description.node.node_id, last.index, last.term
            )
        })
    }
}
