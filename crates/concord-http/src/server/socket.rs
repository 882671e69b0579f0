//! Serves the routes on a Unix socket in a data directory, for its owner or for a guest (ADR 143).
//!
//! Only users who may write the directory can connect, so a request without a token has all permissions. No browser
//! reaches the socket. Not here: the life of the process and of the socket's file (`concord-server`).

use std::convert::Infallible;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Once};
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::http::{Method, Request, StatusCode};
use axum::response::{IntoResponse as _, Response};
use concord_audit::Origin;
use concord_core::index::IndexProgress;
use concord_kv::config::HttpConfig;
use concord_kv::interface::directory::server::unmark_clients;
use concord_kv::limits::{ETCD_TOKEN_TTL, HTTP_UNREAD_TIMEOUT};
use concord_kv::{Concord, Config, ErrorKind};
use concord_listener::{Application, Client, Limits, Listener, Progress, lend};
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Mutex, mpsc, oneshot};

use crate::extract::app::{App, Common};
use crate::prometheus::HttpStats;
use crate::respond::error::{ApiError, ApiResult};
use crate::routes::handlers::Handlers;
use crate::routes::login::Visitor;
use crate::routes::{self, KEYS};
use crate::server::authenticate::optional_token;
use crate::server::gateway::advice_without_node;
use crate::server::http1_errors::ErrorBodies;
use crate::server::intake::{Intake, check_streams};
use crate::server::pipeline::stamped;
use crate::stamps;
use crate::templates::Routes;

/// The header by which a client says that it holds the lock of `GUESTS` for as long as it lives.
const HOLDS_LOCK: &str = "x-concord-holds-lock";
/// The path at which a client that is about to end waits for overdue work. Only this socket has it.
const FINISH: &str = "/finish";
/// After this time, that path answers 202, and the client asks again.
const FINISH_WAIT: Duration = Duration::from_secs(1);
/// The path at which the command that has started the server asks it to end. The answer is 204, 409 if it continues for
/// others, or 202 while an index fills.
const LEAVE: &str = "/leave";
/// The path at which a client learns that no command can end the server while this connection is open (GET), or ever (POST).
/// The answer is 204, or 409 if it ends already.
const STAY: &str = "/stay";
/// A fill that has made no progress for this time no longer keeps a server, for example on a full disk.
const FILL_STALL_MAX: Duration = Duration::from_mins(1);

/// Receives the answer to [`LEAVE`].
type Leave = oneshot::Sender<StatusCode>;

/// Whether the command that has started the server may end it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Life {
    MayEnd,
    /// It ends only when it is idle.
    Kept,
    Ending,
}

/// The listener of `concord serve`.
#[derive(Debug)]
pub struct DirectorySocket {
    listener: Listener,
    shared: Arc<Shared>,
    leaves: Mutex<mpsc::Receiver<Leave>>,
    /// The number of keys that the fills of indexes have visited, and since when.
    fill: parking_lot::Mutex<Option<(u64, Instant)>>,
}

impl DirectorySocket {
    /// Creates the socket `name` in a directory, and serves `concord` there with the limits of `config`.
    ///
    /// # Errors
    ///
    /// If the file exists or cannot be created.
    pub fn start(concord: Concord, directory: &Path, name: &str, config: &HttpConfig) -> io::Result<Self> {
        let body_bytes_max = config.body_bytes_max;
        let (router, tables) = routes::build(Arc::new(Common { body_bytes_max }), config)?;
        let names = tables.methods.iter().map(|(route, _)| route.clone());
        let routes = Arc::new(Routes::new(names.collect()));
        Limits::set_budget(config);
        let mut limits = Limits::new(config).within_open_files(&Config::at(directory), "http");
        // An idle connection shows that its client is alive.
        limits.idle_timeout = Duration::MAX;
        let stats = HttpStats::new(Arc::clone(&routes), &tables.methods, limits.connections_max);
        let (leave, leaves) = mpsc::channel(1);
        let shared = Arc::new(Shared {
            concord,
            file: directory.join(name),
            body_bytes_max,
            handlers: Handlers::all(router),
            intake: Intake::new(routes, tables.without_body),
            stats: Arc::new(stats),
            has_accepted: AtomicBool::new(false),
            has_invisible_client: Once::new(),
            leave,
            life: parking_lot::Mutex::new(Life::MayEnd),
        });
        let listener = Listener::start_in(directory, name, Connections(Arc::clone(&shared)), &limits)?;
        Ok(Self {
            listener,
            shared,
            leaves: Mutex::new(leaves),
            fill: parking_lot::Mutex::default(),
        })
    }

