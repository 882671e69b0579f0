//! The stack and the events of the console on Windows.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::process::ExitCode;

use tokio::signal::windows as events;

/// The main thread has only 1 MiB, and a build without optimization has large stack frames.
pub(crate) fn with_large_stack(main: fn() -> ExitCode) -> ExitCode {
    match std::thread::Builder::new().stack_size(8 << 20).spawn(main) {
        Ok(thread) => thread
            .join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic)),
        Err(_) => main(),
    }
}

/// After `close` and `shutdown`, Windows ends the process within a few seconds.
pub(crate) struct StopSignals {
    interrupt: events::CtrlC,
    quit: events::CtrlBreak,
    close: events::CtrlClose,
    shutdown: events::CtrlShutdown,
}

impl StopSignals {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: events::ctrl_c()?,
            quit: events::ctrl_break()?,
            close: events::ctrl_close()?,
            shutdown: events::ctrl_shutdown()?,
        })
    }

    pub(crate) async fn next(&mut self) {
        tokio::select! {
            biased;
            // All events have the same meaning.
            _ = self.interrupt.recv() => {}
            _ = self.quit.recv() => {}
            _ = self.close.recv() => {}
            _ = self.shutdown.recv() => {}
        }
    }
}

/// Windows has no such signal.
pub(crate) struct Hangups;

impl Hangups {
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self)
    }

    pub(crate) async fn next(&mut self) -> Option<()> {
        None
    }
}

/// Without a socket, this value is never sent.
pub(crate) fn monotonic_micros() -> i64 {
    0
}

/// There is no such socket.
#[derive(Debug)]
pub(crate) enum NotifySocket {}

impl NotifySocket {
    pub(crate) fn named(_: &OsStr) -> io::Result<Self> {
        Err(io::Error::new(ErrorKind::Unsupported, "Windows has no systemd"))
    }

    pub(crate) async fn send(&self, _: &str) -> io::Result<usize> {
        match *self {}
    }
}
