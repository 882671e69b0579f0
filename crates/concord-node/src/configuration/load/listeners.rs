//! Decides which listeners for clients a configuration has, and whether a listener uses TLS.

use concord_net::tls::{TlsRules, TlsSettings};

use super::layers::Layers;
use super::raw::Raw;
use super::values::{HTTP_LISTEN, Values};
use crate::configuration::config::{ConfigError, EtcdConfig, HttpConfig};

/// The settings of HTTP that also apply to the listener for etcd, besides those below `http.tls`.
const SHARED: &[&str] = &[
    "http.in_flight_bytes_max",
    "http.plaintext",
    "http.connections_max",
    "http.header_timeout",
    "http.idle_timeout",
    "http.drain",
];

pub(super) fn create(layers: &Layers, values: &mut Values) -> Result<(), ConfigError> {
    let enabled = "http.enabled";
    let has_etcd = layers.has("etcd.listen") || layers.has("etcd.listen_urls");
    values.serves_http = layers.get(enabled, Raw::boolean).unwrap_or(true);
    if !values.serves_http {
        let is_used = |key: &str| has_etcd && (SHARED.contains(&key) || key.starts_with("http.tls."));
        let mut unused = layers
            .keys()
            .filter(|key| key.starts_with("http.") && !is_used(key));
        unused.try_for_each(|key| layers.reject_unused(key, enabled))?;
    }
    let mut clients = HttpConfig::new(HTTP_LISTEN);
    (clients.tls, clients.tls_rules) = tls(layers, "http.tls.", "client_ca")?;
    values.etcd = etcd(layers)?;
    values.clients = (values.serves_http || values.etcd.is_some()).then_some(clients);
    if !layers.has("metrics.listen") {
        // `metrics.public` applies to the listeners for etcd too.
        let prefix = if has_etcd { "metrics.plaintext" } else { "metrics." };
        layers.reject_unused(prefix, "metrics.listen")?;
    }
    Ok(())
}

fn etcd(layers: &Layers) -> Result<Option<EtcdConfig>, ConfigError> {
    layers.reject_both("etcd.listen_urls", "etcd.listen")?;
    layers.reject_both("etcd.client_urls", "etcd.advertise")?;
    let urls = layers.get("etcd.listen_urls", Raw::list).unwrap_or_default();
    let address = |url: &String| {
        url.split_once("://")
            .map_or(url.as_str(), |(_, rest)| rest)
            .to_owned()
    };
    let listen = layers.get("etcd.listen", Raw::text).or(urls.first().map(address));
    if listen.is_none() {
        layers.reject_unused("etcd.", "etcd.listen")?;
    }
    Ok(listen.map(EtcdConfig::new))
}

/// Returns the certificates of the listener whose settings have this prefix, and the rules that all listeners share. An
/// incomplete set of files is an error and never means plaintext.
pub(super) fn tls(
    layers: &Layers,
    prefix: &str,
    ca: &str,
) -> Result<(Option<TlsSettings>, TlsRules), ConfigError> {
    let names = ["certificate", "key", ca].map(|name| format!("{prefix}{name}"));
    let [certificate, key, ca] = &names;
    let settings = match names.each_ref().map(|name| layers.get(name, Raw::path)) {
        [Some(certificate), Some(key), ca] => Some(TlsSettings { certificate, key, ca }),
        [None, None, None] => layers.reject_unused(prefix, certificate).map(|()| None)?,
        [Some(_), None, _] => return Err(ConfigError::contradiction(certificate, "needs", key)),
        [None, Some(_), _] => return Err(ConfigError::contradiction(key, "needs", certificate)),
        [None, None, Some(_)] => return Err(ConfigError::contradiction(ca, "needs", certificate)),
    };
    let mut rules = TlsRules::STANDARD;
    rules.private_keys = layers
        .get("tls.private_keys", Raw::boolean)
        .unwrap_or(rules.private_keys);
    Ok((settings, rules))
}