    /// Lets no command end this server.
    #[doc(hidden)]
    pub fn keep(&self) {
        self.shared.stay(&Method::POST);
    }

    /// Completes when a client has asked the server to end, no other one is connected, no index fills, and the log is intact.
    /// Dropping the future loses nothing.
    #[doc(hidden)]
    pub async fn only_client_leaves(&self) {
        let mut leaves = self.leaves.lock().await;
        // The socket keeps a sender, so the channel has no end.
        while let Some(leave) = leaves.recv().await {
            // Under this lock, a client that asks the server to stay is either counted or refused.
            let mut life = self.shared.life.lock();
            let answer = if *life == Life::Kept || self.listener.connections().0 > 1 || self.has_lost_log() {
                StatusCode::CONFLICT
            } else if self.is_filling_index() {
                StatusCode::ACCEPTED
            } else {
                StatusCode::NO_CONTENT
            };
            if leave.send(answer).is_ok() && answer == StatusCode::NO_CONTENT {
                *life = Life::Ending;
                return;
            }
        }
    }

    /// Returns whether the node of this process has lost its log. Its memory may then have the only copy of the data. Blocks.
    #[doc(hidden)]
    pub fn has_lost_log(&self) -> bool {
        let node = self.shared.concord.running_node();
        node.is_some_and(|node| node.service().node().look_for_lost_log())
    }

    /// Returns whether the node of this process is filling an index. Reads start no server, so nobody else would finish that.
    #[doc(hidden)]
    pub fn is_filling_index(&self) -> bool {
        let Some(node) = self.shared.concord.running_node() else {
            return false;
        };
        let published = node.service().node().published();
        let visited = published.view.indexes().filter_map(|index| match index.progress {
            IndexProgress::Filling { keys } => Some(keys),
            IndexProgress::WritesSince(_) | IndexProgress::Ready | IndexProgress::Failed { .. } => None,
        });
        let mut fill = self.fill.lock();
        let Some(visited) = visited.reduce(u64::saturating_add) else {
            *fill = None;
            return false;
        };
        match *fill {
            Some((known, since)) if known == visited => since.elapsed() < FILL_STALL_MAX,
            Some(_) | None => {
                *fill = Some((visited, Instant::now()));
                true
            }
        }
    }

    /// Returns whether a connection is open, or has been accepted since the last call.
    pub fn take_activity(&self) -> bool {
        let is_open = self.listener.connections().0 > 0;
        self.shared.has_accepted.swap(false, Ordering::Relaxed) || is_open
    }

    /// Stops accepting connections, and waits for running requests for a limited time.
    pub async fn shutdown(self) {
        self.listener.shutdown().await;
    }
}

#[derive(Debug)]
struct Shared {
    concord: Concord,
    /// The file of the socket.
    file: PathBuf,
    body_bytes_max: usize,
    handlers: Handlers,
    intake: Intake,
    stats: Arc<HttpStats>,
    has_accepted: AtomicBool,
    has_invisible_client: Once,
    leave: mpsc::Sender<Leave>,
    life: parking_lot::Mutex<Life>,
}

impl Shared {
    async fn answer(&self, request: Request<Body>, progress: &Progress) -> ApiResult {
        // An open connection outlasts `rm -r`, and must not write into the deleted store.
        if matches!(self.file.try_exists(), Ok(false)) {
            let message = "the directory or its socket was deleted, so this server ends";
            return Err(ApiError::new(ErrorKind::ShuttingDown, message));
        }
        check_streams(&request, progress)?;
        if request.method() == Method::POST && request.uri().path() == FINISH {
            return Ok(self.finish().await.into_response());
        }
        if request.method() == Method::POST && request.uri().path() == LEAVE {
            return Ok(self.leave().await.into_response());
        }
        if request.uri().path() == STAY {
            return Ok(self.stay(request.method()).into_response());
        }
        // I36: this client may get a lease, and no lock shows the next owner that it is alive.
        if !request.method().is_safe() && !request.headers().contains_key(HOLDS_LOCK) {
            let unmark = || self.file.parent().into_iter().for_each(unmark_clients);
            self.has_invisible_client.call_once(unmark);
        }
        let mut request = self.intake.checked(request).await?;
        stamps::note_wish(&mut request);
        if request.uri().path() == concord_remote::api::login::PATH {
            request.extensions_mut().insert(Visitor {
                address: None,
                has_credentials: true,
                login_ttl: ETCD_TOKEN_TTL,
            });
        }
        let concord = match optional_token(request.headers()) {
            Some(token) => self.concord.as_principal(token),
            None => self.concord.clone(),
        };
        match concord.node().is_ok() {
            true => Ok(self.call(concord, request).await),
            // Boxed, so that the future of an owner's request stays small.
            false => Box::pin(self.answer_as_guest(concord, request)).await,
        }
    }

