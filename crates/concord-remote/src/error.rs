//! Why a request has failed. `http` makes these errors from answers.

use serde_json::Value;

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
