//! Accepts connections from peers, runs the handshake, and calls the engine's `Inbound`.
//!
//! Before the proof, a connection costs one task, a few hundred bytes and one place among the unproven connections,
//! for at most the handshake timeout. None of its data reaches the engine.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use concord_raft::ports::{Inbound, PeerIdentity};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::config::NetConfig;
use crate::handshake::{self, Admitted, Decision, HandshakeError, Refusal};
use crate::hello::{Mode, ProvenDialer};
use crate::limits::ACCEPT_RETRY;
use crate::logging::LogLimiter;
use crate::peer_stream::ProvenNode;
use crate::pipe::{PipeEnd, Wire};
use crate::proof::ClusterSecret;
use crate::registry::{Admission, Proven, Registry, Unproven};
use crate::stats::{Counters, NetStats, OpenGuard, RefusalReason, add};
use crate::work::Work;
use crate::{serving, stream};
use concord_connect::tls::{PeerChain, Tls, TlsFailure};

/// The error of a listener that cannot start. No port is then open.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen for peers on {address}")]
pub struct ListenError {
    /// The address that it should listen on.
    pub address: String,
    /// The error of the operating system.
    #[source]
    pub source: io::Error,
}

/// Returns the hosts to listen at for all addresses of this machine, with IPv4 and IPv6.
pub fn wildcard_hosts() -> &'static [&'static str] {
    let socket = socket2::Socket::new(socket2::Domain::IPV6, socket2::Type::STREAM, None);
    match socket.and_then(|socket| socket.only_v6()) {
        Ok(false) => &["[::]"],
        Ok(true) => &["0.0.0.0", "[::]"],
        Err(_) => &["0.0.0.0"],
    }
}

/// A bound port that accepts no connections yet. The node needs its address before it can start.
#[derive(Debug)]
pub struct Listener {
    sockets: Vec<TcpListener>,
    local_addr: SocketAddr,
    secret: ClusterSecret,
    config: NetConfig,
    tls: Option<Arc<Tls>>,
}

impl Listener {
    /// Binds `address` (`host:port`; port 0 selects a free port).
    ///
    /// # Errors
    ///
    /// [`ListenError`] with the error of the operating system.
    pub async fn bind(address: &str, secret: ClusterSecret, config: NetConfig) -> Result<Self, ListenError> {
        let failed = |source| ListenError {
            address: address.to_owned(),
            source,
        };
        let socket = TcpListener::bind(address).await.map_err(failed)?;
        let local_addr = socket.local_addr().map_err(failed)?;
        Ok(Self {
            sockets: vec![socket],
            local_addr,
            secret,
            config,
            tls: None,
        })
    }

    /// Binds a further address. The connections of all addresses share the limits.
    ///
    /// # Errors
    ///
    /// [`ListenError`] with the error of the operating system.
    pub async fn bind_also(&mut self, address: &str) -> Result<(), ListenError> {
        let socket = TcpListener::bind(address).await.map_err(|source| ListenError {
            address: address.to_owned(),
            source,
        })?;
        self.sockets.push(socket);
        Ok(())
    }

    /// Requires TLS, and accepts only peers whose certificate names the node that they claim to be.
    #[must_use]
    pub fn secured(mut self, tls: Arc<Tls>) -> Self {
        self.tls = Some(tls);
        self
    }

    /// Returns the address that it listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Starts to accept connections, and passes their calls and streams to `inbound`.
    pub fn serve(self, inbound: Arc<dyn Inbound>) -> Serving {
        let reception = Arc::new(Reception {
            inbound,
            secret: self.secret,
            tls: self.tls,
            registry: Registry::new(&self.config),
            resolver: concord_connect::dns::Resolver::default(),
            config: self.config,
            counters: Arc::default(),
            cancel: CancellationToken::new(),
            tasks: TaskTracker::new(),
            log: LogLimiter::default(),
            created: tokio::time::Instant::now(),
        });
        for socket in self.sockets {
            reception.tasks.spawn(Arc::clone(&reception).accept_all(socket));
        }
        Serving {
            local_addr: self.local_addr,
            reception,
        }
    }
}

/// A running listener. Dropping it closes all connections without waiting for their tasks.
#[derive(Debug)]
pub struct Serving {
    local_addr: SocketAddr,
    reception: Arc<Reception>,
}

impl Serving {
    /// Returns the address that it listens on.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Returns its current counters.
    pub fn stats(&self) -> NetStats {
        self.reception.counters.read()
    }

    /// Stops accepting, closes every connection, cancels the engine's running calls and streams, and waits until
    /// their tasks have ended.
    pub async fn shutdown(self) {
        self.reception.cancel.cancel();
        self.reception.tasks.close();
        self.reception.tasks.wait().await;
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        self.reception.cancel.cancel();
    }
}

