//! The configuration of a node.
//!
//! Not here: what the settings do (`compose`), and reading them from files, environment variables and flags
//! (`load`).
//!
//! ```
//! use concord_kv::{Config, PeerConfig, Secret};
//!
//! // One durable node without any listener.
//! let single = Config::at("./data");
//! // A member of a cluster.
//! let member = Config::at("./data/1")
//!     .node_id(1)
//!     .peers(PeerConfig::new("10.0.0.1:4100", Secret::new("correct horse battery staple"))
//!         .seeds(["10.0.0.1:4100", "10.0.0.2:4100", "10.0.0.3:4100"]));
//! assert!(single.validate().is_ok());
//! assert!(member.validate().is_ok());
//! ```

mod check;
mod declaration;
mod etcd;
mod founder;
mod gossip;
mod http;
pub(crate) mod interface;
mod paths;
mod role;
mod second_secret;
mod sizes;
mod starting;
mod tls;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::settings::Compaction;
pub use concord_net::tls::TlsSettings;

pub use concord_audit::{AuditConfig, AuditFailure, AuditKeyMode, AuditSync};
pub use concord_auth::HiddenText as Secret;

pub(crate) use self::check::peer_secret;
pub use self::check::{check_address, is_loopback};
pub use self::etcd::EtcdConfig;
pub use self::founder::Founder;
pub use self::gossip::GossipSettings;
pub use self::http::HttpConfig;
use self::interface::Interface;
use self::sizes::SizeOrigins;
use self::starting::Starting;
pub(crate) use self::tls::peer_tls;
pub use self::tls::{TlsNames, open_tls};
pub use crate::configuration::settings::error::{ConfigError, ConfigErrorKind, SettingSource};
pub(crate) use crate::configuration::settings::run_mode::RunMode;
pub use crate::configuration::settings::s3::{BUILD_S3, S3Config, S3Credentials};
pub(crate) use crate::configuration::settings::temporary::Temporary;
pub use crate::configuration::settings::{AuthMode, BackupConfig, CompressionConfig};
use crate::limits;
use crate::observability::telemetry::{Event, EventHook};
pub use crate::observability::trace::config::{SpanSink, TraceExporter, TracesConfig};

/// The data directory of the dev profile.
const DEV_DATA_DIR: &str = "./data";

/// A set of defaults, and how strict Concord is about unsafe settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Profile {
    /// For a developer's machine: no authentication, human-readable logs, `./data`.
    Dev,
    /// For production: every unsafe setting must be made explicitly.
    Prod,
}

/// The source of the first token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RootToken {
    /// Uses this secret.
    Given(Secret),
    /// Reads the secret from this file. If the file does not exist, Concord generates a secret and writes it there,
    /// readable by the file's owner only.
    File(PathBuf),
    /// Generates the secret, and writes it to [`RootToken::SAVED_IN`] in the data directory. Concord never reads that file.
    #[doc(hidden)]
    Saved,
}

impl RootToken {
    /// The name of the file for [`RootToken::Saved`].
    #[doc(hidden)]
    pub const SAVED_IN: &'static str = "root-token";
}

/// How a node without data becomes a member of a cluster. A node that has data uses this setting only to
/// find its members, and to check that it is no second cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// Forms a cluster of one, unless a cluster calls that has a member at the address of this node.
    Alone,
    /// Forms a cluster with the nodes at these peer addresses, which include this node. All of them must have the same
    /// set. With [`Config::voters`] or [`PeerConfig::founders()`], one DNS name can stand for all nodes.
    Seeds(Vec<String>),
    /// Asks the member at this peer address to add this node.
    Join(String),
    /// Waits until an administrator adds this node to a cluster.
    Wait,
    /// Asks the members found by gossip, one after the other, to add this node. While gossip finds several clusters,
    /// the node waits. It forms a cluster only with [`PeerConfig::expect`].
    Discover,
}

