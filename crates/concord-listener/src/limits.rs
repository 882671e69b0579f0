//! The time and memory that one client may take: idle connections, slow readers, large responses and clients without a token.

pub(crate) mod idle;
pub(crate) mod large_response;
pub(crate) mod unauthenticated;
pub(crate) mod write_timeout;
