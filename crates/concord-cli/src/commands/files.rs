//! Commands that work on local files and need no running node.

pub(crate) mod cert;
pub(crate) mod config;
pub(crate) mod context;
pub(crate) mod doctor;
mod loss;
pub(crate) mod manual;
pub(crate) mod recover;
