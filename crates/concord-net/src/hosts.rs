//! Compares the certificate of a peer with its address, as etcd does.
//!
//! A certificate that names a node is exempt: it is compared with the node id, and stays valid when the node moves.

use std::net::IpAddr;
use std::time::Duration;

use concord_dns::Resolver;
use concord_tls::{CertificateFacts, TlsFailure};
use futures::future::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};

use crate::limits::RESOLVED_NAMES_MAX;

/// Checks that a certificate is valid for the `host:port` that a node connects to.
pub(crate) fn check_host(facts: &CertificateFacts, address: &str) -> Result<(), TlsFailure> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    // etcd 3.4 accepts the common name of a certificate without alternative names.
    let is_common_name = facts.hosts.is_empty() && facts.common_name.as_deref() == Some(host);
    match facts.node_id.is_some() || facts.names_host(host) || is_common_name {
        true => Ok(()),
        false => Err(mismatch(facts, host.to_owned())),
    }
}

/// Checks that a certificate has the address that a peer connects from, or a name that the resolver links with it.
pub(crate) async fn check_source(
    resolver: &Resolver,
    facts: &CertificateFacts,
    source: IpAddr,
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
    let lookups: FuturesUnordered<_> = exact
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

async fn resolves_to(resolver: &Resolver, name: &str, source: IpAddr, limit: Duration) -> bool {
    let found = resolver.addresses_of_host(name, limit).await;
    found.is_ok_and(|found| found.iter().any(|address| address.ip().to_canonical() == source))
}

/// Whether the certificate covers the name that a reverse lookup returns. Here a `*` stands for any number of labels.
#[cfg(feature = "reverse-lookup")]
async fn has_name_of(facts: &CertificateFacts, source: IpAddr) -> bool {
    let Ok(Ok(name)) = tokio::task::spawn_blocking(move || dns_lookup::lookup_addr(&source)).await else {
        return false;
    };
    let mut domains = facts.hosts.iter().filter_map(|host| host.strip_prefix("*."));
    facts.names_host(&name) || domains.any(|domain| name.ends_with(&format!(".{domain}")))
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
                Duration::from_secs(60),
            )
            .await;
            assert_eq!(checked.is_ok(), is_valid, "{hosts:?}");
        }
    }
}
