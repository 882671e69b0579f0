//! Gathers the small writes of an HTTP/2 connection, so that one system call sends many responses.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::connection::executor::Requests;

/// The number of bytes that wait at most. If more are written, they are sent.
const GATHERED_BYTES_MAX: usize = 64 << 10;
/// Larger writes are not worth a copy. This is a full frame of the usual size with its header, so the frames of a large
/// response share system calls too.
const COPIED_BYTES_MAX: usize = (16 << 10) + 9;
/// The size of one copy. For larger ones glibc uses an instruction that is several times slower on AMD processors if
/// the offsets in their pages differ by a few bytes, as they do after a frame's header.
const COPY_STEP_BYTES: usize = 2 << 10;

/// A stream that holds back small writes until [`Coalesced::poll_send`]. HTTP/1 writes each response at once.
#[derive(Debug)]
pub(crate) struct Coalesced<S>(Arc<Mutex<Output<S>>>);

struct Output<S> {
    stream: S,
    requests: Requests,
    waiting: Vec<u8>,
    /// The number of bytes of `waiting` that are sent.
    sent: usize,
    /// Whether `stream` may still buffer bytes of a large write. TLS does, while the socket takes no more.
    is_unflushed: bool,
}

impl<S> std::fmt::Debug for Output<S> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Output")
            .field("waiting_bytes", &self.waiting.len())
            .finish_non_exhaustive()
    }
}

impl<S> Clone for Coalesced<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: AsyncWrite + Unpin> Coalesced<S> {
    /// Holds back writes as soon as `requests` has requests of HTTP/2.
    pub(crate) fn new(stream: S, requests: Requests) -> Self {
        Self(Arc::new(Mutex::new(Output {
            stream,
            requests,
            waiting: Vec::new(),
            sent: 0,
            is_unflushed: false,
        })))
    }

    /// Sends everything that was held back.
    pub(crate) fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().poll_send(context)
    }
}

impl<S: AsyncWrite + Unpin> Output<S> {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.waiting.is_empty() && !self.is_unflushed {
            return Poll::Ready(Ok(()));
        }
        while let Some(rest) = self.waiting.get(self.sent..).filter(|rest| !rest.is_empty()) {
            let count = ready!(Pin::new(&mut self.stream).poll_write(context, rest))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += count;
        }
        // TLS buffers bytes until the flush.
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.waiting.clear();
        self.sent = 0;
        self.is_unflushed = false;
        Poll::Ready(Ok(()))
    }

    fn poll_write(&mut self, context: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let offered = parts.iter().map(|part| part.len()).sum::<usize>();
        let is_large = offered > COPIED_BYTES_MAX || !self.requests.are_http2();
        let is_full = is_large || self.waiting.len() + offered > GATHERED_BYTES_MAX;
        if is_full && !self.waiting.is_empty() {
            ready!(self.poll_send(context))?;
        }
        if is_large {
            // The library's own flush has no effect on a connection of HTTP/2.
            self.is_unflushed = self.requests.are_http2();
            return Pin::new(&mut self.stream).poll_write_vectored(context, parts);
        }
        for step in parts.iter().flat_map(|part| part.chunks(COPY_STEP_BYTES)) {
            self.waiting.extend_from_slice(step);
        }
        Poll::Ready(Ok(offered))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalesced<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalesced<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.lock().poll_write(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_write(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut output = self.0.lock();
        if output.requests.are_http2() {
            // The task of the connection sends the bytes when all of its requests wait.
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut output.stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut output = self.0.lock();
        ready!(output.poll_send(context))?;
        Pin::new(&mut output.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use hyper::rt::Executor as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufWriter};
    use tokio::time::timeout;

    use super::*;

    /// Small writes of HTTP/2 wait for each other. Large ones are sent at once, after those before them.
    #[tokio::test]
    async fn small_writes_are_sent_together_and_in_order() {
        let (server, mut client) = tokio::io::duplex(1 << 20);
        let requests = Requests::default();
        let mut stream = Coalesced::new(server, requests.clone());
        let mut buffer = vec![0; 1 << 20];
        stream.write_all(b"http1").await.unwrap();
        assert_eq!(client.read(&mut buffer).await.unwrap(), 5);

        requests.execute(async {});
        stream.write_all(b"one").await.unwrap();
        stream.flush().await.unwrap();
        stream.write_all(b"two").await.unwrap();
        assert!(poll_fn(|context| Poll::Ready(is_idle(&mut client, context))).await);
        poll_fn(|context| stream.poll_send(context)).await.unwrap();
        let count = client.read(&mut buffer).await.unwrap();
        assert_eq!(buffer.get(..count), Some(b"onetwo".as_slice()));

        let frame: Vec<u8> = (0..251).cycle().take(9 + 16_384).collect();
        stream.write_all(&frame).await.unwrap();
        stream.write_all(&frame).await.unwrap();
        assert!(poll_fn(|context| Poll::Ready(is_idle(&mut client, context))).await);
        poll_fn(|context| stream.poll_send(context)).await.unwrap();
        let count = client.read(&mut buffer).await.unwrap();
        assert_eq!(buffer[..count], frame.repeat(2));

        stream.write_all(b"small").await.unwrap();
        stream.write_all(&vec![b'x'; COPIED_BYTES_MAX + 1]).await.unwrap();
        let count = client.read(&mut buffer).await.unwrap();
        assert_eq!(count, 5 + COPIED_BYTES_MAX + 1);
        assert!(buffer.starts_with(b"smallx"));

        stream.write_all(b"last").await.unwrap();
        stream.shutdown().await.unwrap();
        let count = client.read(&mut buffer).await.unwrap();
        assert_eq!(buffer.get(..count), Some(b"last".as_slice()));
    }

    /// Like TLS, the buffer keeps what the other end does not take at once. The rest follows without another write.
    #[tokio::test]
    async fn a_large_write_is_sent_to_its_end() {
        const BYTES: usize = COPIED_BYTES_MAX + 1;
        let (server, mut client) = tokio::io::duplex(1 << 10);
        let requests = Requests::default();
        requests.execute(async {});
        let mut stream = Coalesced::new(BufWriter::with_capacity(2 * BYTES, server), requests);
        stream.write_all(&[b'x'; BYTES]).await.unwrap();
        stream.flush().await.unwrap();
        let mut received = [0; BYTES];
        let (sent, read) = tokio::join!(
            poll_fn(|context| stream.poll_send(context)),
            timeout(Duration::from_secs(5), client.read_exact(&mut received))
        );
        sent.unwrap();
        read.expect("the rest was not sent").unwrap();
    }

    fn is_idle(client: &mut (impl AsyncRead + Unpin), context: &mut Context<'_>) -> bool {
        let mut room = [0; 1];
        Pin::new(client)
            .poll_read(context, &mut ReadBuf::new(&mut room))
            .is_pending()
    }
}
