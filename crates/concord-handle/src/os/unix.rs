//! Unix sockets in a directory. Every descriptor is closed when a child process starts its program.

mod acl;

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

pub(crate) use tokio::net::UnixStream as Stream;
use tokio::net::{UnixListener, UnixSocket};

/// The number of connections that may wait for the owner.
const BACKLOG: u32 = 1_024;

/// A socket that accepts connections.
#[derive(Debug)]
pub(crate) struct Listener(UnixListener);

impl Listener {
    pub(crate) fn bind(directory: &Path, name: &str) -> io::Result<Self> {
        bind_socket(directory, name).map(Self)
    }

    pub(crate) async fn accept(&self) -> io::Result<Stream> {
        Ok(self.0.accept().await?.0)
    }
}

/// Binds a new file. No client can connect before the file has its permissions.
pub fn bind_socket(directory: &Path, name: &str) -> io::Result<UnixListener> {
    let (socket, (path, _open)) = (UnixSocket::new_stream()?, address(directory, name)?);
    socket.bind(path)?;
    follow_permissions(directory, name)?;
    socket.listen(BACKLOG)
}

pub(crate) async fn connect(directory: &Path, name: &str) -> io::Result<Stream> {
    let (path, _open) = address(directory, name)?;
    Stream::connect(path).await
}

/// Returns a path that fits into the address of a socket. On Linux, a long one is replaced by that of the open directory.
fn address(directory: &Path, name: &str) -> io::Result<(PathBuf, Option<File>)> {
    let path = directory.join(name);
    if SocketAddr::from_pathname(&path).is_ok() {
        return Ok((path, None));
    }
    let open = File::open(directory)?;
    let short = PathBuf::from(format!("/proc/self/fd/{}", open.as_raw_fd()));
    if !short.is_dir() {
        let reason = "the path is too long for a socket: open the directory through a shorter symbolic link";
        return Err(io::Error::new(io::ErrorKind::InvalidInput, reason));
    }
    Ok((short.join(name), Some(open)))
}

/// Lets those users connect to a socket who may write its directory.
pub fn follow_permissions(directory: &Path, name: &str) -> io::Result<()> {
    let path = directory.join(name);
    let (wanted, socket) = (fs::metadata(directory)?, fs::symlink_metadata(&path)?);
    let mut writers = wanted.mode() & 0o222;
    let has_group = socket.gid() == wanted.gid()
        || (writers & 0o020 != 0 && std::os::unix::fs::lchown(&path, None, Some(wanted.gid())).is_ok());
    match acl::follow(directory, &path, has_group) {
        // The list has set the mode too.
        Ok(true) => return Ok(()),
        Ok(false) if has_group => {}
        // The bits of the group may be the mask of a list, which says nothing about the group itself.
        Ok(false) | Err(_) => writers &= !0o020,
    }
    let mode = writers | writers << 1;
    if socket.mode() & 0o777 == mode {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode))
}

/// Checks that this process may write a file or a directory.
pub(crate) fn check_writable(path: &Path) -> io::Result<()> {
    Ok(rustix::fs::access(path, rustix::fs::Access::WRITE_OK)?)
}

/// Returns the user at the other end, and its process if this one can see it: a container has its own process ids.
pub fn peer(stream: &Stream) -> Option<(u32, Option<u32>)> {
    let peer = stream.peer_cred().ok()?;
    let process = peer.pid().and_then(|id| u32::try_from(id).ok());
    Some((peer.uid(), process.filter(|id| *id != 0)))
}

/// Returns the user of this process.
pub(crate) fn user() -> Option<u32> {
    Some(rustix::process::geteuid().as_raw())
}

pub(crate) fn is_writable_by_all(directory: &Path) -> bool {
    fs::metadata(directory).is_ok_and(|found| found.mode() & 0o003 == 0o003)
}
