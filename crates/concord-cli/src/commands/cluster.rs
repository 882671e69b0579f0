//! Commands for operators of a running cluster.
//!
//! They use the HTTP routes and not the handle, because they concern single nodes, or must work with the servers of
//! an earlier release during an upgrade.

pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod change;
pub(crate) mod choose;
pub(crate) mod health;
pub(crate) mod recover;
pub(crate) mod status;
pub(crate) mod top;
