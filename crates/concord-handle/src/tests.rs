//! Tests of a node that need the handle.

mod abandoned;
mod background;
mod backups;
mod failed_steps;
mod feeds;
mod index_checks;
mod lifecycle;
pub(crate) mod link;
mod lookups;
mod outages;
mod polls;
pub(crate) mod scans;
mod shared_indexes;
mod spans;
mod steps;
mod subscriptions;
mod tables;
mod telemetry;
mod text_times;
mod undo;
mod watches;
