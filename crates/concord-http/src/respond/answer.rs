//! Successful responses: `{"status":"ok","data":...}`.

use std::convert::Infallible;

use axum::body::Body;
use axum::http::header::{ACCEPT, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, ETAG, VARY};
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use concord_core::ids::Revision;
pub(crate) use concord_remote::api::OkBody as Ok;
use serde::Serialize;

use crate::respond::error::{ApiError, ApiResult};
use crate::respond::spool::Spool;
use crate::respond::tag::{Representation, etag};
use axum::http::HeaderName;
use concord_kv::ErrorKind;
use concord_remote::api::{header, write_json};

/// The initial capacity for a response, so that a small response needs no second allocation.
const SMALL_ANSWER_BYTES: usize = 256;
/// An estimate of what an item of a list needs besides its key and its value.
const ITEM_BYTES: usize = 128;

/// Returns a successful response that shows `revision`.
pub(crate) fn ok(data: impl Serialize, revision: Revision) -> ApiResult {
    ok_sized(data, revision, SMALL_ANSWER_BYTES)
}

/// Like [`ok`], for a list whose items have so many bytes of keys and values. A buffer that grows would copy them again.
pub(crate) fn ok_list(
    data: impl Serialize,
    revision: Revision,
    item_bytes: impl Iterator<Item = usize>,
) -> ApiResult {
    // Base64 and most documents grow by less than half.
    let size_bytes: usize = item_bytes.map(|bytes| ITEM_BYTES + bytes + bytes / 2).sum();
    ok_sized(data, revision, SMALL_ANSWER_BYTES + size_bytes)
}

/// Like [`ok`], with an estimate of the size of the response.
pub(crate) fn ok_sized(data: impl Serialize, revision: Revision, size_bytes: usize) -> ApiResult {
    let mut body = Spool::with_capacity(size_bytes);
    write_json(&mut body, &Ok::new(data)).map_err(|error| {
        ApiError::new(
            ErrorKind::Corrupt,
            format!("stored value cannot be returned: {error}"),
        )
    })?;
    Result::Ok(json(body, revision))
}

fn json(text: Spool, revision: Revision) -> Response {
    let content_type = HeaderValue::from_static("application/json");
    match text.into_whole() {
        Result::Ok(whole) => with_body(Body::from(whole), content_type, revision),
        Err(long) => {
            let length = HeaderValue::from(long.text_bytes());
            let pieces = futures::stream::iter(long.into_pieces().map(Result::<_, Infallible>::Ok));
            let mut response = with_body(Body::from_stream(pieces), content_type, revision);
            response.headers_mut().insert(CONTENT_LENGTH, length);
            response
        }
    }
}

/// Returns a successful response without a revision. The pipeline adds a revision from before the request, so that a
/// watch that starts after it misses nothing.
pub(crate) fn unversioned(data: impl Serialize) -> ApiResult {
    let mut response = ok(data, Revision::EMPTY)?;
    response.headers_mut().remove(REVISION);
    Ok(response)
}

/// Returns a successful response with any content type.
pub(crate) fn with_body(body: Body, content_type: HeaderValue, revision: Revision) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, content_type);
    at_revision(response, revision)
}

/// Sets the header with the revision that the response shows.
pub(crate) fn at_revision(mut response: Response, revision: Revision) -> Response {
    response
        .headers_mut()
        .insert(REVISION, HeaderValue::from(revision.get()));
    response
}

/// Adds the entity tag of a written record.
pub(crate) fn tagged(mut response: Response, mod_revision: Revision) -> Response {
    response
        .headers_mut()
        .insert(ETAG, etag(mod_revision, Representation::Json));
    response
}

/// Adds the headers that caches need for a record: its entity tag, and `Vary`, because the response depends on
/// `Accept`.
pub(crate) fn validated(
    mut response: Response,
    mod_revision: Revision,
    representation: Representation,
) -> Response {
    let headers = response.headers_mut();
    headers.insert(ETAG, etag(mod_revision, representation));
    headers.insert(VARY, HeaderValue::from(ACCEPT));
    response
}

/// Marks a response whose content changes without a write, so that caches do not store it.
pub(crate) fn momentary(mut response: Response) -> Response {
    response
        .headers_mut()
        .insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Returns 304: the caller already has this version.
pub(crate) fn not_modified(
    mod_revision: Revision,
    representation: Representation,
    revision: Revision,
) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    validated(at_revision(response, revision), mod_revision, representation)
}

/// The response header with the revision that the response shows.
pub(crate) const REVISION: HeaderName = HeaderName::from_static(header::REVISION);

#[cfg(test)]
mod tests {
    use super::*;

    /// The pipeline adds a revision only if the response has none.
    #[test]
    fn an_answer_that_knows_no_revision_names_none() {
        let names = |answer: ApiResult| answer.unwrap().headers().contains_key(REVISION);
        assert!(!names(unversioned("x")));
        assert!(names(ok("x", Revision::new(7))));
    }
}
