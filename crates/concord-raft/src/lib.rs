//! One layer of Concord: for the whole database, use `concord-kv`. Replicates log entries in one order to all nodes with
//! Raft, and keeps them durably.
//!
//! This crate is generic over the state machine, [`concord_core::machine::Machine`]. Other crates define keys
//! (`concord-core`), permissions (`concord-auth`) and the connections between nodes (`concord-net`). To replicate a
//! state machine of your own, start at [`custom`].
//!
//! The feature `test-util` adds `sim_disk`, an in-memory disk that can lose all bytes that were not synced.

// The running node. It may use everything below.
mod conversions;
pub mod custom;
pub mod node;

// The layers, from the top. Each uses only those below it, and its file says what belongs there.
mod lifecycle;

mod backups;

mod consensus;

mod storage;

// What all layers share. It uses none of them.
pub mod blocking;
mod cluster_id;
mod codec;
pub mod config;
mod deadline_timer;
pub mod error;
mod generation;
mod host;
mod key_id;
pub mod limits;
mod mutants;
mod networks;
pub mod observe;
pub mod os;
mod phase;
pub mod ports;
mod runtime;
pub mod stats;
pub mod status;
mod stop;
pub mod storage_error;
pub mod tasks;
pub mod types;

pub use backups::{archive, backup};
pub use consensus::{checksum, inquiry, proposer, read};
pub use lifecycle::{offline, repair};
#[cfg(any(test, feature = "test-util"))]
pub use storage::sim_disk;
pub use storage::{identity, log, snapshot_store};

pub use config::{LogConfig, NodeConfig, SnapshotConfig, StartMode, Timing};
pub use consensus::interface::{Published, Views};
pub use consensus::proposer::ProposeError;
pub use consensus::read::{ReadConsistency, ReadError, ReadRequest};
pub use error::{ErrorKind, MembershipError, StartError, StopReason};
pub use lifecycle::bootstrap::epoch::Continuation;
#[doc(hidden)]
pub use lifecycle::choice::ChoicePlan;
pub use lifecycle::recovery::{RecoveryNode, RecoveryPlan};
pub use node::Node;
pub use observe::{AppliedEntry, Observer, SnapshotTaken, Standing};
pub use status::{EpochStatus, MemberStatus, NodeStatus, OtherCluster, Role, TakeoverStatus};
pub use storage::identity::{DataDirectory, Identity};
#[doc(hidden)]
pub use storage::old_views::OldChunks;
pub use storage_error::StorageError;
