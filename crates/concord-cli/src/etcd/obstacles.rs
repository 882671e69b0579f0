//! Finds everything in the flags and the certificates that prevents a move from etcd. It changes nothing.

use std::error::Error as _;

use concord_input::value::items;
use concord_kv::Config;
use concord_net::tls::{Tls, TlsPurpose, TlsRules, read_certificates};

use super::flags::Flags;
use super::translate::{self, CLIENTS, PEERS, Port};

/// Returns all obstacles, each with its remedy.
pub(super) fn all(flags: &Flags) -> Vec<String> {
    let (_, mut found) = translate::as_far_as_possible(flags);
    for port in [CLIENTS, PEERS] {
        match rejection(flags, &port) {
            Ok(reason) => found.extend(reason.filter(|_| port == CLIENTS || has_peers(flags))),
            Err(error) => found.push(error),
        }
    }
    found
}

/// Returns what the operator must check, because the flags do not show it.
pub(super) fn cautions(flags: &Flags) -> Vec<String> {
    let mut found = Vec::new();
    if CLIENTS.files(flags).is_some_and(|files| files.ca.is_some()) {
        let text = "the certificates of clients need X.509 version 3, and no P-521 or SHA-1: see `openssl x509 -text`";
        found.push(text.to_owned());
    }
    if let Some(files) = CLIENTS.self_signed(flags) {
        let path = files.certificate.display();
        found.push(format!(
            "Concord replaces the certificate that etcd has created in {path}: renew its copies"
        ));
    }
    found.extend(with_unlisted_peers(flags));
    found
}

/// Returns the obstacle for a member that has peers, although its flags list none.
pub(super) fn with_unlisted_peers(flags: &Flags) -> Option<String> {
    rejection(flags, &PEERS)
        .ok()
        .flatten()
        .filter(|_| !has_peers(flags))
}

/// Fails if the other members would reject the certificate of this one for its host. Release 0.3 did not compare the two,
/// so an upgrade stops at its first member, while the others still have a quorum.
pub(super) fn check_own_host(flags: &Flags, config: &Config) -> Result<(), String> {
    let mismatch = || {
        let peers = config
            .peers
            .as_ref()
            .filter(|peers| peers.tls_rules.check_host && has_peers(flags))?;
        let (path, (host, _)) = (
            &peers.tls.as_ref()?.certificate,
            peers.advertise.as_ref()?.rsplit_once(':')?,
        );
        let facts = read_certificates(path).ok()?.into_iter().next()?;
        let fits = |host: &str| facts.names_host(host) || facts.common_name.as_deref() == Some(host);
        // After a restore, the member may be alone, and needs to run for its `member update`.
        let flagged = translate::flagged_peer_urls(flags).ok()?;
        (facts.node_id.is_none() && !fits(host) && !flagged.iter().any(|url| fits(&url.host)))
            .then_some((path, host))
    };
    let Some((path, host)) = mismatch() else {
        return Ok(());
    };
    Err(format!(
        "{} is not valid for {host}, so other members would reject it. Add this host to the certificate, or set \
         CONCORD_PEERS_TLS_CHECK_HOST=false and CONCORD_PEERS_TLS_CHECK_SOURCE=false on each member from release 0.4 on",
        path.display()
    ))
}

/// A single member never shows its certificate to a peer.
fn has_peers(flags: &Flags) -> bool {
    let own = format!("{}=", flags.text("name").unwrap_or("default"));
    flags
        .text("initial-cluster")
        .is_some_and(|list| items(list).any(|item| !item.starts_with(&own)))
}

/// Loads the files of a port as the node does. Returns why connections would fail with them.
fn rejection(flags: &Flags, port: &Port) -> Result<Option<String>, String> {
    let Some(files) = port.files(flags) else {
        return Ok(None);
    };
    let (name, path) = (port.name, |flag: &str| flags.text(flag).map(Into::into));
    let mut rules = TlsRules::STANDARD;
    // The translation reports a missing authority.
    (rules.private_keys, rules.node_ids, rules.ca_required) = (false, false, false);
    rules.revocations = path(&format!("{name}-crl-file")).filter(|_| files.ca.is_some());
    let mut purpose = TlsPurpose::Clients(&[]);
    if *port == PEERS {
        purpose = TlsPurpose::Peers;
        rules.outgoing_certificate = path("peer-client-cert-file");
        rules.outgoing_key = path("peer-client-key-file");
    }
    match Tls::open_with(purpose, files, rules) {
        Ok(tls) => Ok(tls
            .status()
            .rejection
            .map(|reason| format!("{name}s cannot connect until you replace {reason}"))),
        Err(error) => {
            let cause = error
                .source()
                .map(|cause| format!(": {cause}"))
                .unwrap_or_default();
            Err(format!("correct the files for {name}s: {error}{cause}"))
        }
    }
}
