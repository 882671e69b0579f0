//! The configuration of traces: which requests are traced, and where their spans are sent.

use std::fmt;
use std::sync::Arc;

use crate::configuration::settings::ConfigError;
use crate::observability::trace::Span;

/// The default collector.
pub(crate) const OTLP_ENDPOINT: &str = "http://127.0.0.1:4318";
/// The default `service.name`.
pub(super) const SERVICE: &str = "concord";

/// The traces of a node.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TracesConfig {
    /// Where spans are sent.
    pub exporter: TraceExporter,
    /// The fraction of requests to trace, from 0 to 1. It applies to requests that arrive without a sampling decision.
    pub sample: f64,
    /// Whether to follow the sender's sampling decision in `traceparent`.
    pub follow: bool,
    /// The `service.name` of the spans. `OTEL_SERVICE_NAME` replaces the default.
    pub service: String,
}

/// Where spans are sent.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum TraceExporter {
    /// Writes each span as one line of JSON to standard output, for development.
    Stdout,
    /// Sends spans to a collector, by OTLP over HTTP. Requires the feature `otlp`.
    Otlp {
        /// The address of the collector, with or without `/v1/traces`.
        endpoint: String,
    },
    /// Passes spans to the program that embeds the node.
    Sink(SpanSink),
}

/// A function that receives batches of spans. It may block, because it runs on a thread for blocking work. While it is
/// busy, spans that exceed the queue are dropped and counted. If it panics, only its current spans are lost.
#[derive(Clone)]
pub struct SpanSink(Arc<Take>);

type Take = dyn Fn(&[Span]) + Send + Sync;

impl SpanSink {
    /// Creates a sink that calls this function.
    pub fn new(take: impl Fn(&[Span]) + Send + Sync + 'static) -> Self {
        Self(Arc::new(take))
    }

    pub(crate) fn take(&self, spans: &[Span]) {
        (self.0)(spans);
    }
}

impl fmt::Debug for SpanSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SpanSink")
    }
}

impl TracesConfig {
    /// Returns a configuration that traces one request in a hundred and follows the decisions of senders.
    pub fn new(exporter: TraceExporter) -> Self {
        Self {
            exporter,
            sample: 0.01,
            follow: true,
            service: SERVICE.to_owned(),
        }
    }

    /// Sets the fraction of requests to trace, from 0 to 1.
    #[must_use]
    pub fn sample(mut self, part: f64) -> Self {
        self.sample = part;
        self
    }
}

pub(crate) fn check(traces: &TracesConfig) -> Result<(), ConfigError> {
    if !(0.0..=1.0).contains(&traces.sample) {
        return Err(ConfigError::invalid("traces.sample", "must be between 0 and 1"));
    }
    let TraceExporter::Otlp { endpoint } = &traces.exporter else {
        return Ok(());
    };
    let address = endpoint
        .strip_prefix("http://")
        .or_else(|| endpoint.strip_prefix("https://"));
    if !address.is_some_and(|address| !address.is_empty() && !address.contains(['?', '#', '@', ' '])) {
        let reason = "must be http://host:port or https://host:port";
        return Err(ConfigError::invalid("traces.endpoint", reason));
    }
    Ok(())
}
