//! Backups and the continuous archive of a running node: their schedule, their location, restores and reads of the past.
//!
//! The formats of these files belong to `concord-raft`.

pub mod archive;
pub mod backup;
pub(crate) mod header;
pub(crate) mod key_file;
pub(crate) mod location;
mod restricted;
#[cfg(feature = "s3")]
pub(crate) mod s3;
