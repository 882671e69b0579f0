//! What a detached server needs from the system.

#[cfg(not(unix))]
pub(crate) use self::other::*;
#[cfg(unix)]
pub(crate) use self::unix::*;

/// Whether `concord serve` works on this system.
pub(crate) const IS_SUPPORTED: bool = cfg!(unix);

#[cfg(unix)]
mod unix {
    use std::fs::File;
    use std::io::Result;

    use rustix::fs::{Mode, OFlags};

    /// Keeps the descriptors that this process has inherited from its children, except the standard ones.
    pub(crate) fn withhold_descriptors() {
        close_fds::set_fds_cloexec_threadsafe(3, &[]);
    }

    /// Leaves the session of the starter, and with it the signals of its terminal.
    pub(crate) fn leave_session() {
        // This fails only for a process that has left already, and has replaced itself since.
        _ = rustix::process::setsid();
    }

    /// Replaces standard output and standard error, so that their readers see the end.
    pub(crate) fn close_output() -> Result<()> {
        let null = File::options().write(true).open("/dev/null")?;
        rustix::stdio::dup2_stderr(&null)?;
        Ok(rustix::stdio::dup2_stdout(&null)?)
    }

    /// Opens or creates a private file to append to it. Follows no link, because other users may write the directory.
    pub(crate) fn open_log(name: &str) -> Result<File> {
        let flags = OFlags::WRONLY
            | OFlags::CREATE
            | OFlags::APPEND
            | OFlags::NOFOLLOW
            | OFlags::NONBLOCK
            | OFlags::CLOEXEC;
        Ok(rustix::fs::open(name, flags, Mode::RUSR | Mode::WUSR)?.into())
    }

    /// Checks that a process listens on a socket.
    pub(crate) async fn check_socket(name: &str) -> Result<()> {
        tokio::net::UnixStream::connect(name).await.map(drop)
    }
}

/// Nothing here is called, because [`IS_SUPPORTED`] is false.
#[cfg(not(unix))]
mod other {
    use std::fs::File;
    use std::io::{ErrorKind::Unsupported, Result};

    pub(crate) const fn withhold_descriptors() {}

    pub(crate) const fn leave_session() {}

    pub(crate) fn close_output() -> Result<()> {
        Err(Unsupported.into())
    }

    pub(crate) fn open_log(_: &str) -> Result<File> {
        Err(Unsupported.into())
    }

    pub(crate) async fn check_socket(_: &str) -> Result<()> {
        Err(Unsupported.into())
    }
}
