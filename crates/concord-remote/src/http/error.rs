//! Makes errors from answers and failures of HTTP.

pub use crate::error::ClientError;
use concord_connect::tls;
use serde_json::Value;

use super::Answer;
use super::request::Effect;
use crate::api::{ErrorBody, ErrorPart};

/// The reason for every time limit of a connection.
pub(super) const TIMED_OUT: &str = "timed out";
/// The statuses of a gateway that gets no answer from the server behind it.
const GATEWAY: [u16; 3] = [502, 503, 504];
/// The status for missing or wrong credentials.
const UNAUTHORIZED: u16 = 401;
/// The status for a method that a server does not accept.
const METHOD_NOT_ALLOWED: u16 = 405;
/// The status for a request that is too large.
const TOO_LARGE: u16 = 413;
/// An error as a node sends it, with all its details. Older nodes and mock servers may leave them out.
type Body = ErrorBody<'static, Option<Value>>;

impl ClientError {
    /// Whether the node behind a connection may have failed or lost its cluster. New connections would only add to the
    /// work of an overloaded one.
    pub(crate) fn is_of_server(&self) -> bool {
        self.leaves_open() && self.code() != "overloaded"
    }

    /// Returns the error for a node that does not have the route of calls, as with a wrong path in its endpoint.
    pub(super) fn outdated(endpoint: &str) -> Self {
        Self::Refused {
            endpoint: endpoint.to_owned(),
            status: 404,
            code: "unsupported".to_owned(),
            message: format!(
                "{endpoint} does not know /api/v1/calls, which this client needs: check the path of the endpoint, or \
                 upgrade the servers"
            ),
            details: serde_json::json!({ "outdated": true }),
        }
    }

    /// Converts an answer that is not a success or does not come from Concord.
    pub(super) fn from_answer(answer: &Answer, effect: Effect) -> Self {
        let body = serde_json::from_slice::<Body>(&answer.body);
        let body = body.ok().filter(|body| body.status == Body::STATUS);
        // A node sends errors without the header if it rejects a connection before it has read a request, for example
        // plaintext on a TLS port. An error that something does not exist is only accepted with the header.
        let is_believed = |body: &Body| answer.is_genuine() || !body.error.code.ends_with("not_found");
        if let Some(ErrorBody { error, .. }) = body.filter(is_believed) {
            return Self::refused(answer, error);
        }
        // The answer to a HEAD request has no body.
        if answer.is_genuine() && answer.status == 404 && answer.body.is_empty() {
            let error = ErrorPart {
                code: "not_found".into(),
                message: "not found".into(),
                details: None,
            };
            return Self::refused(answer, error);
        }
        Self::foreign(answer, effect)
    }

    fn refused(answer: &Answer, error: ErrorPart<'_, Option<Value>>) -> Self {
        let (mut code, mut message) = (error.code.into_owned(), error.message.into_owned());
        let details = error.details.unwrap_or_default();
        // An unknown path says nothing about the key in it.
        if code == "not_found" && details.get("path").is_some() {
            "unsupported".clone_into(&mut code);
            let endpoint = &answer.endpoint;
            message = format!("{message}: check that {endpoint} is the address of a node of this release");
        }
        Self::Refused {
            endpoint: answer.endpoint.clone(),
            status: answer.status,
            code,
            message,
            details,
        }
    }

    /// Returns the error for an answer from another server, such as a gateway in front of the node.
    fn foreign(answer: &Answer, effect: Effect) -> Self {
        let (status, media_type) = (answer.status, answer.media_type());
        let kind = if media_type.is_empty() {
            "no content type"
        } else {
            media_type
        };
        if effect == Effect::Reads && GATEWAY.contains(&status) {
            return Self::Unreachable {
                tried: vec![format!("{}: HTTP {status} from a gateway", answer.endpoint)],
            };
        }
        if status == TOO_LARGE {
            return Self::Refused {
                endpoint: answer.endpoint.clone(),
                status,
                code: "value_too_large".to_owned(),
                message: format!(
                    "a gateway at {} limits the size of requests, and has rejected this one (HTTP 413): send less at \
                     once, or raise its limit, such as client_max_body_size of nginx",
                    answer.endpoint
                ),
                details: serde_json::json!({ "gateway": true }),
            };
        }
        let cause = match status {
            UNAUTHORIZED => {
                "a proxy or another server wants its own credentials, as in https://USER:PASSWORD@HOST"
            }
            METHOD_NOT_ALLOWED => {
                "this is not a node, or a proxy must allow the method of this request, such as PATCH"
            }
            _ => "this is not a node (default port: 4000)",
        };
        let reason = format!("{kind} without X-Concord-Revision: {cause}");
        // A gateway does not forward requests that it rejects. Status 408 is different: the gateway may have forwarded
        // the request before its timeout.
        if (300..500).contains(&status) && status != 408 {
            return Self::Garbled {
                endpoint: answer.endpoint.clone(),
                status,
                reason,
            };
        }
        Self::unclear(&answer.endpoint, status, reason, effect)
    }

    /// Returns the error for an answer that does not show whether the request was applied.
    pub(super) fn unclear(endpoint: &str, status: u16, reason: String, effect: Effect) -> Self {
        let endpoint = endpoint.to_owned();
        match effect {
            Effect::Reads => Self::Garbled {
                endpoint,
                status,
                reason,
            },
            Effect::Writes => Self::Unknown {
                endpoint,
                reason: format!("the answer was HTTP {status}, {reason}"),
            },
        }
    }

    pub(super) fn transport(endpoint: &str, error: &reqwest::Error, effect: Effect) -> Self {
        let may_write = !error.is_connect() && !error.is_builder() && effect == Effect::Writes;
        if error.is_timeout() {
            return Self::lost(endpoint, TIMED_OUT.to_owned(), may_write);
        }
        Self::broken(endpoint, error, may_write)
    }

    /// Converts the failure of a connection. `may_write`: a write may have been sent on it.
    pub(super) fn broken(endpoint: &str, error: &(dyn std::error::Error + 'static), may_write: bool) -> Self {
        let reason = tls::words(error).unwrap_or_else(|| innermost(error));
        // The server verifies the client's certificate only after the client has completed its part of the handshake.
        Self::lost(endpoint, reason, may_write && !tls::is_refused(error))
    }
}

/// Returns the innermost cause, because `connection refused` says more than `error sending request`.
fn innermost(mut cause: &(dyn std::error::Error + 'static)) -> String {
    while let Some(deeper) = cause.source() {
        cause = deeper;
    }
    if cause.downcast_ref().map(std::io::Error::kind) == Some(std::io::ErrorKind::TimedOut) {
        return TIMED_OUT.to_owned();
    }
    cause.to_string()
}
