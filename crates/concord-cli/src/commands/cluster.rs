//! Commands for operators of a running cluster.
//!
//! They give the typed requests of `concord_kv::interface::admin` to a `Target`, and print the answers.

pub(crate) mod audit;
pub(crate) mod backup;
pub(crate) mod change;
pub(crate) mod choose;
pub(crate) mod health;
pub(crate) mod recover;
pub(crate) mod status;
pub(crate) mod top;
