//! Accepts requests whose `:authority` is malformed.
//!
//! The Go client of etcd 3.5.0 sends values such as `#initially=[http://127.0.0.1:2379]`
//! ([etcd issue 13192](https://github.com/etcd-io/etcd/issues/13192)), that of etcd 3.4 a URL, and the client for Java up
//! to version 0.5.4 an empty text. etcd ignores them. The HTTP library rejects such requests and has no setting for that,
//! so this layer below it corrects the bytes that it reads.
//!
//! ```text
//!   connection ──▶ Frames: finds the frames with headers ──▶ HTTP library
//!                    └── headers: corrects one frame
//! ```
//!
//! If the first request needs no correction, all later bytes of the connection pass unchanged.

mod headers;
mod huffman;
#[cfg(test)]
mod tests;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::FRAME_BYTES_MAX;
use headers::{Head, corrected};

/// The first bytes of every connection with HTTP/2.
pub(crate) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The stream below the HTTP library. It corrects what the library reads.
pub(crate) struct Corrected<S> {
    stream: S,
    frames: Frames,
}

impl<S> Corrected<S> {
    pub(crate) const fn new(stream: S) -> Self {
        let frames = Frames {
            next: Next::Preface(PREFACE),
            has_corrected: false,
            bytes: Vec::new(),
            ready: 0,
        };
        Self { stream, frames }
    }
}

/// The bytes that the client has sent and the library has not read: at most one incomplete frame after each read.
struct Frames {
    next: Next,
    /// Whether a request of this connection needed a correction.
    has_corrected: bool,
    bytes: Vec<u8>,
    /// How many of `bytes` the library can read.
    ready: usize,
}

/// What follows the bytes that are ready.
#[derive(Clone, Copy)]
enum Next {
    /// This rest of the preface, if the client uses HTTP/2.
    Preface(&'static [u8]),
    /// This number of bytes that need no correction, and then a frame.
    Frame(usize),
    /// Only bytes that need no correction.
    Unchanged,
}

impl Frames {
    fn push(&mut self, read: &[u8]) {
        self.bytes.extend_from_slice(read);
        while let Some(count) = self.advance() {
            self.ready += count;
        }
    }

    /// Returns how many further bytes are ready. `None`: that depends on bytes that have not arrived.
    fn advance(&mut self) -> Option<usize> {
        let rest = self.bytes.get(self.ready..).filter(|rest| !rest.is_empty())?;
        let unchanged = match self.next {
            Next::Preface(preface) => {
                let (expected, later) = preface.split_at(preface.len().min(rest.len()));
                self.next = match later {
                    _ if !rest.starts_with(expected) => Next::Unchanged,
                    [] => Next::Frame(0),
                    _ => Next::Preface(later),
                };
                return Some(expected.len());
            }
            Next::Frame(0) => {
                let head = Head::of(rest)?;
                if head.has_headers() && head.frame_bytes() <= FRAME_BYTES_MAX {
                    let frame = rest.get(..head.frame_bytes())?;
                    return Some(self.correct(corrected(frame), head.frame_bytes()));
                }
                head.frame_bytes()
            }
            Next::Frame(unchanged) => unchanged,
            Next::Unchanged => return Some(rest.len()),
        };
        let count = unchanged.min(rest.len());
        self.next = Next::Frame(unchanged - count);
        Some(count)
    }

    /// Replaces the next frame, which has `length` bytes, and returns its new length.
    fn correct(&mut self, corrected: Option<Vec<u8>>, length: usize) -> usize {
        let Some(corrected) = corrected else {
            if !self.has_corrected {
                self.next = Next::Unchanged;
            }
            return length;
        };
        self.has_corrected = true;
        let new_length = corrected.len();
        self.bytes.splice(self.ready..self.ready + length, corrected);
        new_length
    }

    /// The client sends nothing more.
    fn end(&mut self) {
        self.next = Next::Unchanged;
        self.ready = self.bytes.len();
    }

    /// Moves bytes that are ready into `buffer`, and returns whether there are any.
    fn take(&mut self, buffer: &mut ReadBuf<'_>) -> bool {
        let count = self.ready.min(buffer.remaining());
        buffer.put_slice(self.bytes.get(..count).unwrap_or_default());
        self.bytes.drain(..count);
        self.ready -= count;
        if self.bytes.is_empty() {
            // The connection may now be idle for long.
            self.bytes = Vec::new();
        }
        count > 0
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Corrected<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, frames } = &mut *self;
        while buffer.remaining() > 0 && !frames.take(buffer) {
            if matches!(frames.next, Next::Unchanged) {
                return Pin::new(stream).poll_read(context, buffer);
            }
            let start = buffer.filled().len();
            ready!(Pin::new(&mut *stream).poll_read(context, buffer))?;
            let read = buffer.filled().get(start..).unwrap_or_default();
            if read.is_empty() {
                frames.end();
                frames.take(buffer);
                break;
            }
            frames.push(read);
            buffer.set_filled(start);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Corrected<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