/// An incoming connection.
struct Connection<S> {
    stream: S,
    /// The node that its certificate names.
    proven: ProvenNode,
    remote: SocketAddr,
    place: Unproven,
    open: OpenGuard,
}

impl<S> Connection<S> {
    fn new(stream: S, remote: SocketAddr, place: Unproven, counters: &Arc<Counters>) -> Self {
        Self {
            stream,
            proven: ProvenNode::default(),
            remote,
            place,
            open: OpenGuard::new(counters),
        }
    }
}

/// The data that all connections of a listener share.
pub(crate) struct Reception {
    inbound: Arc<dyn Inbound>,
    secret: ClusterSecret,
    tls: Option<Arc<Tls>>,
    config: NetConfig,
    registry: Arc<Registry>,
    resolver: concord_connect::dns::Resolver,
    counters: Arc<Counters>,
    cancel: CancellationToken,
    tasks: TaskTracker,
    log: LogLimiter,
    created: tokio::time::Instant,
}

impl std::fmt::Debug for Reception {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reception")
            .field("registry", &self.registry)
            .finish_non_exhaustive()
    }
}

impl Reception {
    async fn accept_all(self: Arc<Self>, socket: TcpListener) {
        loop {
            let accepted = tokio::select! {
                biased; // an order to stop goes before new work
                () = self.cancel.cancelled() => return,
                accepted = socket.accept() => accepted,
            };
            match accepted {
                Ok((stream, remote)) => self.receive(stream, remote),
                Err(error) => {
                    // Too many open files, or a connection that died in the queue: neither ends the listener.
                    if let Some(withheld) = self.log.admit(RefusalReason::Abandoned) {
                        tracing::warn!(%error, withheld, "cannot accept a peer connection");
                    }
                    tokio::time::sleep(ACCEPT_RETRY).await;
                }
            }
        }
    }

    fn receive(self: &Arc<Self>, stream: TcpStream, remote: SocketAddr) {
        add(&self.counters.attempted, 1);
        let Some((place, evicted_another)) = self.registry.accept() else {
            self.note_refusal(
                RefusalReason::TooMany,
                remote,
                &"proven peers use all connections that the limit allows",
            );
            return;
        };
        if evicted_another {
            self.note_refusal(
                RefusalReason::TooMany,
                remote,
                &"closed an older unproven connection to accept this one",
            );
        }
        if let Err(error) = stream.set_nodelay(true) {
            self.note_refusal(RefusalReason::Abandoned, remote, &error);
            return;
        }
        match self.tls.clone() {
            Some(tls) => self
                .tasks
                .spawn(Arc::clone(self).attend_secured(tls, stream, remote, place)),
            None => {
                let connection = Connection::new(stream, remote, place, &self.counters);
                self.tasks.spawn(Arc::clone(self).attend(connection))
            }
        };
    }

    /// Runs the TLS handshake, then serves the connection. It keeps its place throughout.
    async fn attend_secured(
        self: Arc<Self>,
        tls: Arc<Tls>,
        stream: TcpStream,
        remote: SocketAddr,
        place: Unproven,
    ) {
        let bare = Connection::new(stream, remote, place, &self.counters);
        let handshake = async {
            let (stream, facts) = tls.accept(bare.stream, self.config.handshake_timeout).await?;
            if let Some(facts) = facts.as_ref().filter(|_| tls.rules().check_source) {
                let (peers, limit) = (self.inbound.peer_addresses(), self.config.handshake_timeout);
                crate::hosts::check_source(&self.resolver, facts, remote.ip(), &peers, limit).await?;
            }
            let chain = PeerChain::of_dialer(&tls, &stream)?;
            Ok::<_, TlsFailure>((stream, ProvenNode { facts, chain }))
        };
        let accepted = tokio::select! {
            biased; // an order to stop, or to make room, goes before progress
            () = self.cancel.cancelled() => return,
            () = bare.place.evicted.cancelled() => return,
            accepted = handshake => accepted,
        };
        match accepted {
            Ok((stream, proven)) => {
                let connection = Connection {
                    stream,
                    proven,
                    remote,
                    place: bare.place,
                    open: bare.open,
                };
                self.attend(connection).await;
            }
            Err(error) => {
                self.note_failure(remote, &HandshakeError::from(error));
            }
        }
    }

