//! One layer of Concord: for the whole database, use `concord-kv`. Replicates log entries in one order to all nodes with
//! Raft, and keeps them durably.
//!
//! This crate is generic over the state machine, [`concord_core::machine::Machine`]. Other crates define keys
//! (`concord-core`), permissions (`concord-auth`) and the connections between nodes (`concord-net`). To replicate a
//! state machine of your own, start at [`custom`].
//!
//! The feature `test-util` adds `sim_disk`, an in-memory disk that can lose all bytes that were not synced.

// One folder for each subject. Its file says what belongs there.
mod backups;
mod consensus;
mod lifecycle;
mod storage;

// The running node, and what all subjects share.
pub mod blocking;
mod codec;
pub mod config;
pub mod custom;
pub mod error;
pub mod limits;
mod mutants;
mod networks;
pub mod node;
pub mod observe;
pub mod os;
pub mod ports;
pub mod stats;
pub mod status;
mod stop;

pub use backups::{archive, backup};
pub use consensus::{checksum, inquiry, proposer, read, tasks, types};
#[cfg(any(test, feature = "test-util"))]
pub use storage::sim_disk;
pub use storage::{identity, log, offline, repair, snapshot_store, storage_error};

pub use config::{LogConfig, NodeConfig, SnapshotConfig, StartMode, Timing};
pub use consensus::interface::{Published, Views};
pub use consensus::proposer::ProposeError;
pub use consensus::read::{ReadConsistency, ReadError, ReadRequest};
pub use error::{ErrorKind, MembershipError, StartError, StopReason};
pub use lifecycle::bootstrap::epoch::Continuation;
pub use lifecycle::recovery::{RecoveryNode, RecoveryPlan};
pub use node::Node;
pub use observe::{AppliedEntry, Observer, SnapshotTaken, Standing};
pub use status::{EpochStatus, MemberStatus, NodeStatus, OtherCluster, Role, TakeoverStatus};
pub use storage::identity::{DataDirectory, Identity};
#[doc(hidden)]
pub use storage::old_views::OldChunks;
pub use storage::storage_error::StorageError;
