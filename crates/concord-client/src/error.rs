//! Errors of requests, with the same names as in the embedded store.

use std::fmt;

pub use concord_core::error::ErrorKind;
use concord_value::UnfitValue;

use crate::http::ClientError;

/// Why a request failed.
#[derive(Clone, PartialEq)]
pub struct Error {
    kind: ErrorKind,
    cause: Box<ClientError>,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        let cause = ClientError::Refused {
            endpoint: String::new(),
            status: 0,
            code: kind.code().to_owned(),
            message: message.into(),
            details: serde_json::Value::Null,
        };
        Self {
            kind,
            cause: Box::new(cause),
        }
    }

    /// Returns the kind of this error. If no node can be reached, it is [`ErrorKind::NoQuorum`].
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// Whether the write may have been applied, or may still be. `false` is certain.
    pub fn may_have_written(&self) -> bool {
        self.kind.may_have_written()
    }

    /// Returns the error of the HTTP client, with details for programs.
    pub fn cause(&self) -> &ClientError {
        &self.cause
    }
}

impl From<Error> for ClientError {
    fn from(error: Error) -> Self {
        *error.cause
    }
}

impl From<ClientError> for Error {
    fn from(cause: ClientError) -> Self {
        let kind = concord_handle::Error::from(cause.clone()).kind();
        Self {
            kind,
            cause: Box::new(cause),
        }
    }
}

impl From<UnfitValue> for Error {
    fn from(unfit: UnfitValue) -> Self {
        Self::new(ErrorKind::InvalidValue, unfit.to_string())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.cause.fmt(f)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Error({}: {})", self.kind.code(), self.cause)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.cause.source()
    }
}
