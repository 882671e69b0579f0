//! The inputs of the life cycle, and the facts about clusters that follow from them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use concord_core::clusters::Contents;
use concord_core::ids::Revision;
use concord_core::version::MachineVersion;

use super::reasons;
use crate::cluster_id::{Lineage, Origin};
use crate::config::StartRules;
use crate::consensus::message::admin::{Description, PromiseRequest, Seat};
use crate::consensus::message::inventory::RecordedHold;
use crate::consensus::message::profile::Profile;
use crate::mutants::mutant;
use crate::ports::PeerAddress;
use crate::status::OtherCluster;

/// Everything that a decision depends on.
#[derive(Clone, Debug)]
pub(crate) struct Inputs {
    /// This node, as it describes itself to others.
    pub(crate) own: Profile,
    /// The machine version of its state.
    pub(crate) machine_version: MachineVersion,
    /// The promise that it held before it asked the other nodes.
    pub(crate) promise: Option<PromiseRequest>,
    /// The only cluster that it may enter, after it has lost its data.
    pub(crate) returns_to: Option<u128>,
    pub(crate) has_log: bool,
    pub(crate) is_sole_voter: bool,
    /// Whether its membership has it at another address.
    pub(crate) has_moved: bool,
    /// Whether it has applied its own removal.
    pub(crate) is_removed: bool,
    /// Whether it has stopped serving because of another cluster.
    pub(crate) is_held: bool,
    /// Whether a cluster that misses this node may not have called yet.
    pub(crate) is_listening: bool,
    /// For how long it has been frozen for a recovery.
    pub(crate) frozen_for: Option<Duration>,
    /// Whether that recovery carries out the choice of an operator.
    pub(crate) awaits_choice: bool,
    /// The folder with the data that it has set aside.
    pub(crate) damaged: Option<PathBuf>,
    /// The address at which it has once seen a cluster under its name, while it had none itself.
    pub(crate) seen_cluster: Option<String>,
    /// The cluster that has replaced its own, as it has recorded.
    pub(crate) replaced_by: Option<String>,
    /// Whether its seeds are names that stand for all nodes of its cluster.
    pub(crate) resolves_seeds: bool,
    /// A seed whose answer from DNS may lack addresses.
    pub(crate) cut_seed: Option<String>,

    /// `None`: the settings name no cluster record.
    pub(crate) epoch: Option<super::epoch::EpochInputs>,

    pub(crate) rules: StartRules,
    pub(crate) founding: Founding,
    /// Whether a new directory may take the place of a lost one.
    pub(crate) may_return: bool,
    /// Whether it joins again if it was removed.
    pub(crate) may_rejoin: bool,

    /// The clusters that discovery has heard of.
    pub(crate) suggested: BTreeSet<u128>,
    pub(crate) answers: Vec<Answer>,
}

/// With which nodes a new node may form a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Founding {
    /// With none. The text says what the node waits for instead.
    Never(String),
    /// With exactly the nodes at these sorted addresses, which include its own.
    Listed(Vec<String>),
    /// With this many of the nodes that its seeds resolve to.
    Counted(usize),
}

/// Why an address was asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The settings lead to it: a seed, the address to join, or a suggestion of discovery.
    Settings,
    /// A node of another cluster has called from there.
    Caller,
    /// A membership or a promise has it.
    Member,
}

/// The result of asking one address.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) address: String,
    pub(crate) source: Source,
    /// Whether its previous answer has shown a cluster that this node belongs in.
    pub(crate) had_cluster: bool,
    pub(crate) profile: Result<Profile, NoProfile>,
}

/// Why an address has given no profile.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum NoProfile {
    /// No node has answered there, for this reason.
    #[error("{0}")]
    Silent(String),
    /// The node there runs a release before 0.8.0.
    #[error("{}", reasons::old_peer(.address))]
    OldPeer {
        address: String,
        description: Box<Description>,
    },
}