    /// Serves one connection from its hello to its last byte.
    async fn attend<S>(self: Arc<Self>, connection: Connection<S>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let Connection {
            mut stream,
            proven,
            remote,
            place,
            open,
        } = connection;
        let shaken = tokio::select! {
            biased; // an order to stop, or to make room, goes before progress
            () = self.cancel.cancelled() => return,
            () = place.evicted.cancelled() => return,
            shaken = handshake::answer(
                &mut stream,
                &self.secret,
                self.config.handshake_timeout,
                |dialer| self.decide(dialer, &proven),
            ) => shaken,
        };
        drop(place);
        let admitted = match shaken {
            Ok(admitted) => admitted,
            Err(error) => {
                self.note_failure(remote, &error);
                return;
            }
        };
        add(&self.counters.established, 1);
        let hello = admitted.hello;
        let peer = hello.identity.node_id;
        tracing::debug!(%remote, %peer, lane = ?hello.lane, mode = ?hello.mode, version = admitted.version, "admitted a peer connection");
        let inbound = Arc::clone(&self.inbound);
        let connection = self.attend_admitted(stream, admitted, proven.chain, remote, open);
        inbound.host(hello.lane, Box::pin(connection)).await;
    }

    /// Serves a connection after its handshake, and reports its end.
    async fn attend_admitted<S>(
        self: Arc<Self>,
        stream: S,
        admitted: Admitted<Proven>,
        chain: Option<Arc<PeerChain>>,
        remote: SocketAddr,
        open: OpenGuard,
    ) where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let hello = admitted.hello;
        let peer = hello.identity.node_id;
        let work = Work::new(&self.cancel);
        let end = self.serve(stream, &admitted, chain, &work).await;
        drop(open);
        match end.reason() {
            Some(reason) => {
                self.counters.refuse(reason);
                if let Some(withheld) = self.log.admit(reason) {
                    tracing::warn!(%remote, %peer, lane = ?hello.lane, %end, withheld, "dropped a peer connection");
                }
            }
            None => tracing::debug!(%remote, %peer, lane = ?hello.lane, %end, "peer connection ended"),
        }
        // The peer keeps its place while the engine still works for it.
        work.finish().await;
        drop(admitted.place);
    }

    fn decide(&self, dialer: &ProvenDialer, proven: &ProvenNode) -> Decision<Proven> {
        let own = self.inbound.identity();
        Decision {
            own,
            place: self.place_for(dialer, proven, &own),
        }
    }

    fn place_for(
        &self,
        dialer: &ProvenDialer,
        proven: &ProvenNode,
        own: &PeerIdentity,
    ) -> Result<Proven, Refusal> {
        let hello = &dialer.hello;
        proven.check(&hello.identity).map_err(|detail| Refusal {
            reason: RefusalReason::Tls,
            words: "the certificate is not accepted".to_owned(),
            detail: Some(detail),
        })?;
        dialer
            .check_expected(own)
            .map_err(|words| Refusal::new(RefusalReason::WrongNode, words))?;
        self.inbound
            .admit(&hello.identity, hello.lane)
            .map_err(|words| Refusal::new(RefusalReason::NotAdmitted, words))?;
        let too_many = || Refusal::new(RefusalReason::TooMany, "this peer has too many connections");
        self.registry.prove(hello.identity.node_id).ok_or_else(too_many)
    }

    /// Carries frames until the connection ends. The engine's tasks run in `work`.
    async fn serve<S>(
        &self,
        stream: S,
        admitted: &Admitted<Proven>,
        chain: Option<Arc<PeerChain>>,
        work: &Work,
    ) -> PipeEnd
    where
        S: AsyncRead + AsyncWrite + Send + 'static,
    {
        let hello = admitted.hello;
        let admission = Admission::new(hello.identity, hello.lane, admitted.own);
        let wire = Wire {
            stream,
            lane: hello.lane,
            config: self.config.clone(),
            counters: Arc::clone(&self.counters),
            cancel: self.cancel.clone(),
            secret: admitted.secret.clone(),
            chain,
            origin: self.created,
        };
        match hello.mode {
            Mode::Call => serving::run(&self.inbound, &admission, wire, work).await,
            Mode::Stream => {
                let (duplex, ends) = stream::stream_ends();
                work.spawn(Arc::clone(&self.inbound).stream(hello.identity, hello.lane, duplex));
                stream::run(ends, wire, stream::Side::Listener(&*self.inbound, &admission)).await
            }
        }
    }

    /// Counts a handshake that has failed, and logs it. A peer that stops can leave a handshake unfinished. That is
    /// normal, so it is not a warning.
    fn note_failure(&self, remote: SocketAddr, error: &HandshakeError) {
        if matches!(
            error,
            HandshakeError::Abandoned | HandshakeError::Tls(TlsFailure::Abandoned)
        ) {
            self.counters.refuse(error.reason());
            tracing::debug!(%remote, why = %error, "a peer left before the end of the handshake");
        } else {
            self.note_refusal(error.reason(), remote, error);
        }
    }

    fn note_refusal(&self, reason: RefusalReason, remote: SocketAddr, why: &dyn std::fmt::Display) {
        self.counters.refuse(reason);
        if let Some(withheld) = self.log.admit(reason) {
            tracing::warn!(%remote, reason = reason.name(), %why, withheld, "refused a peer connection");
        }
    }
}
