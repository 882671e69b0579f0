//! The results of requests, and the error for requests that cannot be recorded.

use concord_core::error::ErrorKind;

/// An error in the answer to a request. Audit lines contain only its kind, because its text can contain keys
/// or values.
pub trait RequestError: From<Unrecorded> {
    /// Returns the kind of the error.
    fn kind(&self) -> ErrorKind;
}

/// The error if a line cannot be written and the configuration rejects requests in this case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unrecorded {
    /// The request was not performed.
    #[error("the request was not performed, because its audit line cannot be written")]
    NotPerformed,
    /// The request was performed.
    #[error("the request was performed, but its audit line could not be written")]
    Performed,
}

impl Unrecorded {
    /// Returns the kind of the error that the caller receives.
    pub(crate) const fn kind(self) -> ErrorKind {
        match self {
            Self::NotPerformed => ErrorKind::Overloaded,
            Self::Performed => ErrorKind::OutcomeUnknown,
        }
    }
}
