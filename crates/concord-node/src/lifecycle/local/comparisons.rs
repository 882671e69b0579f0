//! The result of the latest comparison of the members' states. `inquiry/comparison.rs` makes it.

use concord_core::ids::{LogIndex, NodeId};
use concord_raft::MemberStatus;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

/// The comparisons of one node.
#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    pub(crate) latest: watch::Sender<Option<Comparison>>,
    /// Held while the leader appends a marker, so that concurrent requests share it.
    pub(crate) starting: Mutex<()>,
}

/// The checksums of the members at one log entry.
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    pub(crate) index: LogIndex,
    pub(crate) began: Instant,
    /// All members, each with its checksum if it has answered with one.
    pub(crate) members: Vec<(MemberStatus, Option<u64>)>,
    /// Whether a member that answers has yet to compute its checksum.
    pub(crate) is_pending: bool,
}

impl Comparison {
    pub(crate) fn checksums(&self) -> impl Iterator<Item = (&MemberStatus, u64)> + Clone {
        self.members
            .iter()
            .filter_map(|(member, sum)| Some((member, (*sum)?)))
    }

    /// Returns the checksum that more than half of all voters have.
    pub(crate) fn majority(&self) -> Option<u64> {
        let voters = self.members.iter().filter(|(member, _)| member.voter).count();
        let sums = self
            .checksums()
            .filter(|(member, _)| member.voter)
            .map(|(_, sum)| sum);
        sums.clone()
            .find(|sum| sums.clone().filter(|other| other == sum).count() > voters / 2)
    }

    /// Returns the members that differ from the majority or, if there is none, from any other member.
    pub(crate) fn differing(&self) -> Vec<NodeId> {
        let majority = self.majority();
        let differs = |sum: u64| match majority {
            Some(majority) => sum != majority,
            None => self.checksums().any(|(_, other)| other != sum),
        };
        let found = self.checksums().filter(|(_, sum)| differs(*sum));
        found.map(|(member, _)| member.node_id).collect()
    }
}
