//! The two memory budgets of a node.
//!
//! `room` is the budget for the requests and answers of clients. `budget` is the one for work that grows with the data, such
//! as large writes and old views. `docs/operations/memory.md` explains both.

pub mod budget;
pub mod room;
