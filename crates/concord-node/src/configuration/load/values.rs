//! The fields that the rows of the table name: those of a node, and those of the program around it.

use concord_net::tls::TlsRules;

use crate::configuration::config::interface::Interface;
use crate::configuration::config::{
    AuditConfig, Config, EtcdConfig, HttpConfig, PeerConfig, Secret, TraceExporter, TracesConfig,
};
pub(super) use crate::observability::trace::config::OTLP_ENDPOINT;

/// The default address of the HTTP listener.
pub(super) const HTTP_LISTEN: &str = "127.0.0.1:4000";

/// The format of the log of the `concord` binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LogFormat {
    /// Text for people.
    Human,
    /// One JSON object on each line.
    Json,
}

/// The log settings of the `concord` binary.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoggingConfig {
    /// The format of the lines.
    pub format: LogFormat,
    /// The filter for log lines, in the syntax of `tracing` (`info`, `concord_raft=debug,info`).
    pub filter: String,
}

/// The values of all settings. An embedded node uses only `node`.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Values {
    /// The settings of the node itself.
    pub node: Config,
    /// Whether a client certificate can replace the token.
    pub auth_by_certificate: bool,
    /// Whether there is an HTTP listener.
    pub serves_http: bool,
    /// The settings below `http`, some of which also apply to etcd. `None`: neither listener exists.
    pub clients: Option<HttpConfig>,
    /// The listener for clients of etcd.
    pub etcd: Option<EtcdConfig>,
    /// The `host:port` of the listener for metrics and probes.
    pub metrics_listen: Option<String>,
    /// Whether the metrics need no token.
    pub metrics_public: bool,
    /// Whether the listener for metrics uses no TLS.
    pub metrics_plaintext: bool,
    /// The log of the program.
    pub logging: LoggingConfig,
}

impl Values {
    /// Returns the settings of a node without listeners for clients.
    pub fn new(node: Config) -> Self {
        Self {
            node,
            auth_by_certificate: false,
            serves_http: false,
            clients: None,
            etcd: None,
            metrics_listen: None,
            metrics_public: false,
            metrics_plaintext: false,
            logging: LoggingConfig {
                format: LogFormat::Human,
                filter: "info".to_owned(),
            },
        }
    }

    /// Returns values that have the default of this setting. The default of a section exists only if the section does.
    pub fn with_default_of(key: &str) -> Self {
        let mut peers = PeerConfig::new("", Secret::new(""));
        peers.secret = None;
        let mut values = Self::new(Config::dev().peers(peers));
        values.serves_http = true;
        values.clients = Some(HttpConfig::new(HTTP_LISTEN));
        values.etcd = Some(EtcdConfig::new(""));
        values.node.audit = (key != "audit.enabled").then(AuditConfig::new);
        let endpoint = OTLP_ENDPOINT.to_owned();
        values.node.traces =
            (key != "traces.exporter").then(|| TracesConfig::new(TraceExporter::Otlp { endpoint }));
        values
    }

    /// Returns the HTTP listener, if there is one.
    pub fn http(&self) -> Option<&HttpConfig> {
        if !self.serves_http {
            return None;
        }
        self.clients.as_ref()
    }

    /// Returns whether the interface for HTTP accepts client certificates. Without any listener, it gets the setting too,
    /// and reports that nothing can use it.
    pub fn http_accepts_certificates(&self) -> bool {
        self.auth_by_certificate && (self.http().is_some() || self.etcd.is_none())
    }

    /// Returns the configuration of the node with its listeners. The functions create the interfaces that it needs.
    pub fn into_node<H: Interface + 'static, E: Interface + 'static>(
        self,
        new_http: impl FnOnce(&Self) -> H,
        new_etcd: impl FnOnce(EtcdConfig) -> E,
    ) -> Config {
        let needs_http =
            self.http().is_some() || self.metrics_listen.is_some() || self.http_accepts_certificates();
        let http = needs_http.then(|| new_http(&self));
        let mut node = self.node;
        if let Some(http) = http {
            node = node.interface(http);
        }
        if let Some(mut etcd) = self.etcd {
            etcd.auth_by_certificate = self.auth_by_certificate;
            etcd.metrics_public |= self.metrics_public;
            node = node.interface(new_etcd(etcd));
        }
        node
    }

    /// Returns the rules of a listener that uses TLS.
    pub(super) fn tls_rules(&self) -> Option<&TlsRules> {
        let clients = self.clients.iter().map(|http| (&http.tls, &http.tls_rules));
        let peers = self.node.peers.iter().map(|peers| (&peers.tls, &peers.tls_rules));
        clients
            .chain(peers)
            .find_map(|(tls, rules)| tls.as_ref().map(|_| rules))
    }
}
