//! The steps that every request passes: the check of web pages and authentication before the handler, the revision header
//! after it.

use crate::respond::answer::REVISION;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CACHE_CONTROL, CONNECTION};
use axum::http::{HeaderValue, Request, StatusCode, Version};
use axum::response::{IntoResponse as _, Response};
use concord_core::ids::Revision;
use concord_listener::{ClientCertificate, Progress, lend};
use futures::FutureExt as _;
use hyper::body::Incoming;
use hyper::service::{Service, service_fn};
use parking_lot::Mutex;
use tokio::time::Instant;
use tower::{Layer as _, ServiceExt as _};

use crate::prometheus::HttpStats;
use crate::respond::error::{ApiError, Shown};
use crate::routes::handlers::Handlers;
use crate::routes::health;
use crate::server::authenticate::Authenticator;
use crate::server::browsers::Browsers;
use crate::server::intake::{check_streams, emptied};
use crate::server::rate;
use crate::server::traced::{self, Tracer};
use concord_audit::Origin;
use concord_kv::Concord;
use concord_kv::interface::Caller;
use concord_kv::limits::HTTP_UNREAD_TIMEOUT;
use concord_kv::trace::{Arrival, TraceParent};

/// How often a connection whose requests succeed checks that the node is ready. A node that is not ready can still serve
/// some reads, and these should not need a connection each.
const READINESS_INTERVAL: Duration = Duration::from_secs(1);

/// The service that handles the requests of one connection.
#[derive(Clone, Debug)]
pub(crate) struct Pipeline {
    handlers: Handlers,
    authenticator: Authenticator,
    browsers: Arc<Browsers>,
    tracer: Tracer,
    /// The metrics of the main listener. `None`: the requests are not counted.
    stats: Option<Arc<HttpStats>>,
    /// The state of the connection that this copy serves.
    progress: Progress,
    /// When that connection was opened, or has last checked the readiness.
    checked_at: Arc<Mutex<Instant>>,
}

impl Pipeline {
    pub(crate) fn new(
        handlers: Handlers,
        authenticator: Authenticator,
        browsers: Browsers,
        tracer: Tracer,
    ) -> Self {
        Self {
            handlers,
            authenticator,
            browsers: Arc::new(browsers),
            tracer,
            stats: None,
            progress: Progress::default(),
            checked_at: Arc::new(Mutex::new(Instant::now())),
        }
    }

    /// Counts the requests in `stats`.
    pub(crate) fn counted(mut self, stats: Arc<HttpStats>) -> Self {
        self.stats = Some(stats);
        self
    }

    pub(crate) fn stats(&self) -> Option<&Arc<HttpStats>> {
        self.stats.as_ref()
    }

    pub(crate) fn concord(&self) -> &Concord {
        self.authenticator.concord()
    }

