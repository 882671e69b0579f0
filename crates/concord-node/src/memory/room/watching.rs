//! The memory of watchers whose events are sent to clients.
//!
//! A watcher learns the size of its events only by reading them, and must not hold them while it waits. So it waits for
//! a [`Turn`] first, and then reads. Its interface counts the answer before it yields to another task.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::FutureExt as _;
use tokio::sync::oneshot;

use super::part::{ANSWERS, Seat, Usage, WATCH_PAGES};
use crate::limits::WATCH_PAGE_BYTES;

/// How long a turn stays reserved. A watcher is not polled while its client reads nothing.
const TURN_LASTS: Duration = Duration::from_millis(100);

/// Returns the use of the memory for events that watchers have read ahead.
pub fn watch_pages_usage() -> Usage {
    WATCH_PAGES.usage()
}

/// Whether a watcher could keep a page of the full size.
pub(crate) fn has_room_for_page() -> bool {
    WATCH_PAGES.used() + WATCH_PAGE_BYTES <= WATCH_PAGES.size()
}

/// Reserves memory for events that are read ahead. `None`: the watcher must drop them, and read them again later.
pub(crate) fn keep_page(bytes: usize) -> Option<Seat> {
    WATCH_PAGES.try_take(bytes)
}

/// Counts the memory of a client that waits for jobs. It comes from the part for pages, which watchers can do without.
#[doc(hidden)]
pub fn count_waiting(bytes: usize) -> Seat {
    WATCH_PAGES.count(bytes)
}

/// A place in the line for the memory of answers. A task stands in the line, so that a watcher that is not polled stops
/// nobody.
#[derive(Debug)]
pub(crate) struct Turn {
    bytes: usize,
    granted: oneshot::Receiver<Granted>,
}

/// Keeps the memory of a turn until it is dropped, or for [`TURN_LASTS`].
pub(crate) type Granted = oneshot::Sender<()>;

impl Turn {
    /// Joins the line for an answer of about this size.
    pub(crate) fn new(bytes: usize) -> Self {
        let bytes = bytes.min(ANSWERS.size() / 4 * 3);
        let (mut sender, granted) = oneshot::channel();
        tokio::spawn(async move {
            let _seat = tokio::select! {
                biased;
                () = sender.closed() => return,
                seat = ANSWERS.take(bytes) => seat,
            };
            let (grant, used) = oneshot::channel();
            drop(sender.send(grant));
            drop(tokio::time::timeout(TURN_LASTS, used).await);
        });
        Self { bytes, granted }
    }

    /// Completes when the watcher may read.
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Granted> {
        let granted = ready!(self.granted.poll_unpin(context));
        // The answers of earlier turns may have been larger than their reservations.
        match granted {
            Ok(granted) if !granted.is_closed() && ANSWERS.used() <= ANSWERS.size() => Poll::Ready(granted),
            Ok(_) | Err(_) => {
                *self = Self::new(self.bytes);
                context.waker().wake_by_ref();
                Poll::Pending
            }
        }
    }
}
