//! Decides whether a cluster may be recovered on its running nodes (ADR 90), and chooses the log for a recovery or a takeover.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use concord_core::ids::NodeId;

use super::{Inputs, joiner, reasons};
use crate::cluster_id;
use crate::consensus::message::profile::{Details, Profile};
use crate::mutants::mutant;
use crate::types::LogPosition;

/// A node of the cluster that has answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Participant {
    /// Where it has answered.
    pub(crate) address: String,
    pub(crate) profile: Profile,
    pub(crate) details: Details,
}

/// The nodes of a cluster that can be recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Participants {
    pub(crate) cluster_id: u128,
    /// Sorted by node id, so that two recoveries meet at the first node that both reach.
    pub(crate) nodes: Vec<Participant>,
    /// The newest log that any node has seen since the loss of the quorum, and its node.
    pub(crate) newest_seen: Option<(LogPosition, NodeId)>,
}

/// Chooses the newest log among nodes of one cluster. It has every entry that any of the others knows to be committed.
pub(crate) fn newest<'a, T>(nodes: impl Iterator<Item = (T, &'a Profile)>) -> Option<(T, &'a Profile)> {
    let mut able =
        nodes.filter(|(_, node)| node.last().is_some() && !node.description.node.peer.is_replica());
    if mutant!("recovery-takes-any-log") {
        return able.next();
    }
    // A leader may still append to its log.
    let leads_in = |node: &Profile| node.details.as_ref().and_then(|details| details.leads_in);
    able.max_by_key(|(_, node)| {
        (
            node.last(),
            leads_in(node),
            Reverse(node.description.node.node_id),
        )
    })
}

/// Returns the nodes that take part in a recovery, or why there is none.
pub(crate) fn participants(inputs: &Inputs) -> Result<Participants, String> {
    if inputs.rules.members_only {
        return Err(
            "a member that runs in the place of etcd is recovered with --force-new-cluster".to_owned(),
        );
    }
    let cluster_id = match inputs.own.description.cluster_id {
        Some(own) => own,
        None => joiner::only_cluster(inputs)?.ok_or(NO_DATA)?.id,
    };
    if let Some(successor) = &inputs.replaced_by {
        return Err(format!(
            "the cluster was recovered already: {}",
            reasons::replaced(successor)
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
        return Err(HAS_QUORUM.to_owned());
    }
    let (mut nodes, mut seen) = (Vec::new(), BTreeSet::new());
    for (address, profile) in inputs.nodes_of(cluster_id) {
        let details = profile.details.clone().ok_or_else(|| {
            format!(
                "{address} has a release before 0.5.0: stop the nodes, and use `concord recover --force-new-cluster`"
            )
        })?;
        if details.is_recovering {
            return Err(format!("{address} recovers the cluster already"));
        }
        let node = &profile.description.node;
        // One node may answer at several addresses.
        if seen.insert((node.node_id, node.peer.store_id)) {
            nodes.push(Participant {
                address: address.to_owned(),
                profile: profile.clone(),
                details,
            });
        }
    }
    nodes.sort_by_key(|node| node.profile.description.node.node_id);
    let witnesses = nodes.iter().map(|node| &node.profile).chain([&inputs.own]);
    let newest_seen = witnesses.filter_map(|node| node.findings()?.newest_log).max();
    Ok(Participants {
        cluster_id,
        nodes,
        newest_seen,
    })
}

/// Why a recovery is refused while the cluster can work.
pub(crate) const HAS_QUORUM: &str = "a quorum of the voters answers, so the cluster needs no recovery. If it has no leader, check the network between the \
     voters";

const NO_DATA: &str = "no node that answers has data of the cluster. Start one that has, or restore a backup";

impl Participants {
    /// Returns the node with the newest log.
    pub(crate) fn survivor(&self) -> Result<&Participant, String> {
        match newest(self.nodes.iter().map(|node| (node, &node.profile))) {
            Some((survivor, _)) => Ok(survivor),
            None if self.nodes.iter().all(|node| node.details.last.is_none()) => Err(NO_DATA.to_owned()),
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
            .filter(|(last, _)| Some(*last) > survivor.details.last)?;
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
