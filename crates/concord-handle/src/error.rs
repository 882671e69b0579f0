//! The error of an operation. Each kind has one name in all interfaces.
//!
//! Not here: how each interface represents an error (HTTP statuses, exit codes).

pub use concord_core::error::{Detail, Error, ErrorKind, RETRY_AFTER_MS};
pub use concord_core::ids::InvalidRevision;
#[cfg(feature = "embedded")]
pub use concord_node::{OpenError, OpenErrorKind};
