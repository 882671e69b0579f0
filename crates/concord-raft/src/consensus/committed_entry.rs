//! A log entry as a reader outside consensus gets it.

use bytes::Bytes;
use concord_core::ids::{LogIndex, Term};

/// A committed log entry with a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedEntry {
    /// Its position in the log.
    pub index: LogIndex,
    /// The term in which it was proposed.
    pub term: Term,
    /// The encoded batch.
    pub batch: Bytes,
}
