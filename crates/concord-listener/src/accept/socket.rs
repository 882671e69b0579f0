//! What a listener needs from its socket, and the implementation for TCP.
//!
//! Connections are trait objects. With a type parameter, the HTTP library would be compiled for each kind of socket.

use std::net::IpAddr;
use std::task::{Context, Poll};
use std::{fmt, io};

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

/// A socket that accepts connections.
pub(crate) trait Socket: fmt::Debug + Send + Sync {
    fn poll_next(&self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>>;

    /// Closes the socket, and returns up to `count` connections that the system has already accepted.
    fn close(self: Box<Self>, count: usize) -> Vec<Box<dyn Stream>>;
}

/// An accepted connection.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {
    /// Sets the options of the connection, and returns the IP address of the client.
    fn prepare(&self) -> Option<IpAddr>;

    /// Returns the user and the process of the client, if the system knows them.
    fn peer(&self) -> Option<(u32, Option<u32>)> {
        None
    }
}

pub(crate) fn boxed(stream: impl Stream + 'static) -> Box<dyn Stream> {
    Box::new(stream)
}

impl Socket for TcpListener {
    fn poll_next(&self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        self.poll_accept(context).map_ok(|(stream, _)| boxed(stream))
    }

    fn close(self: Box<Self>, count: usize) -> Vec<Box<dyn Stream>> {
        let Ok(socket) = self.into_std() else {
            return Vec::new();
        };
        let accepted = socket.incoming().take(count).map_while(Result::ok);
        let accepted = accepted.filter(|stream| stream.set_nonblocking(true).is_ok());
        accepted
            .filter_map(|stream| TcpStream::from_std(stream).ok())
            .map(boxed)
            .collect()
    }
}

impl Stream for TcpStream {
    fn prepare(&self) -> Option<IpAddr> {
        // Responses are small and complete. Waiting to fill a packet would only add delay.
        if let Err(error) = self.set_nodelay(true) {
            tracing::debug!(%error, "cannot switch off Nagle's algorithm");
        }
        // A socket for both families reports a client of IPv4 as `::ffff:a.b.c.d`.
        self.peer_addr().ok().map(|address| address.ip().to_canonical())
    }
}
