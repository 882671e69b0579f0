//! The path of a request through a node: authorization, limits, execution and watches.
//!
//! `service` is the entry. A rule belongs here if it holds for every interface: Rust, HTTP and etcd.

pub mod authorizer;
pub mod compression;
pub(crate) mod disk_questions;
pub(crate) mod disks;
pub mod not_found;
mod quota_errors;
pub mod rates;
pub mod service;
pub mod watch;
