//! TLS for all listeners and clients: loads files, and accepts and opens connections.
//!
//! ```text
//!   TlsSettings ── Tls::open ──▶ Tls ── accept ──▶ listeners (peers, HTTP)
//!        ▲  files                 │ └── connect ─▶ dialer
//!        └────── Tls::reload ─────┘      one policy: `policy`
//! ```
//!
//! All listeners share one type of settings, one reader of files and one module that selects versions and checks, so no
//! listener is less strict than the others. A configured check is always required: if authorities for clients are
//! configured, each client needs a certificate, and no connection falls back to a weaker mode (D-SEC-10).
//!
//! A reload affects later connections. [`Tls::until_refused`] tells a listener when to close the connection of a client
//! whose certificate is no longer accepted, and [`PeerChain`] when that of a peer is revoked.

mod authority;
mod certificate;
mod files;
pub mod limits;
mod log_window;
mod peer_chain;
mod policy;
mod reasons;
mod renewal;
mod revocation;
mod rules;
mod stream;
mod trusted;
mod verify;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use concord_core::plural::counted;
use parking_lot::{Mutex, RwLock};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, ServerConfig};
use tokio::sync::watch;

pub use self::authority::{Authority, NamePart};
pub use self::certificate::{CLUSTER_URI, CertificateFacts, NODE_URI, UnfitCertificate};
use self::files::PemFile;
pub use self::files::TlsError;
use self::limits::LOG_REASONS_MAX;
pub use self::log_window::LogWindow;
pub use self::peer_chain::PeerChain;
use self::policy::{Identity, Origin, SYSTEM};
pub use self::rules::TlsRules;
pub use self::stream::{
    ALERT_RECORD, HANDSHAKE_RECORD, TlsFailure, TlsServerStream, is_peers_end, is_refused, words,
};
use self::verify::{Side, Verifier};

/// The certificate files of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsSettings {
    /// A PEM file with the certificate, followed by its intermediate certificates, if there are any. A certificate for
    /// peers must be valid for both servers and clients.
    pub certificate: PathBuf,
    /// A PEM file with the private key, unencrypted.
    pub key: PathBuf,
    /// A PEM file with the authorities that must have signed the other side's certificate. Required for peers. For
    /// clients it is optional; if it is set, each client must present a certificate.
    pub ca: Option<PathBuf>,
}

impl TlsSettings {
    /// Returns settings with a certificate and its key, which require no certificate from the other side.
    pub fn new(certificate: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self {
            certificate: certificate.into(),
            key: key.into(),
            ca: None,
        }
    }

    /// Requires a certificate that one of these authorities has signed.
    #[must_use]
    pub fn ca(mut self, ca: impl Into<PathBuf>) -> Self {
        self.ca = Some(ca.into());
        self
    }
}

/// The kind of the other side.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsPurpose {
    /// Other nodes. Both sides present certificates of nodes. TLS 1.3.
    Peers,
    /// Clients, with the protocols to offer them (ALPN). TLS 1.3 and 1.2.
    Clients(&'static [&'static [u8]]),
}

/// The current certificates of a listener, which can be reloaded.
pub struct Tls {
    purpose: TlsPurpose,
    settings: TlsSettings,
    rules: TlsRules,
    current: RwLock<Arc<Loaded>>,
    /// Why the current content of the files is not in use.
    problem: Mutex<Option<String>>,
    lines: LogWindow,
    /// A window for each reason of a rejection.
    reasons: Mutex<BTreeMap<String, LogWindow>>,
    /// Announces new content of the files.
    reloads: watch::Sender<()>,
}

/// The content of the files.
struct Loaded {
    /// The hashes of the files, to detect changes.
    digests: Vec<[u8; 32]>,
    /// The same for the authorities and the revocations only.
    trust: Vec<[u8; 32]>,
    server: Arc<ServerConfig>,
    /// The configuration for connections to peers. `None` for clients.
    client: Option<Arc<ClientConfig>>,
    /// The check of the other side's certificate.
    verifier: Arc<Verifier>,
    facts: CertificateFacts,
    outgoing: Option<CertificateFacts>,
    rejection: Option<String>,
    ca: Option<CertificateFacts>,
}

/// The state of a listener's certificates.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsStatus {
    /// The certificate for new connections.
    pub certificate: CertificateFacts,
    /// The certificate for outgoing connections to peers, if it is another one.
    pub outgoing: Option<CertificateFacts>,
    /// Why a peer with the same authorities and rules would have rejected this node when the files were loaded. For
    /// clients: that their authority has signed this certificate with an unsupported algorithm.
    pub rejection: Option<String>,
    /// The authority that expires first.
    pub ca: Option<CertificateFacts>,
    /// Why the current content of the files is not in use. `None`: it is in use.
    pub problem: Option<String>,
    /// Whether the revocation lists have revoked all authorities, so that every certificate is refused.
    pub has_revoked_all_authorities: bool,
}

