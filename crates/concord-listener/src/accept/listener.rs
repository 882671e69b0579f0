//! Accepts connections, and limits their number, the time for request heads and the time of a shutdown.
//!
//! ```text
//!   accept ── permit ── task: (TLS) ── hyper connection ── Application::service
//!      │                         │
//!      └───── stop ──────────────┴── the next response closes the connection
//! ```
//!
//! A shutdown closes the port first, then the connections. If the node closed a connection between two requests, the
//! next request could already be on its way, and the client would not know whether it was performed. Connections
//! therefore stay open for a moment, and connections in use end with a response.

use std::future::{pending, poll_fn};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Context;
use std::time::Duration;

use concord_kv::config::{Config, ConfigError, HttpConfig};
use concord_kv::interface::room;
use concord_kv::limits;
use concord_net::tls::{LogWindow, Tls};
use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{FuturesUnordered, StreamExt as _};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::task::JoinHandle;

use crate::accept::file_limit;
use crate::accept::socket::{Socket, Stream};
use crate::accept::tls::{self, ClientCertificate};
use crate::application::{Application, Client};
use crate::connection::executor::{Requests, Running};
use crate::connection::linger::Lingering;
use crate::connection::progress::Progress;
use crate::connection::write_coalescing::Coalesced;
use crate::limits::idle::Between;
use crate::limits::large_response::{self, Pace};
use crate::limits::unauthenticated::{self, Scale, WINDOW_BYTES};
use crate::limits::write_timeout::WriteTimeout;

/// The limits of a listener.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The number of open connections. Further ones wait.
    pub connections_max: usize,
    /// The time for a request head, and for the TLS handshake before it.
    pub header_timeout: Duration,
    /// How long an HTTP/1 connection may stay open without a request.
    pub idle_timeout: Duration,
    /// The number of concurrent requests on an HTTP/2 connection.
    pub streams_max: u32,
    /// The number of requests that an HTTP/2 client can cancel before the node has seen them. `None`: the default of
    /// the HTTP library.
    pub cancelled_max: Option<usize>,
    /// How long an HTTP/2 client can take to answer a ping. `None`: `header_timeout`.
    pub ping_timeout: Option<Duration>,
}

impl Limits {
    /// Checks the limits in the settings of HTTP.
    ///
    /// # Errors
    ///
    /// The first setting that is out of its range.
    pub fn check(http: &HttpConfig) -> Result<(), ConfigError> {
        if http.connections_max == 0 {
            return Err(ConfigError::invalid("http.connections_max", "must be 1 or more"));
        }
        if http.drain.is_some_and(|drain| drain > limits::HTTP_DRAIN_MAX) {
            return Err(ConfigError::invalid("http.drain", "must be at most five minutes"));
        }
        if http
            .in_flight_bytes_max
            .is_some_and(|bytes| bytes < limits::IN_FLIGHT_BYTES_MIN)
        {
            return Err(ConfigError::invalid(
                "http.in_flight_bytes_max",
                "must be at least 32 MiB",
            ));
        }
        Ok(())
    }

    /// Sets the budget for memory in flight, if the settings have one. It applies to all listeners of the process.
    pub fn set_budget(http: &HttpConfig) {
        if let Some(bytes) = http.in_flight_bytes_max {
            room::set_budget(bytes);
        }
    }

    /// Returns the limits in the settings of HTTP.
    pub const fn new(http: &HttpConfig) -> Self {
        Self {
            connections_max: http.connections_max,
            header_timeout: http.header_timeout,
            idle_timeout: http.idle_timeout,
            streams_max: limits::HTTP2_STREAMS_MAX,
            cancelled_max: None,
            ping_timeout: None,
        }
    }

    /// Lowers the number of connections to what the open file limit of the process allows. The interfaces of the node
    /// share these files. `name` is the interface of this listener.
    #[must_use]
    pub fn within_open_files(mut self, node: &Config, name: &str) -> Self {
        self.connections_max = file_limit::connections_max(self.connections_max, node.interfaces.len(), name);
        self
    }
}

