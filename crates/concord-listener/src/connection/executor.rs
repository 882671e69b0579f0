//! Runs the requests of an HTTP/2 connection in the task of the connection.
//!
//! ```text
//!   socket ─▶ HTTP library ─▶ Requests ─▶ Running: all requests of the connection
//!      ▲                                     │
//!      └────────── one write ◀── Coalesced ◀──┘ all responses that are ready
//! ```
//!
//! With a task for each request, each response would need a switch between threads and a write of its own. For a small
//! request, both cost more than the request itself.

use std::mem;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use concord_raft::tasks::Signal;
use futures::StreamExt as _;
use futures::future::{BoxFuture, CatchUnwind, FutureExt as _};
use futures::stream::FuturesUnordered;
use hyper::rt::Executor;
use parking_lot::Mutex;

use crate::connection::progress::Progress;

/// The requests that the HTTP library has received and that do not run yet. HTTP/1 does not use it.
#[derive(Clone, Default)]
pub(crate) struct Requests(Arc<Received>);

#[derive(Default)]
struct Received {
    new: Mutex<Vec<BoxFuture<'static, ()>>>,
    has_any: AtomicBool,
    progress: Progress,
}

impl Requests {
    /// Returns an empty list that counts the open requests in `progress`.
    pub(crate) fn counted_in(progress: Progress) -> Self {
        Self(Arc::new(Received {
            progress,
            ..Received::default()
        }))
    }

