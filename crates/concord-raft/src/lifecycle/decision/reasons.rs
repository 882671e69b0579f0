//! What a node tells its operator when it waits or stops: the other node concerned, and the way out.

use std::collections::BTreeSet;
use std::path::Path;

use concord_core::ids::{NodeId, Revision};

use super::inputs::{Cluster, contents_of};
use super::{Inputs, Source};
use crate::config::StartRules;
use crate::consensus::message::Cause;
use crate::consensus::message::admin::Seat;
use crate::consensus::message::profile::Profile;
use crate::status::{OtherCluster, describe_cluster};
use crate::storage::identity::GIVEN_UP;

/// Why a node with `cluster.allow_new = false` founds nothing.
pub(crate) const NEW_CLUSTER_FORBIDDEN: &str = "this node has no data and has found no cluster, and cluster.allow_new forbids a new one. Start a node that has \
     the data. For a first start, set cluster.allow_new to true";

/// What an operator can do if the location of the backups keeps a node from forming a cluster.
const WAYS_PAST_BACKUPS: &str = "Start a node that has the data, or stop this node and restore the data with \
     `concord backup restore FILE --data-dir DIR`. For a new, empty cluster, choose another backup location, or set \
     cluster.allow_new to true";

/// Returns why a node forms no cluster beside this backup or archive.
pub(crate) fn beside_backups(path: &Path, revision: Revision) -> String {
    format!(
        "this node has no data and has found no cluster, but {} has data up to revision {revision}. {WAYS_PAST_BACKUPS}",
        path.display()
    )
}

/// Returns why a node forms no cluster while it cannot read the location of its backups.
pub(crate) fn backups_unread(location: &Path, cause: &str) -> String {
    format!(
        "this node has no data and has found no cluster, and cannot check {} for backups: {cause}. Make that location \
         readable. {WAYS_PAST_BACKUPS}",
        location.display()
    )
}

/// Why a replica is none of the first members of a cluster, which all vote.
pub(crate) const REPLICA_JOINS: &str = "a read replica forms no cluster, and joins one by itself: give it the address of a member, and do not list it \
     among the seeds";

/// Returns the instructions for a member that returned with another data directory (I13).
pub(crate) fn wiped(seat: &Seat) -> String {
    let (id, cause) = (seat.node_id, Cause::OtherDirectory.phrase());
    format!(
        "the cluster has a member {id} at {} {cause}, so this one must not vote in its place. If that member runs, give \
         this node another id. If its data is lost, start this node with --seeds or --join and with \
         cluster.replace_damaged on, or join under a new id and run `concord cluster replace {id} NEW`",
        seat.peer.address
    )
}

/// Returns why this node refuses a peer, and the way out.
pub(crate) fn old_peer(address: &str) -> String {
    format!(
        "{address} runs a release before 0.8.0, which cannot work with the release {}. Upgrade release by release: see \
         \"A peer is too old\" in docs/operations/upgrade.md",
        env!("CARGO_PKG_VERSION")
    )
}

/// Returns the instructions for a node that was removed.
pub(crate) fn removed(node: NodeId) -> String {
    format!(
        "node {node} was removed from this cluster, and ids are never used again. To bring it back, clear its \
         data directory and start it with --join and without that node id"
    )
}

/// `damaged` is the folder with the data that the node has set aside.
pub(crate) fn cannot_return(damaged: Option<&Path>, reason: &str) -> String {
    match damaged {
        None => format!("this node has lost its data, and its cluster cannot take it back yet: {reason}"),
        Some(folder) => format!(
            "this node has set its data aside, and its cluster cannot take it back yet: {reason}. {}",
            former_data(&format!("Its former data is in {}", folder.display()))
        ),
    }
}

/// Returns why no cluster forms beside a node that returns to an earlier one.
pub(super) fn returning(address: &str, node: &Profile) -> String {
    match node.has_damaged {
        true => format!(
            "{address} has set its data aside, and returns to its cluster. Start the members of that cluster. {}",
            former_data("Its former data is in its folder `damaged`")
        ),
        false => format!(
            "{address} has lost its data, and returns to its cluster. Start the members of that cluster. To form a new \
             one instead, clear the data directory of that node"
        ),
    }
}

