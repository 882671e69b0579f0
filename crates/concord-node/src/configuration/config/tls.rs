//! Certificates in the configuration: which settings require each other, and whether the files are usable.

use concord_net::tls::{Tls, TlsError, TlsPurpose, TlsRules, TlsSettings};

use super::{Config, PeerConfig};
use crate::configuration::settings::ConfigError;

/// The names of the TLS settings of a listener, for error messages.
#[derive(Clone, Copy, Debug)]
pub struct TlsNames {
    /// The setting for the certificate.
    pub certificate: &'static str,
    /// The setting for the private key.
    pub key: &'static str,
    /// The setting for the authorities that must have signed the certificates of clients or peers.
    pub ca: &'static str,
    /// The setting for the revocation lists.
    pub revocations: &'static str,
}

const PEERS: TlsNames = TlsNames {
    certificate: "peers.tls.certificate",
    key: "peers.tls.key",
    ca: "peers.tls.ca",
    revocations: "peers.tls.revocations",
};

pub(super) fn check_peers(peers: &PeerConfig) -> Result<(), ConfigError> {
    let Some(tls) = &peers.tls else { return Ok(()) };
    if peers.plaintext {
        return Err(ConfigError::contradiction(
            "peers.plaintext",
            "cannot be combined with",
            PEERS.certificate,
        ));
    }
    if tls.ca.is_none() && peers.tls_rules.ca_required {
        return Err(ConfigError::contradiction(PEERS.certificate, "needs", PEERS.ca));
    }
    Ok(())
}

/// Reads the certificates of the peer listener from their files. Blocks.
pub(crate) fn peer_tls(config: &Config) -> Result<Option<Tls>, ConfigError> {
    let open = |peers: &PeerConfig| {
        Some(open_tls(
            PEERS,
            TlsPurpose::Peers,
            peers.tls.as_ref()?,
            &peers.tls_rules,
        ))
    };
    config.peers.as_ref().and_then(open).transpose()
}

/// Reads the certificates of a listener from their files. Blocks.
///
/// # Errors
///
/// Names the setting whose file is unusable.
pub fn open_tls(
    names: TlsNames,
    purpose: TlsPurpose,
    settings: &TlsSettings,
    rules: &TlsRules,
) -> Result<Tls, ConfigError> {
    Tls::open_with(purpose, settings.clone(), rules.clone())
        .map_err(|error| unusable(names, settings, rules, &error))
}

/// Converts an error in a file to an error of the setting that names the file.
fn unusable(names: TlsNames, settings: &TlsSettings, rules: &TlsRules, error: &TlsError) -> ConfigError {
    let key = match error.path() {
        Some(path) if path == settings.key => names.key,
        Some(path) if settings.ca.as_deref() == Some(path) => names.ca,
        Some(path) if rules.revocations.as_deref() == Some(path) => names.revocations,
        // Only peers have these two.
        Some(path) if rules.outgoing_key.as_deref() == Some(path) => "peers.tls.outgoing_key",
        Some(path) if rules.outgoing_certificate.as_deref() == Some(path) => "peers.tls.outgoing_certificate",
        Some(_) | None => names.certificate,
    };
    let cause = std::error::Error::source(error)
        .map(|cause| format!(": {cause}"))
        .unwrap_or_default();
    ConfigError::invalid(key, format!("cannot be used: {error}{cause}"))
}
