//! Carries calls over one byte stream, such as the Unix socket of a shared data directory.
//!
//! ```text
//!   guest   version: u8 │ can own: u8, then for each request    the head of a call │ step: u8 │ token │ call
//!   owner   a greeting, then for each answer                    the head of a frame │ answer
//! ```
//!
//! Heads, calls and answers are those of `crate::api::calls`. A stream has no requests that could end, so a [`Step`]
//! continues or cancels a watch. Each step gets at most one frame, and neither side queues the events of a slow
//! watcher. `docs/internals/shared-directory.md` describes the format.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

pub use crate::api::calls::{CALL_HEAD_BYTES, FrameHead, VERSION};
use bytes::Bytes;
use concord_core::error::Error;
use concord_core::wire::Wire as _;
use futures::stream::{self, BoxStream, StreamExt as _};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::api::calls::{Call, FRAME_HEAD_BYTES};
use crate::observed::Observed;
use crate::{Attempt, ClientError, Delivery, Link};

/// The id of the frames with the cluster of the owner. The first one greets or refuses a guest.
pub const GREETING: u32 = 0;
/// The unsent bytes behind which further calls wait.
const QUEUED_BYTES_MAX: usize = 1 << 20;
/// The size of the buffer for reads.
const BUFFER_BYTES: usize = 64 << 10;
/// A longer text is no token, so its end is not sent.
const TOKEN_BYTES_MAX: usize = 4 << 10;

/// The token of a request, if it has one.
type Token<'a> = Option<&'a [u8]>;

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Step {
    /// The answer to a call.
    Call = 0,
    /// The first answer to a call that has further ones.
    Open = 1,
    /// The next of these answers.
    Next = 2,
    /// No more of them.
    Cancel = 3,
}

impl Step {
    /// Splits the body of a request into its step, its token and its call. `None`: it is malformed.
    pub fn read(body: &[u8]) -> Option<(Self, Token<'_>, &[u8])> {
        let (&[step, high, low], rest) = body.split_first_chunk()?;
        let step = *[Self::Call, Self::Open, Self::Next, Self::Cancel].get(usize::from(step))?;
        match usize::from(u16::from_be_bytes([high, low])).checked_sub(1) {
            None => Some((step, None, rest)),
            Some(length) => rest
                .split_at_checked(length)
                .map(|(token, call)| (step, Some(token), call)),
        }
    }

    /// Appends a request.
    pub fn write(self, id: u32, timeout: Duration, token: Option<&str>, call: &[u8], out: &mut Vec<u8>) {
        let token = token.map(|token| {
            token
                .as_bytes()
                .get(..TOKEN_BYTES_MAX)
                .unwrap_or(token.as_bytes())
        });
        let [high, low] = token
            .map_or(0, |token| u16::try_from(token.len() + 1).unwrap_or(u16::MAX))
            .to_be_bytes();
        let bytes = &[&[self as u8, high, low], token.unwrap_or_default(), call].concat();
        Call { id, timeout, bytes }.write(out);
    }
}

/// A link whose connections another task opens: see [`SocketLink::run`]. Between two of them, calls wait.
#[derive(Clone, Default)]
pub struct SocketLink(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    /// Wakes the writer.
    queued: Notify,
    /// Wakes the calls that wait for a connection, or for room in its queue.
    has_room: Notify,
    observed: Arc<Observed>,
}

#[derive(Default)]
struct State {
    is_connected: bool,
    /// What errors call the other side.
    peer: String,
    unsent: Vec<u8>,
    /// The calls of this connection, each with the receiver of the frame that it has asked for.
    open: HashMap<u32, Option<oneshot::Sender<Delivery>>>,
    last_id: u32,
}

/// A call that was queued. Dropping it cancels a watch.
struct Sent {
    shared: Arc<Shared>,
    id: u32,
    is_watch: bool,
}

impl SocketLink {
    pub(crate) fn observed(&self) -> Arc<Observed> {
        Arc::clone(&self.0.observed)
    }