/// A running listener. Dropping it stops accepting connections. Open connections end on their own.
#[derive(Debug)]
pub struct Listener {
    local_addr: SocketAddr,
    stop: Option<oneshot::Sender<()>>,
    task: JoinHandle<()>,
    name: &'static str,
    open: Arc<AtomicUsize>,
    connections_max: usize,
}

impl Listener {
    /// Starts to accept connections.
    ///
    /// # Errors
    ///
    /// If the system does not know the address of the socket.
    pub fn start<A: Application>(
        socket: TcpListener,
        application: A,
        limits: &Limits,
        tls: Option<Arc<Tls>>,
    ) -> io::Result<Self> {
        let local_addr = socket.local_addr()?;
        Ok(Self::start_at(
            Box::new(socket),
            local_addr,
            application,
            limits,
            tls,
        ))
    }

    /// Starts to accept connections on a new Unix socket, from the users who may write its directory. The caller removes
    /// the file.
    ///
    /// # Errors
    ///
    /// If the file exists or cannot be created.
    pub fn start_in<A: Application>(
        directory: &Path,
        name: &str,
        application: A,
        limits: &Limits,
    ) -> io::Result<Self> {
        let (socket, address) = (crate::os::bind_in(directory, name)?, (Ipv4Addr::UNSPECIFIED, 0));
        Ok(Self::start_at(socket, address.into(), application, limits, None))
    }

    pub(crate) fn start_at<A: Application>(
        socket: Box<dyn Socket>,
        local_addr: SocketAddr,
        application: A,
        limits: &Limits,
        tls: Option<Arc<Tls>>,
    ) -> Self {
        let (stop, stopped) = oneshot::channel();
        let open = Arc::new(AtomicUsize::new(0));
        let acceptor = Acceptor {
            open: Arc::clone(&open),
            application,
            limits: *limits,
            tls,
            stopping: watch::Sender::new(()),
            permits: Arc::new(Semaphore::new(limits.connections_max.min(Semaphore::MAX_PERMITS))),
            at_limit: LogWindow::default(),
        };
        let task = tokio::spawn(acceptor.run(socket, stopped));
        Self {
            local_addr,
            stop: Some(stop),
            task,
            name: A::NAME,
            open,
            connections_max: limits.connections_max,
        }
    }

    /// Returns the number of open connections, and their limit.
    pub fn connections(&self) -> (usize, usize) {
        (self.open.load(Ordering::Relaxed), self.connections_max)
    }

    /// Returns the bound address. For a Unix socket, its port is 0.
    pub const fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Stops accepting connections, waits for running requests for a limited time, and closes the connections.
    pub async fn shutdown(mut self) {
        if let Some(stop) = self.stop.take() {
            // This fails only if the runtime has dropped the acceptor. Then there is nothing to stop.
            let _ = stop.send(());
        }
        if let Err(error) = self.task.await {
            tracing::warn!(%error, "{} listener ended with an error", self.name);
        }
    }
}

fn builder(limits: &Limits, requests: Requests, between: Between) -> auto::Builder<Requests> {
    let mut builder = auto::Builder::new(requests);
    builder
        .http1()
        .timer(between.into_timer())
        .header_read_timeout(limits.header_timeout)
        // Do not set `pipeline_flush`: with it, the library never sends its own rejections.
        .max_buf_size(limits::HTTP_HEAD_BYTES_MAX);
    let mut http2 = builder.http2();
    http2
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits.streams_max)
        .initial_connection_window_size(WINDOW_BYTES)
        .keep_alive_interval(limits::HTTP2_PING_INTERVAL)
        .keep_alive_timeout(limits.ping_timeout.unwrap_or(limits.header_timeout));
    if let Some(cancelled_max) = limits.cancelled_max {
        http2.max_pending_accept_reset_streams(cancelled_max);
    }
    builder
}

