//! The certificate settings, and which of them require each other.

use concord_kv::config::{ConfigError, TlsNames};
use concord_net::tls::{TlsRules, TlsSettings};

use super::Config;
use super::load::put;
use super::settings::Draft;

pub(super) const HTTP: TlsNames = TlsNames {
    certificate: "http.tls.certificate",
    key: "http.tls.key",
    ca: "http.tls.client_ca",
};
pub(super) const PEERS: TlsNames = TlsNames {
    certificate: "peers.tls.certificate",
    key: "peers.tls.key",
    ca: "peers.tls.ca",
};

/// Builds the TLS settings of a listener. An incomplete set is an error and never means plaintext.
pub(super) fn settings(
    names: TlsNames,
    certificate: Option<String>,
    key: Option<String>,
    ca: Option<String>,
) -> Result<Option<TlsSettings>, ConfigError> {
    match (certificate, key, ca) {
        (None, None, None) => Ok(None),
        (Some(certificate), Some(key), ca) => Ok(Some(TlsSettings {
            certificate: certificate.into(),
            key: key.into(),
            ca: ca.map(Into::into),
        })),
        (Some(_), None, _) => Err(ConfigError::contradiction(names.certificate, "needs", names.key)),
        (None, Some(_), _) => Err(ConfigError::contradiction(names.key, "needs", names.certificate)),
        (None, None, Some(_)) => Err(ConfigError::contradiction(names.ca, "needs", names.certificate)),
    }
}

/// Builds the rules of all listeners. Each listener uses those that concern it.
pub(super) fn rules(draft: &Draft) -> TlsRules {
    let mut rules = TlsRules::STANDARD;
    put(&mut rules.node_ids, draft.peers_tls_node_ids);
    put(&mut rules.allowed_names, draft.peers_tls_allowed_names.clone());
    put(&mut rules.allowed_hosts, draft.peers_tls_allowed_hosts.clone());
    put(&mut rules.private_keys, draft.tls_private_keys);
    rules.tls12_suites.clone_from(&draft.tls12_suites);
    rules
}

/// Checks the names of cipher suites.
pub(super) fn suites(names: Vec<String>) -> Result<Vec<String>, String> {
    if names == ["none"] {
        return Ok(Vec::new());
    }
    match names.iter().find(|name| !name.starts_with("TLS_")) {
        Some(name) => Err(format!(
            "must have names that begin with TLS_, or only `none`, not `{name}`"
        )),
        None => Ok(names),
    }
}

/// Returns the rules for peers, if they use TLS.
pub(super) fn of_peers(config: &Config) -> Option<&TlsRules> {
    let peers = config.peers.as_ref()?;
    peers.tls.as_ref().map(|_| &peers.tls_rules)
}

/// Returns the rules of a listener that uses TLS.
pub(super) fn any_rules(config: &Config) -> Option<&TlsRules> {
    let mut clients = config
        .http
        .iter()
        .chain(config.etcd.iter().map(|etcd| &etcd.http));
    let secure = clients.find(|http| http.tls.is_some());
    secure.map(|http| &http.tls_rules).or_else(|| of_peers(config))
}

/// Whether any listener uses TLS.
pub(super) fn is_used(config: &Config) -> bool {
    any_rules(config).is_some()
}
