//! Checks which listeners other machines can reach, and how.

use concord_kv::config::{AuthMode, Config, ConfigError, Profile, check_address, is_loopback};
use concord_net::tls::TlsSettings;

use crate::accept::tls::TLS_SETTINGS;

/// The settings that decide who can read and use a listener.
#[derive(Clone, Copy, Debug)]
pub struct Exposure<'a> {
    /// `host:port` of the listener.
    pub listen: &'a str,
    /// The certificates of the listener.
    pub tls: Option<&'a TlsSettings>,
    /// Whether plaintext from other machines is accepted.
    pub plaintext: bool,
}

impl Exposure<'_> {
    /// Checks the address, and that the prod profile serves plaintext to other machines only if `http.plaintext` is
    /// set. `setting` is the name of the setting for the address.
    ///
    /// # Errors
    ///
    /// The first invalid setting, or the first pair of settings that contradict each other.
    pub fn check(self, setting: &'static str, config: &Config) -> Result<(), ConfigError> {
        check_address(setting, self.listen)?;
        if self.tls.is_some() && self.plaintext {
            return Err(ConfigError::contradiction(
                "http.plaintext",
                "cannot be combined with",
                TLS_SETTINGS.certificate,
            ));
        }
        let is_plain = self.tls.is_none() && !self.plaintext;
        if config.profile == Profile::Prod && is_plain && !is_loopback(self.listen) {
            let reason = "would serve plaintext to other machines; set `http.tls.certificate`, listen on a \
                          loopback address, or set `http.plaintext = true`";
            return Err(ConfigError::invalid(setting, reason));
        }
        Ok(())
    }

    /// Checks that a listener with access to keys is open to other machines only by a stated choice.
    ///
    /// # Errors
    ///
    /// Names the choices.
    pub fn check_mode(self, setting: &'static str, config: &Config) -> Result<(), ConfigError> {
        let needs_certificates = self.tls.is_some_and(|tls| tls.ca.is_some());
        if config.auth != AuthMode::Unset || config.is_etcd || needs_certificates || is_loopback(self.listen)
        {
            return Ok(());
        }
        let reason = format!(
            "other machines can reach `{setting}` at {}; set `auth.mode = \"on\"` or `profile = \"prod\"` to require \
             tokens, `{}` to require client certificates, or `auth.mode = \"off\"` to let every client do everything",
            self.listen, TLS_SETTINGS.ca
        );
        Err(ConfigError::missing("auth.mode", reason))
    }

    /// Returns a sentence if other machines can use the listener without authentication or read its traffic. `name` is
    /// the name of the interface.
    pub fn warning(self, name: &str, config: &Config) -> Option<String> {
        if is_loopback(self.listen) {
            return None;
        }
        let how = match (self.tls, config.auth == AuthMode::On) {
            (None, false) => "in plaintext and without authentication",
            (None, true) => "in plaintext: tokens can be read on the network",
            (Some(tls), false) if tls.ca.is_none() => "without authentication",
            (Some(_), _) => return None,
        };
        Some(format!("{name} at {} serves other machines, {how}", self.listen))
    }
}

/// Checks that client certificates can authenticate: the listener with these TLS settings requests and verifies them.
/// Authentication may be off, because the policy of the cluster can require it at any time.
///
/// # Errors
///
/// Names the setting that is missing.
pub fn check_certificates(tls: Option<&TlsSettings>) -> Result<(), ConfigError> {
    let setting = "auth.certificates";
    if tls.is_none_or(|tls| tls.ca.is_none()) {
        return Err(ConfigError::contradiction(setting, "needs", TLS_SETTINGS.ca));
    }
    Ok(())
}
