//! A short command that must not outlast the wait for it.

use std::io;
use std::process::ExitStatus;

use tokio::process::{Child, Command};

/// Dropping it kills only the command, and not the processes that it has started.
pub(crate) struct Subprocess(Child);

impl Subprocess {
    pub(crate) fn spawn(command: &mut Command) -> io::Result<Self> {
        command.kill_on_drop(true).spawn().map(Self)
    }

    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.0.wait().await
    }
}
