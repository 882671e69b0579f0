//! Adds the listeners of the `concord` program to the configuration of a node.
//!
//! Not here: the settings of the node itself ([`concord_kv::Config`]), and files, variables and flags (`concord-cli`).

use std::path::PathBuf;

use concord_kv::config::{EtcdConfig, HttpConfig};
use concord_kv::interface::load::Values;

use crate::listeners;

/// A node with listeners for clients. Configure the node first, and then add them:
///
/// ```
/// let node = concord_kv::Config::at("./data").node_id(1).with_auth();
/// let config = concord_server::Config::from(node).http("127.0.0.1:4000");
/// assert!(concord_kv::Config::from(config).validate().is_ok());
/// ```
#[derive(Clone, Debug)]
pub struct Config(Values);

impl Config {
    /// Returns [`concord_kv::Config::at`] without listeners: one durable node with its data in `data_dir`.
    pub fn at(data_dir: impl Into<PathBuf>) -> Self {
        concord_kv::Config::at(data_dir).into()
    }

    /// Adds an HTTP listener at `listen` (`host:port`) with the defaults of [`HttpConfig::new`].
    #[must_use]
    pub fn http(self, listen: impl Into<String>) -> Self {
        self.http_config(HttpConfig::new(listen))
    }

    /// Adds an HTTP listener.
    #[must_use]
    pub fn http_config(mut self, http: HttpConfig) -> Self {
        self.0.serves_http = true;
        self.0.clients = Some(http);
        self
    }

    /// Adds a listener for clients of etcd at `listen` (`host:port`) with the defaults of [`EtcdConfig::new`].
    #[must_use]
    pub fn etcd(self, listen: impl Into<String>) -> Self {
        self.etcd_config(EtcdConfig::new(listen))
    }

    /// Adds a listener for clients of etcd.
    #[must_use]
    pub fn etcd_config(mut self, etcd: EtcdConfig) -> Self {
        self.0.etcd = Some(etcd);
        self
    }

    /// Adds a listener at `listen` (`host:port`) for `/metrics` and the probes.
    #[must_use]
    pub fn metrics(mut self, listen: impl Into<String>) -> Self {
        self.0.metrics_listen = Some(listen.into());
        self
    }

    /// Serves the metrics without a token, on their own listener and to clients of etcd. The program that scrapes them then
    /// needs no rights to keys.
    #[must_use]
    pub fn metrics_public(mut self) -> Self {
        self.0.metrics_public = true;
        self
    }

    /// Authenticates clients without a token by their certificates: each gets the rights of the token whose name is the
    /// common name of its certificate. Requires authentication, and a listener that requires certificates.
    #[must_use]
    pub fn auth_by_certificate(mut self) -> Self {
        self.0.auth_by_certificate = true;
        self
    }
}

impl From<concord_kv::Config> for Config {
    fn from(node: concord_kv::Config) -> Self {
        Self(Values::new(node))
    }
}

impl From<Config> for concord_kv::Config {
    fn from(config: Config) -> Self {
        listeners::node_of(config.0)
    }
}
