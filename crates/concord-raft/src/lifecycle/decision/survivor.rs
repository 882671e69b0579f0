//! Decides whether a cluster may be recovered on its running nodes, and from which of them (ADR 90).

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::{Inputs, joiner};
use crate::cluster_id;
use crate::consensus::message::profile::{Details, Profile};
use crate::mutants::mutant;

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
    let successors = inputs.clusters(|answer, node| inputs.shows_other_cluster(answer, node));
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
    Ok(Participants { cluster_id, nodes })
}

/// Why a recovery is refused while the cluster can work.
pub(crate) const HAS_QUORUM: &str = "a quorum of the voters answers, so the cluster needs no recovery. If it has no leader, check the network between the \
     voters";

const NO_DATA: &str = "no node that answers has data of the cluster. Start one that has, or restore a backup";

impl Participants {
    /// Returns the node with the newest log. It has every entry that any of the others knows to be committed.
    pub(crate) fn survivor(&self) -> Result<&Participant, String> {
        let with_data = self.nodes.iter().filter(|node| node.details.last.is_some());
        let mut able = with_data
            .clone()
            .filter(|node| !node.profile.description.node.peer.is_replica());
        let newest = match mutant!("recovery-takes-any-log") {
            true => able.next(),
            // A leader may still append to its log.
            false => able.max_by_key(|node| {
                let id = node.profile.description.node.node_id;
                (node.details.last, node.details.leads_in, Reverse(id))
            }),
        };
        newest.ok_or_else(|| match with_data.count() {
            0 => NO_DATA.to_owned(),
            _ => "only read replicas have data: stop one, and use `concord recover --force-new-cluster`"
                .to_owned(),
        })
    }
}
