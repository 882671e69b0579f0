//! Reads the parts of a request strictly: its caller, path, parameters, headers and body.

pub(crate) mod app;
pub(crate) mod body;
pub(crate) mod condition;
pub(crate) mod idempotency;
pub(crate) mod params;
pub(crate) mod write_id;
