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
            token_ttl: limits::ETCD_TOKEN_TTL,
            watch_progress: limits::ETCD_WATCH_PROGRESS,
            auth_by_certificate: false,
            http: HttpConfig::new(""),
        }
    }
}
