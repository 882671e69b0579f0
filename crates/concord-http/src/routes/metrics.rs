//! The endpoint for Prometheus.

use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE, VARY};
use axum::response::{IntoResponse as _, Response};

use crate::extract::app::App;
use crate::prometheus::{self, Format, Reading};
use crate::respond::error::ApiError;
use concord_kv::{Error, ErrorKind};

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
    let reading = Reading::take(&app.concord, app.stats)?;
    // This takes some time if there are many tenants.
    let rendered = tokio::task::spawn_blocking(move || prometheus::render(reading, format)).await;
    let text = rendered.map_err(|_| Error::new(ErrorKind::ShuttingDown, "the node is shutting down"))??;
    let described = [(CONTENT_TYPE, format.content_type()), (VARY, ACCEPT.as_str())];
    Ok((described, text).into_response())
}
