//! What differs between operating systems: the socket and the files of a shared data directory.

#[cfg(unix)]
mod unix;

#[cfg(not(unix))]
pub(crate) use self::other::*;
#[cfg(unix)]
pub(crate) use self::unix::*;

/// What an interface needs for a socket with the rights of its directory.
pub(crate) mod for_interfaces {
    #[cfg(not(unix))]
    pub use super::other::follow_permissions;
    #[cfg(unix)]
    pub use super::unix::{bind_socket, follow_permissions, peer};
}

/// Whether processes can share a data directory on this system.
pub(crate) const HAS_SOCKETS: bool = cfg!(unix);

/// Windows would need a named pipe. Nothing here is called, because [`HAS_SOCKETS`] is false.
#[cfg(not(unix))]
mod other {
    use std::io::{ErrorKind::Unsupported, Result};
    use std::path::Path;

    pub(crate) type Stream = tokio::io::DuplexStream;

    #[derive(Debug)]
    pub(crate) struct Listener;

    impl Listener {
        pub(crate) fn bind(_: &Path, _: &str) -> Result<Self> {
            Err(Unsupported.into())
        }

        pub(crate) async fn accept(&self) -> Result<Stream> {
            Err(Unsupported.into())
        }
    }

    pub(crate) async fn connect(_: &Path, _: &str) -> Result<Stream> {
        Err(Unsupported.into())
    }

    /// Fails on this system.
    pub fn follow_permissions(_: &Path, _: &str) -> Result<()> {
        Err(Unsupported.into())
    }

    pub(crate) fn create_for_writers(_: &Path, _: &str) -> Result<std::fs::File> {
        Err(Unsupported.into())
    }

    pub(crate) fn open_without_waiting(_: &Path) -> Result<std::fs::File> {
        Err(Unsupported.into())
    }

    pub(crate) const fn read_at<const SIZE: usize>(_: &std::fs::File, _: u64) -> Option<[u8; SIZE]> {
        None
    }

    pub(crate) fn write_at(_: &std::fs::File, _: &[u8], _: u64) -> Result<()> {
        Err(Unsupported.into())
    }

    pub(crate) const fn device_and_inode(_: &std::fs::Metadata) -> (u64, u64) {
        (0, 0)
    }

    pub(crate) fn check_writable(_: &Path) -> Result<()> {
        Err(Unsupported.into())
    }

    pub(crate) const fn peer(_: &Stream) -> Option<(u32, Option<u32>)> {
        None
    }

    pub(crate) const fn is_writable_by_all(_: &Path) -> bool {
        false
    }

    pub(crate) const fn has_working_directory(_: u32) -> bool {
        false
    }

    pub(crate) const fn user() -> Option<u32> {
        None
    }
}