/// The result of a reload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reloaded {
    /// The files have changed, and new connections use them.
    Changed,
    /// The files have not changed.
    Unchanged,
}

impl Tls {
    /// Loads the files. Blocks.
    ///
    /// # Errors
    ///
    /// [`TlsError`] if a file is missing, unreadable or invalid, if the key does not belong to the certificate or is
    /// not private, or if there is no authority for peers.
    pub fn open(purpose: TlsPurpose, settings: TlsSettings) -> Result<Self, TlsError> {
        Self::open_with(purpose, settings, TlsRules::STANDARD)
    }

    /// Loads the files, and applies other rules than the standard ones. Blocks.
    ///
    /// # Errors
    ///
    /// Those of [`Tls::open`].
    pub fn open_with(purpose: TlsPurpose, settings: TlsSettings, rules: TlsRules) -> Result<Self, TlsError> {
        let loaded = load(purpose, &settings, &rules, None)?.ok_or(TlsError::NoAuthority)?;
        Ok(Self {
            purpose,
            settings,
            rules,
            current: RwLock::new(Arc::new(loaded)),
            problem: Mutex::default(),
            lines: LogWindow::default(),
            reasons: Mutex::default(),
            reloads: watch::Sender::new(()),
        })
    }

    /// Admits or withholds a log line about a failed handshake, so that repeated connections cannot fill a disk. If the
    /// line is admitted, returns how many were withheld since the last one.
    pub fn admit_line(&self) -> Option<u64> {
        self.lines.admit()
    }

    /// Does the same for one reason, so that a client that fails constantly does not hide the failures of others.
    pub fn admit_reason(&self, reason: &str) -> Option<u64> {
        // The reason for an expired certificate contains the current time.
        let kind: String = reason
            .chars()
            .filter(char::is_ascii_alphabetic)
            .take(80)
            .collect();
        let mut reasons = self.reasons.lock();
        if reasons.len() >= LOG_REASONS_MAX && !reasons.contains_key(&kind) {
            return self.admit_line();
        }
        reasons.entry(kind).or_default().admit()
    }

    /// Loads the files again. Blocks. If they are unusable, the current certificates stay in use, and
    /// [`TlsStatus::problem`] has the reason.
    ///
    /// # Errors
    ///
    /// Those of [`Tls::open`]. A new certificate for peers is also rejected if it names another node than before, or if
    /// the unchanged authorities accept only the old one.
    pub fn reload(&self) -> Result<Reloaded, TlsError> {
        match self.read_changes() {
            Ok(loaded) => {
                *self.problem.lock() = None;
                let Some(loaded) = loaded else {
                    return Ok(Reloaded::Unchanged);
                };
                *self.current.write() = Arc::new(loaded);
                self.reloads.send_replace(());
                Ok(Reloaded::Changed)
            }
            Err(error) => {
                *self.problem.lock() = Some(with_cause(&error));
                Err(error)
            }
        }
    }

    /// Reads the files, and returns why a reload would not use them. Changes nothing. Blocks.
    pub fn check_files(&self) -> Option<String> {
        self.read_changes().err().as_ref().map(with_cause)
    }

    /// Returns the content of the files, unless it is in use already.
    fn read_changes(&self) -> Result<Option<Loaded>, TlsError> {
        let before = self.loaded();
        // A rejection can end without a change of the files, when a certificate becomes valid.
        let known = before.rejection.is_none().then_some(before.digests.as_slice());
        let loaded = load(self.purpose, &self.settings, &self.rules, known)?;
        let Some(loaded) = loaded.filter(|now| now.digests != before.digests || now.rejection.is_none())
        else {
            return Ok(None);
        };
        if self.purpose != TlsPurpose::Peers {
            return Ok(Some(loaded));
        }
        let unfit = |reason| Err(TlsError::unfit(&self.settings.certificate, reason));
        if loaded.facts.node_id != before.facts.node_id {
            return unfit("certificate names another node than before");
        }
        // Other authorities or revocations always apply, because they may end the trust in a stolen key.
        if loaded.rejection.is_some() && before.rejection.is_none() && loaded.trust == before.trust {
            return unfit(
                "this node's own authorities or rules reject the certificate, and so would its peers: \
                 first add its authority on all nodes",
            );
        }
        Ok(Some(loaded))
    }