    /// Returns the service for one connection. Its future is not boxed, because it runs for every request.
    pub(crate) fn into_service(
        self,
        progress: Progress,
        client: Option<ClientCertificate>,
        source: Option<IpAddr>,
    ) -> impl Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send>
    + Clone
    + Send
    + 'static {
        let pipeline = Arc::new(Self {
            progress: progress.clone(),
            checked_at: Arc::new(Mutex::new(Instant::now())),
            ..self
        });
        service_fn(move |mut request: Request<Incoming>| {
            let pipeline = Arc::clone(&pipeline);
            progress.set();
            let progress = progress.clone();
            let stats = pipeline.stats.as_ref();
            let underway = stats.map(|stats| stats.arrived(request.method(), request.uri().path()));
            if let Some(client) = &client {
                request.extensions_mut().insert(client.clone());
            }
            if request.uri().path() == concord_remote::api::login::PATH {
                let visitor = pipeline
                    .authenticator
                    .visitor(request.headers(), client.as_ref(), source);
                request.extensions_mut().insert(visitor);
            }
            let refused = pipeline.browsers.check(&request).err();
            let refused = refused.or_else(|| check_streams(&request, &progress).err().map(Box::new));
            health::treat_options_as_get(&mut request);
            let arrival = pipeline.tracer.arrive(&request);
            let origin = pipeline
                .authenticator
                .is_audited()
                .then(|| origin_of(&request, source));
            let (request, rest) = lend(request);
            let answer = async move {
                if let Some(refused) = refused {
                    pipeline.concord().service().audit().turned_away(refused.error());
                    let revision = pipeline.concord().revision();
                    return Ok(stamped(refused.into_response(), revision));
                }
                match arrival {
                    Arrival::Off => pipeline.answered(request).await,
                    // Boxed, so that these futures do not enlarge the first.
                    Arrival::Unsampled => Box::pin(traced::untraced(&pipeline, request)).await,
                    Arrival::Sampled(span) => Box::pin(traced::traced(span, &pipeline, request)).await,
                }
            };
            // An `async` block around `answer` would be several times as large.
            concord_audit::scope(origin, answer).then(|answer: Result<Response, Infallible>| async move {
                let Ok(mut response) = answer;
                if let Some(rest) = rest {
                    rest.settle(&mut response, &progress, HTTP_UNREAD_TIMEOUT).await;
                }
                if let Some(underway) = underway {
                    underway.answered(response.status());
                }
                Ok(response)
            })
        })
    }

    /// Handles a request, and applies the CORS rules if pages of other origins are allowed.
    #[expect(clippy::manual_async_fn, reason = "see `Pipeline::admitted`")]
    pub(crate) fn answered(
        &self,
        request: Request<Body>,
    ) -> impl Future<Output = Result<Response, Infallible>> + Send {
        async move {
            let before = self.concord().revision();
            let has_keep_alive = request.version() < Version::HTTP_2;
            let response = match self.authenticator.pages() {
                None => self.admitted(request).await?,
                // CORS comes before authentication, because the preflight request of a browser carries no token.
                Some(pages) => {
                    let admitted = tower::service_fn(|request| self.admitted(request));
                    Box::pin(pages.layer(admitted).oneshot(request)).await?
                }
            };
            let mut response = stamped(response, before);
            // HTTP/2 announces the end of a connection with a GOAWAY frame instead.
            if has_keep_alive && self.should_close(response.status()) {
                let close = HeaderValue::from_static("close");
                response.headers_mut().insert(CONNECTION, close);
            }
            Ok(response)
        }
    }

    /// Returns whether the client should connect again, so that a load balancer can choose a node that is ready.
    fn should_close(&self, status: StatusCode) -> bool {
        if self.concord().running().is_stopping() {
            return true;
        }
        let has_failed = status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT;
        if !has_failed && self.checked_at.lock().elapsed() < READINESS_INTERVAL {
            return false;
        }
        *self.checked_at.lock() = Instant::now();
        self.concord().readiness().reason().is_some()
    }

    /// Authenticates the request, checks its body and calls the handler.
    ///
    /// The future of an `async fn` has room for two copies of each argument. Every request is moved several times with
    /// these futures, so they are kept small.
    #[expect(clippy::manual_async_fn, reason = "the future would be larger")]
    fn admitted(&self, request: Request<Body>) -> impl Future<Output = Result<Response, Infallible>> + Send {
        async move {
            let certificate = request.extensions().get::<ClientCertificate>();
            let admitted = self
                .authenticator
                .admit(request.uri().path(), request.headers(), certificate)
                .await;
            let app = match admitted {
                Ok(app) => app,
                Err(refused) => return Ok(ApiError::from(refused).into_response()),
            };
            if !self.progress.is_trusted() && !matches!(app.concord.caller(), Caller::Nobody) {
                self.progress.trust();
            }
            let request = match self.authenticator.intake().must_be_empty(&request) {
                Ok(false) => Ok(request),
                Ok(true) => Box::pin(emptied(request)).await,
                Err(refused) => Err(refused),
            };
            let request = match request {
                Ok(request) => request,
                Err(refused) => return Ok(refused.into_response()),
            };
            let restricted = app.concord.caller().is_restricted().then(|| app.concord.clone());
            let mut response = self.handlers.call(app, request).await?;
            if let Some(concord) = restricted {
                rate::add_headers(&concord, response.headers_mut());
            }
            Ok(response)
        }
    }
}

/// Returns the origin that the audit log records for a request: client address, trace and request id.
fn origin_of<B>(request: &Request<B>, source: Option<IpAddr>) -> Origin {
    let text = |name: &str| request.headers().get(name)?.to_str().ok();
    let trace = text("traceparent").and_then(|text| text.parse::<TraceParent>().ok());
    Origin::new(source, trace.map(TraceParent::context), text("x-request-id"))
}

/// Adds the headers that every response has. If the handler read a view, the response already carries the revision of
/// that view. Otherwise it shows the revision from `before` the request, or a later one, so that a watch that starts
/// after this revision misses nothing.
pub(super) fn stamped(mut response: Response, before: Revision) -> Response {
    let shown = response
        .extensions()
        .get()
        .map_or(before, |Shown(part)| before.max(*part));
    let headers = response.headers_mut();
    headers
        .entry(REVISION)
        .or_insert_with(|| HeaderValue::from(shown.get()));
    // A cache may store a response, but must revalidate it before each use.
    headers
        .entry(CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-cache"));
    response
}
