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
//!   number of tenants, queues and services.

mod families;
mod http;
mod reading;
mod text;

use std::sync::Arc;

pub use self::families::{Family, Kind, families};
pub use self::http::HttpMetrics;
use self::reading::Reading;
pub use self::text::Format;
use crate::error::{Error, ErrorKind};
use crate::lifecycle::local::LocalNode;

/// Returns the metrics of a node as text. Without `http`, the families of the HTTP listener have no series.
///
/// # Errors
///
/// `forbidden` if the caller may not read the status.
pub async fn scrape(
    node: &LocalNode,
    http: Option<Arc<dyn HttpMetrics>>,
    format: Format,
) -> Result<String, Error> {
    let reading = Reading::take(node, http)?;
    // This takes some time if there are many tenants.
    let rendered = tokio::task::spawn_blocking(move || text::render(reading, format)).await;
    rendered.map_err(|_| Error::new(ErrorKind::ShuttingDown, "the node is shutting down"))?
}
