//! The stream that follows an election or a service.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::BoxStream;
use futures::{Stream, StreamExt as _};

use crate::error::Error;

/// The current state of an election or a service, and then a new one after each change. It is also a [`Stream`].
#[must_use = "it reads nothing until `next` is awaited"]
pub struct Observation<T>(pub(super) BoxStream<'static, Result<T, Error>>);

impl<T> Observation<T> {
    /// Waits for the next state. Returns `None` after an error. Dropping the future loses no state.
    pub async fn next(&mut self) -> Option<Result<T, Error>> {
        self.0.next().await
    }
}

impl<T> Stream for Observation<T> {
    type Item = Result<T, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl<T> fmt::Debug for Observation<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observation").finish_non_exhaustive()
    }
}
