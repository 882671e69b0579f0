//! Collects the answers of a batch, so that those that are ready share one write.
//!
//! Calls that outlast the start of the response continue in a task. A client that does not read must not stop them,
//! because a call may stand in a line for memory in front of other requests.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use concord_kv::interface::room;
use concord_kv::limits::{ANSWER_SMALL_BYTES, HTTP_READ_TIMEOUT, HTTP_READ_TIMEOUT_SCARCE};
use concord_kv::trace;
use futures::FutureExt as _;
use futures::stream::{self, BoxStream, StreamExt as _};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Frame;

/// The interval between two checks whether the client reads.
const LOOK: Duration = Duration::from_millis(250);

/// The room that the answers of a batch begin with.
const FIRST_BYTES: usize = 8 << 10;

/// The answers that the connection has not taken yet.
pub(super) struct Outbox {
    /// Chunks that are full. Their memory is counted.
    chunks: VecDeque<Bytes>,
    /// The answers behind `chunks`.
    last: Vec<u8>,
    /// The number of calls without an answer.
    missing: usize,
    /// When the connection last took a chunk, or had nothing to take.
    taken: Instant,
}

impl Outbox {
    /// Waits for the first of `count` answers, and returns the body with all of them.
    pub(super) async fn body(mut frames: BoxStream<'static, Frame>, count: usize) -> Body {
        let mut outbox = Self {
            chunks: VecDeque::new(),
            last: Vec::with_capacity(FIRST_BYTES),
            missing: count,
            taken: Instant::now(),
        };
        let mut next = frames.next().await;
        while let Some(frame) = next {
            outbox.push(&frame);
            next = frames.next().now_or_never().flatten();
            if next.is_none() && outbox.missing > 0 {
                // The writes of a batch usually share a commit, whose answers are being handed out now.
                tokio::task::yield_now().await;
                next = frames.next().now_or_never().flatten();
            }
        }
        if outbox.missing == 0 && outbox.chunks.is_empty() {
            return Body::from(outbox.last);
        }
        let shared = Arc::new((Mutex::new(outbox), Notify::new()));
        // The task ends with the body.
        let mut task = JoinSet::new();
        task.spawn(concord_audit::carried(trace::carried(fill(
            frames,
            Arc::clone(&shared),
        ))));
        Body::from_stream(stream::unfold((shared, task), |(shared, mut task)| async move {
            loop {
                let (chunk, missing) = {
                    let mut outbox = shared.0.lock();
                    (outbox.take(), outbox.missing)
                };
                match chunk {
                    Some(chunk) => return Some((Ok::<_, Infallible>(chunk), (shared, task))),
                    None if missing == 0 => return None,
                    None => tokio::select! {
                        biased;
                        () = shared.1.notified() => {}
                        _ = task.join_next() => return None,
                    },
                }
            }
        }))
    }

    fn push(&mut self, frame: &Frame) {
        if self.is_empty() {
            self.taken = Instant::now();
        }
        self.missing = self.missing.saturating_sub(1);
        frame.write(&mut self.last);
        if self.last.len() > ANSWER_SMALL_BYTES {
            self.chunks.push_back(room::counted(mem::take(&mut self.last)));
        }
    }

    fn take(&mut self) -> Option<Bytes> {
        self.taken = Instant::now();
        let last = || (!self.last.is_empty()).then(|| mem::take(&mut self.last).into());
        self.chunks.pop_front().or_else(last)
    }

    fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.last.is_empty()
    }

    /// Drops the answers if the client has not read for too long. Returns whether it did.
    fn give_up(&mut self) -> bool {
        let patience = if room::is_scarce() {
            HTTP_READ_TIMEOUT_SCARCE
        } else {
            HTTP_READ_TIMEOUT
        };
        let is_late = !self.is_empty() && self.taken.elapsed() >= patience;
        if is_late {
            (self.chunks, self.last, self.missing) = (VecDeque::new(), Vec::new(), 0);
        }
        is_late
    }
}

/// Runs the remaining calls, and watches the client until it has all answers.
async fn fill(frames: BoxStream<'static, Frame>, shared: Arc<(Mutex<Outbox>, Notify)>) {
    // This drops the calls with their permits when the last one has ended.
    let mut frames = stream::iter([frames]).flatten();
    let mut look = tokio::time::interval_at(Instant::now() + LOOK, LOOK);
    loop {
        tokio::select! {
            biased;
            Some(frame) = frames.next() => {
                shared.0.lock().push(&frame);
                shared.1.notify_one();
            }
            _ = look.tick() => if shared.0.lock().give_up() {
                return;
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use concord_core::Revision;
    use concord_remote::api::calls::FrameHead;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_end_without_a_reader_whose_answers_are_dropped_in_time() {
        let bytes = Bytes::from(vec![0; ANSWER_SMALL_BYTES]);
        let (ended, end) = tokio::sync::oneshot::channel();
        let frame = || Frame {
            head: FrameHead {
                id: 0,
                is_error: false,
                revision: Revision::EMPTY,
                length: bytes.len(),
            },
            bytes: bytes.clone(),
            _seat: None,
        };
        let (first, second) = (frame(), frame());
        let later = async move {
            // tidy-allow(sleep): the clock is paused.
            tokio::time::sleep(LOOK).await;
            ended.send(()).unwrap();
            second
        };
        let body = Outbox::body(stream::iter([first]).chain(stream::once(later)).boxed(), 2).await;
        end.await.unwrap();
        // tidy-allow(sleep): the clock is paused.
        tokio::time::sleep(2 * HTTP_READ_TIMEOUT).await;
        assert!(axum::body::to_bytes(body, usize::MAX).await.unwrap().is_empty());
    }
}
