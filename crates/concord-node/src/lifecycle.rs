//! The start and the stop of a node in its process, and the tasks and interfaces that run as long as it does.
//!
//! `compose` builds a node from its parts, and `local` is the result. Which cluster the node belongs to is decided in
//! `concord-raft`.

pub(crate) mod background;
pub(crate) mod client_writes;
pub(crate) mod compose;
pub mod directory;
pub(crate) mod first_token;
pub mod interface;
pub(crate) mod local;
pub(crate) mod open_error;
