//! A command and the processes that it starts, on Linux and macOS.
//!
//! On a terminal, the job stays in the process group of this process. So input, Ctrl-C, Ctrl-Z and pipelines work as they
//! do without `concord` (ADR 96). This module reaps all children of the process.

use std::fs::File;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{self, Pid, WaitOptions};
use rustix::termios::tcgetpgrp;
use tokio::signal::unix::{Signal as Listener, SignalKind, signal};
use tokio::time::timeout;

use super::descendants::Descendants;
use crate::os::Signal;

/// How often the rest of a job is checked. A process that becomes a daemon leaves the job without a signal.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// A running command and the processes that it has started.
#[derive(Debug)]
pub(crate) struct Job {
    command: Pid,
    code: Option<u8>,
    members: Members,
    exits: Listener,
}

/// How the processes of the job are found. The first way that works is used.
#[derive(Debug)]
enum Members {
    Descendants(Descendants),
    /// The command leads a process group. Such a group could not read from a terminal.
    Group,
    CommandOnly,
}

impl Job {
    pub(crate) fn spawn(mut command: Command) -> io::Result<Self> {
        let exits = signal(SignalKind::child())?;
        let members = match Descendants::adopt() {
            Some(descendants) => Members::Descendants(descendants),
            None if File::open("/dev/tty").is_ok() => Members::CommandOnly,
            None => {
                command.process_group(0);
                Members::Group
            }
        };
        Ok(Self {
            command: Pid::from_child(&command.spawn()?),
            code: None,
            members,
            exits,
        })
    }

    /// Waits for the command itself. Returns its exit code as shells do: 128 plus the signal that has ended it.
    pub(crate) async fn exited(&mut self) -> u8 {
        loop {
            self.reap();
            if let Some(code) = self.code {
                return code;
            }
            self.exits.recv().await;
        }
    }

    /// Waits until no process of the job is left.
    pub(crate) async fn ended(&mut self) {
        while self.is_running() {
            timeout(CHECK_INTERVAL, self.exits.recv()).await.ok();
        }
    }

    /// Returns whether a process of the job may be left.
    pub(crate) fn is_running(&mut self) -> bool {
        self.reap();
        self.code.is_none()
            || match &self.members {
                Members::Descendants(all) => !all.list().is_ok_and(|list| list.is_empty()),
                Members::Group => process::test_kill_process_group(self.command) != Err(Errno::SRCH),
                Members::CommandOnly => false,
            }
    }

    /// Forwards a signal that this process has received, unless it can be a key of the terminal at standard input. The
    /// terminal sends those to the job too.
    pub(crate) fn forward(&mut self, signal: Signal) {
        let is_foreground = || {
            let group = tcgetpgrp(io::stdin()).ok();
            group.is_some_and(|group| process::getpgid(Some(self.command)) == Ok(group))
        };
        let signal = match signal {
            Signal::Interrupt | Signal::Quit if is_foreground() => return,
            Signal::Interrupt => process::Signal::INT,
            Signal::Quit => process::Signal::QUIT,
            Signal::Hangup => process::Signal::HUP,
            Signal::Terminate => process::Signal::TERM,
        };
        self.send(signal);
    }

    /// Asks all processes to exit.
    pub(crate) fn terminate(&mut self) {
        self.send(process::Signal::TERM);
    }

    /// Kills all processes. One that starts at this moment can be missed.
    pub(crate) fn kill(&mut self) {
        self.send(process::Signal::KILL);
    }

    /// Errors are ignored: a process has exited, or belongs to another user and is waited for.
    fn send(&self, signal: process::Signal) {
        let mut others = match &self.members {
            Members::Descendants(all) => all.list().unwrap_or_default(),
            Members::Group => {
                process::kill_process_group(self.command, signal).ok();
                return;
            }
            Members::CommandOnly => Vec::new(),
        };
        // The command belongs to the job even if it has begun a session.
        let command = self.code.is_none().then_some(self.command);
        others.retain(|pid| Some(*pid) != command);
        for pid in command.into_iter().chain(others) {
            process::kill_process(pid, signal).ok();
        }
    }

    fn reap(&mut self) {
        while let Ok(Some((child, status))) = process::wait(WaitOptions::NOHANG) {
            if child == self.command && self.code.is_none() {
                let by_signal = status.terminating_signal().map(|signal| 128 + signal);
                let code = status.exit_status().or(by_signal);
                self.code = Some(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX));
            }
            if let Members::Descendants(all) = &mut self.members {
                all.forget(child);
            }
        }
    }
}