/// The configuration of a node. Start from [`Config::dev`] or [`Config::at`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The profile, which selects the defaults.
    pub profile: Profile,
    /// The directory of the log, the snapshots and the node's identity. Only one node can use it at a time.
    /// `Concord::open` resolves this and all other relative paths once.
    pub data_dir: PathBuf,
    /// The id of this node in its cluster, 1 or more. `None`: the node generates one at its first start. The id is
    /// stored with the data: a later start may omit it, but not change it.
    pub node_id: Option<NodeId>,
    /// Whether clients must authenticate.
    pub auth: AuthMode,
    /// The source of the first token, which has all rights. Used only while no token can administer the cluster.
    /// `None`: Concord generates the token, and `Concord::root_token` returns it once.
    pub root_token: Option<RootToken>,
    /// Whether to make the first token an administrator at every start, although others can administer the cluster. For
    /// one start, after all credentials were lost.
    pub recover_root: bool,
    /// Whether leases follow the rules of etcd: every token can have leases, and can renew, read and attach keys to the
    /// lease of another one if it has the same right at all keys of that lease. Not for tenants.
    pub shared_leases: bool,
    /// The cost of the bcrypt hash of a new password, from 4 to 16. Each step doubles the time of a login.
    pub bcrypt_cost: u32,
    /// The peer listener and how to find other nodes. `None`: a cluster of one without a peer listener.
    pub peers: Option<PeerConfig>,
    /// How often Concord checks the certificate files for changes; at least 100 ms.
    pub tls_reload_interval: Duration,
    /// The default timeout of an operation; at most 10 minutes.
    pub request_timeout: Duration,
    /// The largest value in bytes, 1 to 64 MiB.
    pub value_bytes_max: usize,
    /// The largest number of open watches on this node.
    pub watches_max: usize,
    /// The memory of this node, at least 128 MiB: see [`Config::memory_bytes()`]. `None`: all that the process may use.
    pub memory_bytes: Option<u64>,
    /// Whether the files of the data directory take memory. With `true`, they also count within the stated memory.
    /// `None`: they do on `tmpfs` and `ramfs`.
    pub files_in_memory: Option<bool>,
    /// Whether the node runs outside the runtime of its program: see [`Config::own_thread()`].
    pub own_thread: bool,
    /// Whether other processes can use the data directory at the same time: see [`Config::shared()`].
    pub shared: bool,
    /// Whether this process only stands in for the program of the directory: see [`Config::stand_in()`].
    #[doc(hidden)]
    pub stands_in: bool,
    /// Whether this process is `concord serve`. It stands in if the directory has another program.
    #[doc(hidden)]
    pub is_on_demand: bool,
    /// Whether this process is `concord etcd`. Like etcd, it serves other machines without a stated mode.
    #[doc(hidden)]
    pub is_etcd: bool,
    /// Whether the settings are a declaration even if they are defaults: see [`Config::declared()`].
    #[doc(hidden)]
    pub is_declared: bool,
    /// The settings of the audit log and the backups that variables or a file name, also with a default value. `None`: these
    /// settings come from Rust.
    pub(crate) named_settings: Option<Vec<&'static str>>,
    /// The access key in the variables of AWS, for a bucket that the process continues.
    pub(crate) access_key: Option<S3Credentials>,
    /// The id of the text of `concord.toml`, if these settings come from that file of the directory.
    #[doc(hidden)]
    pub settings_id: Option<String>,
    /// Whether the node leaves the machine version as it is: for commands, whose release may be newer than the program's.
    #[doc(hidden)]
    pub keeps_machine_version: bool,
    /// Whether the process never changes its working directory. Its relative paths then outlast a new name of that directory.
    #[doc(hidden)]
    pub keeps_relative_paths: bool,
    /// Compression of the values that this node receives from clients.
    pub compression: CompressionConfig,
    /// Election and heartbeat times.
    pub timing: TimingConfig,
    /// The number of voters that the leader keeps: 3, 5 or 7. All other members stand by, and serve clients. The cluster
    /// adopts the first number at once, and another one when all voters have it. Without a number, every member votes.
    pub voters: Option<u8>,
    /// The name of the nodes that can fail together with this one. A set number of votes spreads over the zones.
    pub zone: Option<String>,
    /// The name of the cluster. A node with a name lets only nodes with the same name join.
    pub cluster_name: Option<String>,
    /// Whether nodes without data may form a new, empty cluster. Turn it off after the first start, so that a node that
    /// misses its cluster or its data waits. `None`: they may, unless the configured location of the backups has data, or
    /// cannot be read.
    pub allow_new_cluster: Option<bool>,
    /// Whether a record in the directory or bucket of the backups decides who forms or continues the cluster. After an
    /// orderly stop of all nodes, a node without data continues from the archive. It implies the continuous archive.
    pub from_archive: bool,
    /// With `from_archive`: for how long the record must be unchanged before a node takes a silent cluster over, and loses
    /// its last writes. The cluster then serves only while it can renew the record. At least 10 times `timing.election_max`.
    pub takeover_after: Option<Duration>,
    /// With `from_archive`: for how long the last voter tries to archive its log and to close the record when it stops. From a
    /// second to a day. `None`: five minutes.
    pub close_timeout: Option<Duration>,
    /// The silence after which the leader forgets a member without a vote. Without [`Config::voters`], it also removes
    /// voters: one at a time, and only while a quorum remains. At least 10 times `timing.election_max`.
    pub remove_dead_after: Option<Duration>,
    /// Whether the node repairs a damaged, outdated or empty data directory when it starts. It rewrites files that have lost
    /// nothing. Otherwise it keeps them in the subdirectory `damaged`, and returns to its cluster under the same node id.
    pub replace_damaged: bool,
    /// Logs requests that take at least this long. `None`: logs no slow requests.
    pub slow_request: Option<Duration>,
    /// The Raft log.
    pub log: LogConfig,
    /// Snapshots.
    pub snapshot: SnapshotConfig,
    /// The audit log. `None`: no audit log.
    pub audit: Option<AuditConfig>,
    /// Traces. `None`: no traces.
    pub traces: Option<TracesConfig>,
    /// The functions that receive the events of this node. `None`: no events.
    pub on_event: Option<EventHook>,
    /// Backups.
    pub backup: BackupConfig,
    /// The history that this node sets for the cluster when it begins to lead. `None`: no change.
    pub keep_history: Option<Compaction>,
    /// The limit of the store that this node sets for the cluster when it begins to lead. `None`: no change.
    pub store_bytes_max: Option<u64>,
    /// Whether this node, when it leads, replaces a limit that exceeds the memory of a voter by the default limit.
    pub store_within_memory: bool,
    /// How often the leader compacts to the number of revisions in `keep_history`. `None`: each write compacts.
    pub compaction_interval: Option<Duration>,
    /// The interfaces that serve the node to clients, such as HTTP. Each starts with the node and stops before it.
    pub interfaces: Vec<Arc<dyn Interface>>,
    /// Removes the data directory after the node has stopped.
    pub(crate) temporary: Option<Arc<Temporary>>,
    pub(crate) run_mode: RunMode,
    pub(crate) starting: Option<Starting>,
    pub(crate) size_origins: SizeOrigins,
}

