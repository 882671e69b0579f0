//! Serves the routes and the console for a guest, on loopback.
//!
//! Every user of the machine can connect to loopback, and the guest has all permissions. So each request must show a
//! random secret: as its token, or as the first segment of its path. A cookie would also go to other ports.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::{fmt, io};

use axum::BoxError;
use axum::body::{Body, BodyDataStream, Bytes, HttpBody};
use axum::http::header::AUTHORIZATION;
use axum::http::{Request, Uri};
use axum::response::{IntoResponse as _, Response};
use concord_kv::config::HttpConfig;
use concord_kv::limits::HTTP_UNREAD_TIMEOUT;
use concord_kv::{Concord, ErrorKind};
use concord_listener::{Application, Client, Limits, Listener, Progress, lend};
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use sha2::{Digest as _, Sha256};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;

use crate::extract::app::{App, Common};
use crate::respond::error::ApiError;
use crate::routes::handlers::Handlers;
use crate::routes::login::Visitor;
use crate::server::pipeline::stamped;

/// The routes that need the files or the counters of the node, and what to use instead.
const OF_NODE: [(&str, &str); 5] = [
    (
        "/api/v1/audit",
        "read the files of the audit log: `concord audit query --dir DATA_DIR/audit`",
    ),
    ("/metrics", "give the program an HTTP interface"),
    ("/api/v1/watches", "give the program an HTTP interface"),
    ("/api/v1/calls", "open the directory with `Config::shared()`"),
    (
        "/api/v1/cluster/leave",
        "remove the member with `concord cluster remove`",
    ),
];

/// Returns what to use instead of a path that only the process with the node can serve.
pub(super) fn advice_without_node(path: &str) -> Option<&'static str> {
    let found = OF_NODE.iter().find(|(route, _)| path.starts_with(route));
    found.map(|(_, advice)| *advice)
}

/// Returns the error for such a path.
pub(crate) fn refusal_without_node(path: &str) -> Option<ApiError> {
    let advice = advice_without_node(path)?;
    Some(ApiError::new(
        ErrorKind::Unsupported,
        format!("{path:.60} is not available with --dir: {advice}"),
    ))
}

/// A listener for a guest. Dropping it stops it.
#[derive(Debug)]
pub struct Gateway(Listener);

impl Gateway {
    /// Listens on a port of 127.0.0.1, or on a free one for 0.
    ///
    /// # Errors
    ///
    /// If the port is in use.
    pub async fn start(concord: Concord, secret: &str, port: u16) -> io::Result<Self> {
        let socket = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let config = HttpConfig::new(socket.local_addr()?.to_string());
        let routes = Routes {
            routes: GuestRoutes::new(concord)?,
            secret_hash: Sha256::digest(secret).into(),
        };
        Listener::start(socket, routes, &Limits::new(&config), None).map(Self)
    }

    /// Returns the bound address.
    pub const fn address(&self) -> SocketAddr {
        self.0.local_addr()
    }
}

/// The routes of a server, for a guest. They check no secret.
#[derive(Clone)]
#[doc(hidden)]
pub struct GuestRoutes {
    app: App,
    handlers: Handlers,
}

impl GuestRoutes {
    /// Builds the routes.
    ///
    /// # Errors
    ///
    /// If the description of the routes cannot be made.
    pub fn new(concord: Concord) -> io::Result<Self> {
        let config = HttpConfig::new(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).to_string());
        let body_bytes_max = config.body_bytes_max;
        let (router, _) = crate::routes::build(Arc::new(Common { body_bytes_max }), &config)?;
        Ok(Self {
            app: App {
                concord,
                body_bytes_max,
                stats: None,
            },
            handlers: Handlers::all(router),
        })
    }

    /// Answers a request.
    pub async fn call<B>(&self, request: Request<B>) -> Response<BodyDataStream>
    where
        B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        let response = self.answer(request.map(Body::new)).await;
        response.map(Body::into_data_stream)
    }

    async fn answer(&self, mut request: Request<Body>) -> Response {
        let (path, before) = (request.uri().path(), self.app.concord.revision());
        if let Some(refusal) = refusal_without_node(path) {
            return stamped(refusal.into_response(), before);
        }
        request.extensions_mut().insert(Visitor {
            address: None,
            has_credentials: true,
            login_ttl: concord_kv::limits::ETCD_TOKEN_TTL,
        });
        let Ok(response) = self.handlers.call(self.app.clone(), request).await;
        stamped(response, before)
    }
}

impl fmt::Debug for GuestRoutes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GuestRoutes").finish_non_exhaustive()
    }
}

/// The same routes behind a secret.
#[derive(Clone)]
struct Routes {
    routes: GuestRoutes,
    /// The time of a comparison of hashes says nothing about the secret.
    secret_hash: [u8; 32],
}

impl Routes {
    /// Returns the target of a request that shows the secret, without the secret.
    fn admit(&self, request: &Request<Body>) -> Option<Uri> {
        let is_secret = |shown: &str| Sha256::digest(shown)[..] == self.secret_hash;
        let token = request.headers().get(AUTHORIZATION);
        if token
            .and_then(|token| token.to_str().ok()?.strip_prefix("Bearer "))
            .is_some_and(is_secret)
        {
            return Some(request.uri().clone());
        }
        let target = request.uri().path_and_query()?.as_str().strip_prefix('/')?;
        let (first, rest) = target.split_at_checked(target.find('/')?)?;
        rest.parse().ok().filter(|_| is_secret(first))
    }

    async fn answer(&self, mut request: Request<Body>, progress: &Progress) -> Response {
        let Some(target) = self.admit(&request) else {
            let message = "this address needs its secret: use the address that `concord console` has printed";
            return ApiError::new(ErrorKind::Unauthorized, message).into_response();
        };
        progress.trust();
        *request.uri_mut() = target;
        self.routes.answer(request).await
    }
}

impl Application for Routes {
    const NAME: &'static str = "console";
    const AWAITS_REQUESTS: bool = false;
    const RESERVES_STREAMS: bool = false;
    const AUTHENTICATES: bool = true;

    fn stream<S>(&self, stream: S, _: &Progress) -> impl AsyncRead + AsyncWrite + Unpin + Send + 'static
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        stream
    }

    fn service(
        self,
        client: Client,
    ) -> impl Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send>
    + Clone
    + Send
    + 'static {
        service_fn(move |request: Request<Incoming>| {
            let (routes, progress) = (self.clone(), client.progress.clone());
            progress.set();
            async move {
                let (request, rest) = lend(request);
                let mut response = routes.answer(request, &progress).await;
                if let Some(rest) = rest {
                    rest.settle(&mut response, &progress, HTTP_UNREAD_TIMEOUT).await;
                }
                Ok(response)
            }
        })
    }

    fn refuse_plaintext(&self) -> Vec<u8> {
        Vec::new()
    }
}
