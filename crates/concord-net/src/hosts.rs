//! Compares the certificate of a peer with its address, as etcd does.
//!
//! A certificate that names a node is exempt: it is compared with the node id, and stays valid when the node moves.
//!
//! For a wildcard, etcd tries all names of a reverse lookup, but the system returns only one. So the hosts of the known
//! peers count too.

use std::io;
use std::net::{IpAddr, UdpSocket};
use std::time::Duration;

use concord_connect::dns::Resolver;
use concord_connect::tls::{CertificateFacts, TlsFailure};
use futures::future::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};

use crate::config::NetConfig;
use crate::limits::RESOLVED_NAMES_MAX;

/// Checks that a certificate is valid for the `host:port` that a node connects to.
pub(crate) fn check_host(facts: &CertificateFacts, address: &str) -> Result<(), TlsFailure> {
    let host = host_of(address);
    // etcd 3.4 accepts the common name of a certificate without alternative names.
    let is_common_name = facts.hosts.is_empty() && facts.common_name.as_deref() == Some(host);
    match facts.node_id.is_some() || facts.names_host(host) || is_common_name {
        true => Ok(()),
        false => Err(mismatch(facts, host.to_owned())),
    }
}

/// Checks that a certificate has the address that a peer connects from, or a name that the resolver links with it.
/// `peers` are the `host:port` of the known peers.
pub(crate) async fn check_source(
    resolver: &Resolver,
    facts: &CertificateFacts,
    source: IpAddr,
    peers: &[String],
    limit: Duration,
) -> Result<(), TlsFailure> {
    let source = source.to_canonical();
    if facts.node_id.is_some() || facts.hosts.is_empty() || facts.names_host(&source.to_string()) {
        return Ok(());
    }
    let names: Vec<&String> = facts
        .hosts
        .iter()
        .filter(|host| host.parse::<IpAddr>().is_err())
        .collect();
    let exact = names
        .iter()
        .filter(|name| !name.starts_with('*'))
        .take(RESOLVED_NAMES_MAX);
    let mut covered: Vec<&str> = Vec::new();
    for host in peers.iter().map(|address| host_of(address)) {
        if covered.len() < RESOLVED_NAMES_MAX && is_below_wildcard(facts, host) && !covered.contains(&host) {
            covered.push(host);
        }
    }
    covered.extend(exact.map(|name| name.as_str()));
    let lookups: FuturesUnordered<_> = covered
        .into_iter()
        .map(|name| resolves_to(resolver, name, source, limit).boxed())
        .collect();
    #[cfg(feature = "reverse-lookup")]
    if !names.is_empty() {
        lookups.push(has_name_of(facts, source).boxed());
    }
    match tokio::time::timeout(limit, lookups.any(std::future::ready)).await {
        Ok(true) => Ok(()),
        Ok(false) | Err(_) => Err(mismatch(facts, source.to_string())),
    }
}

/// Returns the address from which this machine connects to the peer at `target`, if that peer would reject a certificate
/// from there. `peers` are the `host:port` of all members. Sends nothing to the peer, so it cannot see a translation of
/// addresses.
///
/// # Errors
///
/// If `target` has no address that this machine has a route to.
pub async fn rejected_source(
    facts: &CertificateFacts,
    target: &str,
    peers: &[String],
) -> io::Result<Option<IpAddr>> {
    let resolver = Resolver::default();
    let found = resolver.look_up(target).await?;
    let source = found.iter().find_map(|target| {
        let socket = UdpSocket::bind(if target.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
        socket.connect(target).ok()?;
        Some(socket.local_addr().ok()?.ip())
    });
    let source = source.ok_or(io::ErrorKind::NetworkUnreachable)?;
    let checked = check_source(
        &resolver,
        facts,
        source,
        peers,
        NetConfig::default().handshake_timeout,
    )
    .await;
    Ok(checked.is_err().then_some(source))
}

fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// Whether a wildcard of the certificate covers a name. As in etcd, a `*` stands for any number of labels here.
fn is_below_wildcard(facts: &CertificateFacts, name: &str) -> bool {
    let name = name.trim_end_matches('.').to_ascii_lowercase();
    let mut domains = facts.hosts.iter().filter_map(|host| host.strip_prefix("*."));
    name.parse::<IpAddr>().is_err()
        && domains.any(|domain| name.ends_with(&format!(".{}", domain.to_ascii_lowercase())))
}

async fn resolves_to(resolver: &Resolver, name: &str, source: IpAddr, limit: Duration) -> bool {
    let found = resolver.addresses_of_host(name, limit).await;
    found.is_ok_and(|found| found.iter().any(|address| address.ip().to_canonical() == source))
}

/// Whether the certificate covers the name that a reverse lookup returns.
#[cfg(feature = "reverse-lookup")]
async fn has_name_of(facts: &CertificateFacts, source: IpAddr) -> bool {
    let Ok(Ok(name)) = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&source)).await else {
        return false;
    };
    facts.names_host(&name) || is_below_wildcard(facts, &name)
}

fn mismatch(facts: &CertificateFacts, address: String) -> TlsFailure {
    let hosts = facts.hosts.clone();
    TlsFailure::Address { address, hosts }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(hosts: &[&str]) -> CertificateFacts {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        CertificateFacts::read(rcgen::generate_simple_self_signed(hosts).unwrap().cert.der()).unwrap()
    }

    #[test]
    fn a_listener_needs_a_certificate_for_its_host() {
        let facts = certificate(&["*.etcd.example", "fd00::1"]);
        for (address, is_valid) in [
            ("A.etcd.example.:1", true),
            ("[fd00:0::1]:1", true),
            ("a.b.etcd.example:1", false),
            ("127.0.0.1:1", false),
        ] {
            assert_eq!(check_host(&facts, address).is_ok(), is_valid, "{address}");
        }
    }

    /// The reverse lookup of the source returns `localhost`, which the certificate does not cover.
    #[tokio::test]
    async fn a_wildcard_is_valid_at_the_address_of_a_peer_that_it_covers() {
        let resolver = Resolver::over(|host| {
            let last = if host.starts_with("elsewhere") { 2 } else { 1 };
            Ok(vec![([127, 0, 0, last], 0).into()])
        });
        let (facts, source) = (certificate(&["*.peers.test"]), [127, 0, 0, 1].into());
        for (peers, is_valid) in [
            ("elsewhere.peers.test:1 here.peers.test:1", true),
            ("Here.Peers.Test.:1", true),
            ("elsewhere.peers.test:1", false),
            (
                "here.clients.test:1 here.otherpeers.test:1 peers.test:1 127.0.0.1:1",
                false,
            ),
            ("", false),
        ] {
            let peers: Vec<String> = peers.split_whitespace().map(str::to_owned).collect();
            let checked = check_source(&resolver, &facts, source, &peers, Duration::from_secs(60)).await;
            assert_eq!(checked.is_ok(), is_valid, "{peers:?}");
        }
    }

    #[tokio::test]
    async fn a_dialer_needs_a_certificate_for_its_address_or_for_no_host() {
        let source = "::ffff:127.0.0.1".parse().unwrap();
        for (hosts, is_valid) in [
            (&["127.0.0.1"][..], true),
            (&["localhost"], true),
            (&[], true),
            (&["127.0.0.2"], false),
        ] {
            let checked = check_source(
                &Resolver::default(),
                &certificate(hosts),
                source,
                &[],
                Duration::from_secs(60),
            )
            .await;
            assert_eq!(checked.is_ok(), is_valid, "{hosts:?}");
        }
    }
}
