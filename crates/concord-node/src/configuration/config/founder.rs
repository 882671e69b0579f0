//! The settings that say with which nodes a new node forms a cluster.

use concord_core::ids::NodeId;

use super::check::is_unspecified;
use super::{Config, PeerConfig, Start};

/// A first member of a cluster that is started with the flags of etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Founder {
    /// The ids that its peer URLs and its token lead to. A new directory takes the first one. The node enters an existing
    /// cluster only in place of a member with one of them.
    pub ids: Vec<NodeId>,
    /// A hash of the token. Nodes with different tokens form no cluster together.
    pub token: u64,
    /// Whether it may have had other members. It then listens for their calls before it forms a cluster alone.
    pub may_have_peers: bool,
}

impl Founder {
    /// Returns a first member that may have had other members.
    pub const fn new(ids: Vec<NodeId>, token: u64) -> Self {
        Self {
            ids,
            token,
            may_have_peers: true,
        }
    }
}

impl PeerConfig {
    /// Lets this many of the nodes that the seeds resolve to form the cluster. The default is [`Config::voters`].
    #[must_use]
    pub fn founders(mut self, count: u8) -> Self {
        self.founders = Some(count);
        self
    }
}

impl Config {
    /// Returns whether the node keeps a continuous archive.
    pub(crate) const fn has_archive(&self) -> bool {
        self.backup.continuous || self.from_archive
    }

    /// Returns the number of voters that the node asks for. Instances that only the cluster record leads to keep three.
    pub(crate) fn wanted_voters(&self) -> Option<u8> {
        let has_no_seeds = self
            .peers
            .as_ref()
            .is_some_and(|peers| peers.start == Start::Alone);
        self.voters.or((self.from_archive && has_no_seeds).then_some(3))
    }

    /// Returns whether a seed stands for all addresses of its name.
    pub(crate) fn resolves_seeds(&self) -> bool {
        self.peers.as_ref().is_some_and(|peers| {
            let finds_own_address = peers.advertise.is_none() && is_unspecified(&peers.listen);
            let has_count = peers.founders.or(self.voters).is_some();
            matches!(peers.start, Start::Seeds(_)) && (has_count || finds_own_address) && !peers.members_only
        })
    }
}
