//! A child process that ends with its owner.

use std::ffi::OsStr;
use std::io::{self};
use std::path::Path;
use std::process::{Child, ChildStderr, ChildStdout, Command, ExitStatus, Stdio};

use rustix::process::{Pid, Signal};

use crate::host::{named, open_log};

/// A child process. Dropping this value kills it.
#[derive(Debug)]
pub struct Process {
    child: Child,
    exit: Option<ExitStatus>,
}

impl Process {
    /// Starts a process without input.
    ///
    /// # Errors
    ///
    /// Returns an error that names the program.
    pub fn spawn(
        command: &mut Command,
        stdout: impl Into<Stdio>,
        stderr: impl Into<Stdio>,
    ) -> io::Result<Self> {
        let child = command.stdin(Stdio::null()).stdout(stdout).stderr(stderr).spawn();
        let child = child.map_err(|error| named(command.get_program(), &error))?;
        Ok(Self { child, exit: None })
    }

    /// Does the same, and appends all output to a file.
    ///
    /// # Errors
    ///
    /// Returns an error that names the program or the file.
    pub fn spawn_logged(command: &mut Command, log: &Path) -> io::Result<Self> {
        Self::spawn(command, open_log(log)?, open_log(log)?)
    }

    /// Takes those outputs that are pipes.
    pub const fn take_output(&mut self) -> (Option<ChildStdout>, Option<ChildStderr>) {
        (self.child.stdout.take(), self.child.stderr.take())
    }

    /// Returns the process id.
    pub fn pid(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    /// Sends a signal, unless the process has ended.
    pub fn signal(&self, signal: Signal) {
        // Another process may get the id as soon as the exit status was read.
        if self.exit.is_none() {
            // This fails only if the process has ended.
            let _ = rustix::process::kill_process(self.pid(), signal);
        }
    }

    /// Returns the exit status if the process has ended.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.exit = self.child.try_wait().ok().flatten();
        self.exit
    }

    /// Kills the process, and waits for its end.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.exit = self.child.wait().ok();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Returns a command that does not inherit the user's settings for Concord and etcd.
pub fn isolated(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CONCORD_") || text.starts_with("ETCD_") {
            command.env_remove(&name);
        }
    }
    command
}
