//! Closes connections whose clients do not read.
//!
//! If the node cannot write for too long, the connection ends. Without this limit, a client that reads nothing could
//! keep its connection and its unsent data forever, because the system only detects clients that have disappeared.
//! The stream also records its reads and writes, for the time limits of request heads.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use concord_raft::stats::Counter;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use crate::connection::progress::Progress;

/// The number of bytes that a client must read within the time limit while more are waiting. If it reads fewer, it
/// counts as not reading.
const TAKEN_BYTES_MIN: usize = 64 << 10;

/// The bytes of all connections of a listener: heads and bodies, without TLS.
#[derive(Debug, Default)]
pub struct Traffic {
    /// The bytes from clients.
    pub received: Counter,
    /// The bytes to clients.
    pub sent: Counter,
}

/// A stream that fails if the client does not read.
#[derive(Debug)]
pub(crate) struct WriteTimeout<S> {
    stream: S,
    progress: Progress,
    traffic: Option<Arc<Traffic>>,
    patience: Duration,
    /// Since when writes have been blocked.
    stalled: Option<Stalled>,
}

#[derive(Debug)]
struct Stalled {
    deadline: Pin<Box<Sleep>>,
    /// The number of bytes that the client has read since then.
    taken_bytes: usize,
}

impl<S> WriteTimeout<S> {
    pub(crate) const fn new(stream: S, progress: Progress, patience: Duration) -> Self {
        Self {
            stream,
            progress,
            traffic: None,
            patience,
            stalled: None,
        }
    }

    /// Counts the bytes in `traffic`.
    pub(crate) fn counted(mut self, traffic: Option<Arc<Traffic>>) -> Self {
        self.traffic = traffic;
        self
    }

    /// Evaluates the result of a write of `offered` bytes.
    fn account(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<usize>>,
        offered: usize,
    ) -> Poll<io::Result<usize>> {
        self.progress.wrote();
        if let (Poll::Ready(Ok(taken)), Some(traffic)) = (&written, &self.traffic) {
            traffic.sent.add(*taken as u64);
        }
        match &written {
            Poll::Pending => return self.wait(context).map(Err),
            Poll::Ready(Ok(taken)) if *taken < offered => {
                if let Some(stalled) = &mut self.stalled {
                    stalled.taken_bytes = stalled.taken_bytes.saturating_add(*taken);
                }
            }
            // Everything was written: the client has caught up.
            Poll::Ready(_) => self.stalled = None,
        }
        written
    }

    /// Completes when the time limit for the client is over.
    fn wait(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        let patience = self.patience;
        let stalled = self.stalled.get_or_insert_with(|| Stalled {
            deadline: Box::pin(tokio::time::sleep(patience)),
            taken_bytes: 0,
        });
        while stalled.deadline.as_mut().poll(context).is_ready() {
            if stalled.taken_bytes < TAKEN_BYTES_MIN {
                let message = "the client does not read the response";
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, message));
            }
            stalled.taken_bytes = 0;
            stalled.deadline.as_mut().reset(Instant::now() + patience);
        }
        Poll::Pending
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.progress.may_read() {
            // The task of the connection counts its memory, and then reads on.
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        self.progress.read();
        let bytes = buffer.filled().len().saturating_sub(before);
        self.progress.received(bytes);
        if let Some(traffic) = &self.traffic {
            traffic.received.add(bytes as u64);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteTimeout<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.account(context, written, bytes.len())
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        let offered = parts.iter().map(|part| part.len()).sum();
        self.account(context, written, offered)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    // TLS buffers bytes until the flush.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.stream).poll_flush(context) {
            Poll::Pending => self.wait(context).map(Err),
            flushed => flushed,
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut self.stream).poll_shutdown(context) {
            Poll::Pending => self.wait(context).map(Err),
            ended => ended,
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(30);

    /// A client that reads nothing is disconnected after the time limit, and not before.
    #[tokio::test(start_paused = true)]
    async fn a_client_that_reads_nothing_is_given_up() {
        let (server, _client) = tokio::io::duplex(1 << 10);
        let mut server = WriteTimeout::new(server, Progress::default(), PATIENCE);
        server.write_all(&[0; 1 << 10]).await.unwrap();
        let began = Instant::now();
        let error = server.write_all(&[0; 1]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert_eq!(began.elapsed(), PATIENCE);
    }

    /// A slow client that keeps reading is not disconnected. A client that reads a single byte now and then is.
    #[tokio::test(start_paused = true)]
    async fn a_slow_client_is_waited_for_unless_it_only_pretends_to_read() {
        for (bytes_a_second, is_served) in [(8 << 10, true), (1, false)] {
            let (server, mut client) = tokio::io::duplex(1 << 10);
            let mut server = WriteTimeout::new(server, Progress::default(), PATIENCE);
            let reading = tokio::spawn(async move {
                let mut buffer = vec![0; bytes_a_second];
                while client.read_exact(&mut buffer).await.is_ok() {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            });
            let written = server.write_all(&vec![0; 1 << 20]).await;
            assert_eq!(written.is_ok(), is_served, "{bytes_a_second}");
            drop(server);
            reading.await.unwrap();
        }
    }
}
