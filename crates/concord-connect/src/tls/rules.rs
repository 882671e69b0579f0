//! The parts of the TLS policy that an operator can change.

use std::path::{Path, PathBuf};

use super::certificate::{CertificateFacts, UnfitCertificate};
use super::{TlsError, TlsPurpose};

/// The rules of a listener besides its files.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TlsRules {
    /// Whether the certificate of a peer must name a node. If not, it must be valid for both servers and clients. A
    /// certificate that names a node is always valid only for that node.
    pub node_ids: bool,
    /// The common names of which the certificate of a peer must have one. Empty: any.
    pub allowed_names: Vec<String>,
    /// The hosts of which the certificate of a peer must be valid for one. Empty: any.
    pub allowed_hosts: Vec<String>,
    /// Whether a key is rejected if other users can read its file.
    pub private_keys: bool,
    /// The IANA names of the cipher suites that clients may use with TLS 1.2. Unsupported ones have no effect. `None`:
    /// all supported ones. Empty: clients need TLS 1.3.
    pub tls12_suites: Option<Vec<String>>,
    /// The common names of which the certificate of a client must have one. Empty: any.
    pub client_names: Vec<String>,
    /// The hosts of which the certificate of a client must be valid for one. Empty: any.
    pub client_hosts: Vec<String>,
    /// A file with revocation lists, as PEM or DER. A chain with a certificate that its issuer has listed is rejected.
    pub revocations: Option<PathBuf>,
    /// The certificate for outgoing connections to peers. With it, no certificate of a peer needs both uses.
    pub outgoing_certificate: Option<PathBuf>,
    /// The key of `outgoing_certificate`.
    pub outgoing_key: Option<PathBuf>,
    /// Whether the certificate of a peer must be valid for the host that this node connects to, unless it names a node.
    pub check_host: bool,
    /// Whether the certificate of a peer must be valid for the address that it connects from, unless it names a node or
    /// no host.
    pub check_source: bool,
    /// Whether peers need an authority. Without one, connections are encrypted, but a certificate proves nothing.
    pub ca_required: bool,
}

impl TlsRules {
    /// The rules that apply unless an operator changes them.
    pub const STANDARD: Self = Self {
        node_ids: true,
        allowed_names: Vec::new(),
        allowed_hosts: Vec::new(),
        private_keys: true,
        tls12_suites: None,
        client_names: Vec::new(),
        client_hosts: Vec::new(),
        revocations: None,
        outgoing_certificate: None,
        outgoing_key: None,
        check_host: false,
        check_source: false,
        ca_required: true,
    };

    /// Checks that no rule needs an authority. Anyone can create a certificate with an allowed name.
    pub(super) fn check_without_authority(
        &self,
        purpose: TlsPurpose,
        certificate: &Path,
    ) -> Result<(), TlsError> {
        let (names, hosts) = match purpose {
            TlsPurpose::Peers if self.ca_required => return Err(TlsError::NoAuthority),
            TlsPurpose::Peers => (&self.allowed_names, &self.allowed_hosts),
            TlsPurpose::Clients(_) => (&self.client_names, &self.client_hosts),
        };
        if names.is_empty() && hosts.is_empty() && self.revocations.is_none() {
            return Ok(());
        }
        let reason =
            "allowed names and revocation lists need an authority for the certificates of the other side";
        Err(TlsError::unfit(certificate, reason))
    }

    /// Checks the certificate of a peer, which the right authority has signed.
    pub(super) fn check_peer(&self, facts: &CertificateFacts) -> Result<(), UnfitCertificate> {
        if self.node_ids && facts.node_id.is_none() {
            return Err(UnfitCertificate("certificate names no node"));
        }
        check_allowed(facts, &self.allowed_names, &self.allowed_hosts)
    }

    /// Checks the certificate of a client, which the right authority has signed.
    pub(super) fn check_client(&self, facts: &CertificateFacts) -> Result<(), UnfitCertificate> {
        check_allowed(facts, &self.client_names, &self.client_hosts)
    }

    /// Whether clients may use the suite of TLS 1.2 with this name. Older names of ChaCha20 lack the hash.
    pub(super) fn allows_suite(&self, name: &str) -> bool {
        let is_it = |given: &String| given == name || name.strip_suffix("_SHA256") == Some(given);
        self.tls12_suites.as_ref().is_none_or(|all| all.iter().any(is_it))
    }
}

fn check_allowed(
    facts: &CertificateFacts,
    names: &[String],
    hosts: &[String],
) -> Result<(), UnfitCertificate> {
    let has_name = |name: &String| facts.common_name.as_ref() == Some(name);
    if !names.is_empty() && !names.iter().any(has_name) {
        return Err(UnfitCertificate(
            "certificate has none of the allowed common names",
        ));
    }
    if !hosts.is_empty() && !hosts.iter().any(|host| facts.names_host(host)) {
        return Err(UnfitCertificate("certificate is for none of the allowed hosts"));
    }
    Ok(())
}
