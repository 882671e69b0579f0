//! Which cluster a node belongs to, and which members vote.
//!
//! ```text
//!   bootstrap: collects inputs ──▶ decision: pure ──▶ bootstrap: forms or joins
//!                                                └──▶ membership: the leader changes the members
//! ```
//!
//! A module belongs here if it forms a cluster, or adds, replaces, removes or recognises a member. The task that runs
//! these decisions for a member is `node/member_lifecycle.rs`. The rules are in `docs/operations/life-cycle.md`.

pub(crate) mod adopted;
pub(crate) mod bootstrap;
pub(crate) mod decision;
pub(crate) mod generation;
pub(crate) mod membership;
pub(crate) mod removed_ids;
pub(crate) mod serving_gate;