struct Acceptor<A> {
    application: A,
    limits: Limits,
    tls: Option<Arc<Tls>>,
    /// Dropped when the listener stops. TLS handshakes in progress then end too.
    stopping: watch::Sender<()>,
    permits: Arc<Semaphore>,
    /// The number of connections. The permits do not show it, because the next connection has one already.
    open: Arc<AtomicUsize>,
    /// Limits the log lines about taken permits.
    at_limit: LogWindow,
}

impl<A: Application> Acceptor<A> {
    async fn run(self, socket: Box<dyn Socket>, mut stopped: oneshot::Receiver<()>) {
        let graceful = GracefulShutdown::new();
        loop {
            let accepted = async {
                // Take the permit first: over the limit, connections wait in the listen queue.
                let permit = match Arc::clone(&self.permits).try_acquire_owned() {
                    Ok(permit) => Ok(permit),
                    Err(_) => {
                        self.warn_of_limit();
                        Arc::clone(&self.permits).acquire_owned().await
                    }
                };
                (permit, poll_fn(|context| socket.poll_next(context)).await)
            };
            tokio::select! {
                biased;
                // A stop takes precedence over new connections.
                _ = &mut stopped => break,
                (permit, connection) = accepted => match (permit, connection) {
                    (Ok(permit), Ok(stream)) => self.serve(stream, permit, &graceful),
                    (_, Err(error)) => {
                        // No file descriptors are left, or the client disconnected. Both are temporary. Without the
                        // pause, this loop would use a whole processor until then.
                        tracing::warn!(%error, "cannot accept an {} connection", A::NAME);
                        tokio::time::sleep(limits::HTTP_ACCEPT_PAUSE).await;
                    }
                    // Cannot happen, because the semaphore is never closed.
                    (Err(_), Ok(_)) => break,
                },
            }
        }
        self.close(socket, &graceful);
        let all = u32::try_from(self.limits.connections_max).unwrap_or(u32::MAX);
        // Continue early if the last connection has ended.
        drop(tokio::time::timeout(limits::HTTP_LINGER, self.permits.acquire_many(all)).await);
        drop(self.stopping);
        if tokio::time::timeout(limits::HTTP_DRAIN_TIMEOUT, graceful.shutdown())
            .await
            .is_err()
        {
            tracing::warn!(
                "{} requests were still running at the end of the shutdown",
                A::NAME
            );
        }
    }

    /// Logs that all permits are taken. The clients that wait get no answer that says so.
    fn warn_of_limit(&self) {
        if let Some(withheld) = self.at_limit.admit() {
            tracing::warn!(
                withheld,
                "all {} connections of the {} listener are in use: new clients wait until others leave. Find the clients \
                 that open many connections, or raise http.connections_max",
                self.limits.connections_max,
                A::NAME
            );
        }
    }

    /// Closes the port. Connections that the system has already accepted are still served, because their clients may
    /// have sent a request.
    fn close(&self, socket: Box<dyn Socket>, graceful: &GracefulShutdown) {
        for stream in socket.close(self.permits.available_permits()) {
            if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
                self.serve(stream, permit, graceful);
            }
        }
    }

    fn serve(&self, stream: Box<dyn Stream>, permit: OwnedSemaphorePermit, graceful: &GracefulShutdown) {
        let source = stream.prepare();
        let connection = Connection {
            application: self.application.clone(),
            source,
            limits: self.limits,
            between: Between {
                progress: Progress::of_peer(stream.peer()),
                head_timeout: self.limits.header_timeout,
                idle_timeout: self.limits.idle_timeout,
                permits: Arc::clone(&self.permits),
            },
            place: Place::new(permit, &self.open),
            watcher: graceful.watcher(),
        };
        let Some(tls) = self.tls.clone() else {
            tokio::spawn(connection.serve(stream, None, pending().boxed()));
            return;
        };
        let mut stopping = self.stopping.subscribe();
        // Each handshake has its own task, so that a slow client does not delay others.
        tokio::spawn(async move {
            let refusal = (A::NAME, || connection.application.refuse_plaintext());
            let secured = tokio::select! {
                biased; // check for a shutdown first
                _ = stopping.changed() => None,
                secured = tls::secure(&tls, stream, connection.source, connection.limits.header_timeout, refusal) => secured,
            };
            if let Some(secured) = secured {
                connection
                    .serve(secured.stream, secured.client, secured.refused)
                    .await;
            }
        });
    }
}

