//! Gives the rejections of the HTTP library the format of all other errors.
//!
//! The library itself answers a request head that is malformed or too large, with a status line and no body, and
//! closes the connection. Until the first request of a connection has passed, everything that the library writes in
//! HTTP/1 is such a rejection, and this module adds a body. Later a rejection cannot be distinguished from a normal
//! response and stays as it is.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::http::StatusCode;
use concord_core::ids::Revision;
use concord_listener::Progress;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::prometheus::{Connected, HttpStats};
use crate::respond::answer::REVISION;
use crate::respond::error::{ApiError, body_of};
use concord_kv::limits::HTTP_HEAD_BYTES_MAX;
use concord_kv::{Concord, ErrorKind};

/// The stream below the HTTP library. It adds bodies to the rejections of the library.
#[derive(Debug)]
pub(crate) struct ErrorBodies<S> {
    stream: S,
    progress: Progress,
    concord: Concord,
    /// The metrics of the listener. `None`: the bytes are not counted.
    stats: Option<Arc<HttpStats>>,
    /// Counts the connection as open.
    _connected: Option<Connected>,
    /// The response that replaces a rejection, and the number of its bytes that are written.
    instead: Option<(Vec<u8>, usize)>,
    /// The bytes that the first request head may still have.
    head_room: usize,
}

impl<S> ErrorBodies<S> {
    pub(crate) fn new(
        stream: S,
        progress: Progress,
        concord: Concord,
        stats: Option<Arc<HttpStats>>,
    ) -> Self {
        Self {
            stream,
            progress,
            concord,
            _connected: stats.as_ref().map(HttpStats::connected),
            stats,
            instead: None,
            head_room: HTTP_HEAD_BYTES_MAX,
        }
    }

    fn sent(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let (Poll::Ready(Ok(count)), Some(stats)) = (&written, &self.stats) {
            stats.sent(*count);
        }
        written
    }
}

/// Returns the rejection `head` with a body, or `None` if `head` is not a rejection.
fn with_body(head: &[u8], revision: Revision) -> Option<Vec<u8>> {
    let text = str::from_utf8(head).ok()?;
    if !text.ends_with("\r\n\r\n") {
        return None;
    }
    let status: StatusCode = text.strip_prefix("HTTP/1.1 ")?.get(..3)?.parse().ok()?;
    let reason = match status {
        StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE => "request head is too large",
        StatusCode::URI_TOO_LONG => "request path is too long",
        _ if status.is_client_error() => {
            "request is not HTTP, or its path has a character that must be percent-encoded, such as \" as %22"
        }
        _ => return None,
    };
    let body = body_of(&ApiError::new(ErrorKind::InvalidRequest, reason).status(status));
    let mut answer = format!(
        "HTTP/1.1 {status}\r\ncontent-type: application/json\r\ncontent-length: {}\r\nconnection: close\r\n\
         {REVISION}: {revision}\r\n\r\n",
        body.len()
    )
    .into_bytes();
    answer.extend_from_slice(&body);
    Some(answer)
}

impl<S: AsyncWrite + Unpin> ErrorBodies<S> {
    fn poll_instead(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some((answer, written)) = &mut self.instead {
            let Some(rest) = answer.get(*written..).filter(|rest| !rest.is_empty()) else {
                self.instead = None;
                break;
            };
            let count = ready!(Pin::new(&mut self.stream).poll_write(context, rest))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            if let Some(stats) = &self.stats {
                stats.sent(count);
            }
            *written += count;
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ErrorBodies<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        // The library checks its limit only between reads, so a read must end there.
        if (1..buffer.remaining()).contains(&self.head_room) && !self.progress.is_set() {
            let mut part = ReadBuf::new(buffer.initialize_unfilled_to(self.head_room));
            ready!(Pin::new(&mut self.stream).poll_read(context, &mut part))?;
            let count = part.filled().len();
            buffer.advance(count);
        } else {
            ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        }
        let count = buffer.filled().len().saturating_sub(before);
        self.head_room = self.head_room.saturating_sub(count);
        if let Some(stats) = &self.stats {
            stats.received(count);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for ErrorBodies<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if !self.progress.is_set() {
            ready!(self.poll_instead(context))?;
            if let Some(answer) = with_body(bytes, self.concord.revision()) {
                // Report the rejection as written. Its replacement is sent before anything else.
                self.instead = Some((answer, 0));
                return Poll::Ready(Ok(bytes.len()));
            }
        }
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.sent(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_instead(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_instead(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.progress.is_set() {
            let written = Pin::new(&mut self.stream).poll_write_vectored(context, parts);
            return self.sent(written);
        }
        let first = parts.iter().find(|part| !part.is_empty());
        self.poll_write(context, first.map_or(&[], |part| part))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}
