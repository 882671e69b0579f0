//! Calls the gRPC services, for requests over gRPC and for those of the JSON gateway.
//!
//! ```text
//!   request ── Calls: is there such a method? ── authentication ── Intake: limits ──┬── service ───────────────┬── Outcome
//!                                                                                   └── Direct: common calls ──┘
//! ```
//!
//! No byte of a body is read before its caller is known.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::{Extensions, HeaderMap};
use axum::response::Response;
use concord_audit::StreamOrigin;
use concord_kv::interface::Caller;
use concord_listener::Progress;
use futures::FutureExt as _;
use hyper::body::{Frame, SizeHint};
use tokio::sync::watch;
use tonic::{Code, Status};
use tower::Service as _;

use crate::authenticate;
use crate::calls::{Calls, Method, Underway};
use crate::intake::Intake;
use crate::limits::RequestLimits;
use crate::node::{Node, alarms};

/// The gRPC services of a node.
#[derive(Clone, Debug)]
pub(crate) struct Services {
    router: Router,
    /// Authenticates requests, and answers common calls without the router. `None`: the router does both.
    node: Option<Node>,
    calls: Arc<Calls>,
    /// Whether the node stops.
    stopping: watch::Sender<bool>,
}

impl Services {
    pub(crate) fn new(router: Router) -> Self {
        Self {
            router,
            node: None,
            calls: Arc::new(Calls::new()),
            stopping: watch::Sender::new(false),
        }
    }

    /// Sets the node that authenticates requests and answers common calls.
    pub(crate) fn with_node(mut self, node: &Node) -> Self {
        self.node = Some(node.clone());
        self
    }

    /// Returns the methods with the numbers of their calls.
    pub(crate) fn calls(&self) -> &Calls {
        &self.calls
    }

    /// Ends the requests that would otherwise last until their clients end them.
    pub(crate) fn stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Completes when the node stops.
    pub(crate) fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut stopping = self.stopping.subscribe();
        // The sender is gone only after the listener has stopped.
        async move { drop(stopping.wait_for(|stopping| *stopping).await) }
    }

    /// Answers a request. The answer has its gRPC status in its headers or trailers.
    pub(crate) async fn call<B>(&self, request: Request<B>) -> Response
    where
        B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<axum::BoxError>,
    {
        let (path, headers, extensions) = (request.uri().path(), request.headers(), request.extensions());
        match self.admit(path, headers, extensions).await {
            Ok(call) => call.answer(request).await,
            Err(refused) => refused.into_http(),
        }
    }

    /// Starts a call and authenticates it.
    pub(crate) async fn admit(
        &self,
        path: &str,
        headers: &HeaderMap,
        extensions: &Extensions,
    ) -> Result<Call<'_>, Status> {
        let method = self.calls.find(path)?;
        let mut call = Call {
            services: self,
            method,
            underway: method.start(),
            caller: Caller::Anonymous,
        };
        if let Some(node) = &self.node {
            if node.config().metrics_durations {
                call.underway.time();
            }
            let admitted = authenticate::admit(node, path, headers, extensions).await;
            call.caller = admitted.inspect_err(|refused| call.fail(refused))?;
            alarms::check_call(node, path).inspect_err(|refused| call.fail(refused))?;
        }
        // The listener adds this extension while the connection is not trusted.
        if let Some(connection) = extensions.get::<Progress>()
            && !call.lacks_token()
        {
            connection.trust();
        }
        Ok(call)
    }
}

/// A call whose caller is known, and whose body is not read yet.
#[derive(Debug)]
pub(crate) struct Call<'a> {
    services: &'a Services,
    method: &'a Method,
    underway: Underway,
    caller: Caller,
}

