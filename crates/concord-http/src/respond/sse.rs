//! Server-sent events: the format of an event, and the headers of a stream.

use axum::body::{Body, Bytes};
use axum::http::HeaderValue;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::Response;
use concord_query::watch::Position;

/// Returns a response whose body is a stream of events.
pub(crate) fn response(body: Body) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    // Otherwise reverse proxies buffer the stream.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    response
}

/// Formats an event. JSON contains no line breaks, so it is always one line of data.
pub(crate) fn event(name: &str, id: Option<Position>, json: &[u8]) -> Bytes {
    let mut text = Vec::with_capacity(json.len().saturating_add(64));
    text.extend_from_slice(b"event: ");
    text.extend_from_slice(name.as_bytes());
    if let Some(position) = id {
        text.extend_from_slice(format!("\nid: {position}").as_bytes());
    }
    text.extend_from_slice(b"\ndata: ");
    text.extend_from_slice(json);
    text.extend_from_slice(b"\n\n");
    text.into()
}
