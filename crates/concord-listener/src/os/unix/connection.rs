//! A connection of a Unix socket that waits for room to write only after it has lacked some.
//!
//! Unlike TCP, a Unix socket reports room whenever the client reads an answer. Tokio's stream always asks for that event, so
//! each request would wake the server a second time. Its reader of pipes asks only for input, and accepts any descriptor.

use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use rustix::io::{Errno, writev};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio::net::unix::pipe::Receiver;

use crate::accept::socket::Stream;

/// It has either a receiver or a stream, and neither if the change has failed.
pub(super) struct Connection {
    receiver: Option<Receiver>,
    stream: Option<UnixStream>,
    /// The task that waits at the receiver.
    reader: Waker,
    peer: Option<(u32, Option<u32>)>,
}

impl Connection {
    pub(super) fn new(stream: UnixStream) -> io::Result<Self> {
        let peer = concord_kv::interface::directory::peer(&stream);
        let receiver = Receiver::from_owned_fd_unchecked(stream.into_std()?.into())?;
        Ok(Self {
            receiver: Some(receiver),
            stream: None,
            reader: Waker::noop().clone(),
            peer,
        })
    }

    /// Changes to the ordinary stream for good, and returns it.
    fn stream(&mut self) -> io::Result<Pin<&mut UnixStream>> {
        if let Some(receiver) = self.receiver.take() {
            // The receiver forgets that task, which must now wait at the stream.
            self.reader.wake_by_ref();
            self.stream = Some(UnixStream::from_std(receiver.into_nonblocking_fd()?.into())?);
        }
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        Ok(Pin::new(stream))
    }
}

impl Stream for Connection {
    fn prepare(&self) -> Option<IpAddr> {
        None
    }

    fn peer(&self) -> Option<(u32, Option<u32>)> {
        self.peer
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(receiver) = &mut self.receiver else {
            return self.stream()?.poll_read(context, buffer);
        };
        let read = Pin::new(receiver).poll_read(context, buffer);
        self.reader.clone_from(context.waker());
        read
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let Some(receiver) = &self.receiver {
            let written = writev(receiver, parts);
            if written != Err(Errno::AGAIN) {
                return Poll::Ready(written.map_err(io::Error::from));
            }
        }
        self.stream()?.poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream()?.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test]
    async fn small_answers_never_ask_for_room() {
        let (mut client, server) = UnixStream::pair().unwrap();
        let mut server = Connection::new(server).unwrap();
        for number in 0..3 {
            client.write_u8(number).await.unwrap();
            assert_eq!(server.read_u8().await.unwrap(), number);
            server.write_u8(number).await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), number);
        }
        assert!(server.stream.is_none() && server.peer().is_some());
        drop(client);
        assert_eq!(server.read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_large_answer_arrives_whole_and_a_waiting_reader_still_gets_its_request() {
        let (mut client, server) = UnixStream::pair().unwrap();
        let (mut reading, mut writing) = tokio::io::split(Connection::new(server).unwrap());
        let answer: Vec<u8> = (0..=250).cycle().take(2 << 20).collect();
        let sent = answer.clone();
        // On this runtime, both tasks wait before the client reads.
        let request = tokio::spawn(async move { reading.read_u8().await.unwrap() });
        tokio::spawn(async move {
            writing.write_all(&sent).await.unwrap();
            writing.shutdown().await.unwrap();
        });
        let mut received = Vec::new();
        client.read_to_end(&mut received).await.unwrap();
        assert!(received == answer);
        client.write_u8(7).await.unwrap();
        assert_eq!(request.await.unwrap(), 7);
    }
}
