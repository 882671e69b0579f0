//! Takes spans out of the queue and exports them in batches.

use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use concord_core::ids::NodeId;

use super::config::{SpanSink, TraceExporter, TracesConfig};
use super::queue::{Gathered, SpanQueue};
use super::span::Span;
use super::{Counts, json};

/// Why spans cannot be exported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ExportError(pub(super) String);

/// The destination of spans.
#[derive(Debug)]
pub(super) enum Exporter {
    Stdout,
    Sink(SpanSink),
    #[cfg(feature = "otlp")]
    Otlp(super::otlp::Otlp),
}

impl Exporter {
    pub(super) fn new(config: &TracesConfig, node_id: NodeId) -> Result<Self, ExportError> {
        match &config.exporter {
            TraceExporter::Stdout => Ok(Self::Stdout),
            TraceExporter::Sink(sink) => Ok(Self::Sink(sink.clone())),
            #[cfg(feature = "otlp")]
            TraceExporter::Otlp { endpoint } => {
                super::otlp::Otlp::new(endpoint, &config.service, node_id).map(Self::Otlp)
            }
            #[cfg(not(feature = "otlp"))]
            TraceExporter::Otlp { .. } => {
                let _ = node_id;
                Err(ExportError(
                    "this build has no OTLP exporter (feature `otlp`)".to_owned(),
                ))
            }
        }
    }

    /// Sends spans. Returns how many of them the destination rejected.
    async fn send(&self, spans: Vec<Span>) -> Result<u64, ExportError> {
        match self {
            Self::Stdout => blocking(move || print(&spans)).await?.map(|()| 0),
            Self::Sink(sink) => {
                let sink = sink.clone();
                let taken = blocking(move || {
                    sink.take(&spans);
                    Ok(())
                });
                taken.await?.map(|()| 0)
            }
            #[cfg(feature = "otlp")]
            Self::Otlp(otlp) => otlp.send(&spans).await,
        }
    }
}

/// Runs `work` on a thread where it may block. A panic becomes an error.
async fn blocking(
    work: impl FnOnce() -> Result<(), ExportError> + Send + 'static,
) -> Result<Result<(), ExportError>, ExportError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| ExportError(format!("the exporter stopped: {error}")))
}

/// Writes one line of JSON for each span.
fn print(spans: &[Span]) -> Result<(), ExportError> {
    let mut out = std::io::stdout().lock();
    for span in spans {
        writeln!(out, "{}", json::of(span)).map_err(|error| ExportError(error.to_string()))?;
    }
    out.flush().map_err(|error| ExportError(error.to_string()))
}

/// Exports spans until the node has stopped, and then the rest of the queue.
pub(super) async fn run(exporter: Exporter, queue: Arc<SpanQueue>, counts: Arc<Counts>) {
    let mut is_failing = false;
    while let Some(Gathered { spans, flushes }) = queue.gather().await {
        if spans.is_empty() {
            // An empty batch means that all spans before the flush were already sent.
            continue;
        }
        let count = u64::try_from(spans.len()).unwrap_or(u64::MAX);
        match exporter.send(spans).await {
            Ok(rejected) => {
                let rejected = rejected.min(count);
                counts.exported.fetch_add(count - rejected, Ordering::Relaxed);
                counts.failed.fetch_add(rejected, Ordering::Relaxed);
                if rejected > 0 && !is_failing {
                    tracing::warn!(rejected, "the collector rejects spans");
                } else if rejected == 0 && is_failing {
                    tracing::info!("spans are exported again");
                }
                is_failing = rejected > 0;
            }
            Err(error) => {
                counts.failed.fetch_add(count, Ordering::Relaxed);
                // Logged once: an outage usually affects many batches.
                if !is_failing {
                    tracing::warn!(%error, "cannot export spans; dropping them until the export works again");
                }
                is_failing = true;
            }
        }
        drop(flushes);
    }
}
