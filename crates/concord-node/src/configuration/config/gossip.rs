//! Gossip settings. Gossip is off by default and requires a configured secret.

use std::net::{Ipv4Addr, SocketAddrV4};

use super::{PeerConfig, Start};
use crate::configuration::settings::ConfigError;
use crate::limits;

/// Gossip over UDP, by which nodes find a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GossipSettings {
    /// The `host:port` to gossip at. Port 0 selects a free port.
    pub listen: String,
    /// The `host:port` of other nodes that gossip; the list may include this node. Concord resolves names repeatedly
    /// and asks each address of a name.
    pub seeds: Vec<String>,
    /// The number of first members of a cluster that forms by multicast. `None`: the node uses no multicast.
    pub expect: Option<u8>,
    /// The multicast group and its UDP port. It is used only with `expect`.
    pub group: SocketAddrV4,
}

impl GossipSettings {
    /// The default multicast group. Its address belongs to the range for use within an organisation.
    pub const GROUP: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(239, 255, 41, 1), 4199);

    /// Returns settings to gossip at `listen` with the nodes at these addresses.
    pub fn new(listen: impl Into<String>, seeds: Vec<String>) -> Self {
        Self {
            listen: listen.into(),
            seeds,
            expect: None,
            group: Self::GROUP,
        }
    }
}

impl PeerConfig {
    /// Finds other nodes with the same secret by multicast. If they have a cluster, this node joins it. Otherwise
    /// `members` new nodes form one. All of them need the same number.
    ///
    /// The node gossips at the address of its peer listener, unless [`PeerConfig::gossip`] names another one.
    #[must_use]
    pub fn expect(mut self, members: u8) -> Self {
        let own = || GossipSettings::new(self.listen.clone(), Vec::new());
        self.gossip.get_or_insert_with(own).expect = Some(members);
        self.start = Start::Discover;
        self
    }

    /// Returns the number of first members, if the cluster forms by multicast.
    pub(crate) fn expected_members(&self) -> Option<u8> {
        self.gossip.as_ref()?.expect
    }
}

fn check_multicast(peers: &PeerConfig, gossip: &GossipSettings) -> Result<(), ConfigError> {
    let key = "peers.expect";
    if peers.secret.is_none() {
        let reason = "needs a cluster secret, by which the nodes recognise each other: set `peers.secret` or \
                      `peers.secret_file`";
        return Err(ConfigError::invalid(key, reason));
    }
    if gossip.listen.starts_with('[') {
        let reason = "needs an IPv4 address for multicast: set one in `peers.gossip.listen`";
        return Err(ConfigError::invalid(key, reason));
    }
    if !gossip.group.ip().is_multicast() || gossip.group.port() == 0 {
        let reason = "must be a multicast address with a port, such as 239.255.41.1:4199";
        return Err(ConfigError::invalid("peers.multicast_group", reason));
    }
    Ok(())
}

pub(super) fn check(peers: &PeerConfig) -> Result<(), ConfigError> {
    let mut counts = peers.founders.into_iter().chain(peers.expected_members());
    if counts.any(|count| !(1..=concord_raft::limits::VOTERS_MAX).contains(&usize::from(count))) {
        return Err(ConfigError::invalid(
            "peers.expect",
            "must be 1 to 15; 3 and 5 are usual",
        ));
    }
    let own = peers.advertise.as_ref().unwrap_or(&peers.listen);
    if let (Start::Seeds(seeds), Some(count)) = (&peers.start, peers.founders)
        && seeds.contains(own)
        && seeds.len() != usize::from(count)
    {
        return Err(ConfigError::contradiction(
            "peers.expect",
            "differs from the number of nodes in",
            "peers.seeds",
        ));
    }
    let Some(gossip) = &peers.gossip else {
        if peers.start == Start::Discover {
            let (key, other) = ("peers.discover", "peers.gossip.listen");
            return Err(ConfigError::contradiction(key, "has no effect without", other));
        }
        return Ok(());
    };
    super::check::check_address("peers.gossip.listen", &gossip.listen)?;
    if gossip.expect.is_some() {
        check_multicast(peers, gossip)?;
    }
    // Packets can come from anywhere, and the development secret is public.
    if peers.secret.is_none() {
        let reason =
            "needs a cluster secret to authenticate packets: set `peers.secret` or `peers.secret_file`";
        return Err(ConfigError::invalid("peers.gossip.listen", reason));
    }
    if gossip.seeds.len() > limits::SEEDS_MAX {
        return Err(ConfigError::invalid(
            "peers.gossip.seeds",
            "must list 16 addresses at most",
        ));
    }
    for (position, seed) in gossip.seeds.iter().enumerate() {
        super::check::check_reachable("peers.gossip.seeds", seed)?;
        if gossip.seeds.iter().take(position).any(|earlier| earlier == seed) {
            return Err(ConfigError::invalid(
                "peers.gossip.seeds",
                format!("lists {seed} twice"),
            ));
        }
    }
    Ok(())
}