    /// Whether the connection has received a request of HTTP/2.
    pub(crate) fn are_http2(&self) -> bool {
        self.0.has_any.load(Ordering::Relaxed)
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for Requests {
    fn execute(&self, request: F) {
        self.0.has_any.store(true, Ordering::Relaxed);
        self.0.progress.set_open(self.0.progress.open() + 1);
        self.0.new.lock().push(Box::pin(request));
    }
}

/// The requests of a connection that wait for something, such as the disk.
pub(crate) struct Running {
    received: Requests,
    /// Like a task of its own, a request that panics does not end the others.
    requests: FuturesUnordered<CatchUnwind<AssertUnwindSafe<BoxFuture<'static, ()>>>>,
    /// Says whether the HTTP library or the socket must be polled again.
    signal: Arc<Signal>,
    /// The waker of `signal`.
    waker: Waker,
    /// The same for `requests`. That set wakes itself after it has polled all of them, for which the runtime would wake
    /// another thread.
    ready: Arc<Signal>,
    ready_waker: Waker,
}

impl Running {
    pub(crate) fn new(received: Requests) -> Self {
        let (signal, ready) = (Arc::new(Signal::default()), Arc::new(Signal::default()));
        Self {
            received,
            requests: FuturesUnordered::new(),
            waker: Waker::from(Arc::clone(&signal)),
            signal,
            ready_waker: Waker::from(Arc::clone(&ready)),
            ready,
        }
    }

    /// Polls the connection and its requests until all of them wait, and calls `send` after each round. The requests end
    /// with the connection.
    ///
    /// The connection is polled only if it was woken, because a poll of the HTTP library costs as much as a small
    /// request. A response wakes it, and is sent in the same call.
    pub(crate) fn poll<C: Future>(
        &mut self,
        mut connection: Pin<&mut C>,
        mut send: impl FnMut(&mut Context<'_>),
        context: &mut Context<'_>,
    ) -> Poll<C::Output> {
        self.signal.register(context.waker());
        let mut signalled = Context::from_waker(&self.waker);
        for _ in 0..ROUNDS_MAX {
            if self.signal.begin_round() {
                let ended = connection.as_mut().poll(&mut signalled);
                let new = mem::take(&mut *self.received.0.new.lock());
                if ended.is_ready() {
                    return ended;
                }
                let new = new.into_iter().map(|new| AssertUnwindSafe(new).catch_unwind());
                self.requests.extend(new);
            }
            if !self.requests.is_empty() {
                self.ready.register(context.waker());
                let mut woken = Context::from_waker(&self.ready_waker);
                self.ready.begin_round();
                while let Poll::Ready(Some(_)) = self.requests.poll_next_unpin(&mut woken) {}
                self.received.0.progress.set_open(self.requests.len());
            }
            if !self.requests.is_empty() && !self.ready.end_round() || self.signal.is_woken() {
                // More output follows.
                continue;
            }
            send(&mut signalled);
            if self.signal.end_round() {
                return Poll::Pending;
            }
        }
        // Other connections have their turn.
        send(&mut signalled);
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

/// The number of times that a connection is polled before other tasks get their turn.
const ROUNDS_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn};
    use std::pin::pin;

    use tokio::sync::{mpsc, oneshot};

    use super::*;

    /// A request that waits or panics does not affect the others, and the connection sees each response.
    #[tokio::test]
    async fn requests_of_a_connection_are_independent() {
        let requests = Requests::default();
        assert!(!requests.are_http2());
        let (answer, answered) = oneshot::channel();
        requests.execute(pending());
        requests.execute(async { panic!("the test plans this panic") });
        requests.execute(async { answer.send("done").unwrap() });
        assert!(requests.are_http2());
        let mut running = Running::new(requests);
        let mut connection = pin!(answered);
        let seen = poll_fn(|context| running.poll(connection.as_mut(), |_| {}, context)).await;
        assert_eq!(seen, Ok("done"));
        assert_eq!(running.requests.len(), 1);
    }

    /// The runtime would wake another thread for a task that wakes itself.
    #[test]
    fn a_request_that_waits_does_not_wake_the_task() {
        let (requests, task) = (Requests::default(), Arc::new(Signal::default()));
        let (respond, responds) = oneshot::channel::<()>();
        requests.execute(responds.map(drop));
        let (mut running, waker) = (Running::new(requests), Waker::from(Arc::clone(&task)));
        task.begin_round();
        let polled = running.poll(pin!(pending::<()>()), |_| {}, &mut Context::from_waker(&waker));
        assert!(polled.is_pending() && !task.is_woken());
        respond.send(()).unwrap();
        assert!(task.is_woken());
    }

    /// A connection that counts how often it is polled.
    struct Counted {
        polls: usize,
        wakers: mpsc::UnboundedSender<Waker>,
        end: oneshot::Receiver<()>,
    }

    impl Future for Counted {
        type Output = usize;

        fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<usize> {
            self.polls += 1;
            self.wakers.send(context.waker().clone()).unwrap();
            let polls = self.polls;
            self.end.poll_unpin(context).map(|_| polls)
        }
    }

    /// Only its own wakes poll a connection. One during a request counts, and needs no turn of the task.
    #[tokio::test]
    async fn a_connection_is_polled_only_when_it_is_woken() {
        let (wakers, mut woken) = mpsc::unbounded_channel();
        let (end, ended) = oneshot::channel();
        let (respond, responds) = oneshot::channel();
        let requests = Requests::default();
        requests.execute(async move {
            responds.await.unwrap();
            // As the library does for each response.
            let waker: Waker = woken.recv().await.unwrap();
            waker.wake();
            pending().await
        });
        let mut running = Running::new(requests);
        let connection = Counted {
            polls: 0,
            wakers,
            end: ended,
        };
        let mut connection = pin!(connection);
        let mut sends = 0;
        let mut poll = |context: &mut Context<'_>| {
            let polled = running.poll(connection.as_mut(), |_| sends += 1, context);
            Poll::Ready((polled, sends))
        };
        assert_eq!(poll_fn(&mut poll).await, (Poll::Pending, 1));
        assert_eq!(
            poll_fn(&mut poll).await,
            (Poll::Pending, 2),
            "nothing has woken it"
        );
        respond.send(()).unwrap();
        assert_eq!(
            poll_fn(&mut poll).await,
            (Poll::Pending, 3),
            "one write after the response"
        );
        end.send(()).unwrap();
        assert_eq!(poll_fn(&mut poll).await, (Poll::Ready(3), 3));
    }

    /// A connection that always has more to do leaves the processor to others.
    #[tokio::test]
    async fn a_busy_connection_gives_others_their_turn() {
        let mut running = Running::new(Requests::default());
        let mut polls = 0;
        let connection = poll_fn(|context| {
            polls += 1;
            context.waker().wake_by_ref();
            Poll::<()>::Pending
        });
        let mut connection = pin!(connection);
        let polled = poll_fn(|context| Poll::Ready(running.poll(connection.as_mut(), |_| {}, context))).await;
        assert_eq!(polled, Poll::Pending);
        assert_eq!(polls, ROUNDS_MAX);
    }
}
