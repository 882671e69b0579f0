//! The metrics of a node for Prometheus.
//!
//! ```text
//!   service ──> Requests ─┐
//!   raft ─────> its stats ┼──> Reading ──> families ──> text
//!   views ────────────────┘    one for each scrape
//! ```
//!
//! - Events are counted where they occur, with relaxed atomic additions. All other values are read during a scrape.
//! - One table of families is the source of the served metrics, `docs/reference/metrics.md`, the dashboard and the alerts.
//! - Nothing is global: two nodes in one process have separate metrics.
//! - Labels have few values, which are known in advance. The exceptions are the ids of members and of a limited
//!   number of tenants and queues.

mod families;
mod http;
mod reading;
mod text;

pub use self::families::{Family, Kind, families};
pub(crate) use self::http::{Connected, HttpStats};
pub(crate) use self::reading::Reading;
pub(crate) use self::text::{Format, render};
