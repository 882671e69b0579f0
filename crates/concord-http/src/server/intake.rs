//! Checks request bodies before a handler reads them. It rejects headers that change the meaning of the bytes, and
//! bodies that no handler would read, wherever ignoring them could lose data.

use crate::extract::idempotency::is_harmless;
use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::{Body, HttpBody as _};
use axum::http::header::{CONTENT_ENCODING, CONTENT_RANGE};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode};
use serde::de::IgnoredAny;

use crate::extract::body::read;
use crate::respond::error::{ApiError, ApiResult};
use crate::templates::{Routes, segments};
use concord_kv::ErrorKind;
use concord_kv::limits::{HTTP_NO_BODY_BYTES_MAX, HTTP2_STREAMS_KEPT, HTTP2_STREAMS_MAX};
use concord_listener::Progress;

/// A header of mail, not of HTTP. Some clients send it anyway.
const CONTENT_TRANSFER_ENCODING: HeaderName = HeaderName::from_static("content-transfer-encoding");

/// The values of `Content-Encoding` that leave the bytes as they are. Some clients name the charset there.
const PLAIN: [&str; 7] = ["", "identity", "none", "binary", "utf-8", "utf8", "us-ascii"];

/// The routes that accept a body.
#[derive(Debug, Default)]
pub(crate) struct Intake {
    routes: Arc<Routes>,
    /// For each route, by its number: the writing methods that accept no body.
    without_body: Vec<Vec<&'static str>>,
}

impl Intake {
    pub(crate) fn new(routes: Arc<Routes>, without_body: Vec<Vec<&'static str>>) -> Self {
        Self { routes, without_body }
    }

    /// Checks the headers of the body. Returns whether no handler would read the body, so that it must be empty.
    pub(crate) fn must_be_empty(&self, request: &Request<Body>) -> ApiResult<bool> {
        if request.body().is_end_stream() {
            return Ok(false);
        }
        let (method, path) = (request.method(), request.uri().path());
        let takes_body = self.takes_body(method, path);
        if takes_body {
            check_headers(request.headers())?;
        }
        Ok(!takes_body && !is_harmless(method, path))
    }

    /// Returns a request whose body has passed the checks.
    pub(crate) async fn checked(&self, request: Request<Body>) -> ApiResult<Request<Body>> {
        match self.must_be_empty(&request)? {
            true => Box::pin(emptied(request)).await,
            false => Ok(request),
        }
    }

    fn takes_body(&self, method: &Method, path: &str) -> bool {
        if matches!(*method, Method::GET | Method::HEAD | Method::DELETE) {
            return false;
        }
        let number = self.routes.number_of(path);
        let without = number.and_then(|number| self.without_body.get(number));
        !without.is_some_and(|methods| methods.contains(&method.as_str()))
    }
}

/// Reads a body that must be empty, and returns the request without it.
pub(crate) async fn emptied(request: Request<Body>) -> ApiResult<Request<Body>> {
    let (parts, body) = request.into_parts();
    let bytes = read(body, HTTP_NO_BODY_BYTES_MAX).await?;
    check_empty(&parts.method, &bytes)?;
    Ok(Request::from_parts(parts, Body::empty()))
}

/// Rejects a request that may stay open if it would take one of the last streams of its HTTP/2 connection. Otherwise the
/// client would hold back all its other requests, without an error.
pub(crate) fn check_streams<B>(request: &Request<B>, connection: &Progress) -> ApiResult<()> {
    if !connection.is_crowded() || !may_stay_open(request.method(), request.uri().path()) {
        return Ok(());
    }
    let message = format!(
        "this connection has {} open requests: use another connection for more watches and waiting requests",
        HTTP2_STREAMS_MAX - HTTP2_STREAMS_KEPT
    );
    Err(ApiError::new(ErrorKind::Overloaded, message))
}

fn may_stay_open(method: &Method, path: &str) -> bool {
    match segments(path).as_slice() {
        ["watch"] | ["elections" | "services", _, "observe"] | ["subscriptions", _, "events"] => true,
        ["queues", _, "workers", _] => path.ends_with("/claim"),
        ["services", _, "instances", _] => method == Method::PUT && path.ends_with("/drain"),
        ["locks" | "elections", _] => method == Method::POST,
        _ => false,
    }
}

