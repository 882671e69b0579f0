//! One connection of HTTP/1.1 without a task of its own: the task that waits for a response reads and writes.
//!
//! A second task would cost several wakes of another thread for each request, which take longer than a round trip.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use concord_connect::dns::{LOOKUP_TIMEOUT, LookupError, Resolver};
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::client::conn::{TrySendError, http1};
use hyper::{Request, Response, Uri};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use reqwest::Body;
use tokio::net::TcpStream;
use tower::{BoxError, ServiceExt as _};

/// The silence after which TCP asks whether the other side exists, and how often it asks.
const KEEP_ALIVE: Duration = Duration::from_secs(15);
const KEEP_ALIVE_PROBES: u32 = 3;
/// How long sent data may remain without an acknowledgement.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(30);
/// The number of times that a connection is polled before other tasks get their turn.
const ROUNDS_MAX: usize = 8;

/// The resolver as a service of the HTTP library.
#[derive(Clone)]
pub(super) struct Names(Resolver);

impl tower::Service<Name> for Names {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = LookupError;
    type Future = BoxFuture<'static, Result<Self::Response, LookupError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), LookupError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let resolver = self.0.clone();
        Box::pin(async move {
            Ok(resolver
                .addresses_of_host(name.as_str(), LOOKUP_TIMEOUT)
                .await?
                .into_iter())
        })
    }
}

/// Opens connections, with TLS for `https`.
#[derive(Clone)]
pub(super) struct Connector {
    streams: HttpsConnector<HttpConnector<Names>>,
    timeout: Duration,
}

impl Connector {
    /// `secure` adds the settings of TLS. `timeout` includes the handshake.
    pub(super) fn new(
        secure: impl FnOnce(HttpConnector<Names>) -> HttpsConnector<HttpConnector<Names>>,
        resolver: &Resolver,
        timeout: Duration,
    ) -> Self {
        let mut tcp = HttpConnector::new_with_resolver(Names(resolver.clone()));
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        // This divides the time among the addresses of a name.
        tcp.set_connect_timeout(Some(timeout));
        tcp.set_keepalive(Some(KEEP_ALIVE));
        tcp.set_keepalive_interval(Some(KEEP_ALIVE));
        tcp.set_keepalive_retries(Some(KEEP_ALIVE_PROBES));
        crate::os::limit_unacknowledged(&mut tcp, UNACKNOWLEDGED_MAX);
        Self {
            streams: secure(tcp),
            timeout,
        }
    }

    /// Connects to a server. Sends no request.
    pub(super) async fn connect(&self, server: Uri) -> Result<Connection, BoxError> {
        let stream = tokio::time::timeout(self.timeout, self.streams.clone().oneshot(server));
        let stream = stream.await.map_err(|_| super::error::TIMED_OUT)??;
        let (requests, protocol) = http1::handshake(stream).await?;
        let driver = Driver {
            protocol: Some(Box::new(protocol)),
            relay: Arc::default(),
        };
        Ok(Connection { requests, driver })
    }
}

/// A connection. Dropping it closes it.
pub(super) struct Connection {
    requests: http1::SendRequest<Body>,
    pub(super) driver: Driver,
}

impl Connection {
    /// Returns whether the last request has ended, and the server has not closed the connection since.
    pub(super) fn is_ready(&mut self) -> bool {
        let ready = self
            .driver
            .poll(Waker::noop(), |context| self.requests.poll_ready(context));
        matches!(ready, Poll::Ready(Ok(()))) && self.driver.protocol.is_some()
    }

    /// Returns the head of the response. The error contains the request if no byte of it was sent.
    #[expect(
        clippy::result_large_err,
        reason = "the error returns the request, as hyper's does"
    )]
    pub(super) async fn send(
        &mut self,
        request: Request<Body>,
    ) -> Result<Response<Incoming>, TrySendError<Request<Body>>> {
        let mut response = pin!(self.requests.try_send_request(request));
        let driver = &mut self.driver;
        poll_fn(|task| driver.poll(task.waker(), |context| response.as_mut().poll(context))).await
    }
}

type Protocol = http1::Connection<MaybeHttpsStream<TokioIo<TcpStream>>, Body>;

/// Reads and writes the bytes of a connection.
pub(super) struct Driver {
    /// `None` after the end of the connection.
    protocol: Option<Box<Protocol>>,
    relay: Arc<Relay>,
}

impl Driver {
    /// Polls the connection, and `work` that waits for it.
    pub(super) fn poll<T>(
        &mut self,
        task: &Waker,
        mut work: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let relay = Waker::from(Arc::clone(&self.relay));
        let context = &mut Context::from_waker(&relay);
        for _ in 0..ROUNDS_MAX {
            *self.relay.0.lock() = Task::Running;
            // The response or its body reports why the connection has ended.
            drop(
                self.protocol
                    .take_if(|protocol| Pin::new(protocol).poll(context).is_ready()),
            );
            if let Poll::Ready(done) = work(context) {
                return Poll::Ready(done);
            }
            let mut state = self.relay.0.lock();
            if matches!(*state, Task::Running) {
                *state = Task::Waiting(task.clone());
                return Poll::Pending;
            }
        }
        task.wake_by_ref();
        Poll::Pending
    }
}

/// Passes a wake on only while the task waits. The connection and its response wake each other, and the runtime would
/// wake another thread for a task that wakes itself.
#[derive(Default)]
struct Relay(Mutex<Task>);

#[derive(Default)]
enum Task {
    #[default]
    Running,
    Waiting(Waker),
    Woken,
}

impl Wake for Relay {
    fn wake(self: Arc<Self>) {
        let before = std::mem::replace(&mut *self.0.lock(), Task::Woken);
        if let Task::Waiting(task) = before {
            task.wake();
        }
    }
}
