//! The future of a running operation.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::future::{BoxFuture, TryFutureExt as _};
use tokio::task::coop;

use super::background::note_failure;
use crate::error::Error;

/// The future of an operation. The builder does nothing until it is awaited. If you drop this future early, the
/// outcome of a write is unknown, as after a timeout.
pub struct Operation<'a, T>(State<'a, T>);

enum State<'a, T> {
    /// The answer was available without a wait. This needs no allocation.
    Ready(Option<T>),
    Waiting(BoxFuture<'a, T>),
}

impl<'a, T> Operation<'a, T> {
    pub(super) fn ready(answer: T) -> Self {
        Self(State::Ready(Some(answer)))
    }

    /// Wraps another operation, which records its own failure.
    pub(super) const fn boxed(future: BoxFuture<'a, T>) -> Self {
        Self(State::Waiting(future))
    }

    /// Returns the answer if it needed no wait.
    #[cfg(feature = "embedded")]
    pub(super) const fn answer(&self) -> Option<&T> {
        match &self.0 {
            State::Ready(answer) => answer.as_ref(),
            State::Waiting(_) => None,
        }
    }

    /// Continues with `next` once the answer is available: immediately, if neither operation needs a wait.
    pub(super) fn and_then<U: Send + 'a>(
        self,
        next: impl FnOnce(T) -> Operation<'a, U> + Send + 'a,
    ) -> Operation<'a, U>
    where
        T: Send + 'a,
    {
        match self.0 {
            State::Ready(answer) => next(answer.expect("a future is not polled after it is ready")),
            State::Waiting(future) => {
                Operation(State::Waiting(Box::pin(async move { next(future.await).await })))
            }
        }
    }
}

impl<'a, T> Operation<'a, Result<T, Error>> {
    pub(crate) fn waiting(future: impl Future<Output = Result<T, Error>> + Send + 'a) -> Self {
        Self(State::Waiting(Box::pin(future.inspect_err(note_failure))))
    }
}

// The answer is moved out of the future and never pinned.
impl<T> Unpin for Operation<'_, T> {}

impl<T> Future for Operation<'_, T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        match &mut self.0 {
            State::Ready(answer) => {
                // A caller that reads in a loop must let other tasks run, even if no answer needs a wait.
                ready!(coop::poll_proceed(context)).made_progress();
                Poll::Ready(answer.take().expect("a future is not polled after it is ready"))
            }
            State::Waiting(future) => future.as_mut().poll(context),
        }
    }
}

impl<T> fmt::Debug for Operation<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Operation").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::Operation;

    #[tokio::test]
    async fn a_loop_of_answers_lets_other_tasks_run() {
        let ran = Arc::new(AtomicBool::new(false));
        let other = Arc::clone(&ran);
        let task = tokio::spawn(async move { other.store(true, Ordering::Relaxed) });
        for _ in 0..10_000 {
            Operation::ready(()).await;
        }
        assert!(ran.load(Ordering::Relaxed), "one task had the thread for itself");
        task.await.expect("it ends");
    }
}
