//! The configuration of the HTTP listener. It is only data: `concord-http` implements the listener.

use std::time::Duration;

use concord_net::tls::{TlsRules, TlsSettings};

use crate::limits;

/// The HTTP listener.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct HttpConfig {
    /// The `host:port` to listen at. Port 0 selects a free port.
    pub listen: String,
    /// Serves HTTPS with this certificate. If it has authorities for clients, each client must present a certificate
    /// signed by one of them. `None`: plaintext.
    pub tls: Option<TlsSettings>,
    /// The rules for the key and the cipher suites.
    pub tls_rules: TlsRules,
    /// Accepts plaintext connections from other machines. Only the prod profile requires this setting for them.
    pub plaintext: bool,
    /// The largest number of open connections.
    pub connections_max: usize,
    /// How long a client may take to send a request head, and to complete the TLS handshake before it.
    pub header_timeout: Duration,
    /// How long an HTTP/1 connection may stay open without a request. While the number of connections is at its limit,
    /// this is at most `header_timeout`.
    pub idle_timeout: Duration,
    /// How long a stopping node continues to serve requests while `/ready` reports that it is stopping. Load balancers
    /// and clients can use this time to switch to other nodes. `None`: it stops immediately.
    pub drain: Option<Duration>,
    /// The largest request body, in bytes.
    pub body_bytes_max: usize,
    /// The memory for request bodies, large answers and clients without a token, in bytes. All listeners of the process
    /// share it. `None`: a sixth of the node's memory, from 32 MiB to 2 GiB.
    pub in_flight_bytes_max: Option<usize>,
    /// Host names that clients may use for this node (`Host`), in addition to IP addresses and `localhost`. Protects
    /// against DNS rebinding. `None`: no other names on a loopback listener, any name on other listeners.
    pub allowed_hosts: Option<Vec<String>>,
    /// Origins whose web pages may send requests to this node, such as `https://app.example`, exactly as browsers send
    /// them. Empty: none.
    pub allowed_origins: Vec<String>,
    /// Serves the Swagger UI.
    pub docs: bool,
    /// Serves the web console at `/console`.
    pub console: bool,
}

impl HttpConfig {
    /// Returns a listener at `host:port` with default limits.
    pub fn new(listen: impl Into<String>) -> Self {
        Self {
            listen: listen.into(),
            tls: None,
            tls_rules: TlsRules::STANDARD,
            plaintext: false,
            connections_max: limits::HTTP_CONNECTIONS_MAX,
            header_timeout: limits::HTTP_HEADER_TIMEOUT,
            idle_timeout: limits::HTTP_IDLE_TIMEOUT,
            drain: None,
            body_bytes_max: limits::BODY_BYTES_MAX,
            in_flight_bytes_max: None,
            allowed_hosts: None,
            allowed_origins: Vec::new(),
            docs: true,
            console: true,
        }
    }

    /// Serves HTTPS.
    #[must_use]
    pub fn tls(mut self, tls: TlsSettings) -> Self {
        self.tls = Some(tls);
        self
    }
}
