//! Gives each request that an application awaits one span of `tracing`, with its operation and its error code.
//!
//! A span has no key, value or message, because those are the data of users. Callers ask [`is_on`] first, which is one load and
//! one comparison. A disabled span would cost more, above all with the feature `log` of `tracing`.
//!
//! Not here: the spans that a node exports itself (`concord-node`).

use tokio::task::futures::TaskLocalFuture;
use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing::{Instrument as _, Level, Span, field};

use super::Operation;
use crate::error::Error;

tokio::task_local! {
    /// Whether requests get no span: in background work, and within a request that has its span.
    static IS_UNTRACED: bool;
}

/// Returns whether any subscriber may want the spans.
#[inline]
pub(super) fn is_on() -> bool {
    Level::DEBUG <= STATIC_MAX_LEVEL && Level::DEBUG <= LevelFilter::current()
}

fn is_untraced() -> bool {
    IS_UNTRACED.try_with(|is_untraced| *is_untraced).unwrap_or(false)
}

/// Runs background work, whose requests get no spans.
pub(crate) fn untraced<F: Future>(work: F) -> TaskLocalFuture<bool, F> {
    IS_UNTRACED.scope(true, work)
}

/// Runs code of the application within background work, so that its requests get their spans again.
pub(crate) fn of_application<F: Future>(work: F) -> TaskLocalFuture<bool, F> {
    IS_UNTRACED.scope(false, work)
}

/// Lets work that the caller awaits continue in another task, with the spans that it would have here.
pub(super) fn inherited<F: Future>(work: F) -> impl Future<Output = F::Output> {
    let parent = if is_on() { Span::current() } else { Span::none() };
    IS_UNTRACED.scope(is_untraced(), work).instrument(parent)
}

/// Runs a request in its span. The span begins with the first poll, so its parent is the span in which it is awaited.
pub(super) async fn within<T>(
    operation: &str,
    request: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    if !is_on() || is_untraced() {
        return request.await;
    }
    let span = span_of(operation);
    let outcome = untraced(request).instrument(span.clone()).await;
    if let Err(error) = &outcome {
        span.record("error", error.code());
    }
    outcome
}

fn span_of(operation: &str) -> Span {
    tracing::debug_span!(target: "concord::request", "concord.request", operation, error = field::Empty)
}

/// Starts an operation, within a span if they are on.
#[inline]
pub(super) fn traced<'a, T: Send + 'a>(
    operation: &'static str,
    start: impl FnOnce() -> Operation<'a, Result<T, Error>> + Send + 'a,
) -> Operation<'a, Result<T, Error>> {
    if is_on() {
        return start_within(operation, Box::new(start));
    }
    start()
}

/// Boxed, so that the compiler builds the future once for each type of answer.
type Start<'a, T> = Box<dyn FnOnce() -> Operation<'a, Result<T, Error>> + Send + 'a>;

#[cold]
fn start_within<'a, T: Send + 'a>(
    operation: &'static str,
    start: Start<'a, T>,
) -> Operation<'a, Result<T, Error>> {
    Operation::boxed(Box::pin(within(operation, async move { start().await })))
}

/// Returns the name of the write for [`around`], or `None` if spans are off.
#[inline]
pub(super) fn name_of_write(request: &concord_core::request::Request) -> Option<&'static str> {
    is_on().then(|| request.command.facts().kind.metric_name())
}

/// Puts an operation that does nothing before its first poll into a span, if it has a name.
#[inline]
pub(super) fn around<'a, T: Send + 'a>(
    operation: Option<&'static str>,
    request: Operation<'a, Result<T, Error>>,
) -> Operation<'a, Result<T, Error>> {
    match operation {
        Some(operation) => start_within(operation, Box::new(move || request)),
        None => request,
    }
}

/// Returns the operation for the type of an administrative request: `create_backup` for `CreateBackup`.
pub(super) fn name_of_type(name: &str) -> String {
    let mut words = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push('_');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}
