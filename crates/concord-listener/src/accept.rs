//! From an address to an accepted connection: binding, the limit of connections, TLS and the accept loop.

pub(crate) mod address;
pub(crate) mod exposure;
pub(crate) mod file_limit;
pub(crate) mod listener;
pub(crate) mod socket;
pub(crate) mod tls;
