//! Translates the flags for certificates and tokens. A flag that restricts access takes effect, or is an error.

use std::path::{Path, PathBuf};

use concord_input::value::items;
use concord_net::tls::TlsSettings;

use super::Translation;
use super::listeners::peer_listeners;
use crate::etcd::flags::{Flags, Value};
use crate::etcd::values::{Url, duration, millis, number, urls};

/// The flags and settings for the TLS of clients or of peers.
#[derive(Debug, PartialEq, Eq)]
pub(in crate::etcd) struct Port {
    /// `client` or `peer`.
    pub(in crate::etcd) name: &'static str,
    /// The prefix of the flags that both ports have.
    prefix: &'static str,
    /// The prefix of the settings.
    section: &'static str,
    /// The flags that restrict the other side, with their settings. They need an authority.
    restrictions: &'static [(&'static str, &'static str)],
}

pub(in crate::etcd) const CLIENTS: Port = Port {
    name: "client",
    prefix: "",
    section: "http.tls",
    restrictions: &[
        // With an authority, etcd requires certificates also without `--client-cert-auth`.
        ("trusted-ca-file", "http.tls.client_ca"),
        ("client-cert-auth", "auth.certificates"),
        ("client-crl-file", "http.tls.revocations"),
        ("client-cert-allowed-cn", "http.tls.allowed_names"),
        ("client-cert-allowed-hostname", "http.tls.allowed_hosts"),
    ],
};

pub(in crate::etcd) const PEERS: Port = Port {
    name: "peer",
    prefix: "peer-",
    section: "peers.tls",
    restrictions: &[
        ("peer-trusted-ca-file", "peers.tls.ca"),
        ("peer-client-cert-auth", "peers.tls.ca_required"),
        ("peer-crl-file", "peers.tls.revocations"),
        ("peer-cert-allowed-cn", "peers.tls.allowed_names"),
        ("peer-cert-allowed-hostname", "peers.tls.allowed_hosts"),
    ],
};

impl Port {
    fn get<'a>(&self, flags: &'a Flags, flag: &str) -> Option<&'a Value> {
        flags.get(&format!("{}{flag}", self.prefix))
    }

    /// Returns the URLs at which the port uses TLS. The translation of the listeners reports wrong URLs.
    pub(in crate::etcd) fn secure_urls(&self, flags: &Flags) -> Vec<Url> {
        let mut all = if *self == PEERS {
            let uses_tls = |all: &Vec<Url>| all.first().is_some_and(|url| url.is_secure && !url.is_file());
            peer_listeners(flags).ok().filter(uses_tls).unwrap_or_default()
        } else {
            let names = [
                "listen-client-urls",
                "listen-client-http-urls",
                "listen-metrics-urls",
            ];
            names
                .map(|flag| urls(flags.get(flag)).unwrap_or_default())
                .concat()
        };
        all.retain(|url| url.is_secure);
        all
    }

    /// Returns the files that the flags name, if the port uses them.
    pub(in crate::etcd) fn files(&self, flags: &Flags) -> Option<TlsSettings> {
        let path = |flag| self.get(flags, flag).map(|value| PathBuf::from(&value.text));
        let files = TlsSettings {
            certificate: path("cert-file")?,
            key: path("key-file")?,
            ca: path("trusted-ca-file"),
        };
        (!self.secure_urls(flags).is_empty()).then_some(files)
    }

    /// Returns the files of the self-signed certificate, if the port uses one. As in etcd, named files have priority.
    pub(in crate::etcd) fn self_signed(&self, flags: &Flags) -> Option<TlsSettings> {
        let is_named = self
            .get(flags, "cert-file")
            .or(self.get(flags, "key-file"))
            .is_some();
        if is_named || self.get(flags, "auto-tls")?.text != "true" || self.secure_urls(flags).is_empty() {
            return None;
        }
        let default = format!("{}.etcd", flags.text("name").unwrap_or("default"));
        let directory = Path::new(flags.text("data-dir").unwrap_or(&default))
            .join("fixtures")
            .join(self.name);
        Some(TlsSettings::new(
            directory.join("cert.pem"),
            directory.join("key.pem"),
        ))
    }

    fn restrictions<'a>(&self, flags: &'a Flags) -> Vec<(&'a Value, &'static str)> {
        let asked = self
            .restrictions
            .iter()
            .filter(|(flag, _)| !flag.ends_with("-auth") || flags.is_on(flag));
        asked
            .filter_map(|(flag, key)| Some((flags.get(flag)?, *key)))
            .collect()
    }

    fn require<'a>(&self, flags: &'a Flags, flag: &str, user: &str) -> Result<&'a Value, String> {
        self.get(flags, flag)
            .ok_or_else(|| format!("{user} needs --{}{flag}", self.prefix))
    }
}