    /// Sets what errors call the other side.
    pub fn set_peer(&self, peer: String) {
        self.0.state.lock().peer = peer;
    }

    /// Introduces this process on a new stream, and waits until the owner accepts or refuses it.
    ///
    /// # Errors
    ///
    /// If the stream ends before that.
    pub async fn greet(
        &self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        can_own: bool,
    ) -> io::Result<Result<(), Error>> {
        // An owner that refuses does not wait for these bytes, and its reason can still be read.
        drop(stream.write_all(&[VERSION, can_own.into()]).await);
        let (_, greeting) = self.read_frame(stream).await?;
        Ok(greeting.answer.map(drop))
    }

    /// Carries the calls over a stream that was greeted, until it ends. The calls in flight then get no answer.
    pub async fn run(&self, stream: impl AsyncRead + AsyncWrite) {
        struct Connected<'a>(&'a Shared);

        impl Drop for Connected<'_> {
            fn drop(&mut self) {
                let mut state = self.0.state.lock();
                (state.is_connected, state.unsent) = (false, Vec::new());
                state.open.clear();
            }
        }

        let (reader, mut writer) = tokio::io::split(stream);
        let shared = Connected(&self.0);
        shared.0.state.lock().is_connected = true;
        let write = async {
            loop {
                let unsent = std::mem::take(&mut shared.0.state.lock().unsent);
                shared.0.has_room.notify_waiters();
                if unsent.is_empty() {
                    shared.0.queued.notified().await;
                } else if writer.write_all(&unsent).await.is_err() {
                    // The last answers may still be readable.
                    std::future::pending::<()>().await;
                }
            }
        };
        let read = async {
            let mut reader = BufReader::with_capacity(BUFFER_BYTES, reader);
            while let Ok((id, delivery)) = self.read_frame(&mut reader).await {
                let caller = shared.0.state.lock().open.get_mut(&id).and_then(Option::take);
                drop(caller.map(|caller| caller.send(delivery)));
            }
        };
        tokio::select! {
            biased;
            // Answers come first, so that their callers send their next calls together.
            () = read => {}
            () = write => {}
        }
    }

    async fn read_frame(&self, reader: &mut (impl AsyncRead + Unpin)) -> io::Result<(u32, Delivery)> {
        let mut head = [0; FRAME_HEAD_BYTES];
        reader.read_exact(&mut head).await?;
        let head = FrameHead::read(&head).ok_or(io::ErrorKind::InvalidData)?;
        // Memory grows with the bytes that arrive, not with the length that the head claims.
        let mut bytes = Vec::with_capacity(head.length.min(BUFFER_BYTES));
        let length = u64::try_from(head.length).map_err(io::Error::other)?;
        if reader.take(length).read_to_end(&mut bytes).await? < head.length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let (bytes, revision) = (Bytes::from(bytes), head.revision);
        if head.id == GREETING && !head.is_error {
            if let Ok(cluster) = bytes.as_ref().try_into() {
                self.0
                    .observed
                    .saw_cluster(u128::from_be_bytes(cluster), revision);
            }
            self.0.observed.saw(revision);
        }
        let answer = match head.is_error {
            true => Err(Error::from_wire(&bytes).map_err(|_| io::ErrorKind::InvalidData)?),
            false => Ok(bytes),
        };
        Ok((head.id, Delivery { revision, answer }))
    }
}

impl Shared {
    /// Queues a call as soon as there is a connection with room. `None`: its time has ended, and nothing was sent.
    async fn send(self: &Arc<Self>, attempt: &Attempt) -> Option<(Sent, oneshot::Receiver<Delivery>)> {
        if let Some(sent) = self.queue(attempt, attempt.timeout) {
            return Some(sent);
        }
        let deadline = Instant::now() + attempt.timeout;
        loop {
            let has_room = self.has_room.notified();
            let left = deadline.checked_duration_since(Instant::now())?;
            if let Some(sent) = self.queue(attempt, left) {
                return Some(sent);
            }
            tokio::time::timeout_at(deadline, has_room).await.ok()?;
        }
    }

