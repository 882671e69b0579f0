//! Frames over a byte stream, and the watch that detects a dead peer.
//!
//! One task owns a connection and polls three futures: a reader, a writer and the watch. Both ends send an `alive`
//! frame when they have sent nothing for a while, so silence means a dead peer or a dead path. Silence counts only
//! while this end reads. If the owner of a stream is slow, this end does not read, and that is not the peer's fault.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use bytes::{BufMut, Bytes};
use concord_raft::ports::Lane;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use concord_connect::tls::{PeerChain, is_peers_end};

use crate::config::NetConfig;
use crate::frame::{Frame, FrameDecoder, FrameError, FrameHeader, FrameKind, HEADER_BYTES, Room};
use crate::limits::{WRITE_BYTES, WRITE_THROUGH_BYTES};
use crate::proof::ClusterSecret;
use crate::stats::{Counters, RefusalReason, add};

/// How a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PipeEnd {
    /// This end closed the connection in an orderly way.
    #[error("this node closed the connection: {0}")]
    Closed(&'static str),
    #[error("the peer closed the connection")]
    PeerClosed,
    #[error("the connection failed: {0}")]
    Io(io::Error),
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error("the peer broke the protocol: {0}")]
    Protocol(&'static str),
    #[error("the peer sent nothing for {} ms", .0.as_millis())]
    Silent(Duration),
    #[error("the peer accepted no data for {} ms", .0.as_millis())]
    Stalled(Duration),
    #[error("the peer's certificate or its authority is in the revocation list")]
    Revoked,
    #[error("the message to send is {size_bytes} bytes, limit is {limit_bytes}")]
    OwnTooLarge { size_bytes: usize, limit_bytes: usize },
}

impl PipeEnd {
    /// Returns the reason under which the counters record the end, if the peer caused it.
    pub(crate) fn reason(&self) -> Option<RefusalReason> {
        match self {
            Self::Frame(_) | Self::Protocol(_) => Some(RefusalReason::Protocol),
            Self::Silent(_) | Self::Stalled(_) => Some(RefusalReason::Silent),
            Self::Revoked => Some(RefusalReason::Tls),
            Self::Closed(_) | Self::PeerClosed | Self::Io(_) | Self::OwnTooLarge { .. } => None,
        }
    }
}

impl From<io::Error> for PipeEnd {
    fn from(error: io::Error) -> Self {
        if is_peers_end(&error) {
            Self::PeerClosed
        } else {
            Self::Io(error)
        }
    }
}

/// The state that the three futures of a connection share. They run in one task, so plain flags are set and read in
/// the order of the polls, and no waker is needed.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    reads: AtomicU64,
    reading: AtomicBool,
    writes: AtomicU64,
    writing: AtomicBool,
    alive_due: AtomicBool,
    pub(crate) stop_sending: AtomicBool,
}

/// Reads frames.
#[derive(Debug)]
pub(crate) struct FrameSource<R> {
    io: R,
    decoder: FrameDecoder,
    progress: Arc<Progress>,
    counters: Arc<Counters>,
}

impl<R: AsyncRead + Unpin> FrameSource<R> {
    pub(crate) fn new(
        io: R,
        lane: Lane,
        payload_bytes_max: usize,
        progress: &Arc<Progress>,
        counters: &Arc<Counters>,
    ) -> Self {
        Self {
            io,
            decoder: FrameDecoder::new(lane, payload_bytes_max),
            progress: Arc::clone(progress),
            counters: Arc::clone(counters),
        }
    }

    /// Returns the next frame, except `alive` frames. No data is lost if the future is dropped before it completes.
    pub(crate) async fn next(&mut self) -> Result<Frame, PipeEnd> {
        self.next_reporting(|_| {}).await
    }

    /// Like [`Self::next`]. Calls `incomplete` whenever it waits for the rest of a frame, with the time at which the
    /// first such wait began.
    pub(crate) async fn next_reporting(&mut self, incomplete: impl Fn(Instant)) -> Result<Frame, PipeEnd> {
        let mut since = None;
        loop {
            while let Some(frame) = self.decoder.next_frame()? {
                add(&self.counters.frames_received, 1);
                if frame.kind != FrameKind::Alive {
                    return Ok(frame);
                }
                since = None;
            }
            if self.decoder.is_within_frame() {
                incomplete(*since.get_or_insert_with(Instant::now));
            }
            self.progress.reading.store(true, Ordering::Relaxed);
            let count = match self.decoder.room() {
                Room::Any(buffer) => self.io.read_buf(buffer).await?,
                Room::Upto(buffer, most) => self.io.read_buf(&mut buffer.limit(most)).await?,
            };
            self.progress.reading.store(false, Ordering::Relaxed);
            self.progress.reads.fetch_add(1, Ordering::Relaxed);
            add(&self.counters.bytes_received, count);
            if count == 0 {
                return Err(if self.decoder.is_within_frame() {
                    PipeEnd::Protocol("the connection ended in the middle of a frame")
                } else {
                    PipeEnd::PeerClosed
                });
            }
        }
    }
}

