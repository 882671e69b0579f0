//! The error of an operation, which all layers and interfaces share.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::fmt;

use super::{Detail, ErrorKind};
use crate::ids::Revision;
use crate::limits::ERROR_TEXT_BYTES_MAX;
use crate::record::Record;
use crate::reply::{Quota, RequestPart};

/// The reason why an operation was rejected or failed.
///
/// ```
/// # use concord_core::error::{Error, ErrorKind};
/// fn is_worth_a_retry(error: &Error) -> bool {
///     // `shutting_down` is final for a handle that was shut down. Only another node can take the request.
///     error.kind().is_retryable() && error.kind() != ErrorKind::ShuttingDown
/// }
/// ```
#[derive(Clone)]
pub struct Error(Box<Parts>);

#[derive(Clone)]
struct Parts {
    kind: ErrorKind,
    message: String,
    details: Vec<(&'static str, Detail)>,
    current: Option<Record>,
    revision: Option<Revision>,
    /// Whether an earlier step of the operation has left a change.
    follows_write: bool,
}

impl Error {
    /// Creates an error of this kind with a message for people. A message above 4 KiB loses its middle.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self(Box::new(Parts {
            kind,
            message: shortened(message.into()),
            details: Vec::new(),
            current: None,
            revision: None,
            follows_write: false,
        }))
    }

    /// Adds a fact that programs can read.
    #[must_use]
    pub fn with(mut self, name: &'static str, detail: impl Into<Detail>) -> Self {
        let detail = match detail.into() {
            // A client sends a cursor back, so it must stay whole.
            Detail::Text(text) if name != "cursor" => Detail::Text(shortened(text)),
            whole @ (Detail::Text(_) | Detail::Number(_)) => whole,
        };
        self.0.details.push((name, detail));
        self
    }

    /// Replaces the description for people.
    #[must_use]
    pub fn with_message(mut self, message: impl Into<String>) -> Self {
        self.0.message = shortened(message.into());
        self
    }

    /// Sets the record that a condition was checked against.
    #[must_use]
    pub(crate) fn with_current(mut self, current: Option<Record>) -> Self {
        self.0.current = current;
        self
    }

    /// Sets the revision at which the request was rejected.
    pub fn at_revision(mut self, revision: Revision) -> Self {
        self.0.revision = Some(revision);
        self
    }

    /// Adds which part of a request caused the error.
    pub fn in_part(self, part: RequestPart, place: usize) -> Self {
        let message = format!("{part} {place}: {}", self.message());
        let place = u64::try_from(place).unwrap_or(u64::MAX);
        self.with_message(message).with(part.name(), place)
    }

    /// Creates the error of an invalid request.
    pub fn invalid_request(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::InvalidRequest, message)
    }

    /// Returns the kind of the error.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Returns the stable name of the error, such as `not_found`.
    pub fn code(&self) -> &'static str {
        self.0.kind.code()
    }

    /// Returns whether the operation may have changed something. `false` is a guarantee.
    pub fn may_have_written(&self) -> bool {
        self.0.follows_write || self.0.kind.may_have_written()
    }

    /// Marks the error of an operation whose earlier step has left a change. No remote call carries this mark.
    #[doc(hidden)]
    #[must_use]
    pub fn after_write(mut self) -> Self {
        self.0.follows_write = true;
        self
    }

    /// Returns the description for people.
    pub fn message(&self) -> &str {
        &self.0.message
    }

    /// Returns the facts for programs, with their names.
    pub fn details(&self) -> impl Iterator<Item = (&'static str, &Detail)> {
        self.0.details.iter().map(|(name, detail)| (*name, detail))
    }

    /// Returns the fact with this name, if it is a number.
    pub fn number(&self, name: &str) -> Option<u64> {
        self.details().find_map(|(found, detail)| match detail {
            Detail::Number(number) if found == name => Some(*number),
            Detail::Number(_) | Detail::Text(_) => None,
        })
    }

    /// Returns the fact with this name, if it is text.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.details().find_map(|(found, detail)| match detail {
            Detail::Text(text) if found == name => Some(text.as_str()),
            Detail::Number(_) | Detail::Text(_) => None,
        })
    }

    /// Returns whether the request was rejected because the store has reached the limit of its size.
    pub fn is_store_full(&self) -> bool {
        let quota = Detail::Text(Quota::StoreBytes.to_string());
        self.details().any(|detail| detail == ("quota", &quota))
    }

    /// Returns the oldest revision that can be read, if the error contains it.
    pub fn compact_revision(&self) -> Option<Revision> {
        self.number(COMPACT_REVISION).map(Revision::new)
    }

    /// Returns the record that the condition was checked against, or `None` if there was no record or no condition.
    pub fn current_record(&self) -> Option<&Record> {
        self.0.current.as_ref()
    }

    /// Returns the revision at which the request was rejected: at that revision, a missing key or name did not exist.
    /// `None` if nothing was read.
    pub fn revision(&self) -> Option<Revision> {
        self.0.revision
    }

    /// Returns the current revision, if the error contains it.
    pub fn current_revision(&self) -> Option<Revision> {
        self.number(CURRENT_REVISION).map(Revision::new)
    }
}

/// Bounds a text that may quote the input of a request. It keeps both ends, because the cause can stand at either.
fn shortened(text: String) -> String {
    if text.len() <= ERROR_TEXT_BYTES_MAX {
        return text;
    }
    let kept = ERROR_TEXT_BYTES_MAX / 8;
    let head = text.get(..text.floor_char_boundary(kept)).unwrap_or_default();
    let tail = text
        .get(text.ceil_char_boundary(text.len() - kept)..)
        .unwrap_or_default();
    format!(
        "{head}[{} more bytes]{tail}",
        text.len() - head.len() - tail.len()
    )
}

/// The name of the fact that contains the oldest revision that can be read.
pub const COMPACT_REVISION: &str = "compact_revision";
/// The name of the fact that contains the current revision.
pub const CURRENT_REVISION: &str = "current_revision";
/// The name of the fact that contains the milliseconds to wait before a retry.
pub const RETRY_AFTER_MS: &str = "retry_after_ms";

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.message)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Error({}: {}", self.code(), self.0.message)?;
        for (name, detail) in &self.0.details {
            write!(f, ", {name}={detail:?}")?;
        }
        f.write_str(")")
    }
}

impl core::error::Error for Error {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_quotes_a_bounded_part_of_its_input() {
        let input = "é".repeat(1 << 20);
        let error = Error::invalid_request(format!("no field `{input}` here"))
            .with("field", input.clone())
            .in_part(RequestPart::Item, 3);
        assert!(error.message().starts_with("item 3: no field `éé"), "{error}");
        assert!(error.message().ends_with("éé` here"), "{error}");
        assert!(format!("{error:?}").len() < ERROR_TEXT_BYTES_MAX);
        assert!(error.with_message(input.clone()).message().len() < ERROR_TEXT_BYTES_MAX);
        let stopped = Error::invalid_request("stopped").with("cursor", input.clone());
        assert!(stopped.details().eq([("cursor", &Detail::Text(input))]));
    }
}
