//! Why a request has failed, and whether a write may have been applied. `http` makes these errors from answers.

use concord_core::error::{Detail, Error, ErrorKind};
use concord_core::wire::Wire as _;
use serde_json::Value;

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

/// Why a request failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// An endpoint is not a valid address. Nothing was sent.
    #[error("endpoint `{endpoint}`: {reason}")]
    BadEndpoint {
        /// The endpoint as it was given.
        endpoint: String,
        /// Why it is invalid.
        reason: String,
    },
    /// A certificate is unusable. Nothing was sent.
    #[error("{reason}")]
    Certificates {
        /// The certificate and the reason.
        reason: String,
    },
    /// The token has invalid characters. Nothing was sent.
    #[error("the token contains invalid characters")]
    BadToken,
    /// A name in the path would change the meaning of the path. Nothing was sent.
    #[error("the name `{name}` cannot be part of a URL, because it would change the path")]
    BadName {
        /// The name: `.` or `..`.
        name: String,
    },
    /// No node could be reached. Nothing was written.
    #[error("no node answered: {}", tried.join("; "))]
    Unreachable {
        /// Each node that was tried, with the reason of its failure.
        tried: Vec<String>,
    },
    /// The request timed out or lost its connection after a write was sent. The write may have been applied.
    #[error("no answer from {endpoint}, the write may have been applied: {reason}")]
    Unknown {
        /// The node that received the write.
        endpoint: String,
        /// How the request ended.
        reason: String,
    },
    /// The node answered with an error, or a gateway has rejected the size of the request. Whether anything was written depends on its code.
    #[error("{message}")]
    Refused {
        /// The node that has answered.
        endpoint: String,
        /// The HTTP status.
        status: u16,
        /// The stable name of the error.
        code: String,
        /// The message for people.
        message: String,
        /// Details for programs, which depend on the code.
        details: Value,
    },
    /// The answer does not have the format of a Concord node.
    #[error("{endpoint} returned an invalid answer (HTTP {status}): {reason}")]
    Garbled {
        /// The node that has answered.
        endpoint: String,
        /// The HTTP status.
        status: u16,
        /// Why the answer is invalid.
        reason: String,
    },
}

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
