//! What differs between operating systems.

#[cfg(unix)]
mod unix;

use std::io;
use std::path::Path;

use crate::accept::socket::Socket;

/// Whether listeners set `SO_REUSEADDR`. Windows restarts without it, and with it would bind a port that is in use.
pub(crate) const REUSES_ADDRESS: bool = cfg!(unix);

/// Binds a Unix socket.
#[cfg(unix)]
pub(crate) async fn bind_file(path: &str) -> io::Result<Box<dyn Socket>> {
    Ok(Box::new(unix::FileSocket::bind(path).await?))
}

#[cfg(not(unix))]
pub(crate) async fn bind_file(_: &str) -> io::Result<Box<dyn Socket>> {
    let reason = "Unix sockets need Linux or macOS: use a TCP address";
    Err(io::Error::new(io::ErrorKind::Unsupported, reason))
}

/// Binds a Unix socket with the rights of its directory.
#[cfg(unix)]
pub(crate) fn bind_in(directory: &Path, name: &str) -> io::Result<Box<dyn Socket>> {
    Ok(Box::new(concord_kv::interface::directory::bind_socket(
        directory, name,
    )?))
}

#[cfg(not(unix))]
pub(crate) fn bind_in(_: &Path, _: &str) -> io::Result<Box<dyn Socket>> {
    Err(io::ErrorKind::Unsupported.into())
}
