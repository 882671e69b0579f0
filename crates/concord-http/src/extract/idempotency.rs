//! The header `Idempotency-Key`. A retry with the same key returns the first response instead of applying the request
//! again.

use crate::templates::segments;
use axum::extract::FromRequestParts;
use axum::http::Method;
use axum::http::header::IF_MODIFIED_SINCE;
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue};
use concord_remote::api::header;
use utoipa::IntoParams;

use crate::extract::app::App;
use crate::extract::condition::NoConditions;
use crate::respond::error::{ApiError, ApiResult};
use concord_kv::ErrorKind;
use concord_kv::interface::random;

const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static(header::IDEMPOTENCY_KEY);

/// The header in the OpenAPI document.
#[derive(Debug, IntoParams)]
#[into_params(parameter_in = Header)]
#[expect(dead_code, reason = "read by the document only")]
pub(crate) struct IdempotencyParams {
    /// A name for this request. A retry with the same name returns the first response instead of writing again.
    #[param(rename = "Idempotency-Key")]
    idempotency_key: Option<String>,
}

/// The idempotency key of a request, if it has one.
#[derive(Debug)]
pub(crate) struct IdempotencyHeader(pub(crate) Option<HeaderValue>);

impl IdempotencyHeader {
    pub(crate) fn bytes(&self) -> Option<&[u8]> {
        self.0.as_ref().map(HeaderValue::as_bytes)
    }
}

/// For administrative requests whose repetition is harmless: it has the same effect, or is refused. So an idempotency key
/// is not needed, and is accepted. Conditions are rejected if the request changes data.
#[derive(Debug)]
pub(crate) struct Bare;

impl<S: Sync> FromRequestParts<S> for Bare {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> ApiResult<Self> {
        // HTTP defines this header only for reads. Some clients send it with every request, to pass caches.
        parts.headers.remove(IF_MODIFIED_SINCE);
        if !is_harmless(&parts.method, parts.uri.path()) {
            NoConditions::from_request_parts(parts, state).await?;
        }
        IdempotencyHeader::from_request_parts(parts, state)
            .await
            .map(|_| Self)
    }
}

/// For a request whose repetition would lose data, and whose response the cluster does not remember. It uses up its
/// idempotency key before it starts, so that a repetition is refused.
#[derive(Debug)]
pub(crate) struct AtMostOnce;

impl<S: Sync> FromRequestParts<S> for AtMostOnce {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> ApiResult<Self> {
        Bare::from_request_parts(parts, state).await?;
        let Some(name) = parts.headers.get(IDEMPOTENCY_KEY).cloned() else {
            return Ok(Self);
        };
        let app = App::from_request_parts(parts, state).await?;
        // This delete finds no key. It is different each time, so the cluster reports a second one as a conflict.
        let absent = format!("{:032x}", u128::from_be_bytes(*random()?));
        match app.concord.delete(absent).idempotency_key(name).await {
            Ok(_) => Ok(Self),
            Err(error) if error.kind() == ErrorKind::IdempotencyConflict => Err(ApiError::new(
                ErrorKind::IdempotencyConflict,
                "this idempotency key was used before, and nothing was done now: check whether the earlier \
                 request has taken effect, and use a new key to repeat it",
            )),
            Err(error) => Err(error.into()),
        }
    }
}

impl<S: Sync> FromRequestParts<S> for IdempotencyHeader {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> ApiResult<Self> {
        let mut names = parts.headers.get_all(&IDEMPOTENCY_KEY).iter();
        let name = names.next().cloned();
        if names.next().is_some() {
            let message = format!("header {IDEMPOTENCY_KEY} is given twice");
            return Err(ApiError::invalid_request(message).with("header", header::IDEMPOTENCY_KEY.to_owned()));
        }
        Ok(Self(name))
    }
}

/// Whether a request cannot change or remove data. Its client loses nothing if a body or a condition is ignored.
pub(crate) fn is_harmless(method: &Method, path: &str) -> bool {
    if method != Method::POST {
        return method.is_safe();
    }
    matches!(
        segments(path).as_slice(),
        ["cluster", "snapshot" | "transfer"]
            | ["cluster", "members"]
            | ["cluster", "members", _, "promote"]
            | ["backups"]
            | ["backups", _, "verify"]
            | ["indexes", _, "reindex"]
            | ["leases", _, "keep_alive"]
    )
}
