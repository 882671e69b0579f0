//! What a node that starts again in its process is afterwards.

use concord_core::ids::{LogIndex, NodeId, Revision};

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

/// The place in a cluster that a new directory asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) cluster_id: u128,
    /// The least generation that the directory needs.
    pub(crate) generation: u32,
    pub(crate) was_voter: bool,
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
