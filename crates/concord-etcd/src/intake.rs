//! Limits the messages of a request while they arrive: their size, their memory, and the time for each of them.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::{Bytes, HttpBody};
use concord_kv::Error;
use concord_kv::interface::room::{self, Upload};
use concord_kv::limits::{BODY_FREE_BYTES, BODY_SMALL_BYTES, HTTP_BODY_TIMEOUT, STREAM_BYTES};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::{Frame, SizeHint};
use tokio::time::Sleep;
use tonic::Status;

use crate::error::{EtcdError, status};
use crate::limits::WITHOUT_TOKEN_BYTES_MAX;

/// The largest size of a compressed message after it is unpacked: the limit of the gRPC library.
const UNPACKED_BYTES_MAX: usize = 4 << 20;

/// The highest ratio that gzip can reach.
const GZIP_RATIO_MAX: usize = 1_032;

/// The bytes before each message: one for compression, and the length.
pub(crate) const PREFIX_BYTES: usize = 5;

/// The body of a gRPC request.
pub(crate) struct Intake<B> {
    body: B,
    frame: Position,
    /// Completes when requests without an end have to end. `None`: the request has one message.
    stopping: Option<BoxFuture<'static, ()>>,
    lacks_token: bool,
    /// The largest message of a client with a token.
    bytes_max: usize,
    /// Whether the request counts against the budget because its body has not begun.
    is_idle: bool,
    /// The number of bytes that have arrived.
    received: usize,
    /// `None` for most requests: they are small and arrive at once.
    arriving: Option<Box<Arriving>>,
}

/// The limits of a message that is large or arrives in pieces.
#[derive(Default)]
struct Arriving {
    upload: Upload,
    /// The time limit for the message.
    deadline: Option<Pin<Box<Sleep>>>,
    /// Completes when the work on the complete request has its memory.
    finishing: Option<BoxFuture<'static, Result<(), Error>>>,
}

impl<B> Intake<B> {
    /// `stopping` completes when the node stops: for requests that end only when the client wants it.
    pub(crate) fn new(
        body: B,
        stopping: Option<BoxFuture<'static, ()>>,
        lacks_token: bool,
        bytes_max: usize,
    ) -> Self {
        Self {
            body,
            frame: Position::default(),
            stopping,
            lacks_token,
            bytes_max,
            is_idle: !lacks_token && room::is_one_of_many(),
            received: 0,
            arriving: None,
        }
    }

    /// Returns the bytes that wait in memory for more bytes: an idle request, an incomplete message of a stream, or the
    /// only message of a request until its body ends.
    const fn unfinished(&self) -> usize {
        match self.stopping {
            _ if self.is_idle => STREAM_BYTES,
            Some(_) if self.frame.rest == 0 => 0,
            Some(_) | None => self.frame.size,
        }
    }

    /// Reserves the memory of the unfinished message. That of a client without a token is counted by the listener.
    fn hold(&mut self) -> Result<(), Status> {
        let bytes = if self.lacks_token { 0 } else { self.unfinished() };
        let held = self.arriving.get_or_insert_default().upload.hold(bytes);
        held.map_err(|error| status(&error))
    }

    /// Checks the next bytes.
    fn take(&mut self, data: &[u8]) -> Result<(), Status> {
        if self.is_idle && !data.is_empty() {
            (self.is_idle, self.arriving) = (false, None);
        }
        self.received = self.received.saturating_add(data.len());
        let bytes_max = if self.lacks_token {
            WITHOUT_TOKEN_BYTES_MAX
        } else {
            self.bytes_max
        };
        let has_ended = self.frame.advance(data, bytes_max)?;
        if let Some(arriving) = self
            .arriving
            .as_mut()
            .filter(|_| has_ended && self.stopping.is_some())
        {
            arriving.deadline = None;
            if !self.lacks_token {
                arriving.upload = Upload::default();
            }
        }
        if self.lacks_token && self.frame.packed > 0 {
            // The library keeps its buffer for unpacking until the request ends.
            let bytes = (self.frame.packed * GZIP_RATIO_MAX).min(UNPACKED_BYTES_MAX);
            let upload = &mut self.arriving.get_or_insert_default().upload;
            upload.hold_without_token(bytes).map_err(|error| status(&error))?;
        }
        if self.unfinished() > BODY_SMALL_BYTES {
            self.hold()?;
        }
        Ok(())
    }

