//! Which cluster a node belongs to, and which members vote.
//!
//! ```text
//!   driver: one loop ──▶ bootstrap: surveys ──▶ decision: pure ──▶ phase: what the node is now
//!                                                             └──▶ bootstrap: forms or joins
//!   membership: the leader changes the members        recovery: replaces a cluster without a quorum
//!   epoch: the cluster record in the place of the archive   choice: keeps one of two clusters
//!   assertions: the rules that are checked before a decision takes effect
//!   offline, repair: restore, recover or repair the directory of a stopped node
//! ```
//!
//! A module belongs here if it forms a cluster, or adds, replaces, removes or recognises a member. It may use
//! `backups`, `consensus` and `storage`. The rules are in `docs/reference/life-cycle.md`.

mod assertions;
pub(crate) mod bootstrap;
pub(crate) mod choice;
pub(crate) mod decision;
pub(crate) mod driver;
pub(crate) mod membership;
pub mod offline;
pub(crate) mod recovery;
mod release;
pub mod repair;
