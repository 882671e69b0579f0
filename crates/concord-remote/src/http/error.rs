//! Errors of requests to a cluster, and whether a write may have been applied.

pub use crate::error::ClientError;
use concord_api::{ErrorBody, ErrorPart};
use concord_core::error::{Detail, Error, ErrorKind};
use concord_core::wire::Wire as _;
use concord_tls as tls;
use serde_json::Value;

use super::Answer;
use super::request::Effect;

/// The reason for every time limit of a connection.
pub(super) const TIMED_OUT: &str = "timed out";
/// The statuses of a gateway that gets no answer from the server behind it.
const GATEWAY: [u16; 3] = [502, 503, 504];
/// The status for missing or wrong credentials.
const UNAUTHORIZED: u16 = 401;
/// The status for a request that is too large.
const TOO_LARGE: u16 = 413;
/// The error codes with which nothing was written and another node may succeed.
const ASK_ANOTHER: [&str; 5] = [
    "no_quorum",
    "not_ready",
    "overloaded",
    "shutting_down",
    "storage_failed",
];
/// The error codes of a cluster that restarts or elects a leader.
const PASSING: [&str; 5] = [
    "no_quorum",
    "not_ready",
    "shutting_down",
    "timeout",
    "unreachable",
];

/// The error codes with which a node can refuse a write before it looks for an earlier attempt.
const REFUSED_FIRST: [&str; 6] = [
    "audit_failed",
    "forbidden",
    "rate_limited",
    "unauthorized",
    "unsupported",
    "value_too_large",
];

/// An error as a node sends it, with all its details. Older nodes and mock servers may leave them out.
type Body = ErrorBody<'static, Option<Value>>;

impl ClientError {
    pub(crate) fn no_endpoint() -> Self {
        Self::BadEndpoint {
            endpoint: String::new(),
            reason: "none was given".to_owned(),
        }
    }

    /// Returns the stable name of the error, as in answers of the API.
    pub fn code(&self) -> &str {
        match self {
            Self::BadEndpoint { .. } | Self::BadName { .. } => "invalid_request",
            Self::Certificates { .. } => "invalid_config",
            Self::BadToken => "unauthorized",
            Self::Unreachable { .. } => "unreachable",
            Self::Unknown { .. } => "outcome_unknown",
            Self::Refused { code, .. } => code,
            Self::Garbled { .. } => "garbled_answer",
        }
    }

    /// Returns the details for programs, if a node has answered.
    pub fn details(&self) -> &Value {
        match self {
            Self::Refused { details, .. } => details,
            Self::BadEndpoint { .. }
            | Self::Certificates { .. }
            | Self::BadToken
            | Self::BadName { .. }
            | Self::Unreachable { .. }
            | Self::Unknown { .. }
            | Self::Garbled { .. } => &Value::Null,
        }
    }

    /// Whether a write may have been applied, or may still be.
    pub fn may_have_happened(&self) -> bool {
        self.code() == "outcome_unknown"
    }

    /// Whether a gateway or a node of an earlier release has rejected the request, so that another node may take it.
    fn is_unseen(&self) -> bool {
        self.details().get("gateway").is_some() || self.is_outdated()
    }

    fn is_outdated(&self) -> bool {
        self.details().get("outdated").is_some()
    }

    /// Whether the same node will probably accept the request soon.
    pub(crate) fn may_pass(&self) -> bool {
        PASSING.contains(&self.code())
    }

    /// Whether the node behind a connection may have failed or lost its cluster. New connections would only add to the
    /// work of an overloaded one.
    pub(crate) fn is_of_server(&self) -> bool {
        self.leaves_open() && self.code() != "overloaded"
    }

    /// Returns the error for a node that does not have the route of calls.
    pub(super) fn outdated(endpoint: &str) -> Self {
        Self::Refused {
            endpoint: endpoint.to_owned(),
            status: 404,
            code: "unsupported".to_owned(),
            message: format!(
                "{endpoint} does not know /api/v1/calls, which this client needs: upgrade the servers to release \
                 0.3.0 or later first, and check the path of the endpoint"
            ),
            details: serde_json::json!({ "outdated": true }),
        }
    }

