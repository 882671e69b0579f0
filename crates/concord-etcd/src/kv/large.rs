//! Large answers. They are encoded on threads that may block, so that other requests do not wait. Their memory is
//! reserved until the client has read them.
//!
//! ```text
//!   handler ── Response with an empty message and `Encoded` ──▶ generated service ──▶ Large: puts `Encoded` into the body
//! ```

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::HttpBody;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use bytes::{BufMut as _, Bytes, BytesMut};
use concord_kv::interface::computing;
use concord_kv::interface::room::{self, Seat};
use concord_kv::limits::ANSWER_SMALL_BYTES;
use futures::FutureExt as _;
use futures::future::Map;
use hyper::body::Frame;
use parking_lot::Mutex;
use prost::Message;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower::Service;

use crate::error::EtcdError;
use crate::intake::PREFIX_BYTES;
use crate::limits::{ANSWER_BYTES_MAX, TXN_LEVELS_MAX};

/// An encoded message, which replaces the empty one of its response.
#[derive(Clone, Debug)]
struct Encoded(Bytes);

/// A body, which replaces that of its response. An extension must be able to be cloned.
#[derive(Clone, Debug)]
struct Replacement(Arc<Mutex<Option<Body>>>);

/// Returns a response whose messages and status are in `body`, in place of `unused`.
pub(crate) fn with_body<T>(unused: T, body: Body) -> tonic::Response<T> {
    let mut response = tonic::Response::new(unused);
    let replacement = Replacement(Arc::new(Mutex::new(Some(body))));
    response.extensions_mut().insert(replacement);
    response
}

/// Waits for the memory that it takes to make an answer of this size.
pub(super) async fn reserve(bytes: usize, memory: usize, timeout: Duration) -> Result<Option<Seat>, Status> {
    if bytes > ANSWER_BYTES_MAX {
        let message = format!(
            "etcdserver: answer has {bytes} bytes, limit is {ANSWER_BYTES_MAX}: request less at once"
        );
        return Err(Status::resource_exhausted(message));
    }
    room::check_answer(memory)
        .map_err(|error| Status::resource_exhausted(format!("etcdserver: {}", error.message())))?;
    let seat = room::seat_within(memory, timeout).await;
    seat.map_err(|_| EtcdError::TooManyRequests.into())
}

/// Returns the response with an encoded message. Keeps only the memory of the message reserved.
pub(super) fn encoded<T: Default>(message: Vec<u8>, seat: Option<Seat>) -> tonic::Response<T> {
    let seat = seat.and_then(|seat| Seat::fit(Some(seat), message.len()));
    let message = Bytes::from(message);
    let message = match seat {
        Some(seat) => seat.hold(message),
        None => message,
    };
    let mut response = tonic::Response::new(T::default());
    response.extensions_mut().insert(Encoded(message));
    response
}

/// Returns the response with a message that may be large. Never rejects it: a write that it reports was applied.
pub(super) async fn response<T: Message + Default + 'static>(
    message: T,
) -> Result<tonic::Response<T>, Status> {
    let bytes = message.encoded_len();
    if bytes <= ANSWER_SMALL_BYTES {
        return Ok(tonic::Response::new(message));
    }
    let message = computing(move || message.encode_to_vec()).await;
    // The runtime is shutting down. Clients treat this error as an unknown outcome.
    let message = message.map_err(|_| EtcdError::Timeout)?;
    Ok(encoded(message, Seat::fit(None, bytes)))
}

/// A service whose responses can contain [`Encoded`] or [`Replacement`].
#[derive(Clone, Debug)]
pub(crate) struct Large<S>(pub(crate) S);

impl<S: NamedService> NamedService for Large<S> {
    const NAME: &'static str = S::NAME;
}

type Answer = Result<Response<Body>, Infallible>;

impl<S> Service<Request<Body>> for Large<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Map<S::Future, fn(Answer) -> Answer>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.0.call(request).map(|answer| answer.map(filled))
    }
}

fn filled(mut response: Response<Body>) -> Response<Body> {
    let replacement = response.extensions_mut().remove::<Replacement>();
    if let Some(body) = replacement.and_then(|Replacement(body)| body.lock().take()) {
        return response.map(|_| body);
    }
    match response.extensions_mut().remove::<Encoded>() {
        Some(Encoded(message)) => response.map(|_| Body::new(Whole::of(message))),
        None if is_too_deep(&response) => {
            let message = format!("etcdserver: transaction has more than {TXN_LEVELS_MAX} levels");
            Status::invalid_argument(message).into_http()
        }
        None => response,
    }
}

/// Returns whether the decoder has rejected the depth of the request. Its error has no code for that.
fn is_too_deep(response: &Response<Body>) -> bool {
    Status::from_header_map(response.headers()).is_some_and(|status| {
        status.code() == Code::Internal && status.message().ends_with("recursion limit reached")
    })
}

/// The body of a response with one message: its parts and the trailers.
#[derive(Debug)]
pub(super) struct Whole {
    /// The first part begins with the length of the message.
    parts: [Bytes; 2],
    is_over: bool,
}

impl Whole {
    fn of(message: Bytes) -> Self {
        let mut prefix = BytesMut::with_capacity(PREFIX_BYTES);
        put_prefix(&mut prefix, message.len());
        Self::new([prefix.freeze(), message])
    }

    const fn new(parts: [Bytes; 2]) -> Self {
        Self {
            parts,
            is_over: false,
        }
    }
}

impl<T: Message> From<tonic::Response<T>> for Whole {
    fn from(response: tonic::Response<T>) -> Self {
        let (_, message, mut extensions) = response.into_parts();
        if let Some(Encoded(message)) = extensions.remove::<Encoded>() {
            return Self::of(message);
        }
        let length = message.encoded_len();
        let mut whole = BytesMut::with_capacity(PREFIX_BYTES + length);
        put_prefix(&mut whole, length);
        message
            .encode(&mut whole)
            .expect("the buffer has room for the message");
        Self::new([whole.freeze(), Bytes::new()])
    }
}

pub(crate) fn put_prefix(buffer: &mut BytesMut, length: usize) {
    buffer.put_u8(0); // not compressed
    buffer.put_u32(u32::try_from(length).unwrap_or(u32::MAX));
}

impl HttpBody for Whole {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let part = self.parts.iter_mut().find(|part| !part.is_empty());
        let frame = if let Some(part) = part {
            Frame::data(std::mem::take(part))
        } else if !self.is_over {
            self.is_over = true;
            let status = HeaderValue::from_static("0");
            Frame::trailers(HeaderMap::from_iter([(
                HeaderName::from_static("grpc-status"),
                status,
            )]))
        } else {
            return Poll::Ready(None);
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.is_over
    }
}

/// Returns the message of a response, wherever it is.
#[cfg(test)]
pub(super) fn message_of<T: Message + Default>(response: tonic::Response<T>) -> T {
    match response.extensions().get::<Encoded>() {
        Some(Encoded(message)) => T::decode(message.clone()).unwrap(),
        None => response.into_inner(),
    }
}