/// Writes frames, several of them in one write.
#[derive(Debug)]
pub(crate) struct FrameSink<W> {
    io: W,
    lane: Lane,
    buffer: Vec<u8>,
    progress: Arc<Progress>,
    counters: Arc<Counters>,
}

impl<W: AsyncWrite + Unpin> FrameSink<W> {
    pub(crate) fn new(io: W, lane: Lane, progress: &Arc<Progress>, counters: &Arc<Counters>) -> Self {
        Self {
            io,
            lane,
            buffer: Vec::new(),
            progress: Arc::clone(progress),
            counters: Arc::clone(counters),
        }
    }

    /// Adds a frame to the buffer, and writes the buffer when it is large enough.
    pub(crate) async fn put(
        &mut self,
        kind: FrameKind,
        correlation: u64,
        payload: &Bytes,
    ) -> Result<(), PipeEnd> {
        let Some(header) = FrameHeader::new(kind, self.lane, correlation, payload) else {
            return Err(PipeEnd::OwnTooLarge {
                size_bytes: payload.len(),
                limit_bytes: crate::limits::PAYLOAD_BYTES_CEILING,
            });
        };
        header.encode(&mut self.buffer);
        add(&self.counters.frames_sent, 1);
        add(&self.counters.bytes_sent, HEADER_BYTES + payload.len());
        if payload.len() < WRITE_THROUGH_BYTES {
            self.buffer.put_slice(payload);
        } else {
            self.write_out().await?;
            write_all(&mut self.io, payload, &self.progress).await?;
        }
        if self.buffer.len() >= WRITE_BYTES {
            self.write_out().await?;
        }
        Ok(())
    }

    async fn write_out(&mut self) -> Result<(), PipeEnd> {
        write_all(&mut self.io, &self.buffer, &self.progress).await?;
        self.buffer.clear();
        Ok(())
    }

