//! One node of Concord: starts it, authorizes and executes its requests, and stops it.
//!
//! It has no builders and no recipes. Applications use the crate `concord-kv`, whose handle calls this one. An
//! interface such as `concord-http` gets a [`LocalNode`] through [`interface`]. Names that `concord-kv` does not
//! re-export may change in any release.

pub mod compression;
mod error;
pub mod limits;
pub mod not_found;
pub mod room;

pub mod config;
pub mod metrics;
pub mod telemetry;
pub mod trace;

pub mod authorizer;
mod full_disk;
pub mod rates;
pub mod service;
mod slow;
pub mod watch;

pub mod backup;
mod bootstrap;
pub mod certificates;
mod compose;
mod dead_members;
pub mod interface;
mod local;
#[cfg(feature = "s3")]
mod s3;
#[cfg(feature = "testing")]
pub mod testing;

pub use compose::{OpenError, OpenErrorKind, open};
pub use local::{LocalNode, Readiness, WeakNode};
