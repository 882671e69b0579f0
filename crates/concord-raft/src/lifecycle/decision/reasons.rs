//! What a node tells its operator when it waits or stops: the other node concerned, and the way out.

use std::collections::BTreeSet;

use concord_core::ids::NodeId;

use super::inputs::Cluster;
use super::{Inputs, Source};
use crate::consensus::message::admin::Seat;

/// A part of the refusal that every release gives to a new directory with the id of a member.
pub(crate) const WIPED: &str = "with another data directory";

/// Why a replica is none of the first members of a cluster, which all vote.
pub(crate) const REPLICA_JOINS: &str = "a read replica forms no cluster, and joins one by itself: give it the address of a member, and do not list it \
     among the seeds";

/// Returns the instructions for a member that returned with another data directory (I13).
pub(crate) fn wiped(seat: &Seat) -> String {
    let id = seat.node_id;
    format!(
        "the cluster has a member {id} at {} {WIPED}, so this one must not vote in its place. If that member runs, give \
         this node another id. If its data is lost, start this node with --seeds or --join and with \
         cluster.replace_damaged on, or join under a new id and run `concord cluster replace {id} NEW`",
        seat.peer.address
    )
}

/// Returns the instructions for a node that was removed.
pub(crate) fn removed(node: NodeId) -> String {
    format!(
        "node {node} was removed from this cluster, and ids are never used again. To bring it back, clear its \
         data directory and start it with --join and without that node id"
    )
}

pub(crate) fn cannot_return(reason: &str) -> String {
    format!("this node has lost its data, and its cluster cannot take it back yet: {reason}")
}

pub(super) fn outdated(later: &Seat) -> String {
    format!(
        "this data directory is an older copy: node {} has since returned to the cluster with another one, at {}. See \
         \"When a data directory went back\" in docs/operations/backup.md",
        later.node_id, later.peer.address
    )
}

pub(super) fn copied(original: &Seat) -> String {
    format!(
        "node {} runs at {}, so the data directory here is a copy: clear it, and start the node with --join and without \
         its node id",
        original.node_id, original.peer.address
    )
}

pub(super) fn two_clusters(ids: &BTreeSet<u128>, clusters: &[Cluster<'_>]) -> String {
    // The text does not depend on the order of the answers, so it is logged only once.
    let named = ids.iter().take(2).map(|id| {
        let members = clusters
            .iter()
            .filter(|cluster| cluster.id == *id)
            .flat_map(|cluster| &cluster.through);
        match members.map(|member| &member.address).min() {
            Some(address) => format!("{id:032x} at {address}"),
            None => format!("{id:032x}"),
        }
    });
    format!(
        "found members of two clusters, {}: stop the nodes of the wrong one, or start this node with --join and the \
         address of a member of the right one. Give each cluster its own secret",
        named.collect::<Vec<_>>().join(" and ")
    )
}

fn lowest_address<'a>(cluster: &'a Cluster<'_>) -> &'a str {
    let addresses = cluster.through.iter().map(|member| member.address.as_str());
    addresses.min().unwrap_or(cluster.address)
}

pub(super) fn second_cluster(other: &Cluster<'_>) -> String {
    format!(
        "this node is the only voter of its cluster, but its peer {} belongs to another cluster, {:032x}. It keeps its \
         data and serves no client. Choose the data to keep, and start the nodes of the other cluster, or this one, with \
         empty data directories. See \"Two clusters\" in docs/operations/life-cycle.md",
        lowest_address(other),
        other.id
    )
}

pub(super) fn silent_cluster(address: &str) -> String {
    format!(
        "{address} has answered for another cluster, and is silent now. Start that node. If its cluster has ended, \
         restart this node"
    )
}

pub(super) fn other_token(cluster: &Cluster<'_>) -> String {
    format!(
        "{} belongs to cluster {:032x}, which has no first member with the peer URL and the --initial-cluster-token of \
         this node. To enter that cluster, use --initial-cluster-state existing. To form a new one, start all of its \
         members with empty data directories",
        lowest_address(cluster),
        cluster.id
    )
}

/// Lists the seeds that have not answered, each with the cause.
pub(super) fn silent_seeds(inputs: &Inputs) -> String {
    let seeds = inputs
        .answers
        .iter()
        .filter(|answer| answer.source == Source::Settings);
    let causes = seeds.filter_map(|answer| answer.profile.as_ref().err().map(String::as_str));
    causes
        .take(crate::limits::VOTERS_MAX)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Says why the nodes that the settings lead to are of no use. `None`: there are none.
fn useless_seeds(inputs: &Inputs) -> Option<String> {
    let silent = Some(silent_seeds(inputs)).filter(|silent| !silent.is_empty());
    silent.or_else(|| {
        let (answer, profile) = inputs
            .found()
            .find(|(_, profile)| !profile.is_of(inputs.seat()))?;
        Some(match profile.description.cluster_id {
            Some(theirs) => format!("{} belongs to cluster {theirs:032x}", answer.address),
            None => format!("{} belongs to no cluster yet", answer.address),
        })
    })
}

pub(super) fn no_member(inputs: &Inputs, waits_for: &str) -> String {
    useless_seeds(inputs).map_or_else(|| waits_for.to_owned(), |why| format!("{waits_for}: {why}"))
}

pub(super) fn cluster_not_found(inputs: &Inputs) -> String {
    match useless_seeds(inputs) {
        Some(why) => format!("{}. Start its members", cannot_return(&why)),
        None => "this node has lost its data, and its settings name no other member of its cluster: set peers.join".to_owned(),
    }
}