/// A cluster, as the best informed of its answering members describes it.
#[derive(Clone, Debug)]
pub(crate) struct Cluster<'a> {
    pub(crate) id: u128,
    pub(crate) address: &'a str,
    pub(crate) profile: &'a Profile,
    /// Whether one of its members has the same seed name as this node.
    pub(super) is_under_own_name: bool,
    /// All of its answering members.
    pub(super) through: Vec<PeerAddress>,
}

impl Cluster<'_> {
    /// Returns an address that does not depend on the order of the answers, so that a message with it is logged only once.
    pub(crate) fn lowest_address(&self) -> &str {
        let addresses = self.through.iter().map(|member| member.address.as_str());
        addresses.min().unwrap_or(self.address)
    }

    /// Returns what an operator is shown of it.
    pub(crate) fn status(&self, inputs: &Inputs) -> OtherCluster {
        let contents = contents_of(inputs.profiles_of(self.id));
        OtherCluster {
            cluster_id: self.id,
            address: self.lowest_address().to_owned(),
            serves: inputs.serves(self.id),
            members: self.profile.members,
            revision: inputs.revision_of(self.id),
            size: contents.map(|contents| (contents.keys, contents.bytes)),
        }
    }
}

/// Returns the contents of the latest state among nodes of one cluster. `None`: there is no node.
pub(super) fn contents_of<'a>(nodes: impl Iterator<Item = &'a Profile> + Clone) -> Option<Contents> {
    let newest = nodes
        .clone()
        .max_by_key(|node| (node.contents.written, node.applied))?;
    let mut latest = newest.contents;
    // A node that has joined after a compaction takes an expiry for a write. So of the nodes that have applied that revision,
    // the one with the earliest last write is right.
    let informed = nodes.filter(|node| node.revision >= newest.contents.written.get());
    let stated = informed.map(|node| node.contents);
    if let Some(known) = stated.min_by_key(|known| (known.written, known.written_at.is_none())) {
        latest.written = known.written;
        latest.written_at = known.written_at;
    }
    Some(latest)
}

/// I28: returns whether clients may have written to the cluster of these nodes since its restore or recovery.
pub(super) fn has_own_writes<'a>(nodes: impl Iterator<Item = &'a Profile> + Clone) -> bool {
    if !nodes.clone().any(|node| node.has_writes) {
        return false;
    }
    // Without a recorded beginning all writes count as its own, because nothing shows that it has inherited them.
    let Some(beginning) = nodes.clone().find_map(Profile::beginning) else {
        return true;
    };
    let has_written = contents_of(nodes).is_some_and(|contents| contents.written > beginning.revision);
    has_written || mutant!("inherited-writes-count")
}

impl Inputs {
    pub(crate) const fn seat(&self) -> &Seat {
        &self.own.description.node
    }

    /// Returns the nodes that have answered.
    pub(crate) fn found(&self) -> impl Iterator<Item = (&Answer, &Profile)> + Clone {
        let answers = self.answers.iter();
        answers.filter_map(|answer| Some((answer, answer.profile.as_ref().ok()?)))
    }

    /// Returns this node and the nodes that have answered, if they belong to a cluster. Each comes with its address.
    pub(crate) fn nodes_of(&self, cluster_id: u128) -> impl Iterator<Item = (&str, &Profile)> + Clone {
        let own = (self.seat().peer.address.as_str(), &self.own);
        let found = self.found().map(|(answer, node)| (answer.address.as_str(), node));
        let nodes = std::iter::once(own).chain(found);
        nodes.filter(move |(_, node)| node.description.cluster_id == Some(cluster_id))
    }

    /// Returns the same nodes without their addresses.
    pub(crate) fn profiles_of(&self, cluster_id: u128) -> impl Iterator<Item = &Profile> + Clone {
        self.nodes_of(cluster_id).map(|(_, node)| node)
    }

    /// Returns whether a cluster has a leader with a majority, or most of its voters have answered.
    pub(crate) fn has_quorum(&self, cluster_id: u128) -> bool {
        self.has_leader_with_majority(cluster_id) || self.has_answering_majority(cluster_id)
    }