    /// Completes with an error if the next bytes are late, no longer expected, or without memory.
    fn wait(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        if let Some(stopping) = &mut self.stopping
            && stopping.poll_unpin(context).is_ready()
        {
            return Poll::Ready(EtcdError::Stopped.into());
        }
        if self.frame.is_between() && self.unfinished() <= BODY_FREE_BYTES {
            return Poll::Pending;
        }
        if let Err(refused) = self.hold() {
            return Poll::Ready(refused);
        }
        let Arriving { upload, deadline, .. } = &mut **self.arriving.get_or_insert_default();
        if let Poll::Ready(stalled) = upload.poll_stalled(context, self.received) {
            return Poll::Ready(Status::deadline_exceeded(stalled.message()));
        }
        if self.is_idle {
            return Poll::Pending;
        }
        let deadline = deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(HTTP_BODY_TIMEOUT)));
        ready!(deadline.as_mut().poll(context));
        Poll::Ready(Status::deadline_exceeded(
            "the rest of the request did not arrive in time",
        ))
    }

    /// Waits for the memory that the work on a large message needs, at the end of the body.
    fn poll_finish(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Status>> {
        let bytes = self.unfinished();
        let mut finished = Ok(());
        if let Some(arriving) = self.arriving.as_mut().filter(|_| bytes > BODY_SMALL_BYTES) {
            let Arriving {
                upload, finishing, ..
            } = &mut **arriving;
            let finishing = finishing.get_or_insert_with(|| mem::take(upload).finish(bytes).boxed());
            finished = ready!(finishing.poll_unpin(context));
        }
        self.arriving = None;
        Poll::Ready(finished.map_err(|error| status(&error)))
    }
}