/// Adds the way back to a sentence about a folder `damaged`.
fn former_data(folder: &str) -> String {
    format!(
        "{folder}. If no other copy is left, continue from it: see \"Continue from the folder damaged\" in \
         docs/operations/lost-quorum.md"
    )
}

/// Returns why a recovery has no log to continue from.
pub(super) fn no_data(inputs: &Inputs) -> String {
    let answers = inputs.found().map(|(_, node)| node).chain([&inputs.own]);
    let with_copy = answers.filter(|node| node.has_damaged);
    let addresses: BTreeSet<&str> = with_copy
        .map(|node| node.description.node.peer.address.as_str())
        .collect();
    if addresses.is_empty() {
        return "no node that answers has data of the cluster. Start one that has, or restore a backup"
            .to_owned();
    }
    let copies = format!(
        "Former data is in the folder `damaged` in the data directory of {}",
        Vec::from_iter(addresses).join(" and ")
    );
    format!(
        "no node that answers runs with a log of the cluster. Start one that has it. {}",
        former_data(&copies)
    )
}

/// Returns what an operator does about two clusters.
pub(super) const fn how_to_choose(rules: &StartRules) -> &'static str {
    if rules.from_archive {
        "Keep the data directories of both, and see \"Two histories\" in docs/operations/without-disks.md"
    } else if rules.members_only {
        "Keep the data directories of both, and see \"Two clusters under etcd\" in docs/operations/two-clusters.md"
    } else {
        "Run `concord cluster choose`: see docs/operations/two-clusters.md"
    }
}

pub(super) fn outdated(later: &Seat) -> String {
    format!(
        "this data directory is an older copy: node {} has since returned to the cluster with another one, at {}. See \
         \"When a data directory went back\" in docs/operations/damaged-data.md",
        later.node_id, later.peer.address
    )
}

pub(super) fn copied(original: &Seat) -> String {
    format!(
        "node {} runs at {}, so the data directory here {}: clear it, and start the node with --join and without \
         its node id",
        original.node_id,
        original.peer.address,
        Cause::Copy.phrase()
    )
}

pub(super) fn two_clusters(inputs: &Inputs, ids: &BTreeSet<u128>, clusters: &[Cluster<'_>]) -> String {
    let named = ids.iter().take(2).map(|id| {
        let found = clusters.iter().find(|cluster| cluster.id == *id);
        found.map_or_else(|| format!("{id:032x}"), |found| found.status(inputs).to_string())
    });
    format!(
        "found members of two clusters, {}. If both must stay, start this node with --join and the address of a member \
         of the right one, and give each cluster its own secret. Otherwise choose one. {}",
        named.collect::<Vec<_>>().join(" and "),
        how_to_choose(&inputs.rules)
    )
}

/// Describes the cluster of this node.
pub(super) fn own_cluster(inputs: &Inputs) -> String {
    let own = inputs.own.description.cluster_id.unwrap_or_default();
    let contents = contents_of(inputs.profiles_of(own));
    let size = contents.map(|contents| (contents.keys, contents.bytes));
    describe_cluster(own, size, inputs.own.members, inputs.revision_of(own))
}

pub(super) fn second_cluster(inputs: &Inputs, other: &Cluster<'_>) -> String {
    format!(
        "this node belongs to cluster {}, but its peer belongs to another cluster, {}. This node keeps its data and serves \
         no client. {}",
        own_cluster(inputs),
        other.status(inputs),
        how_to_choose(&inputs.rules)
    )
}

/// Returns why a member serves no client although the other cluster does not answer.
pub(crate) fn recorded_hold(rules: &StartRules, other: u128) -> String {
    format!(
        "this node has stopped serving because a peer belongs to another cluster, {other:032x}, which may have had writes \
         since. This node keeps its data until an operator chooses one. {}",
        how_to_choose(rules)
    )
}

pub(super) fn given_up(chosen: u128) -> String {
    format!(
        "an operator has put cluster {chosen:032x} in the place of the cluster of this node. This node joins it when it \
         serves, if cluster.replace_damaged is on"
    )
}

pub(super) fn has_more_than(chosen: u128) -> String {
    format!(
        "an operator has put cluster {chosen:032x} in the place of the cluster of this node, but this node may have writes \
         that it lacks. This node keeps its files and serves no client. Run `concord cluster choose`: see \
         docs/operations/two-clusters.md"
    )
}

/// Returns what a member without a quorum says in place of [`quorum_lost`].
pub(crate) fn leftover(rules: &StartRules, serving: &OtherCluster) -> String {
    format!(
        "Another cluster serves: {serving}. This node may be left over from an earlier one, or may have the only copy of \
         the data that you need. {}",
        how_to_choose(rules)
    )
}

pub(crate) fn replaced(rules: &StartRules, successor: &str) -> String {
    format!(
        "a recovery has replaced the cluster of this node by cluster {successor}, which may lack writes that this node \
         has. It keeps its files and serves no client. {}",
        how_to_choose(rules)
    )
}

/// Returns why no cluster forms while a node remembers an earlier one.
pub(crate) fn seen_cluster(node: &str, address: &str) -> String {
    format!(
        "{node} has seen a cluster at {address}, and forms no other one. Start a member of that cluster. If all of its \
         data is lost, restore a backup, or start all nodes with empty data directories"
    )
}

/// Returns why two nodes are not for the same cluster.
pub(crate) fn other_name(address: &str, other: &Profile, own: Option<&str>) -> String {
    let shown = |name: Option<&str>| name.map_or_else(|| "none".to_owned(), |name| format!("{name:?}"));
    let theirs = other.cluster_name.as_deref();
    format!(
        "{address} has the cluster.name {}, but its peer has {}. Give all nodes of a cluster the same name, and give each \
         cluster its own seeds",
        shown(theirs),
        shown(own)
    )
}

/// Returns the way out for a cluster that has been without a quorum for long.
pub(crate) const fn quorum_lost(is_in_place_of_etcd: bool) -> &'static str {
    if is_in_place_of_etcd {
        "The cluster has had no quorum for over a minute. If the missing members are lost for good, start the one with the \
         newest data with --force-new-cluster"
    } else {
        "The cluster has had no quorum for over a minute. If the missing voters are lost for good, run `concord cluster \
         recover` on a running node"
    }
}

