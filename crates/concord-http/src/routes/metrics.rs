//! The endpoint for Prometheus.

use std::sync::Arc;

use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE, VARY};
use axum::response::{IntoResponse as _, Response};

use crate::extract::app::App;
use crate::respond::error::ApiError;
use concord_kv::interface::prometheus::{self, Format, HttpMetrics};

/// Returns the metrics of this node as OpenMetrics text, or in the older Prometheus text format if `Accept` prefers
/// `text/plain`.
///
/// Needs the permission to read the status.
#[utoipa::path(get, path = "/metrics", tag = "health",
    responses((status = 200, description = "The metrics of this node",
        content_type = "application/openmetrics-text", body = String)))]
pub(crate) async fn metrics(app: App, headers: HeaderMap) -> Result<Response, ApiError> {
    let accept = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok());
    let format = Format::accepted(accept.unwrap_or_default());
    let http = app.stats.map(|stats| stats as Arc<dyn HttpMetrics>);
    let text = prometheus::scrape(app.concord.node()?, http, format).await?;
    let described = [(CONTENT_TYPE, format.content_type()), (VARY, ACCEPT.as_str())];
    Ok((described, text).into_response())
}