impl<B> HttpBody for Intake<B>
where
    B: HttpBody<Data = Bytes> + Unpin,
    B::Error: Into<axum::BoxError>,
{
    type Data = Bytes;
    type Error = axum::BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::BoxError>>> {
        let this = &mut *self;
        if this
            .arriving
            .as_ref()
            .is_none_or(|arriving| arriving.finishing.is_none())
        {
            let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) else {
                return this.wait(context).map(|late| Some(Err(late.into())));
            };
            // Trailers end the body, too. Requests of gRPC have none.
            if let Some(Ok(data)) = frame.transpose().map_err(Into::into)?.map(Frame::into_data) {
                this.take(&data)?;
                return Poll::Ready(Some(Ok(Frame::data(data))));
            }
        }
        ready!(this.poll_finish(context))?;
        Poll::Ready(None)
    }

    fn is_end_stream(&self) -> bool {
        self.arriving.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// The position in the sequence of messages.
#[derive(Debug, Default)]
struct Position {
    /// The number of bytes of the prefix that have arrived.
    prefix: usize,
    /// The prefix, as far as it has arrived.
    head: u64,
    /// The size of the last message that has begun.
    size: usize,
    /// The number of bytes that the message still lacks.
    rest: usize,
    /// The size of the largest compressed message.
    packed: usize,
}

impl Position {
    /// Whether no message is incomplete.
    const fn is_between(&self) -> bool {
        self.prefix == 0 && self.rest == 0
    }

    /// Reads the next bytes. Returns whether a message has ended.
    fn advance(&mut self, mut data: &[u8], bytes_max: usize) -> Result<bool, Status> {
        let mut has_ended = false;
        while !data.is_empty() {
            if self.rest > 0 {
                let (taken, left) = data.split_at(self.rest.min(data.len()));
                self.rest -= taken.len();
                has_ended |= self.rest == 0;
                data = left;
                continue;
            }
            let Some((byte, left)) = data.split_first() else {
                break;
            };
            data = left;
            self.head = (self.head << 8) | u64::from(*byte);
            self.prefix += 1;
            if self.prefix < PREFIX_BYTES {
                continue;
            }
            // The first byte says whether the message is compressed.
            let (is_packed, length) = (self.head >> 32 != 0, self.head & u64::from(u32::MAX));
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            if length > bytes_max {
                return Err(Status::resource_exhausted(format!(
                    "grpc: received message larger than max ({length} vs. {bytes_max})"
                )));
            }
            has_ended |= length == 0;
            *self = Self {
                size: length,
                rest: length,
                packed: self.packed.max(if is_packed { length } else { 0 }),
                ..Self::default()
            };
        }
        Ok(has_ended)
    }
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use futures::{StreamExt as _, stream};
    use tokio::time::Instant;
    use tonic::Code;

    use super::*;

    const MESSAGE_BYTES_MAX: usize = 2 << 20;

    fn status(error: &axum::Error) -> Status {
        let source = std::error::Error::source(error).unwrap();
        source.downcast_ref::<Status>().unwrap().clone()
    }

    async fn outcome(parts: Vec<Vec<u8>>) -> Result<usize, Status> {
        let parts = stream::iter(parts.into_iter().map(Ok::<_, std::io::Error>));
        let mut body = Body::new(Intake::new(
            Body::from_stream(parts),
            None,
            false,
            MESSAGE_BYTES_MAX,
        ))
        .into_data_stream();
        let mut bytes = 0;
        while let Some(part) = body.next().await {
            bytes += part.map_err(|error| status(&error))?.len();
        }
        Ok(bytes)
    }

    fn message(length: usize) -> Vec<u8> {
        let mut message = vec![0];
        message.extend_from_slice(&u32::try_from(length).unwrap().to_be_bytes());
        message.resize(PREFIX_BYTES + length, 1);
        message
    }

    #[tokio::test]
    async fn messages_up_to_the_limit_pass_however_they_are_cut() {
        let all = [message(0), message(MESSAGE_BYTES_MAX), message(300)].concat();
        for size in [all.len(), 65_536, 4_099] {
            let parts = all.chunks(size).map(<[u8]>::to_vec).collect();
            assert_eq!(outcome(parts).await.unwrap(), all.len(), "{size}");
        }
        let bytes = message(300).into_iter().map(|byte| vec![byte]).collect();
        assert_eq!(outcome(bytes).await.unwrap(), 305);
    }

    #[tokio::test]
    async fn a_message_over_the_limit_is_refused_at_its_start() {
        let mut start = message(MESSAGE_BYTES_MAX + 1);
        start.truncate(PREFIX_BYTES);
        let refused = outcome(vec![message(7), start]).await.unwrap_err();
        assert_eq!(refused.code(), Code::ResourceExhausted);
        assert_eq!(
            refused.message(),
            "grpc: received message larger than max (2097153 vs. 2097152)"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_message_must_end_in_time_but_the_next_may_wait() {
        for (start, is_late) in [(message(9), false), (message(9)[..7].to_vec(), true)] {
            let began = Instant::now();
            let parts = stream::iter([Ok::<_, std::io::Error>(start)]).chain(stream::pending());
            let mut body = Body::new(Intake::new(
                Body::from_stream(parts),
                None,
                false,
                MESSAGE_BYTES_MAX,
            ))
            .into_data_stream();
            body.next().await.unwrap().unwrap();
            let late = tokio::time::timeout(2 * HTTP_BODY_TIMEOUT, body.next()).await;
            assert_eq!(late.is_ok(), is_late);
            if let Ok(late) = late {
                assert_eq!(status(&late.unwrap().unwrap_err()).code(), Code::DeadlineExceeded);
                assert_eq!(began.elapsed(), HTTP_BODY_TIMEOUT);
            }
        }
    }

    #[tokio::test]
    async fn a_request_without_an_end_ends_when_the_node_stops() {
        let parts = stream::pending::<Result<Bytes, std::io::Error>>();
        let stopping = Some(std::future::ready(()).boxed());
        let mut body = Body::new(Intake::new(
            Body::from_stream(parts),
            stopping,
            false,
            MESSAGE_BYTES_MAX,
        ))
        .into_data_stream();
        let ended = body.next().await.unwrap().unwrap_err();
        assert_eq!(status(&ended).message(), EtcdError::Stopped.message());
    }
}
