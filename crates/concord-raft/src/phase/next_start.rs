//! What a node that starts again in its process is afterwards.

use concord_core::ids::{LogIndex, NodeId, Revision};

use crate::limits::CALLERS_MAX;
use crate::ports::PeerAddress;
use crate::types::LogPosition;

/// Why and how a node starts again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Restart {
    pub(crate) reason: String,
    pub(crate) next: NextStart,
}

/// What a node is at its next start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NextStart {
    /// A node without data that asks for this place.
    Enter {
        node_id: NodeId,
        place: Place,
        /// The other cluster has the log of this one up to here. `None`: this one must have no writes of clients.
        kept_upto: Option<LogPosition>,
    },
    /// A node without data that asks for this place in a later epoch.
    Follow {
        place: Place,
        /// Whether its directory may have writes that this epoch lacks.
        has_more: bool,
    },
    /// The only member of a new epoch.
    Epoch(NewEpoch),
    /// A node without data that asks for this place, because an operator has given its cluster up. It keeps its files for good.
    GiveUp(Place),
    /// The same, because a later choice has replaced the attempt that has made its cluster. That must have no writes of its own.
    Withdraw(Place),
    /// The same member without data, because its files have filled its disk. The leader has made it a learner.
    Discard {
        was_voter: bool,
        /// The other members.
        addresses: Vec<String>,
    },
    /// The only member of a recovered cluster.
    Recover(Option<Choice>),
    /// The same member, with other settings.
    Unchanged,
}

/// The decision of an operator between clusters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    /// The cluster whose data continues, in a successor.
    pub(crate) kept: u128,
    pub(crate) given_up: Vec<u128>,
    /// The highest revision that any of them is known to have issued.
    pub(crate) issued: Revision,
}

impl Choice {
    /// Returns whether the nodes of a cluster must enter the successor.
    pub(crate) fn ends(&self, cluster_id: u128) -> bool {
        self.kept == cluster_id || self.given_up.contains(&cluster_id)
    }
}

/// One attempt to carry a choice out. Every node that takes part records it, before the survivor writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChoiceAttempt {
    /// A later attempt has a higher one.
    pub(crate) id: u128,
    /// Whether most voters of the chosen cluster take part.
    pub(crate) has_majority: bool,
    /// The chosen cluster, and then the others. A stored attempt of release 0.7.0 names none.
    pub(crate) clusters: Vec<u128>,
    /// The unfinished attempts that it replaces, from the latest to the earliest.
    pub(crate) earlier: Vec<u128>,
    /// The addresses of the chosen cluster. The successor appears at one of them.
    pub(crate) addresses: Vec<String>,
}

impl ChoiceAttempt {
    /// Returns whether its operator is known not to have seen a cluster.
    pub(crate) fn leaves_out(&self, cluster_id: u128) -> bool {
        !self.clusters.is_empty() && !self.clusters.contains(&cluster_id)
    }

    /// Makes this attempt replace unfinished ones, and those that they have replaced.
    pub(crate) fn replace<'a>(&mut self, unfinished: impl IntoIterator<Item = &'a Self>) {
        for attempt in unfinished {
            self.earlier.push(attempt.id);
            self.earlier.extend_from_slice(&attempt.earlier);
        }
        self.earlier.sort_unstable_by(|a, b| b.cmp(a));
        self.earlier.dedup();
        self.earlier.truncate(CALLERS_MAX);
    }
}

/// The place in a cluster that a new directory asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) cluster_id: u128,
    /// The least generation that the directory needs.
    pub(crate) generation: u32,
    pub(crate) was_voter: bool,
    /// Whether the node asks for no vote, because an operator has given its cluster up.
    pub(crate) is_given_up: bool,
    /// The members to ask.
    pub(crate) through: Vec<PeerAddress>,
}

/// Where the state of a new epoch comes from.
pub(crate) enum Source<M> {
    /// The archive has given this state, after this entry.
    Archive(M, LogIndex),
    /// The directory has a newer one.
    OwnLog,
}

/// An epoch that a node has claimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct NewEpoch {
    pub(crate) epoch: u64,
    pub(crate) claim: u128,
    /// The cluster of the former epoch.
    pub(crate) cluster_id: u128,
    /// A revision that this cluster has issued, if its last writes may be lost. The new epoch is then a recovery.
    pub(crate) issued: Option<Revision>,
}
