//! What a node reports about itself: metrics, traces, events, slow requests, and the health of the cluster.
//!
//! `inquiry` asks all members, for the health check, the search of audit logs and the comparison of states.

pub mod inquiry;
pub mod metrics;
pub mod prometheus;
pub(crate) mod slow_log;
pub mod telemetry;
pub mod trace;
