//! Keeps a node within the plan for its memory (`concord_core::memory`).
//!
//! `room` is the budget for the requests, answers and watches of clients. `budget` is the one for work that grows with the
//! data, such as large writes and old views. `threads` bounds the threads of requests. `docs/reference/memory.md` explains
//! all three.

pub mod budget;
pub mod room;
pub mod threads;