    /// Returns the state of the certificates.
    pub fn status(&self) -> TlsStatus {
        let loaded = self.loaded();
        TlsStatus {
            certificate: loaded.facts.clone(),
            outgoing: loaded.outgoing.clone(),
            rejection: loaded.rejection.clone(),
            ca: loaded.ca.clone(),
            problem: self.problem.lock().clone(),
            has_revoked_all_authorities: loaded.verifier.has_revoked_all_authorities(),
        }
    }

    /// Returns the paths of the files.
    pub fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    /// Returns the rules.
    pub fn rules(&self) -> &TlsRules {
        &self.rules
    }

    fn loaded(&self) -> Arc<Loaded> {
        Arc::clone(&self.current.read())
    }
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Tls")
            .field("purpose", &self.purpose)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl TlsStatus {
    /// Returns warnings for operators, one sentence each: certificates that expire soon, and unusable files.
    pub fn warnings(&self, now: SystemTime) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(problem) = &self.problem {
            warnings.push(format!("new certificates are not used: {problem}"));
        }
        if self.has_revoked_all_authorities {
            let warning = "all certificate authorities are revoked, so every certificate is refused: add one to the CA file";
            warnings.push(warning.to_owned());
        }
        let authority = self.ca.iter().map(|facts| ("certificate authority", facts));
        let outgoing = self
            .outgoing
            .iter()
            .map(|facts| ("certificate for outgoing connections", facts));
        for (what, facts) in [("certificate", &self.certificate)]
            .into_iter()
            .chain(outgoing)
            .chain(authority)
        {
            let left = facts.days_left(now);
            if left < 0 {
                warnings.push(format!("the {what} has expired"));
            } else if facts.expires_soon(now) {
                warnings.push(format!("the {what} expires in {}", counted(left, "day")));
            }
        }
        warnings
    }
}