/// A connection's share of the limit.
struct Place {
    _permit: OwnedSemaphorePermit,
    open: Arc<AtomicUsize>,
}

impl Place {
    fn new(permit: OwnedSemaphorePermit, open: &Arc<AtomicUsize>) -> Self {
        open.fetch_add(1, Ordering::Relaxed);
        Self {
            _permit: permit,
            open: Arc::clone(open),
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.open.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The state of one connection, with or without TLS. It counts towards the limit from when it was accepted.
struct Connection<A> {
    application: A,
    /// The IP address of the client.
    source: Option<IpAddr>,
    limits: Limits,
    between: Between,
    place: Place,
    watcher: Watcher,
}

impl<A: Application> Connection<A> {
    /// `refused` completes when the certificate of the client is no longer accepted.
    async fn serve<S>(
        self,
        stream: S,
        certificate: Option<ClientCertificate>,
        refused: BoxFuture<'static, ()>,
    ) where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (progress, permits) = (self.between.progress.clone(), Arc::clone(&self.between.permits));
        if !A::AUTHENTICATES {
            progress.trust();
        }
        let stream = WriteTimeout::new(stream, progress.clone(), limits::HTTP_READ_TIMEOUT)
            .counted(self.application.traffic().cloned());
        let stream = Lingering::new(stream, progress.clone());
        let requests = Requests::counted_in(progress.clone());
        let stream = Coalesced::new(self.application.stream(stream, &progress), requests.clone());
        let pace = Arc::new(Pace::default());
        let service = self.application.service(Client {
            progress: progress.clone(),
            certificate,
            source: self.source,
        });
        let service =
            large_response::in_pieces(service, Arc::clone(&pace), progress.clone(), A::RESERVES_STREAMS);
        let connection = builder(&self.limits, requests.clone(), self.between)
            .serve_connection(TokioIo::new(stream.clone()), service)
            .into_owned();
        let mut connection = pin!(self.watcher.watch(connection));
        let mut running = Running::new(requests);
        // The next read or write of the HTTP library reports the same error.
        let mut send = move |context: &mut Context<'_>| drop(stream.poll_send(context));
        let (mut scale, displaced) = Scale::new(progress.clone());
        let mut connection = poll_fn(move |context| {
            let ended = running.poll(connection.as_mut(), &mut send, context);
            scale.weigh();
            ended
        });
        // The time limit of the library starts only when it knows the HTTP version. Without this limit, a client that
        // sends nothing could keep its connection forever.
        let served = async {
            match tokio::time::timeout(self.limits.header_timeout, &mut connection).await {
                Ok(ended) => ended,
                Err(_) if progress.is_set() || A::KEEPS_SILENT_CLIENTS => connection.await,
                Err(_) if A::AWAITS_REQUESTS && progress.is_http2() => connection.await,
                Err(_) => {
                    tracing::debug!("{} connection closed: no request arrived in time", A::NAME);
                    Ok(())
                }
            }
        };
        // In a set, so that these futures are polled only when one of them is woken, and not for each request.
        let mut closed = FuturesUnordered::from_iter([async {
            tokio::select! {
                biased; // any order
                () = refused => "its certificate is no longer accepted",
                () = pace.given_up() => "the client does not read the response",
                () = displaced => "other clients without a token need its memory",
                () = unauthenticated::outstayed(&progress, &permits, self.limits.header_timeout) => {
                    "it has had no authenticated request, and all connections are in use"
                }
            }
        }]);
        tokio::select! {
            biased; // a connection that must be closed takes no more requests
            Some(why) = closed.next() => tracing::debug!("{} connection closed: {why}", A::NAME),
            ended = served => if let Err(error) = ended {
                tracing::debug!(%error, "{} connection ended early", A::NAME);
            },
        }
        drop(self.place);
    }
}
