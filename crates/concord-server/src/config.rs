//! The configuration of the `concord` program: the node, its listeners and its log.
//!
//! A program builds a [`Config`] in code. The binary reads defaults, a TOML file, `CONCORD_*` variables and flags, in
//! this order ([`Loader`]). Both use the same type and the same checks. The settings of the node itself are those of
//! [`concord_kv::Config`].
//!
//! ```
//! use concord_kv::{PeerConfig, Secret};
//! use concord_server::Config;
//!
//! // One durable node without any listener.
//! let single = Config::at("./data");
//! // A member of a cluster, serving HTTP too.
//! let member = Config::at("./data/1")
//!     .node_id(1)
//!     .http("127.0.0.1:4000")
//!     .peers(PeerConfig::new("10.0.0.1:4100", Secret::new("correct horse battery staple"))
//!         .seeds(["10.0.0.1:4100", "10.0.0.2:4100", "10.0.0.3:4100"]));
//! assert!(single.validate().is_ok());
//! assert!(member.validate().is_ok());
//! ```

mod file;
mod load;
mod reference;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_kv::cluster::Compaction;
use concord_kv::interface::load::Values;
use concord_kv::telemetry::{Event, EventHook};

pub use concord_kv::config::{
    AuditConfig, AuditFailure, AuditKeyMode, AuditSync, AuthMode, BackupConfig, CompressionConfig,
    ConfigError, ConfigErrorKind, EtcdConfig, GossipSettings, HttpConfig, LogConfig, PeerConfig, Profile,
    RootToken, S3Config, S3Credentials, Secret, SettingSource, SnapshotConfig, SpanSink, Start, TimingConfig,
    TraceExporter, TracesConfig,
};
pub use concord_kv::interface::load::{LogFormat, LoggingConfig};

pub use self::load::{Loaded, Loader, Overrides};
pub use self::reference::{reference, setting_names};

/// The data directory of the dev profile.
const DEV_DATA_DIR: &str = "./data";

