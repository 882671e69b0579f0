//! Handles request bodies that were not read completely, because the request was rejected first or needs no body.
//!
//! A connection can serve the next request only after the end of this one. If the rest of the body has a moderate
//! size, the node reads and discards it. Otherwise the response says `Connection: close`, and the node keeps reading
//! from the connection for a while: see [`linger`](crate::connection::linger). Without this, the HTTP library closes the
//! connection without notice, and the next request of the client fails.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::header::{CONNECTION, EXPECT};
use axum::http::{HeaderValue, Request, StatusCode, Version};
use axum::response::Response;
use hyper::body::{Frame, Incoming, SizeHint};
use parking_lot::Mutex;

use concord_kv::limits::HTTP_UNREAD_BYTES_MAX;

use crate::connection::progress::Progress;

/// A request body that remains available after its handler has finished.
#[derive(Debug)]
struct Lent {
    body: Incoming,
    /// Whether reading has started. A client that waits for `100 Continue` sends nothing before that.
    is_begun: bool,
    is_over: bool,
}

impl Lent {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        self.is_begun = true;
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.is_over = !matches!(frame, Some(Ok(_)));
        Poll::Ready(frame)
    }
}

/// The body as the handler sees it.
struct Borrowed(Arc<Mutex<Lent>>);

impl HttpBody for Borrowed {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.0.lock().poll(context)
    }

    fn is_end_stream(&self) -> bool {
        let lent = self.0.lock();
        lent.is_over || lent.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.0.lock().body.size_hint()
    }
}

/// The rest of a body after its handler has finished.
#[derive(Debug)]
pub struct Rest {
    lent: Arc<Mutex<Lent>>,
    version: Version,
    waits_for_continue: bool,
}

/// Splits a request into the request for the handler and the access to the rest of its body. `None`: there is no
/// body.
pub fn lend(request: Request<Incoming>) -> (Request<Body>, Option<Rest>) {
    if request.body().is_end_stream() {
        return (request.map(Body::new), None);
    }
    let (parts, body) = request.into_parts();
    let lent = Arc::new(Mutex::new(Lent {
        body,
        is_begun: false,
        is_over: false,
    }));
    let rest = Rest {
        lent: Arc::clone(&lent),
        version: parts.version,
        waits_for_continue: parts.headers.contains_key(EXPECT),
    };
    let request = Request::from_parts(parts, Body::new(Borrowed(lent)));
    (request, Some(rest))
}

impl Rest {
    /// Reads the rest of the body for at most `patience`, or closes the connection after the response.
    pub async fn settle(self, response: &mut Response, progress: &Progress, patience: Duration) {
        if self.is_in_use()
            || self.is_read()
            || (self.is_worth_reading(response) && self.read(patience).await)
        {
            return;
        }
        if self.version <= Version::HTTP_11 {
            response
                .headers_mut()
                .insert(CONNECTION, HeaderValue::from_static("close"));
            progress.linger();
        }
    }

    /// Whether the client has announced the length of the body. Otherwise the body may never end.
    pub fn has_length(&self) -> bool {
        self.lent.lock().body.size_hint().exact().is_some()
    }

    /// Whether the response reads the body while it is sent.
    fn is_in_use(&self) -> bool {
        Arc::strong_count(&self.lent) > 1
    }

    fn is_read(&self) -> bool {
        let lent = self.lent.lock();
        lent.is_over || lent.body.is_end_stream()
    }

    fn is_worth_reading(&self, response: &Response) -> bool {
        let lent = self.lent.lock();
        let limit = u64::try_from(HTTP_UNREAD_BYTES_MAX).unwrap_or(u64::MAX);
        let is_coming = lent.is_begun || !self.waits_for_continue;
        // After a timeout of the body, do not wait for the rest of it.
        is_coming
            && response.status() != StatusCode::REQUEST_TIMEOUT
            && lent.body.size_hint().lower() <= limit
    }

    /// Discards the rest of the body. Returns whether the end was reached.
    async fn read(&self, patience: Duration) -> bool {
        let mut bytes = 0_usize;
        let reading = std::future::poll_fn(|context| {
            loop {
                match ready!(self.lent.lock().poll(context)) {
                    None => return Poll::Ready(true),
                    Some(Err(_)) => return Poll::Ready(false),
                    Some(Ok(frame)) => {
                        bytes = bytes.saturating_add(frame.data_ref().map_or(0, Bytes::len));
                        if bytes > HTTP_UNREAD_BYTES_MAX {
                            return Poll::Ready(false);
                        }
                    }
                }
            }
        });
        tokio::time::timeout(patience, reading).await.unwrap_or(false)
    }
}
