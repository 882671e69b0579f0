//! The files of a node: the write-ahead log, snapshots and the identity of the data directory.
//!
//! A module belongs here if it defines one of these files. This is the lowest layer, so it knows no other folder. Work on
//! the directory of a stopped node belongs to `lifecycle`, and copies outside the directory belong to `backups`. The
//! formats are in `docs/internals/log-format.md`.

pub(crate) mod block_file;
pub mod identity;
pub mod log;
pub(crate) mod old_views;
pub(crate) mod removed_ids;
#[cfg(any(test, feature = "test-util"))]
pub mod sim_disk;
pub(crate) mod sizes;
pub(crate) mod small_file;
pub mod snapshot_store;
pub(crate) mod view_ages;
