//! Traces of single requests, from the interface that received them to every replica that applied them.
//!
//! ```text
//!   traceparent ─> interface: sampled? ─no─> nothing more is done
//!                        │ yes
//!     HTTP span ── concord.write ── concord.propose ══ ids in the proposal ══> the log of every node
//!         │                                                                     │ concord.log, .commit, .apply
//!         └── spans ──> a bounded queue ──> exporter (of that node) <───────────┘
//! ```
//!
//! The sampling decision is made once, before any work for the trace. A span is created when it ends, from two readings
//! of the clock, so the log and apply only do extra work for traced requests. Spans contain no keys, values or secrets.
//! If the queue is full, spans are dropped and counted; no request waits for an exporter. Settings and the names of
//! spans: `docs/operations/tracing.md`.

mod clock;
pub(crate) mod config;
mod context;
mod export;
mod json;
#[cfg(feature = "otlp")]
mod otlp;
#[cfg(feature = "otlp")]
mod otlp_variables;
mod queue;
mod sampler;
mod span;
mod steps;
#[cfg(test)]
mod tests;

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use concord_core::ids::NodeId;
use concord_core::trace::TraceContext;
use concord_raft::tasks::spawn_alone;
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::clock::WallClock;
use self::config::TracesConfig;
pub use self::context::TraceParent;
use self::queue::SpanQueue;
use self::sampler::Sampler;
pub use self::span::{Span, SpanKind, SpanValue};
use crate::error::Error;

/// The sampling decision that applies to the current task.
#[derive(Clone, Copy, Debug)]
enum Scope {
    /// The request is not traced.
    Unsampled,
    /// The request is traced, and new spans become children of this span.
    Within(TraceContext),
}

tokio::task_local! {
    static SCOPE: Scope;
}

/// The sender of a node's spans. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Traces {
    /// `None`: tracing is off.
    shared: Option<Arc<Shared>>,
}

#[derive(Debug)]
struct Shared {
    sampler: Sampler,
    queue: Arc<SpanQueue>,
    counts: Arc<Counts>,
    clock: WallClock,
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.queue.close();
    }
}

/// The number of spans by result.
#[derive(Debug, Default)]
pub struct Counts {
    exported: AtomicU64,
    dropped: AtomicU64,
    failed: AtomicU64,
}

impl Counts {
    /// Returns the counts by result. They are all zero for a node without tracing.
    pub(crate) fn each(counts: Option<&Self>) -> [(&'static str, u64); 3] {
        let of =
            |count: fn(&Self) -> &AtomicU64| counts.map_or(0, |counts| count(counts).load(Ordering::Relaxed));
        [
            ("exported", of(|counts| &counts.exported)),
            ("dropped", of(|counts| &counts.dropped)),
            ("failed", of(|counts| &counts.failed)),
        ]
    }
}

impl Traces {
    /// Returns a sender for a node without tracing.
    pub const fn off() -> Self {
        Self { shared: None }
    }

    /// Starts an exporter. Must be called inside a tokio runtime.
    pub fn start(config: &TracesConfig, node_id: NodeId) -> Result<Self, export::ExportError> {
        let counts = Arc::new(Counts::default());
        let queue = Arc::new(SpanQueue::default());
        let exporter = export::Exporter::new(config, node_id)?;
        spawn_alone(export::run(exporter, Arc::clone(&queue), Arc::clone(&counts)));
        let shared = Shared {
            sampler: Sampler::new(config.sample, config.follow),
            queue,
            counts,
            clock: WallClock::new(),
        };
        Ok(Self {
            shared: Some(Arc::new(shared)),
        })
    }

    /// Whether tracing is enabled on this node.
    pub fn is_on(&self) -> bool {
        self.shared.is_some()
    }

    /// Returns the number of spans by result.
    pub(crate) fn counts(&self) -> Option<&Counts> {
        self.shared.as_ref().map(|shared| &*shared.counts)
    }

    /// Waits for a short time until all finished spans are sent.
    pub(crate) async fn flush(&self) {
        let Some(shared) = &self.shared else { return };
        let (sent, flushed) = oneshot::channel();
        shared.queue.flush(sent);
        // The sender is dropped and never sends a value.
        drop(tokio::time::timeout(FLUSH, flushed).await);
    }

    /// Makes the sampling decision for a request that an interface received, possibly as a part of the sender's trace.
    pub fn arrive(&self, parent: Option<TraceParent>, kind: SpanKind) -> Arrival {
        let Some(shared) = &self.shared else {
            return Arrival::Off;
        };
        match shared.sampler.decide(parent) {
            true => Arrival::Sampled(Active::new(shared, "", kind, parent.map(TraceParent::context))),
            false => Arrival::Unsampled,
        }
    }

