//! A request, independent of the node that will receive it.

use std::borrow::Cow;
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use concord_core::options::REQUEST_TIMEOUT;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Method;
use reqwest::header::{ACCEPT, CONTENT_TYPE, HeaderValue};
use serde_json::Value;

use super::error::ClientError;
use crate::api::header::IDEMPOTENCY_KEY;
use crate::failover::node_timeout;

/// All characters except those without a special meaning in a URL.
const PATH_SEGMENT: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// Whether a request can change data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The request only reads.
    Reads,
    /// The request may change data.
    Writes,
}

/// A request to any node of the cluster.
#[derive(Clone)]
pub struct Request {
    method: Method,
    path: String,
    query: Vec<(Cow<'static, str>, String)>,
    accept: Option<&'static str>,
    body: Option<(&'static str, Bytes)>,
    effect: Effect,
    name: Option<HeaderValue>,
    /// Whether repeating the request has no further effect.
    is_harmless: bool,
    /// Whether the route accepts the parameter `timeout`.
    is_timed: bool,
    waits: Duration,
    /// Whether `not_found` counts as an answer instead of an error.
    takes_absence: bool,
}

/// Does not show the parameters and the body, which may contain secret values.
impl fmt::Debug for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("Request");
        text.field("method", &self.method).field("path", &self.path);
        text.finish_non_exhaustive()
    }
}

