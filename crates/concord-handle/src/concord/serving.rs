//! The side of the handle that serves others: it answers calls on the node of this process, and shares a data directory.
//!
//! Not here: the workers and transactions of an interface's clients, in `jobs::hosted` and `commit`. They are built on queues
//! and tables, which are above the handle.

pub(super) mod local;
pub mod report;
pub(crate) mod shared;
