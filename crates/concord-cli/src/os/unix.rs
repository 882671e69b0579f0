//! Open files, the terminal and signals on Linux and macOS.

mod descendants;
mod file_access;
mod group;
mod guard;
mod helper;
mod job;
mod new_owner;
mod pause;
mod program;
mod replace;
mod subprocess;

use std::fs::File;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::task::Poll;

use concord_input::path::FileId;
use rustix::process;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::io::Interest;
use tokio::net::unix::pipe;
use tokio::signal::unix::{Signal as Listener, SignalKind, signal};

pub(crate) use self::file_access::{copy_access, is_trusted};
pub(crate) use self::guard::run_if_guard;
pub(crate) use self::job::Job;
pub(crate) use self::new_owner::NewOwner;
pub(crate) use self::program::check_executable;
pub(crate) use self::replace::replace_process;
pub(crate) use self::subprocess::Subprocess;
use super::Signal;

/// Whether a server can survive [`Signal::Hangup`], and take it for a request to reload.
pub(crate) const HANGUP_MAY_RELOAD: bool = true;

/// Returns what a limit on all addresses leaves for data, because it also counts the code of the program.
pub(crate) fn data_addresses_bytes() -> Option<u64> {
    let limit = process::getrlimit(process::Resource::As).current?;
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let bytes_of = |field: &str| {
        let kib: u64 = status
            .split_once(field)?
            .1
            .split_whitespace()
            .next()?
            .parse()
            .ok()?;
        Some(kib << 10)
    };
    Some(limit.saturating_sub(bytes_of("VmSize:")?.saturating_sub(bytes_of("VmData:")?)))
}

/// Returns whether the process has a limit that counts addresses, and not only the memory in use.
pub(crate) fn limits_addresses() -> bool {
    let limits = [process::Resource::Data, process::Resource::As].map(process::getrlimit);
    limits.iter().any(|limit| limit.current.is_some())
}

/// The variable that names the home directory.
pub(crate) const HOME: &str = "HOME";

/// The largest write that a pipe takes completely or not at all.
pub(crate) const PIPE_BYTES_MAX: usize = nix::libc::PIPE_BUF;

/// Returns whether every write goes to the end of the file, as after `>>`.
pub(crate) fn is_appending(file: &File) -> io::Result<bool> {
    Ok(rustix::fs::fcntl_getfl(file)?.contains(rustix::fs::OFlags::APPEND))
}

/// Returns standard input or output as a file.
pub(crate) fn file_of(stream: impl AsFd) -> io::Result<File> {
    Ok(stream.as_fd().try_clone_to_owned()?.into())
}

/// Checks that this process may create files in a directory.
pub(crate) fn check_writable(directory: &Path) -> io::Result<()> {
    Ok(rustix::fs::access(directory, rustix::fs::Access::WRITE_OK)?)
}

/// Creates a file with these permissions, for reading and writing. Fails if it exists.
pub(crate) fn create_new(path: &Path, mode: u32) -> io::Result<File> {
    File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(path)
}

/// Returns whether a file is neither a pipe nor a device.
pub(crate) fn is_regular(file: &File) -> io::Result<bool> {
    Ok(file.metadata()?.is_file())
}

/// Returns whether a path leads to an open file.
pub(crate) fn is_path_of(path: &Path, file: &File) -> bool {
    let both = path.metadata().ok().zip(file.metadata().ok());
    both.is_some_and(|(named, open)| FileId::of(&named) == FileId::of(&open))
}

/// Returns whether a path is in a place where nothing can be replaced by a rename.
pub(crate) fn names_a_stream(path: &Path) -> bool {
    path.starts_with("/dev/fd") || path.starts_with("/proc")
}

/// Reads from an offset, and leaves the position of the file as it is. Fails for a pipe.
pub(crate) fn read_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    file.read_at(buffer, offset)
}

/// Waits until standard output is a pipe that no process reads any more. Otherwise, a command that rarely
/// prints would notice this only at its next line.
pub(crate) async fn reader_gone() {
    let copy = io::stdout().as_fd().try_clone_to_owned();
    // Nothing is written through this copy, so it may be a blocking one. A file has no reader that could
    // close it, and causes an error here.
    let pipe = copy.and_then(pipe::Sender::from_owned_fd_unchecked);
    if let Ok(pipe) = pipe
        && let Ok(ready) = pipe.ready(Interest::ERROR).await
        && (ready.is_error() || ready.is_write_closed())
    {
        return;
    }
    std::future::pending().await
}

