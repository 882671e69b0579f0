//! The errors of operations and of a start.

pub(crate) use concord_core::error::{COMPACT_REVISION, Error, ErrorKind, RETRY_AFTER_MS};
