//! The parts of the TLS policy that an operator can change.

use super::certificate::{CertificateFacts, UnfitCertificate};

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
}

impl TlsRules {
    /// The rules that apply unless an operator changes them.
    pub const STANDARD: Self = Self {
        node_ids: true,
        allowed_names: Vec::new(),
        allowed_hosts: Vec::new(),
        private_keys: true,
        tls12_suites: None,
    };

    /// Checks the certificate of a peer, which the right authority has signed.
    pub(super) fn check_peer(&self, facts: &CertificateFacts) -> Result<(), UnfitCertificate> {
        if self.node_ids && facts.node_id.is_none() {
            return Err(UnfitCertificate("certificate names no node"));
        }
        let has_name = |name: &String| facts.common_name.as_ref() == Some(name);
        if !self.allowed_names.is_empty() && !self.allowed_names.iter().any(has_name) {
            return Err(UnfitCertificate(
                "certificate has none of the allowed common names",
            ));
        }
        let has_host = |host: &String| facts.hosts.iter().any(|pattern| covers(pattern, host));
        if !self.allowed_hosts.is_empty() && !self.allowed_hosts.iter().any(has_host) {
            return Err(UnfitCertificate("certificate is for none of the allowed hosts"));
        }
        Ok(())
    }

    /// Whether clients may use the suite of TLS 1.2 with this name. Older names of ChaCha20 lack the hash.
    pub(super) fn allows_suite(&self, name: &str) -> bool {
        let is_it = |given: &String| given == name || name.strip_suffix("_SHA256") == Some(given);
        self.tls12_suites.as_ref().is_none_or(|all| all.iter().any(is_it))
    }
}

/// Whether a name in a certificate stands for `host`. A `*` at its start stands for one label.
fn covers(pattern: &str, host: &str) -> bool {
    match (pattern.strip_prefix("*."), host.split_once('.')) {
        (Some(domain), Some((_, rest))) => domain.eq_ignore_ascii_case(rest),
        _ => pattern.eq_ignore_ascii_case(host),
    }
}
