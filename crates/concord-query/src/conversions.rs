//! Converts invalid queries, cursors and positions to errors of operations.

use concord_core::error::Error;

use crate::InvalidCursor;
use crate::query::InvalidQuery;
use crate::watch::InvalidPosition;

impl From<InvalidCursor> for Error {
    fn from(invalid: InvalidCursor) -> Self {
        Self::invalid_request(invalid.to_string())
    }
}

impl From<InvalidPosition> for Error {
    fn from(invalid: InvalidPosition) -> Self {
        Self::invalid_request(format!("a position {invalid}"))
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
