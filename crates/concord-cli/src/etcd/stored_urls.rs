//! Gives a member with data its stored peer URLs. [`concord_etcd::peer_urls`] decides when they apply.

use std::net::{SocketAddr, ToSocketAddrs as _, UdpSocket};

use concord_kv::interface::load::Values;

use super::flags::{Flags, Value};
use super::translate::flagged_peer_urls;
use super::values::Url;

/// Replaces the advertised peer URLs of a directory with data. Blocks.
pub(super) fn apply(flags: &Flags, config: &mut Values, is_adopted: bool) {
    let (Some(peers), Some(etcd)) = (&mut config.node.peers, &mut config.etcd) else {
        return;
    };
    let flagged: Vec<String> = flagged_peer_urls(flags)
        .iter()
        .flatten()
        .map(Url::to_string)
        .collect();
    let listens_at = |url: &str| {
        let mut own = peers
            .listen_also
            .iter()
            .chain([&peers.listen])
            .flat_map(|address| resolve(address));
        let targets = address_of(url)
            .map(|address| resolve(&address))
            .unwrap_or_default();
        own.any(|own| targets.iter().any(|target| covers(own, *target)))
    };
    let Some(stored) =
        concord_etcd::peer_urls::choose(&config.node.data_dir, &flagged, is_adopted, listens_at)
    else {
        return;
    };
    let Some(address) = stored.first().and_then(|url| address_of(url)) else {
        return;
    };
    if !flagged.is_empty() && flagged != stored {
        tracing::warn!(
            "this member keeps its stored peer URLs {}, although its flags have {}: `etcdctl member update` changes them",
            stored.join(","),
            flagged.join(",")
        );
    }
    (peers.advertise, etcd.peer_urls) = (Some(address), stored);
}

/// Returns the address in a URL, if a peer can connect to it.
pub(super) fn address_of(url: &str) -> Option<String> {
    let url = Url::parse(url, &Value::default()).ok()?;
    (!url.is_file() && url.port != "0").then(|| url.reached())
}

fn resolve(address: &str) -> Vec<SocketAddr> {
    address.to_socket_addrs().into_iter().flatten().collect()
}

/// Whether a listener receives the connections to `target`. Only an address of this machine can be bound.
fn covers(listener: SocketAddr, target: SocketAddr) -> bool {
    let is_any = listener.ip().is_unspecified() && listener.port() == target.port();
    listener == target || (is_any && UdpSocket::bind((target.ip(), 0)).is_ok())
}