    fn has_leader_with_majority(&self, cluster_id: u128) -> bool {
        let mut nodes = self.profiles_of(cluster_id);
        let term = nodes.clone().map(|node| node.term).max();
        // If the leader has answered, only its answer counts, because followers also hear a leader that has lost its majority.
        if let Some(leader) = nodes.clone().find(|node| node.leads_in == term) {
            return leader.has_leader;
        }
        nodes.any(|node| node.has_leader)
    }

    /// The newest log says who the voters are. During a change, both sets need a majority.
    fn has_answering_majority(&self, cluster_id: u128) -> bool {
        let nodes = self.profiles_of(cluster_id);
        let Some(newest) = nodes.clone().max_by_key(|node| node.last) else {
            return false;
        };
        let is_answering = |voter: &&Seat| nodes.clone().any(|node| node.is_of(voter));
        let has_majority = |voters: &Vec<Seat>| voters.iter().filter(is_answering).count() * 2 > voters.len();
        !newest.voters.is_empty() && newest.voters.iter().all(has_majority)
    }

    /// Returns whether all answering nodes of a cluster have stopped serving.
    pub(super) fn has_yielded(&self, cluster_id: u128) -> bool {
        self.profiles_of(cluster_id).all(|node| node.is_held)
    }

    /// Returns whether a cluster accepts clients. It needs a leader, because voters that answer this node may not reach each other.
    pub(super) fn serves(&self, cluster_id: u128) -> bool {
        self.profiles_of(cluster_id).any(|node| node.has_leader)
            && self.has_quorum(cluster_id)
            && !self.has_yielded(cluster_id)
    }

    /// Returns the hold that this node has recorded.
    pub(crate) const fn own_hold(&self) -> Option<RecordedHold> {
        self.own.hold
    }

    /// Returns the hold that any node of a cluster has recorded. That of this node comes first.
    pub(super) fn hold_of(&self, cluster_id: u128) -> Option<RecordedHold> {
        self.profiles_of(cluster_id).find_map(|node| node.hold)
    }

    /// Returns whether a cluster has recorded a hold for another one.
    pub(super) fn has_hold_for(&self, cluster_id: u128, other: u128) -> bool {
        self.hold_of(cluster_id).is_some_and(|hold| hold.other == other)
    }

    /// Returns the highest revision among the answering nodes of a cluster.
    pub(super) fn revision_of(&self, cluster_id: u128) -> Revision {
        let revisions = self.profiles_of(cluster_id).map(|node| node.revision);
        Revision::new(revisions.max().unwrap_or(0))
    }

