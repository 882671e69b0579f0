//! Tests of a node that need the handle.

mod backups;
mod lifecycle;
mod telemetry;
mod watches;
