//! Connects the audit log with the errors of operations.

use concord_core::error::{Error, ErrorKind};

use crate::{RequestError, Unrecorded};

impl RequestError for Error {
    fn kind(&self) -> ErrorKind {
        Self::kind(self)
    }
}

impl From<Unrecorded> for Error {
    fn from(unrecorded: Unrecorded) -> Self {
        Self::new(unrecorded.kind(), unrecorded.to_string()).with("reason", "audit".to_owned())
    }
}
