//! The rate limit of the caller's tenant, in the headers of every response to one of its tokens.

use axum::http::{HeaderMap, HeaderName, HeaderValue};

use concord_kv::Concord;

const LIMIT: HeaderName = HeaderName::from_static("x-ratelimit-limit");
const REMAINING: HeaderName = HeaderName::from_static("x-ratelimit-remaining");
const RESET: HeaderName = HeaderName::from_static("x-ratelimit-reset");

/// Adds the rate limit and the remaining requests, if the requests of the caller are limited.
pub(crate) fn add_headers(concord: &Concord, headers: &mut HeaderMap) {
    if let Some(allowance) = concord.service().allowance(concord.caller()) {
        headers.insert(LIMIT, HeaderValue::from(allowance.limit));
        headers.insert(REMAINING, HeaderValue::from(allowance.remaining));
        headers.insert(RESET, HeaderValue::from(allowance.reset_seconds));
    }
}
