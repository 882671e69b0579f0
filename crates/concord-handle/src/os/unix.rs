//! Unix sockets and shared files in a directory. Every descriptor is closed when a child process starts its program.

mod acl;

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};

pub(crate) use tokio::net::UnixStream as Stream;
use tokio::net::{UnixListener, UnixSocket};

/// The number of connections that may wait for the owner.
const BACKLOG: u32 = 1_024;
/// The open files of this process, on Linux.
const DESCRIPTORS: &str = "/proc/self/fd";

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
    let (socket, address) = (
        UnixSocket::new_stream()?,
        Address::of(directory, name, DESCRIPTORS)?,
    );
    // Linux gives this mode to the file. Other systems refuse it, and use the umask.
    _ = rustix::fs::fchmod(&socket, rustix::fs::Mode::RUSR | rustix::fs::Mode::WUSR);
    socket.bind(&address.path)?;
    if let Err(error) = follow_permissions(directory, name) {
        let (wanted, found) = (
            fs::metadata(directory)?,
            fs::symlink_metadata(directory.join(name))?,
        );
        check_fixed_mode(found.mode(), wanted.mode(), &error)?;
    }
    socket.listen(BACKLOG)
}

/// Some mounts refuse to change the mode of a socket. It is safe if it admits only users who may write the directory.
fn check_fixed_mode(socket_mode: u32, directory_mode: u32, refusal: &io::Error) -> io::Result<()> {
    if socket_mode & !directory_mode & 0o022 == 0 {
        return Ok(());
    }
    let reason = format!(
        "this mount refuses to restrict the socket ({refusal}), so other users could connect: set the umask to 077, or \
         use a volume"
    );
    Err(io::Error::new(refusal.kind(), reason))
}

/// Creates a file that those users can read who may write its directory.
pub(crate) fn create_for_writers(directory: &Path, name: &str) -> io::Result<File> {
    let path = directory.join(name);
    let file = File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    // Only root can give a file away. The owner of the directory reports a file that it cannot read.
    drop(std::os::unix::fs::fchown(
        &file,
        Some(fs::metadata(directory)?.uid()),
        None,
    ));
    drop(follow_permissions(directory, name));
    Ok(file)
}

/// Opens a file to read it. It follows no link, and does not wait for the writer of a pipe.
pub(crate) fn open_without_waiting(path: &Path) -> io::Result<File> {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
    Ok(rustix::fs::open(path, flags, Mode::empty())?.into())
}

/// Returns `None` if the file is too short, or cannot be read.
pub(crate) fn read_at<const SIZE: usize>(file: &File, offset: u64) -> Option<[u8; SIZE]> {
    let mut bytes = [0; SIZE];
    file.read_exact_at(&mut bytes, offset).ok()?;
    Some(bytes)
}

pub(crate) fn write_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    file.write_all_at(bytes, offset)
}

pub(crate) fn device_and_inode(file: &fs::Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

pub(crate) async fn connect(directory: &Path, name: &str) -> io::Result<Stream> {
    let address = Address::of(directory, name, DESCRIPTORS)?;
    Stream::connect(&address.path).await
}

/// A path that fits into the address of a socket, for as long as this value lives.
struct Address {
    path: PathBuf,
    _open: Option<File>,
    /// A private folder with a link to the directory.
    temporary: Option<PathBuf>,
}

impl Address {
    /// Replaces a long path by that of the open directory, or else by a link.
    fn of(directory: &Path, name: &str, descriptors: &str) -> io::Result<Self> {
        let at = |path: PathBuf, open, temporary| Self {
            path: path.join(name),
            _open: open,
            temporary,
        };
        if SocketAddr::from_pathname(directory.join(name)).is_ok() {
            return Ok(at(directory.to_owned(), None, None));
        }
        let open = File::open(directory)?;
        let short = Path::new(descriptors).join(open.as_raw_fd().to_string());
        if short.is_dir() {
            return Ok(at(short, Some(open), None));
        }
        // `TMPDIR` may be too long as well.
        let random = getrandom::u64().map_err(|error| io::Error::other(error.to_string()))?;
        let private = PathBuf::from(format!("/tmp/concord-{random:016x}"));
        fs::DirBuilder::new()
            .mode(0o700)
            .create(&private)
            .map_err(|error| {
                let reason = format!(
                    "the path is too long for a socket, and /tmp takes no link ({error}): use a shorter one"
                );
                io::Error::new(io::ErrorKind::InvalidInput, reason)
            })?;
        let link = private.join("data");
        let address = at(link.clone(), None, Some(private));
        std::os::unix::fs::symlink(std::path::absolute(directory)?, link)?;
        Ok(address)
    }
}

impl Drop for Address {
    fn drop(&mut self) {
        if let Some(private) = &self.temporary {
            drop((fs::remove_file(private.join("data")), fs::remove_dir(private)));
        }
    }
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

/// Returns whether a process still has a working directory. Only Linux shows that.
pub(crate) fn has_working_directory(process: u32) -> bool {
    Path::new(&format!("/proc/{process}/cwd")).exists()
}

/// Returns the user of this process.
pub(crate) fn user() -> Option<u32> {
    Some(rustix::process::geteuid().as_raw())
}

pub(crate) fn is_writable_by_all(directory: &Path) -> bool {
    fs::metadata(directory).is_ok_and(|found| found.mode() & 0o003 == 0o003)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_path_works_without_proc_and_leaves_no_link() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("long".repeat(40));
        fs::create_dir(&directory).unwrap();
        let address = || Address::of(&directory, "s.sock", "/absent").unwrap();
        let (first, second) = (address(), address());
        let _listener = UnixListener::bind(&first.path).unwrap();
        let private = first.temporary.clone().unwrap();
        drop(first);
        assert!(directory.join("s.sock").exists() && !private.exists());
        Stream::connect(&second.path).await.unwrap();
    }

    #[test]
    fn a_socket_with_a_fixed_mode_admits_no_more_users_than_its_directory() {
        let is_safe = |socket, directory| {
            check_fixed_mode(socket, directory, &io::ErrorKind::InvalidInput.into()).is_ok()
        };
        assert!(is_safe(0o600, 0o770) && is_safe(0o755, 0o700) && is_safe(0o777, 0o777));
        assert!(!is_safe(0o777, 0o755) && !is_safe(0o775, 0o750));
    }
}
