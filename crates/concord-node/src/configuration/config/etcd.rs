//! The configuration of the etcd API. It is only data: `concord-etcd` implements the listener.

use std::time::Duration;

use super::HttpConfig;
use crate::limits;

/// The listener for clients of etcd.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EtcdConfig {
    /// The `host:port` to listen at. Port 0 selects a free port.
    pub listen: String,
    /// The `host:port` at which clients reach this node, for clients that take their endpoints from the list of
    /// members. `None`: derived from `listen`, the address of the node for its peers, and the requests of clients.
    pub advertise: Option<String>,
    /// The URLs to listen at instead of `listen`: `http://host:port`, `https://host:port`, `unix://path` or
    /// `unixs://path`.
    pub listen_urls: Vec<String>,
    /// The URLs at which clients reach this node, instead of `advertise`.
    pub client_urls: Vec<String>,
    /// The URLs of further listeners, which serve only the probes and the metrics of etcd.
    pub metrics_urls: Vec<String>,
    /// Whether `/metrics` needs no token.
    pub metrics_public: bool,
    /// Whether `/metrics` has the durations of calls.
    pub metrics_durations: bool,
    /// Whether the JSON gateway is served.
    pub gateway: bool,
    /// Whether a name such as `admin` means the built-in role until a client adds a role of that name.
    pub builtin_roles: bool,
    /// The name of this member for the tools of etcd, at most 255 bytes.
    pub name: Option<String>,
    /// The peer URLs of this member for the tools of etcd. Empty: derived from its address for peers.
    pub peer_urls: Vec<String>,
    /// Whether the node stops with `StopReason::Restart` when it answers only at the peer URL of a `member update`. Its
    /// owner must then start it with that URL, as `concord etcd` does.
    #[doc(hidden)]
    pub follows_member_update: bool,
    /// The quota of the etcd that may restore a snapshot of this node. A snapshot near that size causes a warning. Default:
    /// 2 GiB, as in etcd. `None`: no quota.
    #[doc(hidden)]
    pub quota_bytes: Option<u64>,
    /// The version of etcd that the node reports: three numbers.
    pub version: String,
    /// Whether the list of members needs no token.
    pub members_public: bool,
    /// The longest key that a client can write. Default: 1,024 bytes. A key never has more than 2 MiB.
    pub key_bytes_max: usize,
    /// The largest request that changes data. Default: 1.5 MiB. A request never has more than 32 MiB.
    pub request_bytes_max: usize,
    /// The number of compares or operations in one list of a transaction. Default: 128.
    pub txn_operations_max: usize,
    /// How long the token of a login with a password is valid.
    pub token_ttl: Duration,
    /// How often a watch without events reports its progress, if its client wants that.
    pub watch_progress: Duration,
    /// Whether a client certificate can replace the token. A request without a token then has the rights of the token
    /// whose name equals the common name of the certificate. Requires authentication and a client CA.
    pub auth_by_certificate: bool,
    /// The certificates, time limits and number of connections, with the same meaning as for HTTP. The address and the
    /// settings of HTTP routes have no effect here.
    pub http: HttpConfig,
}

impl EtcdConfig {
    /// Returns a listener at `host:port` with default limits.
    pub fn new(listen: impl Into<String>) -> Self {
        Self {
            listen: listen.into(),
            advertise: None,
            listen_urls: Vec::new(),
            client_urls: Vec::new(),
            metrics_urls: Vec::new(),
            metrics_public: false,
            metrics_durations: false,
            gateway: true,
            builtin_roles: true,
            name: None,
            peer_urls: Vec::new(),
            follows_member_update: false,
            quota_bytes: Some(2 << 30),
            version: "3.6.5".to_owned(),
            members_public: false,
            key_bytes_max: concord_core::limits::KEY_BYTES_MAX,
            request_bytes_max: 3 << 19,
            txn_operations_max: concord_core::limits::TXN_OPERATIONS_MAX,
            token_ttl: limits::ETCD_TOKEN_TTL,
            watch_progress: limits::ETCD_WATCH_PROGRESS,
            auth_by_certificate: false,
            http: HttpConfig::new(""),
        }
    }
}