impl Call<'_> {
    /// Whether the node requires tokens, and the caller has none.
    pub(crate) const fn lacks_token(&self) -> bool {
        matches!(self.caller, Caller::Nobody)
    }

    /// Returns the size of the largest message of a client with a token.
    pub(crate) fn message_bytes_max(&self) -> usize {
        let node = self.services.node.as_ref();
        node.map_or_else(RequestLimits::default, Node::limits)
            .message_bytes()
    }

    /// Counts the call as ended with this error.
    pub(crate) fn fail(&mut self, status: &Status) {
        self.underway.ended(status.code());
    }

    /// Reads the request and answers it.
    pub(crate) async fn answer<B>(self, request: Request<B>) -> Response
    where
        B: HttpBody<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<axum::BoxError>,
    {
        let (lacks_token, bytes_max) = (self.lacks_token(), self.message_bytes_max());
        let Self {
            services,
            method,
            mut underway,
            caller,
        } = self;
        let stopping = method.takes_stream.then(|| services.stopping().boxed());
        let request = request.map(|body| Intake::new(body, stopping, lacks_token, bytes_max));
        let answered = match (method.direct, &services.node) {
            (Some(direct), Some(node)) => direct.call(node, &caller, request).await,
            _ => Err(request.map(Body::new)),
        };
        let response = match answered {
            Ok(response) => response,
            Err(mut request) => {
                request.extensions_mut().insert(caller);
                let Ok(response) = services.router.clone().call(request).await;
                response
            }
        };
        if let Some(code) = response.headers().get(Status::GRPC_STATUS) {
            underway.ended(Code::from_bytes(code.as_bytes()));
            return response;
        }
        if !method.returns_stream {
            // An error would be in the headers.
            underway.ended(Code::Ok);
            return response;
        }
        let origin = StreamOrigin::current();
        response.map(|body| {
            Body::new(Outcome {
                body,
                underway,
                origin,
            })
        })
    }
}

/// The body of an answer with many messages.
#[derive(Debug)]
struct Outcome {
    body: Body,
    underway: Underway,
    /// The origin of the request, for audit lines of the work on later messages.
    origin: StreamOrigin,
}

impl HttpBody for Outcome {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Self { body, origin, .. } = &mut *self;
        let frame = ready!(origin.enter(|| Pin::new(body).poll_frame(context)));
        if let Some(Ok(frame)) = &frame
            && let Some(code) = frame
                .trailers_ref()
                .and_then(|trailers| trailers.get(Status::GRPC_STATUS))
        {
            self.underway.ended(Code::from_bytes(code.as_bytes()));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use axum::http::header::{CONTENT_TYPE, TE};
    use concord_audit::{AuditConfig, Origin};
    use concord_kv::config::EtcdConfig;
    use concord_kv::{Concord, Config};
    use futures::StreamExt as _;
    use prost::Message;

    use super::*;
    use crate::node::Node;
    use crate::pb::etcdserverpb::watch_request::RequestUnion;
    use crate::pb::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchRequest};
    use crate::router;

    fn request(path: &str, message: &impl Message) -> Request {
        let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
        let frame = [&[0], &length[..], &message.encode_to_vec()].concat();
        let request = Request::post(path)
            .header(CONTENT_TYPE, "application/grpc")
            .header(TE, "trailers");
        request.body(Body::from(frame)).unwrap()
    }

    /// Streams are polled after the handler has returned.
    #[tokio::test]
    async fn the_audit_log_has_the_address_of_a_client_with_a_stream() {
        let mut audit = AuditConfig::new();
        audit.log_reads = true;
        let db = Concord::open(Config::temporary().audit(audit)).await.unwrap();
        let served = router::build(&Node::new(db.clone()), &EtcdConfig::new("127.0.0.1:0"), false);
        let range = RangeRequest {
            key: "k".into(),
            ..RangeRequest::default()
        };
        let watch = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
                key: "k".into(),
                ..WatchCreateRequest::default()
            })),
        };
        for request in [
            request("/etcdserverpb.KV/RangeStream", &range),
            request("/etcdserverpb.Watch/Watch", &watch),
        ] {
            let origin = Origin::new(Some([192, 0, 2, 7].into()), None, None);
            let response = origin.scope(served.services.call(request)).await;
            let mut body = response.into_body().into_data_stream();
            assert!(!body.next().await.unwrap().unwrap().is_empty());
        }
        let mut page = db.audit().query().key("k").await.unwrap();
        // The watch may have ended already.
        page.lines.retain(|line| !line.contains(r#""watch":"closed""#));
        assert_eq!(page.lines.len(), 2, "{:?}", page.lines);
        for line in page.lines {
            assert!(line.contains(r#""source":"192.0.2.7""#), "{line}");
        }
        db.shutdown().await.unwrap();
    }
}
