//! The TLS policy: selects the provider, the versions and the checks.
//!
//! These functions build the configuration of every listener and every client, so none is less strict than the others.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{Resumption, WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, ParsedCertificate};
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, InconsistentKeys, RootCertStore, ServerConfig, SupportedProtocolVersion,
    version,
};

use super::certificate::CertificateFacts;
use super::files::{PemFile, TlsError};
use super::rules::TlsRules;
use super::trusted::OrTrusted;
use super::verify::{self, DialerVerifier, ListenerVerifier};

/// For clients, because some do not support the newest version.
const CLIENT_VERSIONS: &[&SupportedProtocolVersion] = &[&version::TLS13, &version::TLS12];
/// For peers, which are all Concord nodes.
const PEER_VERSIONS: &[&SupportedProtocolVersion] = &[&version::TLS13];
/// Distinguishes peer connections from other protocols on the same port.
const PEER_ALPN: &[u8] = b"concord-peer/1";

/// Returns the crypto provider. Concord neither installs nor uses the default provider of the process: a library must
/// not set it, and a second installation would panic.
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// A certificate with its chain and its key.
pub(super) struct Identity {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
    /// The facts of the first certificate in the chain.
    pub(super) facts: CertificateFacts,
}

impl Identity {
    /// Creates an identity from a chain and its key. Fails if they do not belong together.
    pub(super) fn new(certificates: &PemFile, key: &PemFile) -> Result<Self, TlsError> {
        let chain = certificates.certificates()?;
        let Some((line, first)) = chain.first() else {
            return Err(TlsError::unfit(
                certificates.path(),
                "there is no PEM certificate in it",
            ));
        };
        let facts = CertificateFacts::read(first).map_err(|why| certificates.at(*line, why.to_string()))?;
        let private = key.key()?;
        let signer = provider().key_provider.load_private_key(private.clone_key());
        let signer = signer.map_err(|_| TlsError::unfit(key.path(), UNKNOWN_KEY))?;
        let is_of = |certificate: &CertificateDer<'static>| {
            let pair = CertifiedKey::new(vec![certificate.clone()], Arc::clone(&signer));
            pair.keys_match().is_ok()
        };
        let own = chain.iter().find(|(_, certificate)| is_of(certificate));
        if let Some((own, _)) = own.filter(|(own, _)| own != line) {
            let reason = "the key belongs to this certificate, which must be the first in the file: \
                          put those of authorities after it";
            return Err(certificates.at(*own, reason));
        }
        Ok(Self {
            key: private,
            facts,
            chain: chain.into_iter().map(|(_, certificate)| certificate).collect(),
        })
    }

    /// Rejects a certificate that is valid only for servers or only for clients, because a node has both roles towards
    /// its peers. Other reasons for a rejection depend on the files of the peers and on the time, so the peers check
    /// them.
    pub(super) fn check_both_uses(
        &self,
        certificate: &Path,
        roots: &Arc<RootCertStore>,
    ) -> Result<(), TlsError> {
        let Some((own, between)) = self.chain.split_first() else {
            return Ok(());
        };
        let now = UnixTime::now();
        let as_client = verify::required_clients(Arc::clone(roots), provider())
            .map(|clients| clients.verify_client_cert(own, between, now).map(drop));
        let as_server = ParsedCertificate::try_from(own).and_then(|parsed| {
            let algorithms = provider().signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, between, now, algorithms)
        });
        for (other, outcome) in [("servers", as_client.unwrap_or(Ok(()))), ("clients", as_server)] {
            if let Err(rustls::Error::InvalidCertificate(
                CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
            )) = outcome
            {
                let reason = format!(
                    "the certificate is for {other} only, and a node needs both uses: \
                     create one with the extended key usages serverAuth and clientAuth"
                );
                return Err(TlsError::unfit(certificate, reason));
            }
        }
        Ok(())
    }
}

pub(super) const UNKNOWN_KEY: &str = "the private key in it is damaged or has an unsupported type: \
                           use ECDSA (P-256 or P-384), Ed25519, or RSA of 2048 bits or more";

/// Converts an error of rustls to an error of the key's file.
fn unusable(key: &Path, certificate: &Path) -> impl Fn(rustls::Error) -> TlsError {
    move |error| {
        if error == rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch) {
            let reason = format!(
                "this is not the key of the certificate in {}",
                certificate.display()
            );
            return TlsError::unfit(key, reason);
        }
        // The library's error contains only the kind of the key.
        TlsError::unfit(key, format!("cannot be used: {error}"))
    }
}

/// Returns the authorities in a file, with the facts of the one that expires first.
pub(super) fn authorities(file: &PemFile) -> Result<(Arc<RootCertStore>, CertificateFacts), TlsError> {
    let mut roots = RootCertStore::empty();
    let mut first_to_end: Option<CertificateFacts> = None;
    for (line, certificate) in file.certificates()? {
        let facts =
            CertificateFacts::read_issuer(&certificate).map_err(|why| file.at(line, why.to_string()))?;
        roots
            .add(certificate)
            .map_err(|error| file.at(line, format!("certificate cannot be an authority: {error}")))?;
        first_to_end = match first_to_end {
            Some(known) if known.not_after <= facts.not_after => Some(known),
            _ => Some(facts),
        };
    }
    match first_to_end {
        Some(facts) => Ok((Arc::new(roots), facts)),
        None => Err(TlsError::unfit(file.path(), "there is no PEM certificate in it")),
    }
}