/// The peer listener and how to find other nodes.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PeerConfig {
    /// `host:port`. Port 0 selects a free port; only a node that starts alone or joins can use it.
    pub listen: String,
    /// Further addresses to listen at, each as `host:port`.
    pub listen_also: Vec<String>,
    /// The address at which other nodes reach this node. `None`: the bound address.
    pub advertise: Option<String>,
    /// The shared secret of the cluster, 16 bytes or more. All nodes must have the same one.
    pub secret: Option<Secret>,
    /// A secret that this node accepts too, while the cluster changes its secret.
    pub second_secret: Option<Secret>,
    /// How a node without data becomes a member of a cluster.
    pub start: Start,
    /// Gossip, by which nodes find a cluster. `None`: no gossip.
    pub gossip: Option<GossipSettings>,
    /// Mutual TLS. This node's certificate must name this node. The certificate of each peer must be signed by the
    /// configured authority and name that peer. `None`: plaintext.
    pub tls: Option<TlsSettings>,
    /// Accepts plaintext connections from other machines. Only the prod profile requires this setting for them.
    pub plaintext: bool,
    /// The rules for the certificates of peers.
    pub tls_rules: concord_net::tls::TlsRules,
    /// Whether a secret is required if other machines can reach the listener. Without one, only its certificate proves
    /// a peer, and without TLS nothing does.
    pub secret_required: bool,
    /// Whether a node that joins stays a learner until it is promoted.
    pub learner: bool,
    /// Whether a new node is a read replica: see [`PeerConfig::replica()`].
    pub replica: bool,
    /// How many new nodes form the cluster, if the seeds are names with many addresses. `None`: [`Config::voters`].
    pub founders: Option<u8>,
    /// Whether only members may join, and nodes that `member add` of the etcd API has announced.
    pub members_only: bool,
    /// What the flags of etcd say about a first member.
    pub founder: Option<Founder>,
}