/// Rejects headers that say that the body is not the value itself.
fn check_headers(headers: &HeaderMap) -> ApiResult<()> {
    let codings = headers.get_all(CONTENT_ENCODING).iter();
    let is_coded = codings
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
        .any(|coding| {
            !PLAIN
                .iter()
                .any(|plain| coding.eq_ignore_ascii_case(plain.as_bytes()))
        });
    if is_coded {
        let message = "header content-encoding is not supported: send the body as it is, not compressed";
        return Err(refused(&CONTENT_ENCODING, message).status(StatusCode::UNSUPPORTED_MEDIA_TYPE));
    }
    if !headers.get_all(CONTENT_RANGE).iter().all(is_whole) {
        let message = "header content-range is not supported: a value is always written as a whole";
        return Err(refused(&CONTENT_RANGE, message));
    }
    let is_plain = |value: &[u8]| {
        let plain = [&b"binary"[..], b"8bit", b"7bit"];
        plain
            .iter()
            .any(|plain| value.trim_ascii().eq_ignore_ascii_case(plain))
    };
    let mut transfers = headers.get_all(CONTENT_TRANSFER_ENCODING).iter();
    if !transfers.all(|value| is_plain(value.as_bytes())) {
        let message = "header content-transfer-encoding is not supported: send the body as it is";
        return Err(refused(&CONTENT_TRANSFER_ENCODING, message));
    }
    Ok(())
}

/// Whether a `Content-Range` names the whole value, such as `bytes 0-4/5`.
fn is_whole(range: &HeaderValue) -> bool {
    let range = range
        .to_str()
        .ok()
        .and_then(|range| range.strip_prefix("bytes 0-")?.split_once('/'));
    range.is_some_and(|(last, size)| {
        let (last, size) = (last.parse::<u64>().ok(), size.parse::<u64>().ok());
        last.is_some() && last == size.and_then(|size| size.checked_sub(1))
    })
}

fn refused(header: &HeaderName, message: &str) -> ApiError {
    ApiError::new(ErrorKind::Unsupported, message).with("header", header.as_str().to_owned())
}

/// Rejects a body that the handler would not read. JSON without content is accepted, because some libraries always
/// send some.
fn check_empty(method: &Method, bytes: &[u8]) -> ApiResult<()> {
    if matches!(bytes.trim_ascii(), b"" | b"null" | b"[]" | b"\"\"") {
        return Ok(());
    }
    let fields: Option<BTreeMap<String, IgnoredAny>> = serde_json::from_slice(bytes).ok();
    match fields.map(|fields| fields.into_keys().next()) {
        Some(None) => Ok(()),
        Some(Some(field)) => Err(ApiError::invalid_request(format!(
            "there is no field `{field:.40}` here: this {method} takes no body, only query parameters and headers"
        ))
        .with("field", field)),
        None => Err(ApiError::invalid_request(format!(
            "this {method} takes no body, only query parameters and headers"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_that_change_what_a_body_means_are_refused() {
        for (name, value, is_taken) in [
            ("content-encoding", "gzip", false),
            ("content-encoding", "identity, br", false),
            ("content-encoding", "Identity", true),
            ("content-encoding", "", true),
            ("content-range", "bytes 0-4/11", false),
            ("content-transfer-encoding", "base64", false),
            ("content-transfer-encoding", "binary", true),
            ("content-language", "de", true),
        ] {
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
            assert_eq!(check_headers(&headers).is_ok(), is_taken, "{name}: {value}");
        }
    }

    #[test]
    fn watches_and_waits_may_stay_open_and_renewals_do_not() {
        for (method, path, stays) in [
            (Method::GET, "/api/v1/watch", true),
            (Method::GET, "/api/v1/subscriptions/a/events", true),
            (Method::GET, "/api/v1/services/a/observe", true),
            (Method::POST, "/api/v1/locks/a", true),
            (Method::POST, "/api/v1/locks/a/keep_alive", false),
            (Method::POST, "/api/v1/queues/a/workers/1/claim", true),
            (Method::POST, "/api/v1/queues/a/workers/1/renew", false),
            (Method::DELETE, "/api/v1/locks/a", false),
            (Method::GET, "/api/v1/kv/watch", false),
        ] {
            assert_eq!(may_stay_open(&method, path), stays, "{method} {path}");
        }
    }
}