    /// Writes the frames in the buffer.
    pub(crate) async fn flush(&mut self) -> Result<(), PipeEnd> {
        self.write_out().await?;
        self.progress.writing.store(true, Ordering::Relaxed);
        self.io.flush().await?;
        self.progress.writing.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Closes the sending half, so that the peer's system knows that nothing follows.
    pub(crate) async fn shutdown(&mut self) -> Result<(), PipeEnd> {
        Ok(self.io.shutdown().await?)
    }
}

async fn write_all(
    io: &mut (impl AsyncWrite + Unpin),
    mut bytes: &[u8],
    progress: &Progress,
) -> Result<(), PipeEnd> {
    progress.writing.store(true, Ordering::Relaxed);
    while !bytes.is_empty() {
        let count = io.write(bytes).await?;
        if count == 0 {
            return Err(PipeEnd::PeerClosed);
        }
        progress.writes.fetch_add(1, Ordering::Relaxed);
        bytes = bytes.get(count..).unwrap_or_default();
    }
    progress.writing.store(false, Ordering::Relaxed);
    Ok(())
}

/// The next action of a writer.
#[derive(Debug)]
pub(crate) enum Next<T> {
    Item(T),
    /// Send an `alive` frame.
    Alive,
    /// All senders are gone.
    Ended,
}

/// Waits for an item to write, or until the watch requests an `alive` frame.
pub(crate) async fn next_item<T>(queue: &mut mpsc::Receiver<T>, progress: &Progress) -> Next<T> {
    poll_fn(|context| {
        if progress.stop_sending.load(Ordering::Relaxed) {
            queue.close();
        }
        match queue.poll_recv(context) {
            Poll::Ready(Some(item)) => Poll::Ready(Next::Item(item)),
            Poll::Ready(None) => Poll::Ready(Next::Ended),
            Poll::Pending if progress.alive_due.swap(false, Ordering::Relaxed) => Poll::Ready(Next::Alive),
            Poll::Pending => Poll::Pending,
        }
    })
    .await
}

/// What the watch checks.
#[derive(Debug)]
pub(crate) struct Patience {
    pub(crate) keepalive: Duration,
    pub(crate) dead_after: Duration,
    pub(crate) stall: Duration,
    secret: ClusterSecret,
    chain: Option<Arc<PeerChain>>,
    /// See [`Wire::origin`].
    pub(crate) origin: Instant,
}

/// Returns the first time that is a whole number of ticks after `origin`, and more than half a tick after `now`.
fn next_tick(origin: Instant, now: Instant, tick: Duration) -> Instant {
    let earliest = now + tick / 2;
    let passed = earliest.saturating_duration_since(origin).as_nanos() % tick.as_nanos();
    earliest + (tick - Duration::from_nanos(u64::try_from(passed).unwrap_or(0)))
}

/// Returns when the peer is gone. It is polled before the writer, in the same task, so an `alive` frame that it
/// requests is sent at once. `each_tick` can end the connection too.
pub(crate) async fn watch(
    progress: &Progress,
    patience: &Patience,
    mut each_tick: impl FnMut(Duration) -> Option<&'static str>,
) -> PipeEnd {
    let tick = (patience.keepalive / 2).max(Duration::from_millis(1));
    let (mut seen_reads, mut seen_writes) = (0, 0);
    let (mut silent, mut quiet) = (Duration::ZERO, Duration::ZERO);
    loop {
        // A tick that is late counts once, so a pause of this process does not make the peer appear silent.
        tokio::time::sleep_until(next_tick(patience.origin, Instant::now(), tick)).await;
        let reads = progress.reads.load(Ordering::Relaxed);
        let writes = progress.writes.load(Ordering::Relaxed);
        let waits = progress.reading.load(Ordering::Relaxed) && reads == seen_reads;
        silent = if waits { silent + tick } else { Duration::ZERO };
        quiet = if writes == seen_writes {
            quiet + tick
        } else {
            Duration::ZERO
        };
        (seen_reads, seen_writes) = (reads, writes);
        if silent >= patience.dead_after {
            return PipeEnd::Silent(silent);
        }
        let stuck = progress.writing.load(Ordering::Relaxed);
        if stuck && quiet >= patience.stall {
            return PipeEnd::Stalled(quiet);
        }
        if !stuck && quiet >= patience.keepalive {
            progress.alive_due.store(true, Ordering::Relaxed);
        }
        if patience.secret.is_withdrawn() {
            return PipeEnd::Closed("its cluster secret is no longer accepted");
        }
        if patience.chain.as_deref().is_some_and(PeerChain::is_revoked) {
            return PipeEnd::Revoked;
        }
        if let Some(why) = each_tick(tick) {
            return PipeEnd::Closed(why);
        }
    }
}

/// Waits until the watch requests an `alive` frame or `done` is set, when nothing else is left to send. It needs no
/// waker: the futures that set these flags are polled before it, in the same task.
pub(crate) async fn alive_due(progress: &Progress, done: &AtomicBool) {
    poll_fn(|_| {
        if done.load(Ordering::Relaxed) || progress.alive_due.swap(false, Ordering::Relaxed) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    })
    .await;
}

/// The data with which the task of a connection runs.
#[derive(Debug)]
pub(crate) struct Wire<S> {
    pub(crate) stream: S,
    pub(crate) lane: Lane,
    pub(crate) config: NetConfig,
    pub(crate) counters: Arc<Counters>,
    pub(crate) cancel: CancellationToken,
    /// The secret that both ends have proven.
    pub(crate) secret: ClusterSecret,
    /// The peer's certificates, if this node has revocation lists.
    pub(crate) chain: Option<Arc<PeerChain>>,
    /// The time from which the ticks of the watch count. All connections of a transport or listener have the same one,
    /// so an idle node wakes once for all of them.
    pub(crate) origin: Instant,
}

impl<S> Wire<S> {
    pub(crate) fn patience(&self, stall: Duration) -> Patience {
        Patience {
            keepalive: self.config.keepalive_interval,
            dead_after: self.config.dead_after,
            stall,
            secret: self.secret.clone(),
            chain: self.chain.clone(),
            origin: self.origin,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_tick_together_and_never_in_quick_succession() {
        let (origin, tick) = (Instant::now(), Duration::from_millis(400));
        let next_ms =
            |now_ms| (next_tick(origin, origin + Duration::from_millis(now_ms), tick) - origin).as_millis();
        assert_eq!([0, 1, 199].map(next_ms), [400; 3]);
        assert_eq!([201, 399, 401].map(next_ms), [800; 3]);
    }
}
