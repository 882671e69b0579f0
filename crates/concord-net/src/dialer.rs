//! Makes one proven connection: name resolution, TCP, TLS, handshake. Not here: when to dial (`link`).

use std::io;
use std::time::Duration;
use std::{fmt, sync::Arc};

use concord_connect::dns::Resolver;
use concord_raft::ports::{Lane, PeerAddress, PeerIdentity, TransportError};
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::config::NetConfig;
use crate::handshake::{self, HandshakeError, Refusal};
use crate::hello::{DialerHello, Mode};
use crate::limits::REFUSAL_TIMEOUT;
use crate::logging::LogLimiter;
use crate::peer_stream::{PeerStream, ProvenNode};
use crate::pipe::{PipeEnd, Wire};
use crate::proof::ClusterSecret;
use crate::stats::{Counters, RefusalReason, add};
use concord_connect::tls::{PeerChain, Tls, TlsFailure};

/// Returns the current identity of this node. Called at each dial, at each call, and for each gossip packet.
pub type IdentitySource = Arc<dyn Fn() -> PeerIdentity + Send + Sync>;

/// The data that all connections of a transport share.
pub(crate) struct Dialer {
    pub(crate) identity: IdentitySource,
    pub(crate) secret: ClusterSecret,
    pub(crate) tls: Option<Arc<Tls>>,
    pub(crate) config: NetConfig,
    pub(crate) resolver: Resolver,
    pub(crate) counters: Arc<Counters>,
    pub(crate) cancel: CancellationToken,
    pub(crate) log: LogLimiter,
    /// The runtime that has created the transport. Shared connections run there, whichever caller needs one first.
    pub(crate) runtime: Option<tokio::runtime::Handle>,
    pub(crate) created: tokio::time::Instant,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer")
            .field("identity", &(self.identity)())
            .finish_non_exhaustive()
    }
}

/// A proven connection, before its first frame.
#[derive(Debug)]
pub(crate) struct Dialled {
    /// The identity that this node stated.
    pub(crate) own: PeerIdentity,
    pub(crate) wire: Wire<PeerStream>,
}

impl Dialer {
    /// Dials a peer once. Stops when the transport is closed.
    pub(crate) async fn dial(
        &self,
        peer: &PeerAddress,
        lane: Lane,
        mode: Mode,
    ) -> Result<Dialled, TransportError> {
        let dialled = self
            .cancel
            .run_until_cancelled(self.dial_once(peer, lane, mode))
            .await;
        let error = match dialled {
            Some(Ok(dialled)) => return Ok(dialled),
            Some(Err(error)) => error,
            None => return Err(closed(&peer.address)),
        };
        add(
            &self.counters.unreachable,
            usize::from(matches!(error, TransportError::Unreachable { .. })),
        );
        Err(error)
    }

    async fn dial_once(&self, peer: &PeerAddress, lane: Lane, mode: Mode) -> Result<Dialled, TransportError> {
        add(&self.counters.attempted, 1);
        let unreachable = |reason: String| TransportError::Unreachable {
            address: peer.address.clone(),
            reason,
        };
        // A cluster that began as a single node has recorded that member without an address.
        if peer.address.is_empty() {
            return Err(TransportError::Unreachable {
                address: peer.node_id.map(|id| id.to_string()).unwrap_or_default(),
                reason: "this node does not know its address yet".to_owned(),
            });
        }
        let stream = connect(&self.resolver, &peer.address, self.config.connect_timeout)
            .await
            .map_err(|error| unreachable(error.to_string()))?;
        let (mut stream, proven) = self
            .secure(stream, &peer.address)
            .await
            .map_err(|error| self.classify_failure(peer, &error.into()))?;
        let own = (self.identity)();
        let hello = DialerHello {
            mode,
            lane,
            identity: own,
            expected: peer.node_id,
        };
        let secret = self.secret.pinned();
        let shaken = handshake::dial(&mut stream, &hello, &secret, self.config.handshake_timeout).await;
        let shaken = shaken.and_then(|agreed| match proven.check(&agreed.peer) {
            Ok(()) => Ok(agreed),
            Err(detail) => Err(HandshakeError::Refused(Refusal {
                reason: RefusalReason::Tls,
                words: "the peer's certificate is not accepted".to_owned(),
                detail: Some(detail),
            })),
        });
        match shaken {
            Ok(agreed) => {
                add(&self.counters.established, 1);
                tracing::debug!(address = %peer.address, ?lane, ?mode, peer = %agreed.peer.node_id, version = agreed.version, "connected to peer");
                let wire = Wire {
                    stream,
                    lane,
                    config: self.config.clone(),
                    counters: Arc::clone(&self.counters),
                    cancel: self.cancel.clone(),
                    secret,
                    chain: proven.chain,
                    origin: self.created,
                };
                Ok(Dialled { own, wire })
            }
            Err(error) => Err(self.classify_failure(peer, &error)),
        }
    }

