//! Keeps a node within the plan for its memory (`concord_core::memory`).
//!
//! `room` is the budget for the requests, answers and watches of clients. `budget` is the one for work that grows with the
//! data, such as large writes and old views. `threads` bounds the threads of requests. `files` bounds a data directory in
//! memory. `docs/reference/memory-budgets.md` explains them all.

pub mod budget;
pub(crate) mod files;
pub mod room;
pub mod threads;