impl CompressionConfig {
    /// Returns the defaults: enabled, for values of at least 1 KiB, at level 1.
    pub const fn new() -> Self {
        Self {
            enabled: true,
            threshold_bytes: limits::COMPRESSION_THRESHOLD_BYTES,
            level: 1,
        }
    }
}

/// Election and heartbeat times.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TimingConfig {
    /// The interval between two heartbeats of a leader; at least 10 ms.
    pub heartbeat: Duration,
    /// The shortest election timeout; at least three heartbeats. Each follower picks a random timeout between this
    /// value and `election_max`.
    pub election_min: Duration,
    /// The longest election timeout, and the lease of a leader; at most one minute. If the machine or the network of a
    /// leader fails, writes wait slightly longer than this.
    pub election_max: Duration,
}

/// The Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LogConfig {
    /// Size of one segment file, in bytes. With the default, a segment has an eighth of the state, from 1 MiB up to that.
    pub segment_bytes: u64,
}

/// When a node takes snapshots, and how many log entries it keeps behind them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SnapshotConfig {
    /// Takes a snapshot when this many entries follow the last one. The number grows with a snapshot that is
    /// larger than `after_bytes`.
    pub after_entries: u64,
    /// Takes a snapshot when entries of this many bytes follow the last one, or of the size of the last one if that is
    /// larger. With the default, a smaller state gets its snapshot after as many bytes as it has, from 8 MiB on.
    pub after_bytes: u64,
    /// The number of log entries to keep although a snapshot covers them. A node that was away briefly then needs no
    /// snapshot.
    pub log_entries_kept: u64,
    /// The largest size of these entries, in bytes. The log may exceed it by twice the snapshot while a follower catches up.
    /// While both limits have their defaults, a member keeps at most the size of its snapshot for absent followers, and a
    /// node without peers nothing.
    pub log_bytes_kept: u64,
}

impl Config {
    pub(crate) fn voter_settings(&self) -> concord_raft::config::VoterSettings {
        let mut settings = concord_raft::config::VoterSettings::default();
        (settings.voters, settings.zone) = (self.wanted_voters(), self.zone.clone());
        settings.remove_dead_after = self.remove_dead_after;
        settings
    }

    /// Returns the dev profile with its data in `./data` and without listeners.
    pub fn dev() -> Self {
        Self::at(DEV_DATA_DIR)
    }