    /// Adds TLS to a connection, if this node uses it.
    async fn secure(&self, stream: TcpStream, address: &str) -> Result<(PeerStream, ProvenNode), TlsFailure> {
        let Some(tls) = &self.tls else {
            return Ok((PeerStream::Plain(stream), ProvenNode::default()));
        };
        let (stream, facts) = tls.connect(stream, self.config.handshake_timeout).await?;
        if let Some(facts) = facts.as_ref().filter(|_| tls.rules().check_host) {
            crate::hosts::check_host(facts, address)?;
        }
        let chain = PeerChain::of_listener(tls, &stream)?;
        Ok((PeerStream::Tls(Box::new(stream)), ProvenNode { facts, chain }))
    }

    /// Converts an error of the handshake. A refusal is an answer that does not change by itself. All other errors
    /// may be temporary.
    fn classify_failure(&self, peer: &PeerAddress, error: &HandshakeError) -> TransportError {
        let (address, reason) = (peer.address.clone(), error.to_string());
        match error {
            HandshakeError::Hello(_) | HandshakeError::Refused(_) => {
                self.counters.refuse(error.reason());
                if let Some(withheld) = self.log.admit(error.reason()) {
                    tracing::warn!(%address, %reason, withheld, "peer connection refused");
                }
                TransportError::Refused { address, reason }
            }
            HandshakeError::Abandoned
            | HandshakeError::Io(_)
            | HandshakeError::Timeout(_)
            | HandshakeError::NoRandomness
            // The peer stops, or is slow. If it does not use TLS, it logs that itself.
            | HandshakeError::Tls(TlsFailure::Abandoned | TlsFailure::Timeout(_)) => {
                TransportError::Unreachable { address, reason }
            }
            // This may be temporary: certificates are renewed while nodes run.
            HandshakeError::Tls(_) => {
                self.counters.refuse(error.reason());
                if let Some(withheld) = self.log.admit(error.reason()) {
                    tracing::warn!(%address, %reason, withheld, "TLS handshake with peer failed");
                }
                TransportError::Unreachable { address, reason }
            }
        }
    }

    /// Counts and logs the end of a connection.
    pub(crate) fn note_end(&self, address: &str, lane: Lane, end: &PipeEnd) {
        match end.reason() {
            Some(reason) => {
                self.counters.refuse(reason);
                if let Some(withheld) = self.log.admit(reason) {
                    tracing::warn!(%address, ?lane, %end, withheld, "dropped a peer connection");
                }
            }
            None => tracing::debug!(%address, ?lane, %end, "peer connection ended"),
        }
    }
}

/// Returns the error of a closed transport.
pub(crate) fn closed(address: &str) -> TransportError {
    TransportError::Unreachable {
        address: address.to_owned(),
        reason: "this node is shutting down".to_owned(),
    }
}

/// Returns whether all addresses of a peer refuse connections: its machine works, but no process listens there.
pub(crate) async fn is_refused(resolver: &Resolver, address: &str) -> bool {
    let attempt = async {
        let targets = resolver.addresses(address, REFUSAL_TIMEOUT).await?;
        let attempts = targets.iter().map(TcpStream::connect);
        let outcomes = futures::future::join_all(attempts).await;
        io::Result::Ok(!outcomes.is_empty() && outcomes.iter().all(refuses))
    };
    tokio::time::timeout(REFUSAL_TIMEOUT, attempt)
        .await
        .is_ok_and(|refused| refused.unwrap_or(false))
}

fn refuses(outcome: &io::Result<TcpStream>) -> bool {
    let error = outcome.as_ref().err();
    error.is_some_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// Connects to a peer. The lookup of its name and the connection each have this limit. Each address gets an equal share of it.
async fn connect(resolver: &Resolver, address: &str, limit: Duration) -> io::Result<TcpStream> {
    let targets = resolver.addresses(address, limit).await?;
    let share = limit / u32::try_from(targets.len().max(1)).unwrap_or(u32::MAX);
    let timed_out = || {
        io::Error::new(
            io::ErrorKind::TimedOut,
            format!("no connection within {} ms", limit.as_millis()),
        )
    };
    let mut failure = timed_out();
    for target in targets {
        match tokio::time::timeout(share, TcpStream::connect(target)).await {
            Ok(Ok(stream)) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Ok(Err(error)) => failure = error,
            Err(_) => failure = timed_out(),
        }
    }
    Err(failure)
}
