//! Decides whether a configuration has a peer listener and gossip, and how its node finds a cluster.

use super::layers::Layers;
use super::raw::Raw;
use super::{listeners, named_files};
use crate::configuration::config::{ConfigError, GossipSettings, PeerConfig, Secret, Start};

/// The peer listener of a node that has `peers.expect` and no address.
const PEER_LISTENER: &str = "0.0.0.0:4100";

/// The settings that say how a node finds its cluster. They exclude each other, except seeds with their expected number.
pub(super) const STARTS: [&str; 5] = [
    "peers.seeds",
    "peers.join",
    "peers.wait",
    "peers.discover",
    "peers.expect",
];

pub(super) fn create(layers: &Layers) -> Result<Option<PeerConfig>, ConfigError> {
    let implied = || layers.has("peers.expect").then(|| PEER_LISTENER.to_owned());
    let Some(listen) = layers.get("peers.listen", Raw::text).or_else(implied) else {
        layers.reject_unused("peers.", "peers.listen")?;
        return Ok(None);
    };
    let mut peers = PeerConfig::new(listen, Secret::new(""));
    layers.reject_both("peers.secret_file", "peers.secret")?;
    peers.secret = named_files::shared_secret(layers, "peers.secret_file")?;
    if let Some(path) = layers.get("peers.second_secret_file", Raw::path) {
        let read = peers.read_second_secret(&path);
        read.map_err(|source| ConfigError::Unreadable { path, source })?;
    }
    peers.start = start(layers)?;
    peers.founders = layers
        .get("peers.expect", Raw::members)
        .filter(|_| !uses_multicast(layers));
    peers.gossip = gossip(layers, &peers.listen)?;
    (peers.tls, peers.tls_rules) = listeners::tls(layers, "peers.tls.", "ca")?;
    Ok(Some(peers))
}

fn uses_multicast(layers: &Layers) -> bool {
    layers.has("peers.expect") && !layers.has("peers.seeds")
}

fn start(layers: &Layers) -> Result<Start, ConfigError> {
    let [seeds, join, wait, discover, expect] = STARTS;
    let is_on = |key| layers.get(key, Raw::boolean) == Some(true);
    let all = [
        layers
            .get(seeds, Raw::list)
            .map(|list| (seeds, Start::Seeds(list))),
        layers
            .get(join, Raw::text)
            .map(|member| (join, Start::Join(member))),
        is_on(wait).then_some((wait, Start::Wait)),
        is_on(discover).then_some((discover, Start::Discover)),
        uses_multicast(layers).then_some((expect, Start::Discover)),
    ];
    let mut all = all.into_iter().flatten();
    match (all.next(), all.next()) {
        (Some((other, _)), Some((key, _))) => {
            Err(ConfigError::contradiction(key, "cannot be combined with", other))
        }
        (Some((_, start)), None) => Ok(start),
        (None, _) => Ok(Start::Alone),
    }
}

fn gossip(layers: &Layers, peer_listener: &str) -> Result<Option<GossipSettings>, ConfigError> {
    if !uses_multicast(layers) {
        layers.reject_unused("peers.multicast_group", "peers.expect")?;
        if !layers.has("peers.gossip.listen") {
            layers.reject_unused("peers.gossip.", "peers.gossip.listen")?;
            return Ok(None);
        }
    }
    let mut gossip = GossipSettings::new(peer_listener, Vec::new());
    gossip.expect = layers
        .get("peers.expect", Raw::members)
        .filter(|_| uses_multicast(layers));
    Ok(Some(gossip))
}
