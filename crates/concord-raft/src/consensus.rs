//! Replication in a running cluster: openraft, the write path, the read path and the messages between nodes.
//!
//! ```text
//!   proposer, read ──▶ interface ──▶ engine ──▶ openraft ──▶ adapter ──▶ storage, state machine, peers
//!   peers ──▶ inbound ──────────────────┘
//! ```
//!
//! A module belongs here if it orders, replicates or applies entries, elects a leader, or serves a consistent read.
//! The members of the cluster are chosen in `lifecycle`.

pub(crate) mod adapter;
pub mod checksum;
pub(crate) mod committed_entry;
pub(crate) mod conversions;
pub(crate) mod deadline_timer;
pub(crate) mod engine;
#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod fast_failover;
pub(crate) mod inbound;
pub mod inquiry;
pub(crate) mod interface;
pub(crate) mod leader_contact;
pub(crate) mod message;
pub mod proposer;
pub mod read;
pub(crate) mod request_queue;
pub(crate) mod runtime;
pub(crate) mod sole_voter;
pub mod tasks;
pub mod types;
pub(crate) mod versions;
