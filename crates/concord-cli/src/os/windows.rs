//! Open files, the console and its events on Windows.

mod job;
mod subprocess;

use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, Seek as _, SeekFrom};
use std::os::windows::fs::FileExt as _;
use std::os::windows::io::AsHandle;
use std::path::{Component, Path, PathBuf, Prefix};
use std::process::{Command, ExitCode};

use tokio::signal::windows as events;
use winapi_util::{HandleRef, console};

pub(crate) use self::job::Job;
pub(crate) use self::subprocess::Subprocess;
use super::{Outcome, Signal};

/// The console is closing, and Windows ends all of its processes.
pub(crate) const HANGUP_MAY_RELOAD: bool = false;

/// Checks only that the program exists, in one of the folders that a start searches.
pub(crate) fn check_executable(program: &OsStr) -> io::Result<()> {
    let mut folders = vec![PathBuf::new()];
    folders.extend(std::env::current_exe()?.parent().map(Path::to_owned));
    if let Some(root) = std::env::var_os("SystemRoot").map(PathBuf::from) {
        folders.extend([root.join("System32"), root]);
    }
    folders.extend(std::env::split_paths(
        &std::env::var_os("PATH").unwrap_or_default(),
    ));
    let mut with_extension = program.to_owned();
    with_extension.push(".exe");
    let has_program =
        |folder: &PathBuf| folder.join(program).exists() || folder.join(&with_extension).exists();
    match folders.iter().any(has_program) {
        true => Ok(()),
        false => Err(io::ErrorKind::NotFound.into()),
    }
}

pub(crate) const HOME: &str = "USERPROFILE";

/// Windows cannot replace a process, so this one waits for the command.
pub(crate) async fn replace_process(mut command: Command, variables: &[(&str, &str)]) -> io::Result<Outcome> {
    command.envs(variables.iter().copied());
    // The command gets the events of the console too, and decides whether it ends.
    let _signals = Signals::listen()?;
    let mut job = Job::spawn(command, |_| ()).await?;
    Ok(job.exited().await)
}

/// The new file keeps the access list that it has inherited from its folder.
pub(crate) const fn copy_access(_: &File, _: &File) -> io::Result<()> {
    Ok(())
}

/// The access list of the folder decides who may write a file.
pub(crate) const fn is_trusted(_: &Metadata) -> bool {
    true
}

/// A new file inherits the access list of its folder, so no file needs another owner.
#[derive(Debug)]
pub(crate) enum NewOwner {}

impl NewOwner {
    pub(crate) const fn of(_: &Path) -> io::Result<Option<Self>> {
        Ok(None)
    }

    pub(crate) const fn user(&self) -> u32 {
        match *self {}
    }

    pub(crate) const fn hand_over(&self) -> io::Result<()> {
        match *self {}
    }
}

// Flags of `SetConsoleMode`.
const ENABLE_PROCESSED_INPUT: u32 = 1;
const ENABLE_LINE_INPUT: u32 = 2;
const ENABLE_ECHO_INPUT: u32 = 4;
const ENABLE_VIRTUAL_TERMINAL_PROCESSING: u32 = 4;

/// Windows promises no size. This is the smallest one of POSIX.
pub(crate) const PIPE_BYTES_MAX: usize = 512;

/// A handle does not tell, so the answer is the one that leaves the length of the file alone.
pub(crate) fn is_appending(_: &File) -> io::Result<bool> {
    Ok(true)
}

pub(crate) fn file_of(stream: impl AsHandle) -> io::Result<File> {
    Ok(stream.as_handle().try_clone_to_owned()?.into())
}

/// Checks only that the directory can be read. Its access list decides at the first write.
pub(crate) fn check_writable(directory: &Path) -> io::Result<()> {
    directory.read_dir().map(drop)
}

/// The file inherits the access list of its directory.
pub(crate) fn create_new(path: &Path, _mode: u32) -> io::Result<File> {
    File::create_new(path)
}

/// The metadata cannot tell: it calls a pipe a file.
pub(crate) fn is_regular(file: &File) -> io::Result<bool> {
    Ok(winapi_util::file::typ(file)?.is_disk())
}

