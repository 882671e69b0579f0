//! The inputs of the life cycle.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use concord_core::clusters::Contents;
use concord_core::ids::{NodeId, Revision};

use crate::cluster_id::{Lineage, Origin};
use crate::config::StartRules;
use crate::consensus::message::admin::{PromiseRequest, Seat};
use crate::consensus::message::inventory::RecordedHold;
use crate::consensus::message::profile::{Details, Profile};
use crate::mutants::mutant;
use crate::ports::PeerAddress;
use crate::status::OtherCluster;

/// Everything that a decision depends on.
#[derive(Clone, Debug)]
pub(crate) struct Inputs {
    /// This node, as it describes itself to others.
    pub(crate) own: Profile,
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
    /// The node there, or why it has not answered.
    pub(crate) profile: Result<Profile, String>,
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
        let contents = contents_of(inputs.nodes_of(self.id).map(|(_, node)| node));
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

/// Returns the contents of the latest state among nodes of one cluster. `None`: they all have a release before 0.7.0.
pub(super) fn contents_of<'a>(nodes: impl Iterator<Item = &'a Profile> + Clone) -> Option<Contents> {
    let stated = nodes.filter_map(|node| Some((node, node.inventory()?.contents)));
    let (_, mut latest) = stated
        .clone()
        .max_by_key(|(node, contents)| (contents.written, node.applied))?;
    // A node that has joined after a compaction takes an expiry for a write. One that has applied it knows better.
    let informed = stated.filter(|(node, _)| node.states(|details| details.revision >= latest.written.get()));
    if let Some((_, known)) = informed.min_by_key(|(_, known)| (known.written, known.written_at.is_none())) {
        latest.written = known.written;
        latest.written_at = known.written_at;
    }
    Some(latest)
}

