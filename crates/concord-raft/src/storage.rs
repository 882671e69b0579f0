//! The files of a node: the write-ahead log, snapshots and the identity of the data directory.
//!
//! A module belongs here if it defines one of these files, or works on the data directory of a stopped node (`offline`,
//! `repair`). Copies outside the data directory belong to `backups`. The formats are in `docs/internals/log-format.md`.

pub(crate) mod block_file;
pub mod identity;
pub(crate) mod key_id;
pub mod log;
pub mod offline;
pub(crate) mod old_views;
pub mod repair;
#[cfg(any(test, feature = "test-util"))]
pub mod sim_disk;
pub(crate) mod small_file;
pub mod snapshot_store;
pub mod storage_error;