pub(super) fn silent_cluster(rules: &StartRules, address: &str) -> String {
    format!(
        "{address} has answered for another cluster, and is silent now. Start that node, or choose this cluster. {}",
        how_to_choose(rules)
    )
}

pub(super) fn other_token(cluster: &Cluster<'_>) -> String {
    format!(
        "{} belongs to cluster {:032x}, which has no first member with the peer URL and the --initial-cluster-token of \
         this node. To enter that cluster, use --initial-cluster-state existing. To form a new one, start all of its \
         members with empty data directories",
        cluster.lowest_address(),
        cluster.id
    )
}

/// Lists the seeds that have not answered, each with the cause.
pub(super) fn silent_seeds(inputs: &Inputs) -> String {
    let seeds = inputs
        .answers
        .iter()
        .filter(|answer| answer.source == Source::Settings);
    let causes = seeds.filter_map(|answer| answer.profile.as_ref().err().map(ToString::to_string));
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
            _ if inputs.has_other_cluster_name(profile) => {
                other_name(&answer.address, profile, inputs.cluster_name())
            }
            Some(theirs) => format!("{} belongs to cluster {theirs:032x}", answer.address),
            None => format!("{} belongs to no cluster yet", answer.address),
        })
    })
}

pub(super) fn no_member(inputs: &Inputs, waits_for: &str) -> String {
    useless_seeds(inputs).map_or_else(|| waits_for.to_owned(), |why| format!("{waits_for}: {why}"))
}

pub(super) fn cluster_not_found(inputs: &Inputs) -> String {
    let why = match useless_seeds(inputs) {
        Some(why) => format!("{why}. Start its members"),
        None => "its settings name no other member of its cluster: set peers.join".to_owned(),
    };
    cannot_return(inputs.damaged.as_deref(), &why)
}

/// Why a member serves no client in the first moment after its start.
pub(crate) const READS_RECORD: &str = "this node reads the cluster record";

/// Names the files that a node has kept after a takeover or a choice.
pub(crate) fn kept_files(directory: &Path) -> String {
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let origin = match name.starts_with(GIVEN_UP) {
        true => "is from a cluster that an operator has given up",
        false => "is from before a takeover",
    };
    format!(
        "{} {origin}, and may have writes that the cluster lacks. Copy it and read it with `concord recover`, or delete it",
        directory.display()
    )
}