    /// I37: a container ends this process together with its script. Another owner finishes its work itself.
    async fn finish(&self) -> StatusCode {
        let Some(node) = self.concord.running_node() else {
            return StatusCode::NO_CONTENT;
        };
        match tokio::time::timeout(FINISH_WAIT, tokio::spawn(node.finish_overdue())).await {
            Ok(_) => StatusCode::NO_CONTENT,
            Err(_) => StatusCode::ACCEPTED,
        }
    }

    async fn leave(&self) -> StatusCode {
        let (leave, ends) = oneshot::channel();
        if self.leave.try_send(leave).is_ok()
            && let Ok(Ok(answer)) = tokio::time::timeout(FINISH_WAIT, ends).await
        {
            return answer;
        }
        StatusCode::CONFLICT
    }

    fn stay(&self, method: &Method) -> StatusCode {
        let mut life = self.life.lock();
        if *life == Life::Ending {
            return StatusCode::CONFLICT;
        }
        if method == Method::POST {
            *life = Life::Kept;
        }
        StatusCode::NO_CONTENT
    }

    /// A stand-in is a guest even of its own node, so that its writes, waits and watches outlast a handover.
    async fn answer_as_guest(&self, concord: Concord, request: Request<Body>) -> ApiResult {
        let (parts, body) = request.into_parts();
        let (path, advice) = (parts.uri.path(), advice_without_node(parts.uri.path()));
        if parts.method == Method::GET
            && (path.starts_with(KEYS) || advice.is_some())
            && let Some(node) = concord.interim_node()
        {
            let response = self
                .call(node, Request::from_parts(parts.clone(), Body::empty()))
                .await;
            if response.status() != StatusCode::SERVICE_UNAVAILABLE {
                return Ok(response);
            }
        }
        if let Some(advice) = advice {
            let message =
                format!("{path:.60} is not available in the directory of another program: {advice}");
            return Err(ApiError::new(ErrorKind::Unsupported, message));
        }
        Ok(self.call(concord, Request::from_parts(parts, body)).await)
    }

    async fn call(&self, concord: Concord, request: Request<Body>) -> Response {
        let app = App {
            concord,
            body_bytes_max: self.body_bytes_max,
            stats: Some(Arc::clone(&self.stats)),
        };
        let Ok(response) = self.handlers.call(app, request).await;
        response
    }
}

#[derive(Clone)]
struct Connections(Arc<Shared>);

impl Application for Connections {
    const NAME: &'static str = "http";
    const AWAITS_REQUESTS: bool = true;
    const RESERVES_STREAMS: bool = false;
    const KEEPS_SILENT_CLIENTS: bool = true;

    fn stream<S>(
        &self,
        stream: S,
        progress: &Progress,
    ) -> impl AsyncRead + AsyncWrite + Unpin + Send + 'static
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let stats = Some(Arc::clone(&self.0.stats));
        ErrorBodies::new(stream, progress.clone(), self.0.concord.clone(), stats)
    }

    fn service(
        self,
        client: Client,
    ) -> impl Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send>
    + Clone
    + Send
    + 'static {
        self.0.has_accepted.store(true, Ordering::Relaxed);
        service_fn(move |request: Request<Incoming>| {
            let (shared, progress) = (Arc::clone(&self.0), client.progress.clone());
            progress.set();
            let underway = shared.stats.arrived(request.method(), request.uri().path());
            let origin = progress
                .peer()
                .map(|(user, process)| Origin::of_guest(user, process));
            let (request, rest) = lend(request);
            concord_audit::scope(origin, async move {
                let before = shared.concord.revision();
                let mut response = stamped(shared.answer(request, &progress).await.into_response(), before);
                if let Some(rest) = rest {
                    rest.settle(&mut response, &progress, HTTP_UNREAD_TIMEOUT).await;
                }
                underway.answered(response.status());
                Ok(response)
            })
        })
    }

    fn refuse_plaintext(&self) -> Vec<u8> {
        Vec::new()
    }
}
