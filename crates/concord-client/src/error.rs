//! Errors of requests, with the same names as in the embedded store.

use std::fmt;

use concord_api::ErrorDetails;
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

/// The cause has the status and the details that the JSON routes give. It does not name the node that has answered.
impl From<concord_handle::Error> for Error {
    fn from(error: concord_handle::Error) -> Self {
        let is_of_client = error.details().any(|(name, _)| name == "client");
        let cause = is_of_client.then(|| unanswered(error.message())).flatten();
        let cause = cause.unwrap_or_else(|| {
            let details = ErrorDetails::of(&error, ErrorDetails::advice(&error));
            ClientError::Refused {
                endpoint: String::new(),
                status: ErrorDetails::http_status(error.kind()),
                code: error.code().to_owned(),
                message: error.message().to_owned(),
                details: serde_json::to_value(details).unwrap_or_default(),
            }
        });
        Self {
            kind: error.kind(),
            cause: Box::new(cause),
        }
    }
}

/// Returns the failure of a request that no node has answered. The handle keeps only its text.
fn unanswered(text: &str) -> Option<ClientError> {
    if let Some(tried) = text.strip_prefix("no node answered: ") {
        let tried = tried.split("; ").map(str::to_owned).collect();
        return Some(ClientError::Unreachable { tried });
    }
    if let Some(rest) = text.strip_prefix("no answer from ") {
        let (endpoint, reason) = rest.split_once(", the write may have been applied: ")?;
        let (endpoint, reason) = (endpoint.to_owned(), reason.to_owned());
        return Some(ClientError::Unknown { endpoint, reason });
    }
    let (endpoint, rest) = text.split_once(" returned an invalid answer (HTTP ")?;
    let (status, reason) = rest.split_once("): ")?;
    Some(ClientError::Garbled {
        endpoint: endpoint.to_owned(),
        status: status.parse().ok()?,
        reason: reason.to_owned(),
    })
}

impl From<UnfitValue> for Error {
    fn from(unfit: UnfitValue) -> Self {
        concord_handle::Error::from(unfit).into()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_without_an_answer_keeps_its_variant() {
        let (endpoint, reason) = (|| "http://a:1".to_owned(), || "timed out".to_owned());
        for failure in [
            ClientError::Unreachable {
                tried: vec![endpoint(), reason()],
            },
            ClientError::Unknown {
                endpoint: endpoint(),
                reason: reason(),
            },
            ClientError::Garbled {
                endpoint: endpoint(),
                status: 302,
                reason: reason(),
            },
        ] {
            let of_handle = concord_handle::Error::from(failure.clone());
            assert_eq!(Error::from(of_handle), Error::from(failure));
        }
    }
}
