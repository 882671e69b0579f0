//! The TLS policy: selects the provider, the versions and the checks.
//!
//! These functions build the configuration of every listener and every client, so none is less strict than the others.

use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier;
use rustls::client::{ResolvesClientCert, Resumption, WebPkiServerVerifier};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::CertifiedKey;
use rustls::{
    CertificateError, ClientConfig, InconsistentKeys, RootCertStore, ServerConfig, SupportedProtocolVersion,
    version,
};

use super::certificate::CertificateFacts;
use super::files::{PemFile, TlsError};
use super::reasons;
use super::rules::TlsRules;
use super::trusted::OrTrusted;
use super::verify::{Side, Verifier};

/// For clients, because some do not support the newest version.
const CLIENT_VERSIONS: &[&SupportedProtocolVersion] = &[&version::TLS13, &version::TLS12];
/// For peers, which are all Concord nodes.
const PEER_VERSIONS: &[&SupportedProtocolVersion] = &[&version::TLS13];
/// Distinguishes peer connections from other protocols on the same port.
const PEER_ALPN: &[u8] = b"concord-peer/1";
/// Stands for a file in errors.
pub(super) const SYSTEM: &str = "the system's certificate authorities";

/// Returns the crypto provider. Concord neither installs nor uses the default provider of the process: a library must
/// not set it, and a second installation would panic.
// tidy-allow(lint): only newer versions of rustls deprecate the function.
#[allow(deprecated, reason = "the warning would show in the builds of users")]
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

    /// Returns why a peer with the same files and rules rejects this certificate now.
    ///
    /// Fails if the certificate lacks the use. Other reasons depend on the files of the peers and on the time, so they do
    /// not prevent a start.
    pub(super) fn rejection(
        &self,
        side: Side,
        path: &Path,
        verifier: &Verifier,
    ) -> Result<Option<String>, TlsError> {
        let checked = self
            .chain
            .split_first()
            .map(|(own, between)| verifier.check(side, own, between, UnixTime::now()));
        let Some(Err(error)) = checked else {
            return Ok(None);
        };
        if let rustls::Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        ) = error
        {
            let other = match side {
                Side::Client => "servers",
                Side::Server => "clients",
            };
            let reason = format!(
                "the certificate is for {other} only, and a node needs both uses: \
                 create one with the extended key usages serverAuth and clientAuth"
            );
            return Err(TlsError::unfit(path, reason));
        }
        let reason = reasons::of_certificate(&error).unwrap_or_else(|| error.to_string());
        Ok(Some(format!("{}: the {reason}", path.display())))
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
}

/// Returns the configuration for incoming connections of peers.
pub(super) fn peer_server(
    identity: &Identity,
    verifier: Arc<Verifier>,
    origin: Origin<'_>,
) -> Result<ServerConfig, TlsError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(PEER_VERSIONS)
        .map_err(unusable(origin.key, origin.certificate))?
        .with_client_cert_verifier(verifier)
        .with_single_cert(identity.chain.clone(), identity.key.clone_key())
        .map_err(unusable(origin.key, origin.certificate))?;
    config.alpn_protocols = vec![PEER_ALPN.to_vec()];
    forget_sessions(&mut config);
    Ok(config)
}

/// Returns the configuration for outgoing connections to peers.
pub(super) fn peer_client(
    identity: &Identity,
    verifier: Arc<Verifier>,
    origin: Origin<'_>,
) -> Result<ClientConfig, TlsError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(PEER_VERSIONS)
        .map_err(unusable(origin.key, origin.certificate))?
        .dangerous()
        .with_custom_certificate_verifier(verifier)
        .with_client_auth_cert(identity.chain.clone(), identity.key.clone_key())
        .map_err(unusable(origin.key, origin.certificate))?;
    config.alpn_protocols = vec![PEER_ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    // There is no name to send, because peers are identified by their certificates.
    config.enable_sni = false;
    Ok(config)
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

/// Returns the check of a server's name and authority. `None` if no authority is usable.
pub(super) fn named_servers(
    trusted: Vec<CertificateDer<'static>>,
    ca: &Path,
) -> Result<Option<Arc<dyn ServerCertVerifier>>, TlsError> {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(trusted.iter().cloned());
    if roots.is_empty() {
        return Ok(None);
    }
    let inner = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
    let inner: Arc<dyn ServerCertVerifier> = inner.map_err(|error| TlsError::unfit(ca, error.to_string()))?;
    Ok(Some(Arc::new(OrTrusted { trusted, inner })))
}

/// Returns an identity in the form in which a client presents it.
pub(super) fn certified(identity: Identity, origin: Origin<'_>) -> Result<Arc<CertifiedKey>, TlsError> {
    let certified = CertifiedKey::from_der(identity.chain, identity.key, &provider());
    certified
        .map(Arc::new)
        .map_err(unusable(origin.key, origin.certificate))
}

/// Returns the configuration of a client. Without a check of servers, it rejects every server.
pub(super) fn named_client(
    servers: Option<Arc<dyn ServerCertVerifier>>,
    identity: Option<Arc<dyn ResolvesClientCert>>,
) -> Result<ClientConfig, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(CLIENT_VERSIONS)
        .map_err(|error| TlsError::unfit(Path::new(SYSTEM), error.to_string()))?;
    let builder = match servers {
        Some(servers) => builder.dangerous().with_custom_certificate_verifier(servers),
        None => builder.with_root_certificates(RootCertStore::empty()),
    };
    let Some(identity) = identity else {
        return Ok(builder.with_no_client_auth());
    };
    let mut config = builder.with_client_cert_resolver(identity);
    // A resumed session would keep the former certificate.
    config.resumption = Resumption::disabled();
    Ok(config)
}
