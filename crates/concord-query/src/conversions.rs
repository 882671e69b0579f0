//! Converts invalid queries and cursors to errors of operations.

use concord_core::error::Error;

use crate::InvalidCursor;
use crate::query::InvalidQuery;

impl From<InvalidCursor> for Error {
    fn from(invalid: InvalidCursor) -> Self {
        Self::invalid_request(invalid.to_string())
    }
}

impl From<InvalidQuery> for Error {
    fn from(invalid: InvalidQuery) -> Self {
        let error = Self::invalid_request(invalid.to_string()).with("part", invalid.part().to_owned());
        match invalid.offset() {
            Some(offset) => error.with("offset", u64::try_from(offset).unwrap_or(u64::MAX)),
            None => error,
        }
    }
}
