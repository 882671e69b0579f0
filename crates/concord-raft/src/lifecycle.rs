//! Which cluster a node belongs to, and which members vote.
//!
//! ```text
//!   driver: one loop ──▶ bootstrap: surveys ──▶ decision: pure ──▶ phase: what the node is now
//!                                                             └──▶ bootstrap: forms or joins
//!   membership: the leader changes the members        recovery: replaces a cluster without a quorum
//!   epoch: the cluster record in the place of the archive
//! ```
//!
//! A module belongs here if it forms a cluster, or adds, replaces, removes or recognises a member. The rules are in
//! `docs/operations/life-cycle.md`.

pub(crate) mod adopted;
pub(crate) mod bootstrap;
pub(crate) mod cluster_id;
pub(crate) mod decision;
pub(crate) mod driver;
pub(crate) mod generation;
pub(crate) mod lease;
pub(crate) mod membership;
pub(crate) mod next_start;
pub(crate) mod phase;
pub(crate) mod recovery;
mod release;
pub(crate) mod removed_ids;
