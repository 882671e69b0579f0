//! The header by which a client of `concord serve` asks for stamps, and gets them (ADR 149).

use std::convert::Infallible;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Request};
use axum::response::Response;

const STAMPS: HeaderName = HeaderName::from_static("x-concord-stamps");

/// Whether the answer to a read may have stamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stamps {
    Wanted,
    Unwanted,
}

/// Notes that a request asks for stamps. Only the socket of a directory calls this, so no port grants any.
pub(crate) fn note_wish<B>(request: &mut Request<B>) {
    // A parameter can select the past, or a remaining time. A stamp stands for neither.
    if request.headers().contains_key(STAMPS) && request.uri().query().is_none() {
        request.extensions_mut().insert(Stamps::Wanted);
    }
}

impl Stamps {
    pub(crate) fn of(parts: &Parts) -> Self {
        parts.extensions.get().copied().unwrap_or(Self::Unwanted)
    }
}

impl<S: Sync> FromRequestParts<S> for Stamps {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::of(parts))
    }
}

/// Adds the stamps that the owner has granted.
pub(crate) fn with_stamps(mut response: Response, stamps: Option<String>) -> Response {
    if let Some(value) = stamps.and_then(|text| HeaderValue::try_from(text).ok()) {
        response.headers_mut().insert(STAMPS, value);
    }
    response
}
