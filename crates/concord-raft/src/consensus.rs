//! Replication in a running cluster: openraft, the write path, the read path and the messages between nodes.
//!
//! ```text
//!   proposer, read ──▶ interface ──▶ engine ──▶ openraft ──▶ adapter ──▶ storage, state machine, peers
//!   peers ──▶ node/inbound ─────────────┘
//! ```
//!
//! A module belongs here if it orders, replicates or applies entries, elects a leader, or serves a consistent read.
//! It may use `storage`. The members of the cluster are chosen above it, in `lifecycle`.

pub(crate) mod adapter;
pub(crate) mod addressed;
pub(crate) mod adopted;
pub mod checksum;
pub(crate) mod committed_entry;
pub(crate) mod engine;
#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod fast_failover;
pub mod inquiry;
pub(crate) mod interface;
pub(crate) mod leader_contact;
pub(crate) mod message;
pub mod proposer;
pub mod read;
pub(crate) mod request_queue;
pub(crate) mod sole_voter;
pub(crate) mod versions;
