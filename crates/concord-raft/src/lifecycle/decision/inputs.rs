//! The inputs of the life cycle.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use concord_core::ids::NodeId;

use crate::config::StartRules;
use crate::consensus::message::admin::{PromiseRequest, Seat};
use crate::consensus::message::profile::Profile;
use crate::mutants::mutant;
use crate::ports::PeerAddress;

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
pub(super) struct Cluster<'a> {
    pub(super) id: u128,
    pub(super) address: &'a str,
    pub(super) profile: &'a Profile,
    /// All of its answering members.
    pub(super) through: Vec<PeerAddress>,
}

impl Inputs {
    pub(crate) const fn seat(&self) -> &Seat {
        &self.own.description.node
    }

    /// Returns the nodes that have answered.
    pub(crate) fn found(&self) -> impl Iterator<Item = (&Answer, &Profile)> {
        let answers = self.answers.iter();
        answers.filter_map(|answer| Some((answer, answer.profile.as_ref().ok()?)))
    }

    /// Returns whether an answer shows another cluster that this node belongs in: its settings lead there, or that cluster
    /// has a member at its address. An equal node id proves nothing, because many clusters have a node 1.
    pub(crate) fn shows_other_cluster(&self, answer: &Answer, profile: &Profile) -> bool {
        let theirs = profile.description.cluster_id;
        let is_missed =
            self.rules.has_fixed_address && profile.at_address.is_some() && !mutant!("callers-are-ignored");
        theirs.is_some()
            && theirs != self.own.description.cluster_id
            && (answer.source == Source::Settings || is_missed)
    }

    /// Groups the selected answers by their cluster.
    pub(super) fn clusters(&self, selects: impl Fn(&Answer, &Profile) -> bool) -> Vec<Cluster<'_>> {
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
                through: Vec::new(),
            });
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
