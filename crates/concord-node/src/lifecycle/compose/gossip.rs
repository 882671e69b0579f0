//! Gossip of a node: announces the node's address, and suggests members that the node can ask to add it.

use std::net::SocketAddr;

use concord_net::gossip::{Gossip, GossipConfig, Multicast};
use concord_net::{ClusterSecret, IdentitySource};

use super::OpenError;
use crate::configuration::config::{ConfigError, GossipSettings, PeerConfig};

/// Returns the peer address of a node that listens on all addresses: its address in the network of the multicast group.
pub(super) fn own_address(peers: &PeerConfig, bound: SocketAddr) -> Result<String, ConfigError> {
    let missing = |reason: String| ConfigError::invalid("peers.listen", reason);
    let Some(multicast) = peers.gossip.as_ref().and_then(multicast) else {
        return Ok(peers.listen.clone());
    };
    let own = multicast.own_address().map_err(|error| {
        missing(format!(
            "names no network, and the system has no route to the multicast group {} ({error}): give this \
             machine's address with --peer",
            multicast.group
        ))
    })?;
    Ok(SocketAddr::new(own, bound.port()).to_string())
}

fn multicast(settings: &GossipSettings) -> Option<Multicast> {
    Some(Multicast::new(settings.group, settings.expect?))
}

/// Starts gossip for the node with this peer address.
pub(super) async fn start(
    settings: &GossipSettings,
    peer_address: &str,
    identity: IdentitySource,
    secret: ClusterSecret,
) -> Result<Gossip, OpenError> {
    let config = GossipConfig {
        listen: settings.listen.clone(),
        seeds: settings.seeds.clone(),
        peer_address: peer_address.to_owned(),
    };
    let started = Gossip::start_with(config, multicast(settings), identity, secret).await;
    started.map_err(|error| OpenError::Listen {
        purpose: "gossip",
        address: error.address,
        source: error.source,
    })
}
