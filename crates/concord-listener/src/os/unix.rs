//! Unix sockets. The permissions of a socket's file follow the umask of the process.

mod connection;

use std::os::unix::fs::FileTypeExt as _;
use std::path::PathBuf;
use std::task::{Context, Poll};
use std::{fs, io};

use tokio::net::{UnixListener, UnixStream};

use self::connection::Connection;
use crate::accept::socket::{Socket, Stream, boxed};

/// A socket with its file.
#[derive(Debug)]
pub(crate) struct FileSocket {
    // The file is removed first, while no other process can have replaced it.
    file: File,
    socket: UnixListener,
}

/// Removes the file when it is dropped.
#[derive(Debug)]
struct File(PathBuf);

impl Drop for File {
    fn drop(&mut self) {
        // If this fails, the next start replaces the file.
        let _ = fs::remove_file(&self.0);
    }
}

impl FileSocket {
    /// Binds a path. Replaces the socket of a process that has ended, but no socket in use and no other file.
    pub(crate) async fn bind(path: &str) -> io::Result<Self> {
        let is_socket = fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
        let is_unused = |error: io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
        if is_socket && UnixStream::connect(path).await.is_err_and(is_unused) {
            fs::remove_file(path)?;
        }
        let socket = UnixListener::bind(path)?;
        Ok(Self {
            // The working directory may change, and another one may have a file of this name.
            file: File(std::path::absolute(path)?),
            socket,
        })
    }
}

impl Socket for FileSocket {
    fn poll_next(&self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        self.socket.poll_next(context)
    }

    fn close(self: Box<Self>, count: usize) -> Vec<Box<dyn Stream>> {
        drop(self.file);
        Box::new(self.socket).close(count)
    }
}

impl Socket for UnixListener {
    fn poll_next(&self, context: &mut Context<'_>) -> Poll<io::Result<Box<dyn Stream>>> {
        self.poll_accept(context)
            .map(|accepted| Connection::new(accepted?.0).map(boxed))
    }

    fn close(self: Box<Self>, count: usize) -> Vec<Box<dyn Stream>> {
        let Ok(socket) = self.into_std() else {
            return Vec::new();
        };
        let accepted = socket.incoming().take(count).map_while(Result::ok);
        let accepted = accepted.filter(|stream| stream.set_nonblocking(true).is_ok());
        accepted
            .filter_map(|stream| UnixStream::from_std(stream).and_then(Connection::new).ok())
            .map(boxed)
            .collect()
    }
}
