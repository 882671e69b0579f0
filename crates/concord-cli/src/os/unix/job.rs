//! A command and the processes that it starts, on Linux and macOS.
//!
//! On a terminal, the job stays in the process group of the holder. So input, Ctrl-C, Ctrl-Z and pipelines work as they
//! do without `concord` (ADR 109). This module reaps all children of the process. The holder and its guard each have a
//! [`Job`], so each can end the job without the other.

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

use super::descendants::{Descendants, group_of, is_listed, through_shells};
use super::group::{Delivery, GroupSignals};
use super::guard::{Guard, Report};
use super::program::starts_shell;
use super::system_signal;
use crate::os::{Outcome, Recipients, Signal, huge_pages};

/// How often the rest of a job is checked. No signal says that a process has become a daemon.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The outcome of a command whose guard was killed.
const GUARD_KILLED: Outcome = Outcome::Killed(9);

/// A running command and the processes that it has started.
#[derive(Debug)]
pub(crate) struct Job {
    command: Option<Pid>,
    outcome: Option<Outcome>,
    members: Members,
    exits: Listener,
    guard: Option<Guard>,
    /// `None` without a guard or a shell.
    group_signals: Option<GroupSignals>,
    /// Whether the guard has reported this.
    has_only_daemons: bool,
    /// Whether the command has started as a shell. Only [`Members::Group`] needs and sets this.
    has_shell: bool,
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
    /// Starts a command, under a guard if the system allows it. `note` says why a guard has failed to start.
    pub(crate) async fn spawn(command: Command, note: fn(&str)) -> io::Result<Self> {
        let mut job = Self::new()?;
        if let Members::Descendants(_) = job.members {
            match Guard::start(&command).await {
                Ok(Ok(guard)) => return job.guarded_by(guard).await,
                Ok(Err(outcome)) => {
                    job.outcome = Some(outcome);
                    return Ok(job);
                }
                Err(error) => note(&format!(
                    "cannot start the guard of the job: {error}; if this process is killed, the job continues"
                )),
            }
        }
        job.start(command).map(|_| job)
    }