impl Request {
    /// Creates a GET request.
    pub fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path, Effect::Reads)
    }

    /// Creates a PUT request.
    pub fn put(path: impl Into<String>) -> Self {
        Self::new(Method::PUT, path, Effect::Writes)
    }

    /// Creates a POST request that may change data.
    pub fn post(path: impl Into<String>) -> Self {
        Self::new(Method::POST, path, Effect::Writes)
    }

    /// Creates a PATCH request.
    pub fn patch(path: impl Into<String>) -> Self {
        Self::new(Method::PATCH, path, Effect::Writes)
    }

    /// Creates a POST request that only reads.
    pub fn fetch(path: impl Into<String>) -> Self {
        Self::new(Method::POST, path, Effect::Reads)
    }

    /// Creates a DELETE request.
    pub fn delete(path: impl Into<String>) -> Self {
        Self::new(Method::DELETE, path, Effect::Writes)
    }

    fn new(method: Method, path: impl Into<String>, effect: Effect) -> Self {
        Self {
            method,
            path: path.into(),
            query: Vec::new(),
            accept: None,
            body: None,
            effect,
            name: None,
            is_harmless: false,
            is_timed: false,
            waits: Duration::ZERO,
            takes_absence: false,
        }
    }

    /// Adds an idempotency key, so that the client can retry the write and the cluster applies it once. `None` selects
    /// a random key. Only for routes that support idempotency keys: see `docs/reference/http-api.md`.
    #[must_use]
    pub fn idempotent(mut self, name: Option<&HeaderValue>) -> Self {
        self.name = name.cloned().or_else(random_name);
        self.timed()
    }

    /// Whether the request has an idempotency key.
    pub(crate) fn is_named(&self) -> bool {
        self.name.is_some()
    }

    /// Marks a write whose repetition has no further effect, such as the renewal of a lease. The client can retry it
    /// without an idempotency key.
    #[must_use]
    pub fn harmless(mut self) -> Self {
        self.is_harmless = true;
        self
    }

    /// Sets a timeout in the node that ends before the client's. The node's answer, which says whether anything was
    /// written, can then still arrive. Only for routes that accept `timeout`.
    #[must_use]
    pub fn timed(mut self) -> Self {
        self.is_timed = true;
        self
    }

    /// Sets how long the node may wait for other clients before it answers. During this time, the client does not treat
    /// the node as silent.
    #[must_use]
    pub fn waiting(mut self, length: Duration) -> Self {
        self.waits = length;
        self
    }

    /// Accepts `not_found` as an answer with status 404 and the revision at which the thing did not exist.
    #[must_use]
    pub fn or_absent(mut self) -> Self {
        self.takes_absence = true;
        self
    }

    pub(super) fn takes_absence(&self) -> bool {
        self.takes_absence
    }

    /// Whether the request can be sent again while an earlier attempt may still be applied.
    pub(crate) fn is_repeatable(&self) -> bool {
        !self.is_write() || self.is_harmless || self.is_named()
    }

    /// Whether the request asks if a node lives or is ready, which needs no credentials.
    pub(super) fn is_probe(&self) -> bool {
        matches!(self.path.trim_start_matches("/api/v1"), "/health" | "/ready")
    }

    pub(super) fn is_write(&self) -> bool {
        self.effect == Effect::Writes
    }

    pub(super) fn waits(&self) -> Duration {
        self.waits
    }

    pub(super) fn body_bytes(&self) -> usize {
        self.body.as_ref().map_or(0, |(_, body)| body.len())
    }

    /// Adds a query parameter if `value` is not `None`.
    #[must_use]
    pub fn query(mut self, name: &'static str, value: Option<impl ToString>) -> Self {
        self.query
            .extend(value.map(|value| (name.into(), value.to_string())));
        self
    }

    /// Sets the media type of the answer.
    #[must_use]
    pub fn accept(mut self, media_type: &'static str) -> Self {
        self.accept = Some(media_type);
        self
    }

    /// Sets a JSON body.
    #[must_use]
    pub fn json(self, body: &Value) -> Self {
        self.body("application/json", body.to_string().into())
    }

    /// Sets a body of this media type.
    #[must_use]
    pub fn body(mut self, media_type: &'static str, body: Bytes) -> Self {
        self.body = Some((media_type, body));
        self
    }

    /// Returns whether the request can change data.
    pub(crate) fn effect(&self) -> Effect {
        self.effect
    }

    /// Rejects names that would turn the path into another one. HTTP clients treat `.` and `..` as steps between
    /// directories in every spelling, so `tokens/../roles/a` becomes `roles/a`.
    pub(super) fn check_path(&self) -> Result<(), ClientError> {
        match self.path.split('/').find(|name| matches!(*name, "." | "..")) {
            Some(name) => Err(ClientError::BadName {
                name: name.to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// Builds the HTTP request. `left` is the timeout of this attempt.
    pub(super) fn build(
        &self,
        http: &reqwest::Client,
        endpoint: &str,
        left: Option<Duration>,
    ) -> reqwest::RequestBuilder {
        let mut request = http.request(self.method.clone(), self.url(endpoint, left));
        if let Some(media_type) = self.accept {
            request = request.header(ACCEPT, media_type);
        }
        if let Some(name) = &self.name {
            request = request.header(IDEMPOTENCY_KEY, name);
        }
        if let Some((media_type, body)) = &self.body {
            request = request.header(CONTENT_TYPE, *media_type).body(body.clone());
        }
        request
    }

    pub(super) fn url(&self, endpoint: &str, left: Option<Duration>) -> String {
        let mut url = format!("{endpoint}{}", self.path);
        let timeout = left.filter(|_| self.is_timed).map(timeout_text);
        let timeout = timeout.iter().map(|text| ("timeout", text));
        let query = self
            .query
            .iter()
            .map(|(name, value)| (name.as_ref(), value))
            .chain(timeout);
        for (at, (name, value)) in query.enumerate() {
            url.push(if at == 0 { '?' } else { '&' });
            url.push_str(name);
            url.push('=');
            url.push_str(&encode(value));
        }
        url
    }
}

/// Returns the timeout for the node if the attempt may take `left`: the default, or less if the remaining time is
/// shorter.
fn timeout_text(left: Duration) -> String {
    format!("{}ms", node_timeout(left).min(REQUEST_TIMEOUT).as_millis())
}

/// Returns a random idempotency key. Without a source of randomness there is none, and the request is sent only once.
fn random_name() -> Option<HeaderValue> {
    let mut random = [0_u8; 16];
    getrandom::fill(&mut random).ok()?;
    HeaderValue::from_str(&format!("{:032x}", u128::from_be_bytes(random))).ok()
}

/// Returns the path for requests about a key. It does not support the keys `.` and `..`, which no path can contain.
pub fn key_path(key: &str) -> String {
    match key {
        // The plain path would be that of bulk requests.
        "bulk" => "/api/v1/kv/%62ulk".to_owned(),
        _ => format!("/api/v1/kv/{}", encode(key)),
    }
}

/// Percent-encodes text as one segment of a path.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, PATH_SEGMENT).to_string()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn no_value_is_in_the_debug_text() {
        let body = serde_json::json!({ "value": "hunter2" });
        let request = Request::put("/x").json(&body).query("expected", Some("hunter2"));
        assert!(!format!("{request:?}").contains("hunter2"));
    }
}
