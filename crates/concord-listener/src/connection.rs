//! The I/O of an accepted connection: its state, the requests and writes of HTTP/2, unread bodies, and a lingering close.

pub(crate) mod executor;
pub(crate) mod linger;
pub(crate) mod progress;
pub(crate) mod unread_body;
pub(crate) mod write_coalescing;
