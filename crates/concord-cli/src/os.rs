//! What differs between operating systems: open files, the terminal, signals and jobs.
//!
//! `unix` and `windows` have the same items. The first says what they do, the second how Windows differs.

pub(crate) mod huge_pages;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::fs::File;
use std::io;
use std::time::Duration;

use tokio::time::timeout;

#[cfg(unix)]
pub(crate) use self::unix::*;
#[cfg(windows)]
pub(crate) use self::windows::*;
use crate::error::CliError;

/// How often a job is killed, and how long it gets to end each time.
const KILLS_MAX: usize = 50;
pub(crate) const KILL_INTERVAL: Duration = Duration::from_millis(100);

/// The variables that no setting may replace.
pub(crate) const RESERVED_VARIABLES: [&str; 2] = ["PATH", "HOME"];

/// A signal that this program handles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(windows, expect(dead_code, reason = "Windows has only the requests to end"))]
pub(crate) enum Signal {
    Hangup,
    Interrupt,
    Quit,
    Terminate,
    User1,
    User2,
    Alarm,
    WindowChange,
}

impl Signal {
    pub(crate) const fn asks_to_end(self) -> bool {
        matches!(
            self,
            Self::Hangup | Self::Interrupt | Self::Quit | Self::Terminate
        )
    }
}

impl Signals {
    /// Listens for the requests to end.
    pub(crate) fn new() -> Result<Self, CliError> {
        Self::listen().map_err(not_listening)
    }

    /// Listens for the signals that are forwarded to a job. An ignored signal stays ignored, and the job inherits that.
    pub(crate) fn for_job() -> Result<Self, CliError> {
        Self::listen_for_job().map_err(not_listening)
    }

    /// Does the same as [`Signals::for_job`], and adds SIGWINCH, which stops some servers.
    pub(crate) fn for_server() -> Result<Self, CliError> {
        Self::listen_for_server().map_err(not_listening)
    }
}

/// The processes of a job that a signal is meant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recipients {
    All,
    /// The command, and the children of each shell that gets the signal. A server stops its workers itself, but a shell
    /// forwards no signal.
    ThroughShells,
    Command,
}

fn not_listening(error: io::Error) -> CliError {
    CliError::io("cannot listen for signals", error)
}

/// How a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Exited(u8),
    /// By the signal with this number.
    Killed(u8),
}

impl Outcome {
    /// Returns the exit code as shells report it.
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Exited(code) => code,
            Self::Killed(signal) => signal.saturating_add(128),
        }
    }
}

impl Job {
    /// Kills the job repeatedly, because it can start processes meanwhile. Returns whether it has ended.
    pub(crate) async fn kill_all(&mut self) -> bool {
        for _ in 0..KILLS_MAX {
            self.kill();
            if timeout(KILL_INTERVAL, self.ended()).await.is_ok() {
                return true;
            }
        }
        false
    }
}

/// Fills the buffer from an offset.
pub(crate) fn read_exact_at(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    let mut filled = 0;
    while let Some(rest) = buffer.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match read_at(file, rest, offset.saturating_add(filled as u64)) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(count) => filled += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