/// Returns an error with its cause, on one line.
fn with_cause(error: &TlsError) -> String {
    match std::error::Error::source(error) {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

/// Reads and checks all files. Returns `None` if their content is equal to `known`.
fn load(
    purpose: TlsPurpose,
    settings: &TlsSettings,
    rules: &TlsRules,
    known: Option<&[[u8; 32]]>,
) -> Result<Option<Loaded>, TlsError> {
    let own = Pair::read(&settings.certificate, &settings.key, rules)?;
    let outgoing = Pair::read_outgoing(rules)?;
    let ca = settings.ca.as_deref().map(PemFile::read).transpose()?;
    let revocations = rules.revocations.as_deref().map(PemFile::read_revocations);
    let revocations = revocations.transpose()?;
    let files = outgoing
        .iter()
        .chain([&own])
        .flat_map(|pair| [&pair.certificate, &pair.key]);
    let digests: Vec<_> = files
        .chain(&ca)
        .chain(&revocations)
        .map(PemFile::digest)
        .collect();
    if known == Some(digests.as_slice()) {
        return Ok(None);
    }
    let identity = own.identity(purpose, rules)?;
    if ca.is_none() {
        rules.check_without_authority(purpose, &settings.certificate)?;
    }
    let verifier = Arc::new(Verifier::new(purpose, ca.as_ref(), revocations.as_ref(), rules)?);
    let (mut client, mut outgoing_facts) = (None, None);
    let rejection;
    let server = match purpose {
        TlsPurpose::Peers => {
            let pair = outgoing.as_ref().unwrap_or(&own);
            let shown = pair.identity(purpose, rules)?;
            let as_client = shown.rejection(Side::Client, pair.certificate.path(), &verifier)?;
            rejection = as_client.or(identity.rejection(Side::Server, own.certificate.path(), &verifier)?);
            let server = policy::peer_server(&identity, Arc::clone(&verifier), own.origin())?;
            client = Some(Arc::new(policy::peer_client(
                &shown,
                Arc::clone(&verifier),
                pair.origin(),
            )?));
            outgoing_facts = outgoing.is_some().then_some(shown.facts);
            server
        }
        TlsPurpose::Clients(alpn) => {
            // Only this reason says something about the certificates of clients.
            let own_rejection = identity
                .rejection(Side::Server, own.certificate.path(), &verifier)
                .ok()
                .flatten();
            rejection = own_rejection.filter(|reason| reason.ends_with(reasons::UNSUPPORTED_ALGORITHM));
            let clients = ca
                .is_some()
                .then(|| Arc::clone(&verifier) as Arc<dyn ClientCertVerifier>);
            policy::client_server(&identity, clients.as_ref(), alpn, rules, own.origin())?
        }
    };
    Ok(Some(Loaded {
        digests,
        trust: ca.iter().chain(&revocations).map(PemFile::digest).collect(),
        server: Arc::new(server),
        client,
        verifier,
        facts: identity.facts,
        outgoing: outgoing_facts,
        rejection,
        ca: ca
            .as_ref()
            .map(policy::authorities)
            .transpose()?
            .map(|(_, facts)| facts),
    }))
}

/// The files of a certificate and of its key.
struct Pair {
    certificate: PemFile,
    key: PemFile,
}

impl Pair {
    fn read(certificate: &Path, key: &Path, rules: &TlsRules) -> Result<Self, TlsError> {
        Ok(Self {
            certificate: PemFile::read(certificate)?,
            key: match rules.private_keys {
                true => PemFile::read_private(key)?,
                false => PemFile::read(key)?,
            },
        })
    }

    /// Reads the pair for outgoing connections, if the rules name one.
    fn read_outgoing(rules: &TlsRules) -> Result<Option<Self>, TlsError> {
        match (&rules.outgoing_certificate, &rules.outgoing_key) {
            (Some(certificate), Some(key)) => Self::read(certificate, key, rules).map(Some),
            (Some(path), None) | (None, Some(path)) => Err(TlsError::unfit(
                path,
                "outgoing connections need both a certificate and a key",
            )),
            (None, None) => Ok(None),
        }
    }

    fn identity(&self, purpose: TlsPurpose, rules: &TlsRules) -> Result<Identity, TlsError> {
        let identity = Identity::new(&self.certificate, &self.key)?;
        if purpose == TlsPurpose::Peers && rules.node_ids && identity.facts.node_id.is_none() {
            let reason = format!("certificate names no node (a URI such as {NODE_URI}1)");
            return Err(TlsError::unfit(self.certificate.path(), reason));
        }
        Ok(identity)
    }

    fn origin(&self) -> Origin<'_> {
        Origin {
            certificate: self.certificate.path(),
            key: self.key.path(),
        }
    }
}

/// The authorities that a client trusts.
#[derive(Debug)]
pub enum Trust<'a> {
    /// Only the authorities in this PEM file.
    File(&'a Path),
    /// These authorities, as DER. Unreadable ones are ignored.
    Authorities(Vec<CertificateDer<'static>>),
}

/// Returns the configuration of a client. It always verifies its servers, and presents a certificate if `identity` has
/// one (certificate and key file). Each new connection uses the present content of the files. Blocks.
///
/// # Errors
///
/// Those of [`Tls::open`].
pub fn client_config(trust: Trust<'_>, identity: Option<(&Path, &Path)>) -> Result<ClientConfig, TlsError> {
    let servers = match trust {
        Trust::File(path) => Some(renewal::authorities(path)?),
        Trust::Authorities(certificates) => policy::named_servers(certificates, Path::new(SYSTEM))?,
    };
    let shown = identity.map(|(certificate, key)| renewal::identity(certificate, key));
    policy::named_client(servers, shown.transpose()?)
}

/// Returns the facts of all certificates in a PEM file, in their order. Blocks.
///
/// # Errors
///
/// [`TlsError`] if the file is unreadable or contains no certificate.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateFacts>, TlsError> {
    let file = PemFile::read(path)?;
    let read = |(line, certificate): (usize, CertificateDer<'_>)| {
        CertificateFacts::read(&certificate).map_err(|why| file.at(line, why.to_string()))
    };
    file.certificates()?.into_iter().map(read).collect()
}

/// Checks that a key is private and belongs to the certificate. Blocks.
///
/// # Errors
///
/// [`TlsError`] if it does not.
pub fn check_key(certificate: &Path, key: &Path) -> Result<(), TlsError> {
    let settings = TlsSettings::new(certificate, key);
    Tls::open(TlsPurpose::Clients(&[]), settings).map(|_| ())
}

/// Checks that an authority in a PEM file has signed this certificate. Blocks.
///
/// # Errors
///
/// [`TlsError`] if none has.
pub fn check_issued(certificate: &CertificateDer<'_>, ca: &Path) -> Result<(), TlsError> {
    let (roots, _) = policy::authorities(&PemFile::read(ca)?)?;
    verify::required_clients(roots, policy::provider())
        .map_err(|reason| TlsError::unfit(ca, reason))?
        .verify_client_cert(certificate, &[], UnixTime::now())
        .map(|_| ())
        .map_err(|error| {
            let reason = reasons::of_certificate(&error).unwrap_or_else(|| error.to_string());
            TlsError::unfit(ca, format!("did not issue the certificate: {reason}"))
        })
}

#[cfg(test)]
mod tests;