/// I28: returns whether clients may have written to the cluster of these nodes since its restore or recovery.
pub(super) fn has_own_writes<'a>(mut nodes: impl Iterator<Item = &'a Profile> + Clone) -> bool {
    let beginning = nodes.clone().find_map(Profile::beginning);
    let is_inherited = beginning
        .zip(contents_of(nodes.clone()))
        .is_some_and(|(beginning, contents)| contents.written <= beginning.revision);
    nodes.any(|node| node.has_writes) && (!is_inherited || mutant!("inherited-writes-count"))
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
        let answers = self.answers.iter();
        let found =
            answers.filter_map(|answer| Some((answer.address.as_str(), answer.profile.as_ref().ok()?)));
        std::iter::once((self.seat().peer.address.as_str(), &self.own))
            .chain(found)
            .filter(move |(_, node)| node.description.cluster_id == Some(cluster_id))
    }

    /// Returns whether a cluster has a leader with a majority, or most of its voters have answered.
    pub(crate) fn has_quorum(&self, cluster_id: u128) -> bool {
        let nodes = self.nodes_of(cluster_id).map(|(_, node)| node);
        let details = nodes.clone().filter_map(|node| node.details.as_ref());
        let term = details.clone().map(|details| details.term).max();
        // Followers also hear a leader that has lost its majority. Only the leader knows that.
        let leader = nodes
            .clone()
            .find(|node| node.states(|details| details.leads_in == term));
        if leader.map_or_else(
            || nodes.clone().any(|node| node.has_leader),
            |node| node.has_leader,
        ) {
            return true;
        }
        let is_answering = |voter: &&Seat| nodes.clone().any(|node| node.is_of(voter));
        let has_majority = |voters: &Vec<Seat>| voters.iter().filter(is_answering).count() * 2 > voters.len();
        let newest = details.max_by_key(|details| details.last);
        newest.is_some_and(|newest| !newest.voters.is_empty() && newest.voters.iter().all(has_majority))
    }

    /// Returns whether all answering nodes of a cluster have stopped serving.
    pub(super) fn has_yielded(&self, cluster_id: u128) -> bool {
        self.nodes_of(cluster_id).all(|(_, node)| node.is_held())
    }

    /// Returns whether a cluster accepts clients. Voters that answer this node may not reach each other.
    pub(super) fn serves(&self, cluster_id: u128) -> bool {
        self.nodes_of(cluster_id).any(|(_, node)| node.has_leader)
            && self.has_quorum(cluster_id)
            && !self.has_yielded(cluster_id)
    }

    /// Returns the hold that this node has recorded.
    pub(crate) fn own_hold(&self) -> Option<RecordedHold> {
        self.own.inventory()?.hold
    }

    /// Returns the hold that any node of a cluster has recorded. That of this node comes first.
    pub(super) fn hold_of(&self, cluster_id: u128) -> Option<RecordedHold> {
        self.nodes_of(cluster_id)
            .find_map(|(_, node)| node.inventory()?.hold)
    }

    /// Returns the highest revision among the answering nodes of a cluster.
    pub(super) fn revision_of(&self, cluster_id: u128) -> Revision {
        let details = self
            .nodes_of(cluster_id)
            .filter_map(|(_, node)| node.details.as_ref());
        Revision::new(details.map(|details| details.revision).max().unwrap_or(0))
    }

    /// Returns the other clusters that this node may belong in.
    pub(crate) fn other_clusters(&self) -> Vec<Cluster<'_>> {
        self.clusters(|answer, node| self.shows_other_cluster(answer, node))
    }

    fn shares_seed(&self, theirs: &Details) -> bool {
        self.own
            .states(|own| own.seeds.iter().any(|seed| theirs.seeds.contains(seed)))
    }

    fn has_equal_seeds(&self, theirs: &Details) -> bool {
        self.own.states(|own| {
            !own.seeds.is_empty() && BTreeSet::from_iter(&own.seeds) == BTreeSet::from_iter(&theirs.seeds)
        })
    }

    /// An IP address is no name: it can pass to another deployment.
    fn shares_seed_name(&self, theirs: &Details) -> bool {
        let is_shared = |seed: &String| seed.parse::<SocketAddr>().is_err() && theirs.seeds.contains(seed);
        self.own.states(|own| own.seeds.iter().any(is_shared))
    }

    pub(super) fn cluster_name(&self) -> Option<&str> {
        self.own.details.as_ref()?.cluster_name.as_deref()
    }

    /// Returns whether both this node and another one have a name for their cluster, and the names differ.
    pub(super) fn has_other_cluster_name(&self, node: &Profile) -> bool {
        let theirs = node
            .details
            .as_ref()
            .and_then(|node| node.cluster_name.as_deref());
        theirs
            .zip(self.cluster_name())
            .is_some_and(|(theirs, own)| theirs != own)
    }

    /// Returns whether a node belongs to another deployment, by its seed name or by the name of its cluster.
    pub(super) fn has_other_name(&self, node: &Profile) -> bool {
        let has_other_seeds = self.resolves_seeds && node.states(|theirs| !self.shares_seed(theirs));
        has_other_seeds || self.has_other_cluster_name(node)
    }

    /// Returns whether a node has the `cluster.name` of this one, or all of its seeds and no other name. Either proves that
    /// both belong to one deployment.
    pub(super) fn has_same_settings(&self, node: &Profile) -> bool {
        let Some((own, theirs)) = self.own.details.as_ref().zip(node.details.as_ref()) else {
            return false;
        };
        match own.cluster_name.as_ref().zip(theirs.cluster_name.as_ref()) {
            Some((own, theirs)) => own == theirs,
            None => self.has_equal_seeds(theirs),
        }
    }

    /// Returns whether a node has the seed name of this one, or all of its seeds. Of an earlier release, only DNS says that.
    pub(super) fn is_under_own_name(&self, answer: &Answer, node: &Profile) -> bool {
        let has_own_seeds = match &node.details {
            Some(theirs) => self.shares_seed_name(theirs) || self.has_equal_seeds(theirs),
            None => answer.source == Source::Settings,
        };
        self.resolves_seeds && !self.has_other_name(node) && has_own_seeds
    }

    /// Returns whether an answer shows another cluster that this node may belong in. An equal node id proves nothing,
    /// because many clusters have a node 1.
    pub(crate) fn shows_other_cluster(&self, answer: &Answer, node: &Profile) -> bool {
        let own = self.own.description.cluster_id;
        let Some(theirs) = node.description.cluster_id.filter(|theirs| Some(*theirs) != own) else {
            return false;
        };
        if own.is_some_and(|own| self.is_chosen_over(theirs, own) || self.has_same_settings(node)) {
            return true;
        }
        if answer.source == Source::Settings {
            return !self.has_other_cluster_name(node);
        }
        // Its member had this address.
        let is_missed = self.rules.has_fixed_address && node.at_address.is_some();
        let is_successor = own.or(self.returns_to).is_some_and(|own| {
            let (own, theirs) = (Lineage::of(own), Lineage::of(theirs));
            // A recovery of a stopped node is also the way to make a copy for another deployment.
            own.is_related_to(theirs) && [own.origin, theirs.origin].contains(&Origin::RecoveredOnline)
        });
        !self.has_other_name(node)
            && (is_missed || is_successor || self.is_under_own_name(answer, node))
            && !mutant!("callers-are-ignored")
    }

    /// Groups the selected answers by their cluster.
    pub(crate) fn clusters(&self, selects: impl Fn(&Answer, &Profile) -> bool) -> Vec<Cluster<'_>> {
        let mut found: Vec<_> = self
            .found()
            .filter(|(answer, profile)| selects(answer, profile))
            .collect();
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
            cluster.is_under_own_name |= self.is_under_own_name(answer, profile);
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
        let ids: &[NodeId] = &self.rules.founder_ids;
        !ids.is_empty() && member.is_none_or(|member| !ids.contains(&member.node_id))
    }
}