    /// Returns a job without a command.
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self {
            command: None,
            outcome: None,
            exits: signal(SignalKind::child())?,
            members: match Descendants::adopt() {
                Some(descendants) => Members::Descendants(descendants),
                None if File::open("/dev/tty").is_ok() => Members::CommandOnly,
                None => Members::Group,
            },
            guard: None,
            group_signals: None,
            has_only_daemons: false,
            has_shell: false,
        })
    }

    /// Starts the command as a child of this process.
    pub(super) fn start(&mut self, mut command: Command) -> io::Result<Pid> {
        if let Members::Group = self.members {
            self.has_shell = starts_shell(command.get_program());
        }
        let spawn = |command: &mut Command| {
            if let Members::Group = self.members {
                command.process_group(0);
            }
            huge_pages::with_original(|| command.spawn())
        };
        let child = match spawn(&mut command) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::NOEXEC) => {
                spawn(&mut in_shell(&command))
            }
            other => other,
        };
        Ok(*self.command.insert(Pid::from_child(&child?)))
    }

    async fn guarded_by(mut self, mut guard: Guard) -> io::Result<Self> {
        let report = guard.next().await;
        if let Some(Report::Failed(number)) = report {
            guard.join();
            return Err(io::Error::from_raw_os_error(number));
        }
        self.guard = Some(guard);
        self.handle_report(report);
        // It starts after the command, so that it notes no signal which the command has missed.
        self.group_signals = GroupSignals::start().await.ok();
        if let (Members::Descendants(all), Some(signals)) = (&mut self.members, &self.group_signals) {
            all.exclude(signals.pid());
        }
        Ok(self)
    }

    /// Waits for the command itself.
    pub(crate) async fn exited(&mut self) -> Outcome {
        loop {
            if let Some(outcome) = self.outcome {
                return outcome;
            }
            self.changed().await;
        }
    }

    /// Waits until no process of the job is left.
    pub(crate) async fn ended(&mut self) {
        while self.guard.is_some() || self.is_running(Descendants::all) {
            self.changed().await;
        }
    }

    /// Waits until only daemons are left, and lets them outlive this process.
    pub(crate) async fn ended_except_daemons(&mut self) {
        while self.guard.is_some() || self.is_running(Descendants::without_daemons) {
            if let Some(guard) = &mut self.guard
                && self.has_only_daemons
            {
                guard.release().await;
                self.has_only_daemons = false;
            }
            self.changed().await;
        }
    }

    /// Returns whether [`Job::ended_except_daemons`] has left a process behind.
    pub(crate) fn has_daemons(&self) -> bool {
        !self.list().is_empty()
    }

    /// Returns whether a process may be left.
    fn is_running(&mut self, list: fn(&Descendants) -> io::Result<Vec<Pid>>) -> bool {
        self.reap();
        self.outcome.is_none()
            || match &self.members {
                Members::Descendants(all) => !list(all).is_ok_and(|list| list.is_empty()),
                Members::Group => self
                    .command
                    .is_some_and(|group| process::test_kill_process_group(group) != Err(Errno::SRCH)),
                Members::CommandOnly => false,
            }
    }

    /// Waits until the state of the job may have changed.
    async fn changed(&mut self) {
        match &mut self.guard {
            Some(guard) => tokio::select! {
                biased;
                // The order does not matter.
                report = guard.next() => self.handle_report(report),
                _ = self.exits.recv() => {}
            },
            None => drop(timeout(CHECK_INTERVAL, self.exits.recv()).await),
        }
        self.reap();
    }

    fn handle_report(&mut self, report: Option<Report>) {
        match report {
            Some(Report::Started(command)) => self.command = Some(command),
            Some(Report::Exited(outcome)) => self.outcome = Some(outcome),
            Some(Report::OnlyDaemonsLeft) => self.has_only_daemons = true,
            Some(Report::Failed(_)) | None => {
                if let Some(guard) = self.guard.take() {
                    guard.join();
                }
                self.outcome.get_or_insert(GUARD_KILLED);
            }
        }
    }

    /// Forwards a signal that this process has received to the recipients that have not received it too.
    pub(crate) async fn forward(&mut self, signal: Signal, recipients: Recipients) {
        let number = system_signal(signal);
        // Only the requests to end are noted for the group.
        if !signal.asks_to_end() {
            return self.send(number, recipients);
        }
        // A key is meant for the foreground. An interactive command may keep its other processes.
        let may_be_key = matches!(signal, Signal::Interrupt | Signal::Quit) && self.is_foreground();
        match self.delivery_of(signal).await {
            Some(Delivery::Group) | None if may_be_key => {}
            Some(Delivery::Duplicate) => {}
            Some(Delivery::Group) => {
                // The id of a group from another PID namespace is 0, which only the process table can show.
                let own = group_of(process::getpid());
                self.send_to(number, recipients, |pid| group_of(pid) != own);
            }
            Some(Delivery::HolderOnly) | None => self.send(number, recipients),
        }
    }

    /// Returns `None` if that is unknown.
    async fn delivery_of(&mut self, signal: Signal) -> Option<Delivery> {
        let mut signals = self.group_signals.take()?;
        let delivery = signals.delivery_of(signal).await.ok()?;
        self.group_signals = Some(signals);
        Some(delivery)
    }

    fn is_foreground(&self) -> bool {
        let group = File::open("/dev/tty")
            .ok()
            .and_then(|terminal| tcgetpgrp(terminal).ok());
        group.is_some_and(|group| process::getpgid(self.command) == Ok(group))
    }

    /// Asks processes to exit.
    pub(crate) fn terminate(&mut self, recipients: Recipients) {
        self.send(process::Signal::TERM, recipients);
    }

    /// Kills all processes. One that starts at this moment can be missed.
    pub(crate) fn kill(&mut self) {
        self.send(process::Signal::KILL, Recipients::All);
    }

    /// Errors are ignored: a process has exited, or belongs to another user and is waited for.
    fn send(&self, signal: process::Signal, recipients: Recipients) {
        // Without a list of processes, only the group reaches the children of a shell.
        let is_for_group = match recipients {
            Recipients::All => true,
            Recipients::ThroughShells => self.has_shell,
            Recipients::Command => false,
        };
        if is_for_group && let (Members::Group, Some(group)) = (&self.members, self.command) {
            process::kill_process_group(group, signal).ok();
            return;
        }
        self.send_to(signal, recipients, |_| true);
    }

    fn send_to(&self, signal: process::Signal, recipients: Recipients, is_wanted: impl Fn(Pid) -> bool) {
        let mut others = self.list();
        let command = self.running_command(&others);
        let guard = self.guard.as_ref().map(Guard::pid);
        others.retain(|pid| ![command, guard].contains(&Some(*pid)));
        let others = match recipients {
            Recipients::All => others,
            Recipients::ThroughShells => {
                through_shells(command, guard.unwrap_or_else(process::getpid), others)
            }
            Recipients::Command => Vec::new(),
        };
        for pid in command.into_iter().chain(others).filter(|pid| is_wanted(*pid)) {
            process::kill_process(pid, signal).ok();
        }
    }

    fn list(&self) -> Vec<Pid> {
        match &self.members {
            Members::Descendants(all) => all.all().unwrap_or_default(),
            Members::Group | Members::CommandOnly => Vec::new(),
        }
    }

    /// The guard may have reaped the command, and another process may have its id. But `/proc` can also hide a command
    /// such as `sudo`.
    fn running_command(&self, descendants: &[Pid]) -> Option<Pid> {
        let is_ours = |pid: &Pid| self.guard.is_none() || descendants.contains(pid) || !is_listed(*pid);
        self.command.filter(|pid| self.outcome.is_none() && is_ours(pid))
    }

    fn reap(&mut self) {
        while let Ok(Some((child, status))) = process::wait(WaitOptions::NOHANG) {
            if Some(child) == self.command && self.outcome.is_none() {
                let byte = |number: Option<i32>| u8::try_from(number?).ok();
                let killed = byte(status.terminating_signal()).map(Outcome::Killed);
                self.outcome = killed.or(Some(Outcome::Exited(
                    byte(status.exit_status()).unwrap_or(u8::MAX),
                )));
            }
            if let Members::Descendants(all) = &mut self.members {
                all.forget(child);
            }
        }
    }
}

/// Appends a command to the arguments of a program that will start it.
pub(super) fn started_by(mut launcher: Command, command: &Command) -> Command {
    let variables = command
        .get_envs()
        .filter_map(|(name, value)| Some((name, value?)));
    launcher
        .arg(command.get_program())
        .args(command.get_args())
        .envs(variables);
    launcher
}

/// For a file that the system cannot execute. A shell runs a script without `#!`, and rejects a program for another machine.
pub(super) fn in_shell(command: &Command) -> Command {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", r#"exec "$0" "$@""#]);
    started_by(shell, command)
}
