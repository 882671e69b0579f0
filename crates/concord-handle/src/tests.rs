//! Tests of a node that need the handle.

mod background;
mod backups;
mod lifecycle;
pub(crate) mod link;
mod subscriptions;
mod tables;
mod telemetry;
mod watches;