    fn queue(
        self: &Arc<Self>,
        attempt: &Attempt,
        left: Duration,
    ) -> Option<(Sent, oneshot::Receiver<Delivery>)> {
        let mut state = self.state.lock();
        if !state.is_connected || state.unsent.len() > QUEUED_BYTES_MAX {
            return None;
        }
        let mut id = state.last_id.wrapping_add(1);
        while id == GREETING || state.open.contains_key(&id) {
            id = id.wrapping_add(1);
        }
        let ((caller, answer), is_watch) = (oneshot::channel(), attempt.is_watch);
        state.last_id = id;
        state.open.insert(id, Some(caller));
        let step = if is_watch { Step::Open } else { Step::Call };
        step.write(
            id,
            left,
            attempt.token.as_deref(),
            &attempt.call,
            &mut state.unsent,
        );
        drop(state);
        self.queued.notify_one();
        let shared = Arc::clone(self);
        Some((Sent { shared, id, is_watch }, answer))
    }
}

impl Sent {
    /// Asks for the next answer of a watch. `None`: its connection has ended.
    fn next(&self) -> Option<oneshot::Receiver<Delivery>> {
        let ((caller, answer), mut state) = (oneshot::channel(), self.shared.state.lock());
        *state.open.get_mut(&self.id).filter(|_| self.is_watch)? = Some(caller);
        Step::Next.write(self.id, Duration::ZERO, None, &[], &mut state.unsent);
        self.shared.queued.notify_one();
        Some(answer)
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        let mut state = self.shared.state.lock();
        if state.open.remove(&self.id).is_some() && self.is_watch {
            Step::Cancel.write(self.id, Duration::ZERO, None, &[], &mut state.unsent);
            self.shared.queued.notify_one();
        }
    }
}

impl Link for SocketLink {
    fn send(&self, attempt: Attempt) -> BoxStream<'static, Result<Delivery, ClientError>> {
        let shared = Arc::clone(&self.0);
        let first = async move {
            let Some((sent, answer)) = shared.send(&attempt).await else {
                let reason = "timed out before the call was sent".to_owned();
                let unsent = ClientError::lost(&shared.state.lock().peer, reason, false);
                return Some((Err(unsent), None));
            };
            Some((Ok(answer.await.ok()?), Some(sent)))
        };
        stream::unfold((Some(first), None::<Sent>), |(first, sent)| async move {
            let (delivery, sent) = match first {
                Some(first) => first.await?,
                None => (Ok(sent.as_ref()?.next()?.await.ok()?), sent),
            };
            Some((delivery, (None, sent)))
        })
        .boxed()
    }

    fn peer(&self) -> Option<String> {
        Some(self.0.state.lock().peer.clone())
    }
}

/// Does not show the queue, which has tokens and values.
impl fmt::Debug for SocketLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SocketLink").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Guests and owners of different releases exchange these bytes.
    #[test]
    fn the_bytes_of_requests_stay() {
        let (mut out, timeout) = (Vec::new(), Duration::from_secs(5));
        Step::Open.write(7, timeout, Some("t"), b"xy", &mut out);
        assert_eq!(out, b"\0\0\0\x07\0\0\x13\x88\0\0\0\x06\x01\0\x02txy");
        let body = &out[CALL_HEAD_BYTES..];
        assert_eq!(Step::read(body), Some((Step::Open, Some(&b"t"[..]), &b"xy"[..])));
        assert_eq!(Step::read(b"\x03\0\0"), Some((Step::Cancel, None, &b""[..])));
        assert_eq!(
            Step::read(b"\0\0\x01"),
            Some((Step::Call, Some(&b""[..]), &b""[..]))
        );
        for malformed in [&b"\x02\0"[..], b"\x04\0\0", b"\0\0\x03t"] {
            assert_eq!(Step::read(malformed), None);
        }
    }
}
