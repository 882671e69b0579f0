//! Binds an address before the node starts.

use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;

use concord_kv::{OpenError, limits};
use concord_net::tls::Tls;
use tokio::net::{TcpListener, TcpSocket};

use crate::accept::listener::{Limits, Listener};
use crate::accept::socket::Socket;
use crate::application::Application;
use crate::os;

/// A bound address that does not accept connections yet.
#[derive(Debug)]
pub struct Address {
    purpose: &'static str,
    address: String,
    socket: TcpSocket,
}

impl Address {
    /// Binds `host:port`. `purpose` is the name of the interface in errors.
    ///
    /// # Errors
    ///
    /// [`OpenError::Listen`] if the address is in use or does not belong to this machine.
    pub async fn bind(purpose: &'static str, address: &str) -> Result<Self, OpenError> {
        let socket = bind(address).await.map_err(|source| OpenError::Listen {
            purpose,
            address: address.to_owned(),
            source,
        })?;
        Ok(Self {
            purpose,
            address: address.to_owned(),
            socket,
        })
    }

    /// Accepts connections from now on, and passes them to the result of `serve`.
    ///
    /// # Errors
    ///
    /// [`OpenError::Listen`] with the error of the system or of `serve`.
    pub fn serve<T>(self, serve: impl FnOnce(TcpListener) -> io::Result<T>) -> Result<T, OpenError> {
        let served = self.socket.listen(limits::HTTP_BACKLOG).and_then(serve);
        served.map_err(|source| OpenError::Listen {
            purpose: self.purpose,
            address: self.address,
            source,
        })
    }
}

/// A bound Unix socket. Its clients wait until it is served.
#[derive(Debug)]
pub struct SocketFile(Box<dyn Socket>);

impl SocketFile {
    /// Binds a path. `purpose` is the name of the interface in errors.
    ///
    /// # Errors
    ///
    /// [`OpenError::Listen`] if the path is in use, or the system has no Unix sockets.
    pub async fn bind(purpose: &'static str, path: &str) -> Result<Self, OpenError> {
        let bound = os::bind_file(path).await.map(Self);
        bound.map_err(|source| OpenError::Listen {
            purpose,
            address: path.to_owned(),
            source,
        })
    }

    /// Starts to accept connections.
    pub fn serve(self, application: impl Application, limits: &Limits, tls: Option<Arc<Tls>>) -> Listener {
        Listener::start_at(self.0, (Ipv4Addr::LOCALHOST, 0).into(), application, limits, tls)
    }
}

/// Resolves `address` and binds to the first result that is free.
async fn bind(address: &str) -> io::Result<TcpSocket> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    for address in tokio::net::lookup_host(address).await? {
        let socket = match address.is_ipv4() {
            true => TcpSocket::new_v4()?,
            false => TcpSocket::new_v6()?,
        };
        // After a restart, connections of the previous process can still be closing on this address.
        socket.set_reuseaddr(os::REUSES_ADDRESS)?;
        match socket.bind(address) {
            Ok(()) => return Ok(socket),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}
