//! The requests and answers of administration. The handle, the HTTP routes and the command line share them.
//!
//! Their serde form is the JSON of the routes. A request refuses unknown fields, and an answer ignores them.
//! Not here: what an operation does, and how it travels (`concord::admin`).

pub(crate) mod audit;
pub(crate) mod backups;
mod forms;
pub(crate) mod health;
pub(crate) mod members;
pub(crate) mod recovery;
pub(crate) mod restore;
pub(crate) mod settings;
pub(crate) mod status;
