//! Connects openraft to this crate: implements its traits for the log, the state machine and the network, and passes
//! messages from peers to it.

pub(crate) mod append_stream;
mod apply_reader;
pub(crate) mod backlog;
pub(crate) mod commit_pace;
pub(crate) mod copy_detector;
pub(crate) mod gated_log;
pub(crate) mod network;
pub(crate) mod retention;
pub(crate) mod serve;
pub(crate) mod snapshot_stream;
pub(crate) mod state_machine;
mod timeouts;
pub(crate) mod vote_sync;
