//! The facts by which an operator compares two clusters of one deployment. Consensus collects them, and every interface shows
//! them.

use alloc::string::String;
use alloc::vec::Vec;

use crate::ids::{Revision, Timestamp};

/// What one state contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Contents {
    /// The number of keys.
    pub keys: u64,
    /// The bytes of the keys and their values.
    pub bytes: u64,
    /// No client has written a key after this revision. Expiry is no write.
    pub written: Revision,
    /// The time of that revision, if the history has it.
    pub written_at: Option<Timestamp>,
}

impl Contents {
    /// Returns the contents of a state of which only the revision is known.
    #[must_use]
    pub const fn upto(written: Revision) -> Self {
        Self {
            keys: 0,
            bytes: 0,
            written,
            written_at: None,
        }
    }
}

/// One of several clusters that answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterSummary {
    /// Its id, in 32 hexadecimal digits.
    pub cluster_id: String,
    /// The peer address of one of its nodes. Empty if none answers.
    pub address: String,
    /// Whether it has a leader with a quorum, and accepts clients.
    pub serves: bool,
    /// The number of its members.
    pub members: u64,
    /// The number of its nodes that have answered. With 0, only the id and the revision are known.
    pub answering: u64,
    /// The number of its keys. `None`: no node of release 0.7.0 or later has answered.
    pub keys: Option<u64>,
    /// The bytes of its keys and their values.
    pub bytes: Option<u64>,
    /// Its highest known revision.
    pub revision: Option<Revision>,
    /// Whether clients may have written to it. The data of a restore or a recovery does not count.
    pub has_own_writes: bool,
    /// When a client last wrote a key. `None`: never, or the history no longer has that write.
    pub last_write: Option<Timestamp>,
    /// Identifies the facts on which a choice of this cluster rests: its voters that answer, and the last writes of the others.
    pub plan: String,
}

/// The clusters among which an operator chooses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterChoice {
    /// The id under which the chosen cluster continues. `None`: nothing has changed.
    pub continued_as: Option<String>,
    /// The clusters before the choice, in the order of their ids. With one cluster, there is nothing to choose.
    pub clusters: Vec<ClusterSummary>,
    /// What to know before the choice, such as voters that do not answer. After it, also the nodes that have no vote.
    pub warnings: Vec<String>,
}

crate::wire_structs! {
    ClusterSummary {
        cluster_id, address, serves, members, answering, keys, bytes, revision, has_own_writes, last_write, plan,
    }
    ClusterChoice { continued_as, clusters, warnings }
}
