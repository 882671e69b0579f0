//! Cross-origin resource sharing (<https://fetch.spec.whatwg.org/#http-cors-protocol>): only pages of the origins in
//! `http.allowed_origins` can read responses.

use std::time::Duration;

use axum::http::header::{
    AUTHORIZATION, CONTENT_TYPE, ETAG, IF_MATCH, IF_NONE_MATCH, InvalidHeaderValue, RETRY_AFTER,
};
use axum::http::{HeaderName, HeaderValue, Method};
use tower_http::cors::{AllowOrigin, CorsLayer};

use crate::extract::write_id::WRITE_ID;
use crate::respond::answer::REVISION;
use crate::routes::handlers::STALENESS;

/// How long a browser may cache the result of a preflight request.
const REMEMBERED: Duration = Duration::from_mins(10);

/// Returns the rules for pages of these origins, or `None` if there are none. Cookies are never accepted: the page
/// must know its token and send it in a header.
pub(crate) fn layer(origins: &[String]) -> Result<Option<CorsLayer>, InvalidHeaderValue> {
    if origins.is_empty() {
        return Ok(None);
    }
    let origins: Vec<HeaderValue> = origins
        .iter()
        .map(|origin| origin.parse())
        .collect::<Result<_, _>>()?;
    let named = HeaderName::from_static;
    let layer = CorsLayer::new()
        .allow_origin(AllowOrigin::list(origins))
        .allow_methods([
            Method::GET,
            Method::HEAD,
            Method::PUT,
            Method::POST,
            Method::DELETE,
            Method::PATCH,
        ])
        .allow_headers([
            AUTHORIZATION,
            CONTENT_TYPE,
            IF_MATCH,
            IF_NONE_MATCH,
            named("idempotency-key"),
            named("last-event-id"),
            named("traceparent"),
            named("tracestate"),
            named("x-api-key"),
            named(concord_remote::api::header::STAY_QUEUED),
            WRITE_ID.clone(),
            named("x-request-id"),
        ])
        .expose_headers([
            ETAG,
            RETRY_AFTER,
            REVISION,
            STALENESS,
            named("traceparent"),
            named("x-ratelimit-limit"),
            named("x-ratelimit-remaining"),
            named("x-ratelimit-reset"),
        ])
        .max_age(REMEMBERED);
    Ok(Some(layer))
}
