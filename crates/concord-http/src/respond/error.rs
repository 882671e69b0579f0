//! Errors as HTTP responses. All errors have the same format.

use axum::body::Body;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use concord_core::ids::Revision;
use concord_core::reply::RequestPart;
use concord_remote::ClientError;
use concord_remote::api::{ErrorBody, ErrorDetails, ErrorPart};

use crate::respond::answer::at_revision;
use concord_kv::error::Detail;
use concord_kv::interface::RETRY_AFTER_MS;
use concord_kv::{Error, ErrorKind};

/// The default of `Retry-After`, in seconds.
const RETRY_SECONDS: HeaderValue = HeaderValue::from_static("1");

/// An error for an HTTP client. The status follows from the error code, unless HTTP has a more specific one.
#[derive(Debug)]
pub(crate) struct ApiError {
    error: Error,
    status: StatusCode,
    advice: &'static str,
}

pub(crate) type ApiResult<T = Response> = Result<T, ApiError>;

impl ApiError {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Error::new(kind, message).into()
    }

    pub(crate) fn invalid_request(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidRequest, message)
    }

    pub(crate) const fn error(&self) -> &Error {
        &self.error
    }

    pub(crate) fn into_error(self) -> Error {
        self.error
    }

    /// Replaces the status that follows from the error code.
    pub(crate) fn status(mut self, status: StatusCode) -> Self {
        self.status = status;
        self
    }

    /// Replaces the general advice for the error code.
    pub(crate) fn advice(mut self, advice: &'static str) -> Self {
        self.advice = advice;
        self
    }

    /// Adds the part of the request that caused the error.
    pub(crate) fn in_part(mut self, part: RequestPart, place: usize) -> Self {
        self.error = self.error.in_part(part, place);
        self
    }

    pub(crate) fn with(mut self, name: &'static str, detail: impl Into<Detail>) -> Self {
        self.error = self.error.with(name, detail);
        self
    }

    /// Returns whether the error is about this header.
    fn is_about(&self, header: &str) -> bool {
        let mut details = self.error.details();
        details
            .any(|(name, detail)| name == "header" && matches!(detail, Detail::Text(text) if text == header))
    }
}

/// The revision of a record in an error response. The revision header of the response must be this one or a later
/// one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Shown(pub(crate) Revision);

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        let status = status_of(error.kind());
        let advice = ErrorDetails::advice(&error);
        Self {
            error,
            status,
            advice,
        }
    }
}

impl From<ApiError> for ClientError {
    fn from(
        ApiError {
            error,
            status,
            advice,
        }: ApiError,
    ) -> Self {
        Self::Refused {
            endpoint: String::new(),
            status: status.as_u16(),
            code: error.code().to_owned(),
            message: error.message().to_owned(),
            details: serde_json::to_value(ErrorDetails::of(&error, advice)).unwrap_or_default(),
        }
    }
}

/// Returns the HTTP status of an error code.
pub(crate) fn status_of(kind: ErrorKind) -> StatusCode {
    StatusCode::from_u16(ErrorDetails::http_status(kind)).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let retry = self.status == StatusCode::SERVICE_UNAVAILABLE && self.error.kind().is_retryable();
        let mut response = Response::new(Body::from(body_of(&self)));
        *response.status_mut() = self.status;
        if let Some(current) = self.error.current_record() {
            response.extensions_mut().insert(Shown(current.mod_revision));
        }
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if self.status == StatusCode::UNAUTHORIZED {
            headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        if self.is_about(CONTENT_ENCODING.as_str()) {
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        }
        if let Some(wait) = wait_seconds(&self.error) {
            headers.insert(RETRY_AFTER, HeaderValue::from(wait));
        } else if retry {
            headers.insert(RETRY_AFTER, RETRY_SECONDS);
        }
        match self.error.revision() {
            Some(revision) => at_revision(response, revision),
            None => response,
        }
    }
}

/// Returns the waiting time that the error contains, rounded up to whole seconds.
fn wait_seconds(error: &Error) -> Option<u64> {
    let ms = error.number(RETRY_AFTER_MS)?;
    Some(ms.div_ceil(1_000))
}

/// Returns an error as JSON.
pub(crate) fn body_of(error: &ApiError) -> Vec<u8> {
    let body = ErrorBody::new(ErrorPart {
        code: error.error.code().into(),
        message: error.error.message().into(),
        details: ErrorDetails::of(&error.error, error.advice),
    });
    // Cannot fail, because the error contains only text and numbers.
    serde_json::to_vec(&body).unwrap_or_default()
}

/// Returns the `details` of an error.
pub fn details_of(error: Error) -> serde_json::Value {
    serde_json::to_value(ErrorDetails::of(&error, ErrorDetails::advice(&error))).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_that_can_continue_is_not_advised_against() {
        let stopped = || Error::new(ErrorKind::BatchTooLarge, "stopped after 5 records");
        let advice = |error: Error| ApiError::from(error).advice;
        assert!(advice(stopped().with("cursor", "x".to_owned())).contains("to continue"));
        assert!(advice(stopped()).contains("it will fail again"));
    }

    /// The compiler does not report a kind without a status, because the type may grow.
    #[test]
    fn each_kind_of_error_has_its_status() {
        let internal = [
            ErrorKind::Corrupt,
            ErrorKind::BackupFailed,
            ErrorKind::AuditFailed,
        ];
        for kind in ErrorKind::ALL {
            let is_internal = status_of(kind) == StatusCode::INTERNAL_SERVER_ERROR;
            assert_eq!(is_internal, internal.contains(&kind), "{}", kind.code());
        }
    }
}
