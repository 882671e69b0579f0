//! Settings of gossip and multicast. Both are off by default and require a configured secret.

use std::collections::BTreeMap;
use std::net::SocketAddrV4;

use super::GossipSettings;
use super::raw::Raw;
use super::{ConfigError, Place};

/// The peer listener of a node that has `peers.expect` and no address.
const PEER_LISTENER: &str = "0.0.0.0:4100";

/// The combined settings of all sources. `None`: not set.
#[derive(Debug, Default)]
pub(super) struct GossipDraft {
    pub(super) listen: Option<String>,
    pub(super) seeds: Option<Vec<String>>,
    pub(super) expect: Option<u8>,
    pub(super) group: Option<SocketAddrV4>,
}

impl GossipDraft {
    /// Returns the peer listener that these settings imply, if they imply one.
    pub(super) fn peer_listener(&self) -> Option<String> {
        self.expect.map(|_| PEER_LISTENER.to_owned())
    }
}

/// Reads `peers.expect`. The check of the configuration rejects a number that is too large.
pub(super) fn members(raw: &Raw) -> Result<u8, String> {
    Ok(u8::try_from(raw.integer()?).unwrap_or(u8::MAX))
}

/// Reads `peers.multicast_group`.
pub(super) fn group(raw: &Raw) -> Result<SocketAddrV4, String> {
    let wrong = |_| "must be an IPv4 address with a port, such as 239.255.41.1:4199".to_owned();
    raw.text()?.parse().map_err(wrong)
}

/// Builds the configuration for a node with this peer listener. Rejects settings without an effect.
pub(super) fn build(
    draft: GossipDraft,
    peer_listener: &str,
    places: &BTreeMap<&'static str, Place>,
) -> Result<Option<GossipSettings>, ConfigError> {
    let reason = "has no effect without";
    if draft.expect.is_none() {
        super::load::unused(places, "peers.multicast_group", "peers.expect", reason)?;
    }
    let implied = || draft.expect.map(|_| peer_listener.to_owned());
    let Some(listen) = draft.listen.or_else(implied) else {
        super::load::unused(places, "peers.gossip.", "peers.gossip.listen", reason)?;
        return Ok(None);
    };
    let mut gossip = GossipSettings::new(listen, draft.seeds.unwrap_or_default());
    gossip.expect = draft.expect;
    super::load::put(&mut gossip.group, draft.group);
    Ok(Some(gossip))
}
