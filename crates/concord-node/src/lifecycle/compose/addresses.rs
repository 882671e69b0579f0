//! The addresses on which a node listens.
//!
//! They are bound before the node writes anything, so an address in use leaves no incomplete data directory. Until the
//! node runs, the operating system refuses connections of clients to them.

use std::fmt;

use concord_net::{ClusterSecret, Listener, NetConfig};

use super::OpenError;
use crate::configuration::certificates::Certificates;
use crate::configuration::config::interface::Bound;
use crate::configuration::config::{self, Config, ConfigError, PeerConfig};
use crate::lifecycle::local::LocalNode;

/// The bound addresses of a node that does not serve yet.
pub(super) struct Addresses {
    pub(super) peers: Option<PeerSocket>,
    /// The interfaces, in the order of the configuration.
    interfaces: Vec<Box<dyn Bound>>,
}

/// The listener for other nodes, and the credentials that they must prove.
#[derive(Debug)]
pub(super) struct PeerSocket {
    pub(super) listener: Listener,
    pub(super) secret: ClusterSecret,
}

impl Addresses {
    pub(super) async fn take(config: &Config, has_sockets: bool) -> Result<Self, OpenError> {
        let mut interfaces = Vec::new();
        for interface in &config.interfaces {
            interfaces.push(interface.bind().await?);
        }
        let peers = match config.peers.as_ref().filter(|_| has_sockets) {
            Some(peers) => Some(PeerSocket::take(peers).await?),
            None => None,
        };
        Ok(Self { peers, interfaces })
    }

    /// Starts all configured interfaces.
    pub(super) fn serve(self, concord: &LocalNode, config: &Config) -> Result<(), OpenError> {
        let running = concord.running();
        for (place, bound) in self.interfaces.into_iter().enumerate() {
            let tls = running.certificates.of_interface(place);
            let servers = bound.serve(concord, config, tls)?;
            let addresses = servers.iter().map(|server| (server.name(), server.local_addr()));
            // A Unix socket has no port.
            running
                .addresses
                .lock()
                .extend(addresses.filter(|(_, address)| address.port() != 0));
            running.servers.lock().extend(servers);
        }
        Ok(())
    }
}

impl fmt::Debug for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Addresses")
            .field("peers", &self.peers)
            .finish_non_exhaustive()
    }
}

impl PeerSocket {
    async fn take(config: &PeerConfig) -> Result<Self, OpenError> {
        Self::bind(config, &config.listen, secret(config)?).await
    }

    /// Returns the listener, with TLS if the node has a certificate for its peers.
    pub(super) fn secured(self, certificates: &Certificates) -> Listener {
        match certificates.peers.clone() {
            Some(tls) => self.listener.secured(tls),
            None => self.listener,
        }
    }

    pub(super) async fn bind(
        config: &PeerConfig,
        address: &str,
        secret: ClusterSecret,
    ) -> Result<Self, OpenError> {
        let failed = |error: concord_net::ListenError| OpenError::Listen {
            purpose: "peers",
            address: error.address,
            source: error.source,
        };
        let listener = Listener::bind(address, secret.clone(), NetConfig::default()).await;
        let mut listener = listener.map_err(failed)?;
        for address in &config.listen_also {
            listener.bind_also(address).await.map_err(failed)?;
        }
        Ok(Self { listener, secret })
    }
}

/// Returns the secrets that the node proves and accepts.
pub(super) fn secret(config: &PeerConfig) -> Result<ClusterSecret, ConfigError> {
    let first = config::peer_secret(config);
    let first = first.expose().as_bytes();
    let secret = ClusterSecret::new(first.to_vec()).map_err(|_| ConfigError::unfit_secret())?;
    let second = config
        .second_secret
        .as_ref()
        .map(|second| second.expose().as_bytes());
    let added = secret.change(first, second);
    added.map_err(|error| ConfigError::invalid("peers.second_secret_file", format!("is unfit: {error}")))?;
    Ok(secret)
}
