//! Tasks that run beside a node without keeping it alive.

pub(crate) mod declared;
pub(crate) mod state;
pub(crate) mod uses;
