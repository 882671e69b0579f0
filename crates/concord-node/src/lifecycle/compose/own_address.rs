//! The peer address of a node that listens on all addresses, and has no `peers.advertise`: it chooses one at its start, and
//! another one when the machine has lost that.

use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use concord_net::TcpTransport;
use concord_raft::ports::Transport as _;
use concord_raft::tasks::spawn_alone;
use tokio::time::Instant;

use super::gossip;
use crate::configuration::config::{ConfigError, PeerConfig, Start};
use crate::lifecycle::local::{LocalNode, WeakNode};

/// How long a start waits until a seed has an address. A new name appears in DNS some seconds after its first container.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(60);
const RESOLVE_PAUSE: Duration = Duration::from_millis(500);
/// How often a node checks that its machine still has the chosen address.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the address at which peers reach a node.
pub(super) async fn at_start(
    peers: &PeerConfig,
    bound: SocketAddr,
    transport: &TcpTransport,
) -> Result<String, ConfigError> {
    let (began, mut has_warned) = (Instant::now(), false);
    loop {
        match choose(peers, bound, transport).await {
            Err(error) if seeds_of(peers).is_some() && began.elapsed() < RESOLVE_TIMEOUT => {
                if !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!("this node waits: {error}");
                }
                tokio::time::sleep(RESOLVE_PAUSE).await;
            }
            chosen => return chosen,
        }
    }
}

fn seeds_of(peers: &PeerConfig) -> Option<&[String]> {
    match &peers.start {
        Start::Seeds(seeds) if peers.expected_members().is_none() => Some(seeds),
        Start::Seeds(_) | Start::Alone | Start::Join(_) | Start::Wait | Start::Discover => None,
    }
}

async fn choose(
    peers: &PeerConfig,
    bound: SocketAddr,
    transport: &TcpTransport,
) -> Result<String, ConfigError> {
    match (&peers.advertise, seeds_of(peers)) {
        (Some(advertise), _) => Ok(advertise.clone()),
        (None, Some(seeds)) if bound.ip().is_unspecified() => towards(seeds, bound, transport).await,
        (None, None) if bound.ip().is_unspecified() && peers.expected_members().is_none() => {
            of_default_route(bound)
        }
        (None, None) if bound.ip().is_unspecified() => gossip::own_address(peers, bound),
        // The seed list contains the configured text. For port 0, the port is known only after the bind.
        (None, _) if peers.listen.ends_with(":0") => Ok(bound.to_string()),
        (None, _) => Ok(peers.listen.clone()),
    }
}

/// Returns the address from which this machine reaches other networks.
fn of_default_route(bound: SocketAddr) -> Result<String, ConfigError> {
    // These addresses are reserved for documentation, so only the default route leads to them.
    let targets = ["[2001:db8::1]:1", "198.51.100.1:1"]
        .into_iter()
        .filter_map(|target| target.parse().ok());
    let mut usable = targets.filter(|target: &SocketAddr| target.is_ipv4() || bound.is_ipv6());
    let own = usable
        .find_map(source_towards)
        .map(|own| SocketAddr::new(own, bound.port()).to_string());
    let reason =
        "this machine has no default route, so the node cannot choose the address at which others reach it";
    own.ok_or_else(|| ConfigError::missing("peers.advertise", reason))
}

/// Returns the address from which this machine reaches its seeds.
async fn towards(
    seeds: &[String],
    bound: SocketAddr,
    transport: &TcpTransport,
) -> Result<String, ConfigError> {
    let (mut targets, mut failures) = (Vec::new(), Vec::new());
    for found in futures::future::join_all(seeds.iter().map(|seed| transport.resolve_or_recall(seed))).await {
        match found {
            Ok(found) => targets.extend(
                found
                    .iter()
                    .filter_map(|address| address.parse::<SocketAddr>().ok()),
            ),
            Err(error) => failures.push(error.to_string()),
        }
    }
    let usable = targets
        .iter()
        .filter(|target| target.is_ipv4() || bound.is_ipv6());
    let routes = usable.filter_map(|target| Some((source_towards(*target)?, target.ip())));
    // Many systems resolve their own name to a loopback address, which is of no use to the other seeds.
    let rank = |(own, target): &(IpAddr, IpAddr)| {
        (
            own.is_loopback(),
            own.is_ipv6() != bound.is_ipv6(),
            own != target,
            *own,
        )
    };
    match routes.min_by_key(rank) {
        Some((own, _)) => Ok(SocketAddr::new(own, bound.port()).to_string()),
        None => Err(ConfigError::invalid(
            "peers.seeds",
            no_route(seeds, bound, &targets, &failures),
        )),
    }
}

fn no_route(seeds: &[String], bound: SocketAddr, targets: &[SocketAddr], failures: &[String]) -> String {
    let (names, port) = (seeds.join(", "), bound.port());
    if bound.is_ipv4() && !targets.is_empty() && targets.iter().all(SocketAddr::is_ipv6) {
        return format!(
            "has only IPv6 addresses, but this node listens for IPv4: {names}. Set peers.listen to [::]:{port}"
        );
    }
    let causes: String = failures.iter().map(|failure| format!("; {failure}")).collect();
    format!(
        "has no address that this machine has a route to: {names}{causes}. Check DNS, or set peers.advertise"
    )
}

/// Asks the system for the source address of a route. Sends nothing.
fn source_towards(target: SocketAddr) -> Option<IpAddr> {
    let any = if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = UdpSocket::bind(any).ok()?;
    socket.connect(target).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|own| !own.is_unspecified())
}

/// Starts a node again at a new address whenever its machine has lost the one that the node has chosen.
pub(super) fn follow_changes(node: &LocalNode, peers: &PeerConfig) {
    let bound = node.running().peers_listen_on();
    let Some(bound) = bound.filter(|bound| bound.ip().is_unspecified() && peers.advertise.is_none()) else {
        return;
    };
    let (weak, peers, mut stopped) = (node.downgrade(), peers.clone(), node.stopped());
    spawn_alone(async move {
        while tokio::time::timeout(CHECK_INTERVAL, stopped.wait_for(Option::is_some))
            .await
            .is_err()
        {
            check(&weak, &peers, bound).await;
        }
    });
}

async fn check(weak: &WeakNode, peers: &PeerConfig, bound: SocketAddr) -> Option<()> {
    let node = weak.upgrade()?;
    let running = node.running();
    let old: SocketAddr = running.peer_address()?.parse().ok()?;
    if UdpSocket::bind((old.ip(), 0)).err()?.kind() != ErrorKind::AddrNotAvailable {
        return None;
    }
    let new = choose(peers, bound, running.transport.as_deref()?).await.ok()?;
    let reason = format!(
        "this machine has lost the address {}, and now has {new}",
        old.ip()
    );
    *running.next_address.lock() = Some(new);
    node.service().node().restart(reason);
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_only_ipv6_addresses_gets_the_address_to_listen_on() {
        let (seeds, bound) = (["app.internal:7".to_owned()], "0.0.0.0:7".parse().unwrap());
        let advice = no_route(&seeds, bound, &["[fd00::1]:7".parse().unwrap()], &[]);
        assert!(
            advice.contains("only IPv6") && advice.ends_with("[::]:7"),
            "{advice}"
        );
        let advice = no_route(&seeds, bound, &[], &["the DNS lookup has failed".to_owned()]);
        assert!(
            advice.contains("the DNS lookup has failed. Check DNS"),
            "{advice}"
        );
    }
}