    /// Returns the dev profile with its data in `data_dir` and without listeners: one durable node for this process.
    pub fn at(data_dir: impl Into<PathBuf>) -> Self {
        Self {
            profile: Profile::Dev,
            data_dir: data_dir.into(),
            node_id: None,
            auth: AuthMode::Unset,
            root_token: None,
            recover_root: false,
            shared_leases: false,
            bcrypt_cost: concord_auth::BCRYPT_COST_DEFAULT,
            peers: None,
            tls_reload_interval: limits::TLS_RELOAD_INTERVAL,
            request_timeout: limits::REQUEST_TIMEOUT,
            value_bytes_max: limits::VALUE_BYTES_MAX,
            own_thread: false,
            shared: false,
            stands_in: false,
            is_on_demand: false,
            is_etcd: false,
            is_declared: false,
            named_settings: None,
            access_key: None,
            settings_id: None,
            keeps_machine_version: false,
            keeps_relative_paths: false,
            watches_max: limits::WATCHES_MAX,
            memory_bytes: None,
            files_in_memory: None,
            backup: BackupConfig::default(),
            compression: CompressionConfig::new(),
            timing: TimingConfig {
                heartbeat: Duration::from_millis(100),
                election_min: Duration::from_millis(500),
                election_max: Duration::from_millis(1_000),
            },
            voters: None,
            zone: None,
            cluster_name: None,
            allow_new_cluster: None,
            from_archive: false,
            takeover_after: None,
            close_timeout: None,
            remove_dead_after: None,
            replace_damaged: true,
            slow_request: None,
            log: LogConfig {
                segment_bytes: 64 << 20,
            },
            snapshot: SnapshotConfig {
                after_entries: 100_000,
                after_bytes: 64 << 20,
                log_entries_kept: 20_000,
                log_bytes_kept: 128 << 20,
            },
            audit: None,
            traces: None,
            on_event: None,
            keep_history: None,
            store_bytes_max: None,
            store_within_memory: false,
            compaction_interval: None,
            interfaces: Vec::new(),
            temporary: None,
            run_mode: RunMode::default(),
            starting: None,
            size_origins: SizeOrigins::default(),
        }
    }