    /// Returns the other clusters that this node may belong in.
    pub(crate) fn other_clusters(&self) -> Vec<Cluster<'_>> {
        self.clusters(|answer, node| self.shows_other_cluster(answer, node))
    }

    fn shares_seed(&self, node: &Profile) -> bool {
        self.own.seeds.iter().any(|seed| node.seeds.contains(seed))
    }

    fn has_equal_seeds(&self, node: &Profile) -> bool {
        let own = BTreeSet::from_iter(&self.own.seeds);
        !own.is_empty() && own == BTreeSet::from_iter(&node.seeds)
    }

    /// An IP address is no name: it can pass to another deployment.
    fn shares_seed_name(&self, node: &Profile) -> bool {
        let is_shared = |seed: &String| seed.parse::<SocketAddr>().is_err() && node.seeds.contains(seed);
        self.own.seeds.iter().any(is_shared)
    }

    pub(super) fn cluster_name(&self) -> Option<&str> {
        self.own.cluster_name.as_deref()
    }

    /// Returns whether both this node and another one have a name for their cluster, and the names differ.
    pub(super) fn has_other_cluster_name(&self, node: &Profile) -> bool {
        let names = self.cluster_name().zip(node.cluster_name.as_deref());
        names.is_some_and(|(own, theirs)| own != theirs)
    }

    /// Returns whether a node belongs to another deployment, by its seed name or by the name of its cluster.
    pub(super) fn has_other_name(&self, node: &Profile) -> bool {
        let has_other_seeds = self.resolves_seeds && !self.shares_seed(node);
        has_other_seeds || self.has_other_cluster_name(node)
    }

    /// Returns whether the settings of a node prove that it belongs to the deployment of this one.
    pub(super) fn has_same_settings(&self, node: &Profile) -> bool {
        // If both have a `cluster.name`, only the names count, because an operator gives them to tell deployments apart.
        if let Some((own, theirs)) = self.cluster_name().zip(node.cluster_name.as_deref()) {
            return own == theirs;
        }
        self.has_equal_seeds(node)
    }

    /// Returns whether a node has the seed name of this one, or all of its seeds.
    pub(super) fn is_under_own_name(&self, node: &Profile) -> bool {
        if !self.resolves_seeds || self.has_other_name(node) {
            return false;
        }
        self.shares_seed_name(node) || self.has_equal_seeds(node)
    }

    /// Returns whether an answer shows another cluster that this node may belong in. An equal node id proves nothing,
    /// because many clusters have a node 1.
    pub(crate) fn shows_other_cluster(&self, answer: &Answer, node: &Profile) -> bool {
        let own = self.own.description.cluster_id;
        let Some(theirs) = node.description.cluster_id else {
            return false;
        };
        if own == Some(theirs) {
            return false;
        }
        // For a member, a choice or equal settings count wherever the node has answered, because they prove one deployment.
        if own.is_some_and(|own| self.is_chosen_over(theirs, own) || self.has_same_settings(node)) {
            return true;
        }
        // A node that the settings lead to counts, unless its `cluster.name` shows another deployment.
        if answer.source == Source::Settings {
            return !self.has_other_cluster_name(node);
        }
        // Any other node needs a sign of the same deployment, because addresses pass from one deployment to another.
        if self.has_other_name(node) {
            return false;
        }
        let misses_this_node = self.rules.has_fixed_address && node.at_address.is_some();
        let has_sign = misses_this_node || self.is_linked_by_recovery(theirs) || self.is_under_own_name(node);
        has_sign && !mutant!("callers-are-ignored")
    }

    /// Returns whether another cluster and that of this node have a common origin, and one was recovered on running nodes.
    /// The recovery of a stopped node does not count, because it is also the way to make a copy for another deployment.
    fn is_linked_by_recovery(&self, other: u128) -> bool {
        let Some(own) = self.own.description.cluster_id.or(self.returns_to) else {
            return false;
        };
        let own = Lineage::of(own);
        let theirs = Lineage::of(other);
        own.is_related_to(theirs) && [own.origin, theirs.origin].contains(&Origin::RecoveredOnline)
    }

    /// Groups the selected answers by their cluster.
    pub(crate) fn clusters(&self, selects: impl Fn(&Answer, &Profile) -> bool) -> Vec<Cluster<'_>> {
        let mut found: Vec<_> = self
            .found()
            .filter(|(answer, profile)| selects(answer, profile))
            .collect();
        // The first node of each cluster describes it, so the best informed ones come first.
        found.sort_by_key(|(_, profile)| Reverse((profile.has_leader, profile.applied)));
        let mut clusters = BTreeMap::new();
        for (answer, profile) in found {
            let Some(id) = profile.description.cluster_id else {
                continue;
            };
            let cluster = clusters.entry(id).or_insert_with(|| Cluster {
                id,
                address: &answer.address,
                profile,
                is_under_own_name: false,
                through: Vec::new(),
            });
            cluster.is_under_own_name |= self.is_under_own_name(profile);
            cluster.through.push(PeerAddress {
                node_id: Some(profile.description.node.node_id),
                address: answer.address.clone(),
            });
        }
        clusters.into_values().collect()
    }

    /// Returns an address that has shown another cluster, and is silent now. Silence does not prove that the cluster has
    /// ended.
    pub(super) fn silent_cluster(&self) -> Option<&str> {
        let is_silent = |answer: &&Answer| answer.had_cluster && answer.profile.is_err();
        self.answers
            .iter()
            .find(is_silent)
            .map(|answer| answer.address.as_str())
    }

    /// Returns whether this node is the founder of another cluster than the one that has this member at its address.
    pub(super) fn has_other_token(&self, member: Option<&Seat>) -> bool {
        let ids = &self.rules.founder_ids;
        !ids.is_empty() && member.is_none_or(|member| !ids.contains(&member.node_id))
    }
}