/// The files of an identity, for errors.
#[derive(Clone, Copy)]
pub(super) struct Origin<'a> {
    pub(super) certificate: &'a Path,
    pub(super) key: &'a Path,
    pub(super) ca: &'a Path,
}

/// Returns the configuration for incoming connections of peers.
pub(super) fn peer_server(
    identity: &Identity,
    roots: &Arc<RootCertStore>,
    rules: &TlsRules,
    origin: Origin<'_>,
) -> Result<ServerConfig, TlsError> {
    let clients = verify::required_clients(Arc::clone(roots), provider())
        .map_err(|reason| TlsError::unfit(origin.ca, reason))?;
    let listeners = ListenerVerifier::new(Arc::clone(roots), &provider(), rules);
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(PEER_VERSIONS)
        .map_err(unusable(origin.key, origin.certificate))?
        .with_client_cert_verifier(Arc::new(DialerVerifier::new(clients, listeners)))
        .with_single_cert(identity.chain.clone(), identity.key.clone_key())
        .map_err(unusable(origin.key, origin.certificate))?;
    config.alpn_protocols = vec![PEER_ALPN.to_vec()];
    forget_sessions(&mut config);
    Ok(config)
}

/// Returns the configuration for outgoing connections to peers.
pub(super) fn peer_client(
    identity: &Identity,
    roots: &Arc<RootCertStore>,
    rules: &TlsRules,
    origin: Origin<'_>,
) -> Result<ClientConfig, TlsError> {
    let provider = provider();
    let verifier = ListenerVerifier::new(Arc::clone(roots), &provider, rules);
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(PEER_VERSIONS)
        .map_err(unusable(origin.key, origin.certificate))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_auth_cert(identity.chain.clone(), identity.key.clone_key())
        .map_err(unusable(origin.key, origin.certificate))?;
    config.alpn_protocols = vec![PEER_ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    // There is no name to send, because peers are identified by their certificates.
    config.enable_sni = false;
    Ok(config)
}

/// Returns the check of the certificates of clients, which the authorities in this file must have signed.
pub(super) fn client_verifier(ca: &PemFile) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let inner = verify::required_clients(authorities(ca)?.0, provider());
    Ok(Arc::new(OrTrusted {
        inner: inner.map_err(|reason| TlsError::unfit(ca.path(), reason))?,
        trusted: ca.certificates()?.into_iter().map(|(_, one)| one).collect(),
    }))
}

/// Returns the configuration for connections of clients. With authorities, each client must present a certificate that
/// one of them has signed. An optional certificate would protect nothing (D-SEC-10).
pub(super) fn client_server(
    identity: &Identity,
    clients: Option<&Arc<dyn ClientCertVerifier>>,
    alpn: &[&[u8]],
    rules: &TlsRules,
    origin: Origin<'_>,
) -> Result<ServerConfig, TlsError> {
    let mut provider = Arc::unwrap_or_clone(provider());
    provider.cipher_suites.retain(|suite| {
        suite.tls13().is_some()
            || suite
                .suite()
                .as_str()
                .is_some_and(|name| rules.allows_suite(name))
    });
    let has_tls12 = provider.cipher_suites.iter().any(|suite| suite.tls13().is_none());
    let builder = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(if has_tls12 { CLIENT_VERSIONS } else { PEER_VERSIONS })
        .map_err(unusable(origin.key, origin.certificate))?;
    let builder = match clients {
        Some(clients) => builder.with_client_cert_verifier(Arc::clone(clients)),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder
        .with_single_cert(identity.chain.clone(), identity.key.clone_key())
        .map_err(unusable(origin.key, origin.certificate))?;
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    if clients.is_some() {
        forget_sessions(&mut config);
    }
    Ok(config)
}

/// Disables session resumption, which would skip the check of certificates. Clients with certificates are verified on
/// each connection.
fn forget_sessions(config: &mut ServerConfig) {
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
}

/// Returns the configuration of a client that verifies the name of its server.
pub(super) fn named_client(
    trusted: Vec<CertificateDer<'static>>,
    ca: &Path,
    identity: Option<(&Identity, Origin<'_>)>,
) -> Result<ClientConfig, TlsError> {
    let unfit = |reason: String| TlsError::unfit(ca, reason);
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(CLIENT_VERSIONS)
        .map_err(|error| unfit(error.to_string()))?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    // Both verify the name and the authority. Without an authority, every server is rejected.
    let builder = if roots.is_empty() {
        builder.with_root_certificates(roots)
    } else {
        let inner = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
        let inner: Arc<dyn ServerCertVerifier> = inner.map_err(|error| unfit(error.to_string()))?;
        builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(OrTrusted { trusted, inner }))
    };
    match identity {
        Some((identity, origin)) => builder
            .with_client_auth_cert(identity.chain.clone(), identity.key.clone_key())
            .map_err(unusable(origin.key, origin.certificate)),
        None => Ok(builder.with_no_client_auth()),
    }
}