    /// Returns the dev profile with a new temporary directory, for tests and trials. The directory is removed with the
    /// last handle of the store.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use concord_kv::{Concord, Config};
    ///
    /// let db = Concord::open(Config::temporary()).await?;
    /// db.put("greeting", "hello").await?;
    /// db.shutdown().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn temporary() -> Self {
        let directory = Temporary::new();
        let mut config = Self::at(directory.path());
        config.temporary = Some(Arc::new(directory));
        config.log.segment_bytes = 1 << 20;
        config
    }

    /// Sets this node's id.
    #[must_use]
    pub fn node_id(mut self, id: u64) -> Self {
        self.node_id = Some(NodeId::new(id));
        self
    }

    /// Adds an interface that serves the node to clients.
    #[must_use]
    pub fn interface(mut self, interface: impl Interface + 'static) -> Self {
        self.interfaces.push(Arc::new(interface));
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

    /// Lets every client that reaches a listener do everything, also from other machines, and also if the cluster has
    /// run with authentication.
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

    /// Runs the node and its interfaces on the thread `concord-node`, which all such nodes of the process share.
    ///
    /// The node then replicates and expires keys while the program blocks its runtime, and after that runtime has ended.
    /// Mirrors and the renewals of guards stay in the runtime that has created them.
    #[must_use]
    pub fn own_thread(mut self) -> Self {
        self.own_thread = true;
        self
    }

    /// Shares the data directory with the other processes of this machine that open it in this way.
    ///
    /// The first process is the owner, and runs the node. The others are its guests: they send their operations over a
    /// Unix socket in the directory. When the owner ends, a guest takes over, with its own interfaces. It keeps the
    /// limit of the store. Its backups and its audit log follow the rule of a start: see [`Config::declared()`].
    /// Writes in flight apply once, and the watches and locks of guests continue. The owner serves its guests until
    /// `Concord::shutdown`, even if its handles are dropped. On Windows, `Concord::open` fails.
    #[must_use]
    pub fn shared(mut self) -> Self {
        self.shared = true;
        self
    }

    /// Opens the shared directory of another program, as a cron job or a tool does.
    ///
    /// The process is a guest while the program runs. Otherwise it runs the node with the settings that the program has
    /// recorded, and hands the directory over when the program starts. If it cannot keep to these settings,
    /// `Concord::open` fails and names the cause. Of this configuration, it uses the timeout, the memory, and the secrets
    /// for the audit log and for backups. In a directory without a store, it creates one with this configuration.
    #[must_use]
    pub fn stand_in(mut self) -> Self {
        self.stands_in = true;
        self.shared()
    }

    /// States the memory of this node, if it shares that of its process or cannot see its limit. The limit of the store
    /// and all budgets follow from it. If the system allows the process less, that counts.
    #[must_use]
    pub fn memory_bytes(mut self, bytes: u64) -> Self {
        self.memory_bytes = Some(bytes);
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
        self.compression = CompressionConfig {
            enabled: true,
            threshold_bytes,
            level,
        };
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

    /// Calls this function for each event of the node: see [`crate::observability::telemetry`]. Functions from earlier calls stay, and
    /// all are called in order.
    #[must_use]
    pub fn on_event(mut self, hook: impl Fn(NodeId, &Event) + Send + Sync + 'static) -> Self {
        self.on_event = Some(match self.on_event {
            Some(earlier) => earlier.and(hook),
            None => EventHook::new(hook),
        });
        self
    }

    /// Checks the configuration without accessing files or the network. `Concord::open` runs the same check.
    ///
    /// # Errors
    ///
    /// The first invalid setting, or the first pair of settings that contradict each other.
    pub fn validate(&self) -> Result<(), ConfigError> {
        check::check(self)
    }

    /// Returns a sentence for each setting that is valid, but is risky or has no effect.
    pub fn warnings(&self) -> Vec<String> {
        check::warnings(self)
    }
}

impl PeerConfig {
    /// Returns a peer listener at `host:port` for a node that starts alone.
    pub fn new(listen: impl Into<String>, secret: Secret) -> Self {
        Self {
            listen: listen.into(),
            listen_also: Vec::new(),
            advertise: None,
            secret: Some(secret),
            second_secret: None,
            start: Start::Alone,
            gossip: None,
            tls: None,
            plaintext: false,
            tls_rules: concord_net::tls::TlsRules::STANDARD,
            secret_required: true,
            learner: false,
            replica: false,
            founders: None,
            members_only: false,
            founder: None,
        }
    }

    /// Uses mutual TLS between nodes.
    #[must_use]
    pub fn tls(mut self, tls: TlsSettings) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Forms a cluster with the nodes at these addresses, which include this node.
    #[must_use]
    pub fn seeds<S: Into<String>>(mut self, addresses: impl IntoIterator<Item = S>) -> Self {
        self.start = Start::Seeds(addresses.into_iter().map(Into::into).collect());
        self
    }

    /// Joins the cluster of the member at this address.
    #[must_use]
    pub fn join(mut self, address: impl Into<String>) -> Self {
        self.start = Start::Join(address.into());
        self
    }

    /// Makes a new node a read replica. It serves reads and watches and forwards writes, but never votes. It joins the
    /// cluster that `join`, `seeds` or `discover` names. Its data directory stays that of a replica.
    #[must_use]
    pub fn replica(mut self) -> Self {
        self.replica = true;
        self
    }

    /// Waits until an administrator adds this node to a cluster.
    #[must_use]
    pub fn wait(mut self) -> Self {
        self.start = Start::Wait;
        self
    }

    /// Enables gossip at `listen` (`host:port`, UDP). The node asks the nodes that gossip at the addresses in `seeds`
    /// for members they know.
    #[must_use]
    pub fn gossip<S: Into<String>>(
        mut self,
        listen: impl Into<String>,
        seeds: impl IntoIterator<Item = S>,
    ) -> Self {
        let mut gossip = GossipSettings::new(listen, seeds.into_iter().map(Into::into).collect());
        gossip.expect = self.expected_members();
        self.gossip = Some(gossip);
        self
    }

    /// Joins the cluster of a member found by gossip.
    #[must_use]
    pub fn discover(mut self) -> Self {
        self.start = Start::Discover;
        self
    }

    /// Sets the address at which other nodes reach this node.
    #[must_use]
    pub fn advertise(mut self, address: impl Into<String>) -> Self {
        self.advertise = Some(address.into());
        self
    }
}