    /// Starts a span within the current task. If no sampling decision was made for the task, this call makes it.
    pub(crate) fn begin(&self, name: &'static str) -> Option<Active> {
        let shared = self.shared.as_ref()?;
        match SCOPE.try_with(|scope| *scope) {
            Ok(Scope::Unsampled) => None,
            Ok(Scope::Within(parent)) => Some(Active::new(shared, name, SpanKind::Internal, Some(parent))),
            Err(_) => shared
                .sampler
                .decide(None)
                .then(|| Active::new(shared, name, SpanKind::Internal, None)),
        }
    }

    /// Starts a child span if the current task is traced.
    pub(crate) fn child(&self, name: &'static str) -> Option<Active> {
        let shared = self.shared.as_ref()?;
        match SCOPE.try_with(|scope| *scope) {
            Ok(Scope::Within(parent)) => Some(Active::new(shared, name, SpanKind::Internal, Some(parent))),
            Ok(Scope::Unsampled) | Err(_) => None,
        }
    }
}

impl Shared {
    fn send(&self, span: Span) {
        if !self.queue.push(span) {
            self.counts.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The sampling decision for a request.
#[derive(Debug)]
pub enum Arrival {
    /// Tracing is off.
    Off,
    /// The request is not traced.
    Unsampled,
    /// The request is traced, and this is its span.
    Sampled(Active),
}

/// A running span. It is exported only after a call of [`Active::finish`]: a dropped span is discarded.
#[derive(Debug)]
pub struct Active {
    shared: Arc<Shared>,
    began: Instant,
    span: Span,
}

impl Active {
    fn new(shared: &Arc<Shared>, name: &'static str, kind: SpanKind, parent: Option<TraceContext>) -> Self {
        let trace_id = parent.map_or_else(|| shared.sampler.trace_id(), TraceContext::trace_id);
        let span = Span::new(name.into(), kind, trace_id, shared.sampler.span_id());
        Self {
            shared: Arc::clone(shared),
            began: Instant::now(),
            span: span.under(parent.map(TraceContext::span_id)),
        }
    }

    /// Returns the context for child spans.
    pub fn context(&self) -> Option<TraceContext> {
        TraceContext::new(self.span.trace_id, self.span.span_id)
    }

    /// Changes the name of the span.
    pub fn rename(&mut self, name: String) {
        self.span.name = name.into();
    }

    /// Adds an attribute.
    pub fn set(&mut self, name: &'static str, value: impl Into<SpanValue>) {
        self.span.attributes.push((name, value.into()));
    }

    /// Marks the span as failed with this error code.
    pub fn fail(&mut self, code: impl Into<String>) {
        self.span.error = Some(code.into());
    }

    /// Ends the span now.
    pub fn finish(mut self) {
        self.shared
            .clock
            .stamp(&mut self.span, self.began..Instant::now());
        self.shared.send(self.span);
    }

    /// Ends the span with the outcome of the work.
    pub(crate) fn finish_with<T>(mut self, outcome: &Result<T, Error>) {
        if let Err(error) = outcome {
            self.fail(error.code());
        }
        self.finish();
    }
}

/// Runs `work` under a span, if there is one.
pub async fn within<T>(span: Option<&Active>, work: impl Future<Output = T>) -> T {
    let work = pin!(work);
    match span.and_then(Active::context) {
        Some(context) => SCOPE.scope(Scope::Within(context), work).await,
        None => work.await,
    }
}

/// Runs the work of a request that is not traced.
// Not `async`: that would make the future twice as large as `work`.
pub fn unsampled<T>(work: impl Future<Output = T>) -> impl Future<Output = T> {
    SCOPE.scope(Scope::Unsampled, work)
}

/// Keeps the sampling decision of the current request for work that continues in another task.
pub fn carried<T>(work: impl Future<Output = T>) -> impl Future<Output = T> {
    SCOPE.scope(SCOPE.try_with(|scope| *scope).unwrap_or(Scope::Unsampled), work)
}

/// Runs `work` with a span of the program as the parent of all spans that the node creates for it, if that span is
/// sampled. It has the same effect as the header `traceparent` over HTTP.
///
/// ```no_run
/// # async fn example(db: concord_kv::Concord) -> Result<(), concord_kv::Error> {
/// use concord_kv::trace::{TraceParent, scope};
///
/// let parent: TraceParent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".parse().unwrap();
/// scope(parent, async { db.put("greeting", "hello").await }).await?;
/// # Ok(())
/// # }
/// ```
pub async fn scope<T>(parent: TraceParent, work: impl Future<Output = T>) -> T {
    let scope = match parent.is_sampled() {
        true => Scope::Within(parent.context()),
        false => Scope::Unsampled,
    };
    SCOPE.scope(scope, work).await
}

/// How long spans are collected before they are sent together.
const GATHER: Duration = Duration::from_secs(1);
/// How long a stopping node waits for its last spans to be sent.
const FLUSH: Duration = Duration::from_secs(2);