/// Creates a field here for each setting of [`concord_kv::Config`], so that each setting is listed only once.
macro_rules! config {
    ($($(#[$about:meta])* $setting:ident: $kind:ty,)*) => {
        /// The configuration of a node. Start from [`Config::dev`] or [`Config::at`].
        #[derive(Clone, Debug)]
        #[non_exhaustive]
        pub struct Config {
            $($(#[$about])* pub $setting: $kind,)*
            /// Authenticates a client without a token by its certificate: it gets the rights of the token whose name is
            /// the common name of the certificate. Requires authentication, and a listener that requires certificates.
            pub auth_by_certificate: bool,
            /// The HTTP listener. `None`: no HTTP listener.
            pub http: Option<HttpConfig>,
            /// The listener for clients of etcd. `None`: no such listener.
            pub etcd: Option<EtcdConfig>,
            /// The `host:port` of a listener for `/metrics` and the probes. `None`: only the HTTP listener serves
            /// metrics.
            pub metrics_listen: Option<String>,
            /// Serves the metrics there and to clients of etcd without a token, so that the program that scrapes them
            /// needs no rights to keys.
            pub metrics_public: bool,
            /// Uses no TLS at `metrics_listen` although the HTTP listener does.
            pub metrics_plaintext: bool,
            /// The log settings of the `concord` binary. An embedded node logs to the `tracing` subscriber of its
            /// application.
            pub logging: LoggingConfig,
            /// The settings of the node itself.
            node: Box<concord_kv::Config>,
        }

        impl Config {
            fn from_values(values: Values) -> Self {
                Self {
                    $($setting: values.node.$setting.clone(),)*
                    auth_by_certificate: values.auth_by_certificate,
                    http: values.clients.filter(|_| values.serves_http),
                    etcd: values.etcd,
                    metrics_listen: values.metrics_listen,
                    metrics_public: values.metrics_public,
                    metrics_plaintext: values.metrics_plaintext,
                    logging: values.logging,
                    node: Box::new(values.node),
                }
            }

            fn into_values(self) -> Values {
                let mut values = Values::new(*self.node);
                $(values.node.$setting = self.$setting;)*
                values.auth_by_certificate = self.auth_by_certificate;
                values.serves_http = self.http.is_some();
                values.clients = self.http.or_else(|| Some(self.etcd.as_ref()?.http.clone()));
                values.etcd = self.etcd;
                values.metrics_listen = self.metrics_listen;
                values.metrics_public = self.metrics_public;
                values.metrics_plaintext = self.metrics_plaintext;
                values.logging = self.logging;
                values
            }
        }

        impl From<Config> for concord_kv::Config {
            fn from(config: Config) -> Self {
                let mut node = *config.node;
                $(node.$setting = config.$setting;)*
                // The interface for HTTP reports a setting that no listener can use.
                let by_certificate =
                    config.auth_by_certificate && (config.http.is_some() || config.etcd.is_none());
                if config.http.is_some() || config.metrics_listen.is_some() || by_certificate {
                    node = node.interface(crate::listeners::http(
                        config.http,
                        config.metrics_listen,
                        (config.metrics_public, config.metrics_plaintext),
                        by_certificate,
                        config.etcd.as_ref().map(|etcd| etcd.token_ttl),
                    ));
                }
                if let Some(mut etcd) = config.etcd {
                    etcd.auth_by_certificate = config.auth_by_certificate;
                    etcd.metrics_public |= config.metrics_public;
                    node = node.interface(crate::listeners::etcd(etcd));
                }
                node
            }
        }
    };
}

config! {
    /// The profile, which selects the defaults.
    profile: Profile,
    /// The directory of the log, the snapshots and the node's identity. Only one node can use it at a time.
    data_dir: PathBuf,
    /// The id of this node in its cluster, 1 or more. `None`: the node generates one at its first start. The id is
    /// stored with the data: a later start may omit it, but not change it.
    node_id: Option<NodeId>,
    /// Whether clients must authenticate.
    auth: AuthMode,
    /// The source of the first token, which has all rights. Used only while no token can administer the cluster.
    /// `None`: Concord generates the token, and [`crate::Concord::root_token`] returns it once.
    root_token: Option<RootToken>,
    /// Whether to make the first token an administrator at every start, although others can administer the cluster. For
    /// one start, after all credentials were lost.
    recover_root: bool,
    /// Whether leases follow the rules of etcd: see [`concord_kv::Config::shared_leases`].
    shared_leases: bool,
    /// The cost of new password hashes: see [`concord_kv::Config::bcrypt_cost`].
    bcrypt_cost: u32,
    /// The peer listener and how to find other nodes. `None`: a cluster of one without a peer listener.
    peers: Option<PeerConfig>,
    /// Whether nodes without data may form a new, empty cluster: see [`concord_kv::Config::allow_new_cluster`].
    allow_new_cluster: Option<bool>,
    /// How often Concord checks the certificate files for changes; at least 100 ms.
    tls_reload_interval: Duration,
    /// The default timeout of an operation; at most 10 minutes.
    request_timeout: Duration,
    /// The largest value in bytes, 1 to 64 MiB.
    value_bytes_max: usize,
    /// The largest number of open watches on this node.
    watches_max: usize,
    /// The memory of this node: see [`concord_kv::Config::memory_bytes()`].
    memory_bytes: Option<u64>,
    /// Compression of the values that this node receives from clients.
    compression: CompressionConfig,
    /// Election and heartbeat times.
    timing: TimingConfig,
    /// The leader removes a member that has been silent for this long: one at a time, and only while a quorum remains.
    /// `None`: the leader removes no members. At least 10 times `timing.election_max`.
    remove_dead_after: Option<Duration>,
    /// Whether the node repairs a damaged, outdated or empty data directory when it starts.
    replace_damaged: bool,
    /// Logs requests that take at least this long. `None`: logs no slow requests.
    slow_request: Option<Duration>,
    /// The Raft log.
    log: LogConfig,
    /// Snapshots.
    snapshot: SnapshotConfig,
    /// The audit log. `None`: no audit log.
    audit: Option<AuditConfig>,
    /// Traces. `None`: no traces.
    traces: Option<TracesConfig>,
    /// The functions that receive the events of this node. `None`: no events.
    on_event: Option<EventHook>,
    /// Backups.
    backup: BackupConfig,
    /// The history that this node sets for the cluster when it begins to lead. `None`: no change.
    keep_history: Option<Compaction>,
    /// The limit of the store that this node sets for the cluster when it begins to lead. `None`: no change.
    store_bytes_max: Option<u64>,
}

#[cfg(feature = "cli")]
impl Config {
    /// Tells the node what `concord.toml` in its directory declares.
    pub(crate) fn set_settings_file(&mut self, file: concord_kv::interface::directory::SettingsFile) {
        self.node.settings_file = Some(std::sync::Arc::new(file));
    }

    /// Tells the node that this process stays in its working directory.
    pub(crate) const fn keep_relative_paths(&mut self) {
        self.node.keeps_relative_paths = true;
    }
}

impl From<concord_kv::Config> for Config {
    fn from(node: concord_kv::Config) -> Self {
        Self::from_values(Values::new(node))
    }
}

// Repeats methods of `concord_kv::Config`, because `Deref` does not reach a method that consumes its receiver. Programs
// of the first release call them in one chain with those for HTTP.
impl Config {
    /// Returns the dev profile with its data in `./data` and without listeners.
    pub fn dev() -> Self {
        Self::at(DEV_DATA_DIR)
    }

    /// Returns the dev profile with its data in `data_dir` and without listeners: one durable node for this process.
    pub fn at(data_dir: impl Into<PathBuf>) -> Self {
        concord_kv::Config::at(data_dir).into()
    }

    /// Returns the dev profile with a new temporary directory, for tests and trials. The directory is removed with the
    /// last handle of the store.
    pub fn temporary() -> Self {
        concord_kv::Config::temporary().into()
    }

    /// Makes these settings replace the recorded ones, even if they are defaults: see [`concord_kv::Config::declared`].
    #[must_use]
    pub fn declared(mut self) -> Self {
        self.node.is_declared = true;
        self
    }

    /// Adds an HTTP listener at `listen` (`host:port`) with the defaults of [`HttpConfig::new`].
    #[must_use]
    pub fn http(self, listen: impl Into<String>) -> Self {
        self.http_config(HttpConfig::new(listen))
    }

    /// Adds an HTTP listener.
    #[must_use]
    pub fn http_config(mut self, http: HttpConfig) -> Self {
        self.http = Some(http);
        self
    }

    /// Adds a listener for clients of etcd at `listen` (`host:port`).
    #[must_use]
    pub fn etcd(mut self, listen: impl Into<String>) -> Self {
        self.etcd = Some(EtcdConfig::new(listen));
        self
    }

    /// Adds a listener at `listen` (`host:port`) that serves only `/metrics`.
    #[must_use]
    pub fn metrics(mut self, listen: impl Into<String>) -> Self {
        self.metrics_listen = Some(listen.into());
        self
    }

    /// Authenticates clients without a token by their certificates: each gets the rights of the token whose name is the
    /// common name of its certificate.
    #[must_use]
    pub fn auth_by_certificate(mut self) -> Self {
        self.auth_by_certificate = true;
        self
    }

    /// Sets this node's id.
    #[must_use]
    pub fn node_id(mut self, id: u64) -> Self {
        self.node_id = Some(NodeId::new(id));
        self
    }

    /// Adds a peer listener for other nodes.
    #[must_use]
    pub fn peers(mut self, peers: PeerConfig) -> Self {
        self.peers = Some(peers);
        self
    }

    /// Requires a token from every client that reaches a listener. The embedder's own handle needs none.
    #[must_use]
    pub fn with_auth(mut self) -> Self {
        self.auth = AuthMode::On;
        self
    }

    /// Lets every client that reaches a listener do everything: see [`concord_kv::Config::without_auth`].
    #[must_use]
    pub fn without_auth(mut self) -> Self {
        self.auth = AuthMode::Off;
        self
    }

    /// Sets the source of the first token.
    #[must_use]
    pub fn root_token(mut self, token: RootToken) -> Self {
        self.root_token = Some(token);
        self
    }

    /// Sets the default timeout of an operation.
    #[must_use]
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout;
        self
    }

    /// Sets the largest value, in bytes.
    #[must_use]
    pub fn value_bytes_max(mut self, bytes: usize) -> Self {
        self.value_bytes_max = bytes;
        self
    }

    /// Sets the largest number of open watches on this node.
    #[must_use]
    pub fn watches_max(mut self, count: usize) -> Self {
        self.watches_max = count;
        self
    }

    /// Compresses values of at least `threshold_bytes` at this zstd level, from 1 (fast) to 19 (small).
    #[must_use]
    pub fn compression(mut self, threshold_bytes: usize, level: i32) -> Self {
        self.compression.enabled = true;
        self.compression.threshold_bytes = threshold_bytes;
        self.compression.level = level;
        self
    }

    /// Compresses a value only if its write asks for it.
    #[must_use]
    pub fn without_compression(mut self) -> Self {
        self.compression.enabled = false;
        self
    }

    /// Enables the audit log.
    #[must_use]
    pub fn audit(mut self, audit: AuditConfig) -> Self {
        self.audit = Some(audit);
        self
    }

    /// Records traces of requests.
    #[must_use]
    pub fn traces(mut self, traces: TracesConfig) -> Self {
        self.traces = Some(traces);
        self
    }

    /// Calls this function for each event of the node: see [`concord_kv::telemetry`]. Functions from earlier calls stay, and
    /// all are called in order.
    #[must_use]
    pub fn on_event(mut self, hook: impl Fn(NodeId, &Event) + Send + Sync + 'static) -> Self {
        self.on_event = Some(match self.on_event {
            Some(earlier) => earlier.and(hook),
            None => EventHook::new(hook),
        });
        self
    }

    /// Checks the configuration without accessing files or the network. [`crate::Concord::open`] runs the same check.
    ///
    /// # Errors
    ///
    /// The first invalid setting, or the first pair of settings that contradict each other.
    pub fn validate(&self) -> Result<(), ConfigError> {
        concord_kv::Config::from(self.clone()).validate()
    }

    /// Returns a sentence for each setting that is valid, but is risky or has no effect.
    pub fn warnings(&self) -> Vec<String> {
        concord_kv::Config::from(self.clone()).warnings()
    }
}