    /// Converts the error with which a node has answered a call.
    pub(crate) fn reported(endpoint: String, error: &Error) -> Self {
        Self::Refused {
            endpoint,
            status: 200,
            code: error.code().to_owned(),
            message: error.message().to_owned(),
            details: Value::Null,
        }
    }

    /// Returns the error of a node that has refused a whole batch, with the facts that the node has sent.
    pub(crate) fn as_reported(&self) -> Option<Error> {
        let Self::Refused {
            code,
            message,
            details,
            ..
        } = self
        else {
            return None;
        };
        let kind = ErrorKind::from_code(code).filter(|_| !self.is_unseen())?;
        let facts = details
            .as_object()
            .into_iter()
            .flatten()
            .filter_map(|(name, value)| {
                let text = value
                    .as_str()
                    .filter(|_| name != "advice")
                    .map(|text| Detail::Text(text.to_owned()));
                Some((name.clone(), value.as_u64().map(Detail::Number).or(text)?))
            });
        // Only the decoder of errors accepts names that are not constants.
        let error = (
            (kind, message.clone()),
            (facts.collect::<Vec<_>>(), (None::<u64>, None::<u64>)),
        );
        Error::from_wire(&error.to_wire()).ok()
    }

    /// Returns the error for a request that has got no answer. `may_write`: it is a write, and may have arrived.
    pub(crate) fn lost(endpoint: &str, reason: String, may_write: bool) -> Self {
        match may_write {
            true => Self::Unknown {
                endpoint: endpoint.to_owned(),
                reason,
            },
            false => Self::Unreachable {
                tried: vec![format!("{endpoint}: {reason}")],
            },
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

    /// Whether the client can try another node with a request that must not be sent twice.
    pub(crate) fn is_safe_elsewhere(&self) -> bool {
        match self {
            // If the effect of a write is uncertain, the error is `Unknown`.
            Self::Unreachable { .. } | Self::Garbled { .. } => true,
            Self::Refused { code, .. } => ASK_ANOTHER.contains(&code.as_str()) || self.is_unseen(),
            Self::BadEndpoint { .. }
            | Self::Certificates { .. }
            | Self::BadToken
            | Self::BadName { .. }
            | Self::Unknown { .. } => false,
        }
    }

    /// Whether the error says nothing about the request itself. If the outcome of an earlier attempt is unknown, it
    /// then remains unknown.
    pub(crate) fn leaves_open(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Unknown { .. } | Self::Garbled { .. } => true,
            Self::Refused { code, .. } => {
                code == "timeout"
                    || self.may_have_happened()
                    || ASK_ANOTHER.contains(&code.as_str())
                    || self.is_unseen()
            }
            Self::BadEndpoint { .. } | Self::Certificates { .. } | Self::BadToken | Self::BadName { .. } => {
                false
            }
        }
    }

    /// Whether the outcome of an earlier attempt of the same write remains unknown after this error.
    pub(crate) fn decides_no_earlier(&self) -> bool {
        self.leaves_open() || REFUSED_FIRST.contains(&self.code())
    }

    /// Combines the errors of two nodes. An answer of a node takes precedence over a missing one; otherwise both are
    /// reported.
    pub(crate) fn and(self, later: Self) -> Self {
        match (self, later) {
            (Self::Unreachable { mut tried }, Self::Unreachable { tried: more }) => {
                for reason in more {
                    if !tried.contains(&reason) {
                        tried.push(reason);
                    }
                }
                Self::Unreachable { tried }
            }
            // A write that may have been applied stays uncertain, whatever the other nodes answer.
            (earlier, later) if earlier.may_have_happened() && !later.may_have_happened() => earlier,
            // During an upgrade, the nodes of this release decide.
            (earlier, later) if earlier.is_outdated() => later,
            (earlier, later) if later.is_outdated() => earlier,
            (earlier, Self::Unreachable { .. }) => earlier,
            (earlier @ Self::Refused { .. }, Self::Garbled { .. }) => earlier,
            (_, later) => later,
        }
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
