//! Keeps a node within the plan for its memory (`concord_core::memory`).
//!
//! `room` is the budget for the requests, answers and watches of clients. `budget` is the one for work that grows with the
//! data, such as large writes and old views. `threads` bounds the threads of requests. `files` bounds a data directory in
//! memory. `docs/internals/memory-budgets.md` explains them all.
//!
//! Smaller buffers have fixed bounds:
//!
//! - The part for writes holds the parts of the archive that are written, merged or checked (8 MiB and one entry each), and
//!   reads from a bucket (4 MiB for each open file).
//! - The base holds the entries that wait for apply (two pieces of 2 MiB, six during a start), the newest log entries
//!   (8 MiB), older ones for each follower (8 MiB), a chunk of a snapshot (1 MiB), a piece of a restore (4 MiB), an answer to
//!   an inquiry (8 MiB) and remembered replies. It does not cover all of these at once.
//! - The policy of a backup (48 MiB) reserves twice its size from `budget` while a restore is planned.

pub mod budget;
pub(crate) mod files;
pub mod room;
pub mod threads;
