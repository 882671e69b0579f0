//! `Transport` over TCP: calls and streams to peers.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_connect::dns::{LOOKUP_TIMEOUT, Resolver};
use concord_raft::ports::{Duplex, Lane, PeerAddress, Transport, TransportError};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::config::NetConfig;
use crate::dialer::{self, Dialer, IdentitySource};
use crate::limits::LINKS_MAX;
use crate::link::Link;
use crate::logging::LogLimiter;
use crate::proof::ClusterSecret;
use crate::stats::NetStats;
use concord_connect::tls::Tls;

/// Sends calls and streams to peers over TCP. Use it within a tokio runtime.
///
/// A connection is opened when there is something to send: one for each peer and lane, and one for each stream. It is
/// kept while it is used. Dropping the transport closes all connections.
pub struct TcpTransport {
    dialer: Arc<Dialer>,
    /// By address, then a short list by node id and lane, so that a lookup does not allocate.
    links: Mutex<HashMap<String, Vec<Arc<Link>>>>,
}

impl TcpTransport {
    /// Creates a transport without connections. It calls `identity` for each dial and each call. When the identity
    /// changes, the transport opens new connections.
    pub fn new(identity: IdentitySource, secret: ClusterSecret, config: NetConfig) -> Self {
        Self::with(identity, secret, config, None)
    }

    /// Creates a transport that uses TLS. It presents its certificate, and accepts only peers whose certificate names
    /// the node that they claim to be.
    pub fn secured(
        identity: IdentitySource,
        secret: ClusterSecret,
        config: NetConfig,
        tls: Arc<Tls>,
    ) -> Self {
        Self::with(identity, secret, config, Some(tls))
    }

    fn with(
        identity: IdentitySource,
        secret: ClusterSecret,
        config: NetConfig,
        tls: Option<Arc<Tls>>,
    ) -> Self {
        let dialer = Dialer {
            identity,
            secret,
            tls,
            config,
            resolver: Resolver::default(),
            counters: Arc::default(),
            cancel: CancellationToken::new(),
            log: LogLimiter::default(),
            runtime: tokio::runtime::Handle::try_current().ok(),
            created: tokio::time::Instant::now(),
        };
        Self {
            dialer: Arc::new(dialer),
            links: Mutex::default(),
        }
    }

    /// Returns the secret that it proves.
    pub fn secret(&self) -> &ClusterSecret {
        &self.dialer.secret
    }

    /// Returns its current counters.
    pub fn stats(&self) -> NetStats {
        self.dialer.counters.read()
    }

    /// Closes all connections at once. Waiting calls fail with `Interrupted`, later ones with `Unreachable`.
    pub fn close(&self) {
        self.dialer.cancel.cancel();
        self.links.lock().clear();
    }

    fn link(&self, peer: &PeerAddress, lane: Lane) -> Result<Arc<Link>, TransportError> {
        let mut links = self.links.lock();
        let known = links
            .get(&peer.address)
            .and_then(|all| all.iter().find(|link| link.leads_to(peer, lane)));
        if let Some(link) = known {
            return Ok(Arc::clone(link));
        }
        if links.values().map(Vec::len).sum::<usize>() >= LINKS_MAX {
            links.retain(|_, all| {
                all.retain(|link| !link.is_idle());
                !all.is_empty()
            });
            if links.values().map(Vec::len).sum::<usize>() >= LINKS_MAX {
                let reason = format!("already connected to {LINKS_MAX} peers");
                return Err(TransportError::Unreachable {
                    address: peer.address.clone(),
                    reason,
                });
            }
        }
        let link = Link::new(peer.clone(), lane, Arc::clone(&self.dialer));
        links
            .entry(peer.address.clone())
            .or_default()
            .push(Arc::clone(&link));
        Ok(link)
    }
}

impl Drop for TcpTransport {
    fn drop(&mut self) {
        self.close();
    }
}

impl fmt::Debug for TcpTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TcpTransport")
            .field("dialer", &self.dialer)
            .finish_non_exhaustive()
    }
}

impl Transport for TcpTransport {
    fn call(
        &self,
        peer: &PeerAddress,
        lane: Lane,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let link = self.link(peer, lane);
        Box::pin(async move { link?.call(request, timeout).await })
    }

    fn open(&self, peer: &PeerAddress, lane: Lane) -> BoxFuture<'static, Result<Duplex, TransportError>> {
        let link = self.link(peer, lane);
        Box::pin(async move { link?.open().await })
    }

    fn is_gone(&self, peer: &PeerAddress) -> BoxFuture<'static, bool> {
        let (resolver, address) = (self.dialer.resolver.clone(), peer.address.clone());
        Box::pin(async move { dialer::is_refused(&resolver, &address).await })
    }

    fn resolve(&self, name: &str) -> BoxFuture<'static, std::io::Result<Vec<String>>> {
        let (resolver, name) = (self.dialer.resolver.clone(), name.to_owned());
        Box::pin(async move {
            Ok(resolver
                .look_up(&name)
                .await?
                .iter()
                .map(ToString::to_string)
                .collect())
        })
    }

    fn resolve_or_recall(&self, name: &str) -> BoxFuture<'static, std::io::Result<Vec<String>>> {
        let (resolver, name) = (self.dialer.resolver.clone(), name.to_owned());
        Box::pin(async move {
            let found = resolver.addresses(&name, LOOKUP_TIMEOUT).await?;
            Ok(found.iter().map(ToString::to_string).collect())
        })
    }
}