impl Translation {
    pub(super) fn certificates(&mut self, flags: &Flags, port: &Port) -> Result<(), String> {
        let (Port { name, section, .. }, restrictions) = (port, port.restrictions(flags));
        if port.secure_urls(flags).is_empty() {
            // In etcd too, the scheme of a URL decides.
            for value in restrictions
                .iter()
                .map(|(value, _)| *value)
                .chain(port.get(flags, "cert-file"))
            {
                self.notes
                    .push(value.wrong(format!("has no effect: no URL for {name}s has the scheme https")));
            }
            return Ok(());
        }
        self.imply("tls.private_keys", "false");
        if *port == PEERS {
            self.imply("peers.tls.node_ids", "false");
        }
        if let Some(files) = port.self_signed(flags) {
            return self.self_signed(flags, port, &files);
        }
        let url = format!("an https URL for {name}s");
        self.copy(
            Some(port.require(flags, "cert-file", &url)?),
            &format!("{section}.certificate"),
        );
        self.copy(
            Some(port.require(flags, "key-file", &url)?),
            &format!("{section}.key"),
        );
        for (value, key) in restrictions {
            port.require(flags, "trusted-ca-file", &value.source)?;
            self.copy(Some(value), key);
            if key.ends_with(".revocations") {
                // etcd reads the list for each connection.
                self.imply("tls.reload_interval", "1s");
            }
        }
        if *port == PEERS {
            port.require(flags, "trusted-ca-file", &url)?;
            self.copy(
                flags.get("peer-client-cert-file"),
                "peers.tls.outgoing_certificate",
            );
            self.copy(flags.get("peer-client-key-file"), "peers.tls.outgoing_key");
            self.imply("peers.tls.check_host", "true");
            let checks_source = !flags.is_on("peer-skip-client-san-verification");
            self.imply("peers.tls.check_source", &checks_source.to_string());
        }
        Ok(())
    }

    fn self_signed(&mut self, flags: &Flags, port: &Port, files: &TlsSettings) -> Result<(), String> {
        let Port { prefix, section, .. } = port;
        let sources: Vec<&str> = port
            .restrictions(flags)
            .iter()
            .map(|(value, _)| value.source.as_str())
            .collect();
        if !sources.is_empty() {
            return Err(format!(
                "with --{prefix}auto-tls, etcd verifies no certificates: remove {}, or set --{prefix}cert-file",
                sources.join(" and ")
            ));
        }
        crate::etcd::self_signed::years(flags)?;
        self.imply(
            &format!("{section}.certificate"),
            &files.certificate.to_string_lossy(),
        );
        self.imply(&format!("{section}.key"), &files.key.to_string_lossy());
        if *port == PEERS {
            self.imply("peers.tls.ca_required", "false");
        }
        Ok(())
    }

    pub(super) fn tls_versions(&mut self, flags: &Flags) -> Result<(), String> {
        if CLIENTS.secure_urls(flags).is_empty() {
            return Ok(());
        }
        self.copy(flags.get("cipher-suites"), "http.tls.cipher_suites");
        match flags.get("tls-min-version") {
            Some(value) if value.text == "TLS1.3" => self.set(value, "http.tls.cipher_suites", "none"),
            Some(value) if value.text != "TLS1.2" => return Err(value.wrong("must be TLS1.2 or TLS1.3")),
            Some(_) | None => {}
        }
        Ok(())
    }

    pub(super) fn tokens(&mut self, flags: &Flags) -> Result<(), String> {
        self.imply("etcd.builtin_roles", "false");
        match flags
            .get("auth-token")
            .map(|value| (value, items(&value.text).next()))
        {
            Some((value, Some("jwt"))) => return self.jwt(value),
            Some((_, Some("simple"))) | None => {}
            Some((value, _)) => return Err(value.wrong("must begin with simple or jwt")),
        }
        if let Some(value) = flags.get("auth-token-ttl")
            && number(value)? > 0
        {
            self.set(value, "etcd.token_ttl", number(value)?);
        }
        Ok(())
    }

    /// Like a JWT, a token of Concord is valid on all members and after a restart.
    fn jwt(&mut self, value: &Value) -> Result<(), String> {
        let option = |name: &str| items(&value.text).find_map(|item| item.strip_prefix(name));
        if option("priv-key=").is_none() {
            return Err(value.wrong(
                "is refused without priv-key: Concord accepts no JWT of other issuers. Give clients passwords or \
                 certificates, and remove the flag",
            ));
        }
        let ttl = Value {
            text: option("ttl=").unwrap_or("5m").to_owned(),
            source: format!("ttl in {}", value.source),
        };
        if !duration(&ttl)?.is_zero() {
            self.set(value, "etcd.token_ttl", millis(duration(&ttl)?));
        }
        self.notes
            .push(value.wrong("sets only the ttl: Concord issues its own tokens, and accepts no JWT"));
        Ok(())
    }
}