/// Windows has no path for standard output.
pub(crate) fn is_path_of(_: &Path, _: &File) -> bool {
    false
}

/// Devices and named pipes.
pub(crate) fn names_a_stream(path: &Path) -> bool {
    matches!(path.components().next(), Some(Component::Prefix(start)) if matches!(start.kind(), Prefix::DeviceNS(_)))
}

/// `seek_read` alone would move the position, and take the bytes out of a pipe.
pub(crate) fn read_at(mut file: &File, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    if !is_regular(file)? {
        return Err(io::ErrorKind::NotSeekable.into());
    }
    let position = file.stream_position()?;
    let read = file.seek_read(buffer, offset);
    file.seek(SeekFrom::Start(position))?;
    read
}

/// Only the next write shows that a pipe has no reader.
pub(crate) async fn reader_gone() {
    std::future::pending().await
}

pub(crate) fn prepare_terminal() {
    for stream in [HandleRef::stdout(), HandleRef::stderr()] {
        // This fails for a file or a pipe, which gets no control sequences.
        let _ = console::mode(&stream)
            .and_then(|mode| console::set_mode(&stream, mode | ENABLE_VIRTUAL_TERMINAL_PROCESSING));
    }
}

pub(crate) fn window_size() -> Option<(u16, u16)> {
    let window = console::screen_buffer_info(HandleRef::stdout())
        .ok()?
        .window_rect();
    let count = |first: i16, last: i16| last.abs_diff(first).saturating_add(1);
    Some((count(window.left, window.right), count(window.top, window.bottom)))
}

pub(crate) type InputMode = u32;

pub(crate) fn set_raw_input() -> io::Result<InputMode> {
    let before = console::mode(HandleRef::stdin())?;
    let raw = before & !(ENABLE_PROCESSED_INPUT | ENABLE_LINE_INPUT | ENABLE_ECHO_INPUT);
    set_input(&raw).map(|()| before)
}

pub(crate) fn set_input(mode: &InputMode) -> io::Result<()> {
    console::set_mode(HandleRef::stdin(), *mode)
}

/// There is no signal for this. The next picture has the new size.
#[derive(Debug)]
pub(crate) struct Resizes;

impl Resizes {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self)
    }

    pub(crate) async fn next(&mut self) {
        std::future::pending().await
    }
}

#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: events::CtrlC,
    quit: events::CtrlBreak,
    terminate: events::CtrlShutdown,
    hangup: events::CtrlClose,
}

impl Signals {
    pub(super) fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: events::ctrl_c()?,
            quit: events::ctrl_break()?,
            terminate: events::ctrl_shutdown()?,
            hangup: events::ctrl_close()?,
        })
    }

    pub(super) fn listen_for_job() -> io::Result<Self> {
        Self::listen()
    }

    pub(super) fn listen_for_server() -> io::Result<Self> {
        Self::listen()
    }

    pub(crate) async fn next(&mut self) -> Signal {
        tokio::select! {
            biased;
            // The order does not matter. The next call returns another pending signal.
            _ = self.terminate.recv() => Signal::Terminate,
            _ = self.interrupt.recv() => Signal::Interrupt,
            _ = self.hangup.recv() => Signal::Hangup,
            _ = self.quit.recv() => Signal::Quit,
        }
    }
}

impl Signal {
    /// The numbers are those of Linux.
    pub(crate) fn number(self) -> u8 {
        match self {
            Self::Hangup => 1,
            Self::Interrupt => 2,
            Self::Quit => 3,
            Self::User1 => 10,
            Self::User2 => 12,
            Self::Alarm => 14,
            Self::Terminate => 15,
            Self::WindowChange => 28,
        }
    }
}

/// A job object needs no guard.
pub(crate) fn run_if_guard() -> Option<ExitCode> {
    None
}

pub(crate) fn host_name() -> String {
    std::env::var("COMPUTERNAME").unwrap_or_default()
}

/// Windows has no such limit.
pub(crate) const fn limits_addresses() -> bool {
    false
}

pub(crate) const fn data_addresses_bytes() -> Option<u64> {
    None
}
