//! Copies of the state outside the data directory: whole backups, and the continuous archive of committed entries.
//!
//! A module belongs here if it defines, writes, checks or reads such a copy. It may use `consensus` and `storage`.
//! `concord-node` decides when to make a copy, and provides the target for buckets.

pub mod archive;
pub mod backup;
