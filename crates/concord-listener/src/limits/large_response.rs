//! Sends large responses. Each response reserves memory until its client has read it. If a client stops reading, its
//! connection is closed.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{Request, Version};
use axum::response::Response;
use futures::FutureExt as _;
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::service::{Service, service_fn};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use concord_kv::interface::room::{self, Seat};
use concord_kv::limits::{ANSWER_SMALL_BYTES, HTTP_READ_TIMEOUT, HTTP_READ_TIMEOUT_SCARCE};

use crate::connection::progress::Progress;

/// The interval between two checks of a client with a large response.
const LOOK: Duration = Duration::from_millis(250);

/// Marks a response whose client may pause for as long as other requests do not wait for memory. It is an extension of
/// the response.
#[derive(Clone, Copy, Debug)]
pub struct MayPause;

/// How fast a client reads its large responses.
#[derive(Debug, Default)]
pub(crate) struct Pace {
    /// The responses that are being read. HTTP/2 can have many at once.
    answers: Mutex<BTreeMap<u64, Reading>>,
    begun: Notify,
}

#[derive(Clone, Copy, Debug)]
struct Reading {
    /// The time of the last read.
    last: Instant,
    may_pause: bool,
}

impl Pace {
    /// Returns when the client has read nothing of a response for too long. The limit is much shorter while other
    /// requests wait for memory.
    pub(crate) async fn given_up(&self) {
        loop {
            self.begun.notified().await;
            while let Some(is_late) = self.is_late() {
                if is_late {
                    return;
                }
                // The limit can become shorter at any moment, and no event reports that.
                tokio::time::sleep(LOOK).await;
            }
        }
    }

    /// Returns whether the client is too late with a response, or `None` if it has read all of them.
    fn is_late(&self) -> Option<bool> {
        let is_scarce = room::is_scarce();
        let is_late = |reading: &Reading| {
            let patience = match (is_scarce, reading.may_pause) {
                (true, _) => HTTP_READ_TIMEOUT_SCARCE,
                (false, true) => return false,
                (false, false) => HTTP_READ_TIMEOUT,
            };
            reading.last.elapsed() >= patience
        };
        let answers = self.answers.lock();
        (!answers.is_empty()).then(|| answers.values().any(is_late))
    }

    fn begin(self: &Arc<Self>, may_pause: bool) -> Turn {
        let mut answers = self.answers.lock();
        let number = answers.last_key_value().map_or(0, |(last, _)| last + 1);
        let last = Instant::now();
        answers.insert(number, Reading { last, may_pause });
        self.begun.notify_one();
        Turn {
            pace: Arc::clone(self),
            number,
        }
    }

    fn took(&self, number: u64) {
        if let Some(reading) = self.answers.lock().get_mut(&number) {
            reading.last = Instant::now();
        }
    }
}

/// A response that the client has not read completely. Dropped when its last bytes are sent.
#[derive(Debug)]
struct Turn {
    pace: Arc<Pace>,
    number: u64,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.pace.answers.lock().remove(&self.number);
    }
}

/// Returns a service that reserves memory for large responses and sends them in pieces. `reserves_streams`: see
/// [`Application::RESERVES_STREAMS`](crate::Application::RESERVES_STREAMS).
pub(crate) fn in_pieces<S>(
    service: S,
    pace: Arc<Pace>,
    progress: Progress,
    reserves_streams: bool,
) -> impl Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send> + Clone + Send + 'static
where
    S: Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send>
        + Clone
        + Send
        + 'static,
{
    service_fn(move |request: Request<Incoming>| {
        let pace = Arc::clone(&pace);
        let others = (request.version() == Version::HTTP_2).then(|| progress.open());
        let answer = room::scope_on(others, service.call(request)).map(move |(answer, seat)| {
            let Ok(answer) = answer;
            Ok::<_, Infallible>(sent(answer, seat, pace, reserves_streams))
        });
        // Boxed, because the HTTP library moves this future several times.
        Box::pin(answer)
    })
}

fn sent(answer: Response, seat: Option<Seat>, pace: Arc<Pace>, reserves_streams: bool) -> Response {
    let seat = match answer.body().size_hint().exact() {
        Some(bytes) => {
            let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
            if bytes <= ANSWER_SMALL_BYTES {
                return answer;
            }
            Seat::fit(seat, bytes)
        }
        None => seat.filter(|_| reserves_streams),
    };
    let may_pause = answer.extensions().get::<MayPause>().is_some();
    answer.map(|body| {
        Body::new(Pieces {
            body,
            may_pause,
            seat,
            rest: Bytes::new(),
            number: 0,
            pace,
        })
    })
}

/// The bytes of a response, with the memory reserved for them.
struct Seated {
    bytes: Bytes,
    _seat: Option<Seat>,
    _turn: Turn,
}

impl AsRef<[u8]> for Seated {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// A body that is sent in small pieces, which shows how fast the client reads it.
struct Pieces {
    body: Body,
    may_pause: bool,
    seat: Option<Seat>,
    rest: Bytes,
    pace: Arc<Pace>,
    /// The number of `rest` in `pace`.
    number: u64,
}

impl HttpBody for Pieces {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = &mut *self;
        if this.rest.is_empty() {
            let frame = match ready!(Pin::new(&mut this.body).poll_frame(context)) {
                Some(Ok(frame)) => frame,
                end => return Poll::Ready(end),
            };
            match frame.into_data() {
                Ok(bytes) if bytes.len() <= ANSWER_SMALL_BYTES && this.seat.is_none() => {
                    return Poll::Ready(Some(Ok(Frame::data(bytes))));
                }
                // The bytes are a single block of memory, which is in use until its last piece is sent.
                Ok(bytes) => {
                    let turn = this.pace.begin(this.may_pause);
                    this.number = turn.number;
                    this.rest = Bytes::from_owner(Seated {
                        bytes,
                        _seat: this.seat.take(),
                        _turn: turn,
                    });
                }
                Err(frame) => return Poll::Ready(Some(Ok(frame))),
            }
        }
        this.pace.took(this.number);
        let piece = this.rest.split_to(this.rest.len().min(ANSWER_SMALL_BYTES));
        Poll::Ready(Some(Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let rest = self.rest.len() as u64;
        match self.body.size_hint().exact() {
            Some(more) => SizeHint::with_exact(rest + more),
            None => SizeHint::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_response_that_may_pause_can_stay_unread() {
        let pace = Arc::new(Pace::default());
        let begin = Instant::now();
        let watch = pace.begin(true);
        let patience = 10 * HTTP_READ_TIMEOUT;
        assert!(tokio::time::timeout(patience, pace.given_up()).await.is_err());
        let _page = pace.begin(false);
        drop(watch);
        pace.given_up().await;
        assert!(begin.elapsed() < patience + 2 * HTTP_READ_TIMEOUT);
    }
}