/// Makes the terminal accept control sequences, which it always does here.
pub(crate) fn prepare_terminal() {}

/// Returns the columns and rows of the window if standard output is a terminal.
pub(crate) fn window_size() -> Option<(u16, u16)> {
    let size = tcgetwinsize(io::stdout()).ok()?;
    Some((size.ws_col, size.ws_row))
}

/// How the terminal treats keys.
pub(crate) type InputMode = Termios;

/// Makes each key arrive at once, also Ctrl-C. Returns the former mode.
pub(crate) fn set_raw_input() -> io::Result<InputMode> {
    let before = tcgetattr(io::stdin())?;
    let mut raw = before.clone();
    raw.make_raw();
    set_input(&raw).map(|()| before)
}

pub(crate) fn set_input(mode: &InputMode) -> io::Result<()> {
    Ok(tcsetattr(io::stdin(), OptionalActions::Flush, mode)?)
}

/// Changes of the size of the window.
#[derive(Debug)]
pub(crate) struct Resizes(Listener);

impl Resizes {
    pub(crate) fn new() -> io::Result<Self> {
        signal(SignalKind::window_change()).map(Self)
    }

    pub(crate) async fn next(&mut self) {
        self.0.recv().await;
    }
}

/// The signals that end a command or are forwarded to its job.
#[derive(Debug)]
pub(crate) struct Signals(Vec<(Signal, Listener)>);

impl Signals {
    const ALL: [Signal; 8] = [
        Signal::Terminate,
        Signal::Interrupt,
        Signal::Hangup,
        Signal::Quit,
        Signal::User1,
        Signal::User2,
        Signal::Alarm,
        Signal::WindowChange,
    ];

    pub(super) fn listen() -> io::Result<Self> {
        Self::listen_for(|kind| kind.asks_to_end())
    }

    pub(super) fn listen_for_job() -> io::Result<Self> {
        Self::listen_unless_ignored(|kind| kind != Signal::WindowChange)
    }

    pub(super) fn listen_for_server() -> io::Result<Self> {
        Self::listen_unless_ignored(|_| true)
    }

    fn listen_unless_ignored(is_wanted: fn(Signal) -> bool) -> io::Result<Self> {
        // A signal that is ignored at the start, as under `nohup`, gets no handler, so the job ignores it too. SIGPIPE and
        // SIGCHLD are exceptions. Without `/proc`, the ignored signals are unknown, and are forwarded like the others.
        let ignored = ignored_signals().unwrap_or(0);
        Self::listen_for(|kind| is_wanted(*kind) && ignored & (1 << (kind.number() - 1)) == 0)
    }

    fn listen_for(is_wanted: impl Fn(&Signal) -> bool) -> io::Result<Self> {
        let listen = |kind: Signal| Ok((kind, signal(SignalKind::from_raw(kind.number().into()))?));
        let listeners: io::Result<_> = Self::ALL.into_iter().filter(is_wanted).map(listen).collect();
        listeners.map(Self)
    }

    /// Waits for a signal. If several are pending, later calls return the others.
    pub(crate) async fn next(&mut self) -> Signal {
        std::future::poll_fn(|context| {
            for (kind, listener) in &mut self.0 {
                if listener.poll_recv(context).is_ready() {
                    return Poll::Ready(*kind);
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// Returns a bit for each signal that this process ignores. Only Linux tells this to safe code.
fn ignored_signals() -> Option<u128> {
    let status = std::fs::read("/proc/self/status").ok()?;
    let status = String::from_utf8_lossy(&status);
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    u128::from_str_radix(mask.trim(), 16).ok()
}

impl Signal {
    pub(crate) fn number(self) -> u8 {
        u8::try_from(system_signal(self).as_raw()).expect("the standard signals have numbers below 32")
    }
}

const fn system_signal(signal: Signal) -> process::Signal {
    match signal {
        Signal::Hangup => process::Signal::HUP,
        Signal::Interrupt => process::Signal::INT,
        Signal::Quit => process::Signal::QUIT,
        Signal::Terminate => process::Signal::TERM,
        Signal::User1 => process::Signal::USR1,
        Signal::User2 => process::Signal::USR2,
        Signal::Alarm => process::Signal::ALARM,
        Signal::WindowChange => process::Signal::WINCH,
    }
}

/// Returns the name of this machine.
pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
