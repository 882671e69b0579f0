//! The versioned byte forms of data in the log, on the network and in snapshots.
//!
//! Each form begins with a version byte. The layouts are in `docs/internals/log-format.md`, and `testdata/` contains
//! bytes of every version. Decoders are total: any input gives a value or a [`DecodeError`], and they
//! allocate no more than the input justifies. Numbers are LEB128 in their shortest form, so equal values are
//! equal bytes.

mod batch;
pub(crate) mod command;
pub(crate) mod reader;
mod reply;
mod snapshot;
pub(crate) mod writer;

pub use command::CommandError;
pub use snapshot::{SnapshotChunks, StoreRestorer};

/// The error for bytes that cannot be decoded. The offset counts from the start of the decoded unit: a batch,
/// a request, a reply or a snapshot chunk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} at byte {offset}")]
pub struct DecodeError {
    /// A description of the problem.
    pub what: &'static str,
    /// The position of the problem in the bytes.
    pub offset: usize,
}
