//! Finds the processes that descend from this one. It needs Linux.
//!
//! This process adopts orphans, so a descendant stays one when its parent exits. A child is listed until this process
//! reaps it. So a list is empty only if no descendant is left, even if processes start and exit while it is made.

use std::collections::{BTreeMap, VecDeque};
use std::{fs, io};

use rustix::process::{Pid, getpid};

use super::program::is_shell;

/// The descendants that started after [`Descendants::adopt`].
#[derive(Debug)]
pub(super) struct Descendants {
    session: i32,
    /// Children outside the job, such as those of a shell that has replaced itself with this program.
    inherited: Vec<Pid>,
}

/// A line of the process table.
struct Process {
    /// By a signal, and not by a debugger.
    is_stopped: bool,
    parent: i32,
    group: i32,
    session: i32,
}

impl Descendants {
    /// Returns `None` if the system cannot adopt orphans or list processes.
    pub(super) fn adopt() -> Option<Self> {
        // A process group needs this too: in a container, no other process may reap its orphans.
        become_subreaper().ok()?;
        let own = getpid();
        // The `/proc` of another namespace has other ids.
        let link = fs::read_link("/proc/self").ok()?;
        (link.to_str()? == own.as_raw_pid().to_string()).then_some(())?;
        let mut descendants = Self {
            session: Process::read(own)?.session,
            inherited: Vec::new(),
        };
        descendants.inherited = descendants.all().ok()?;
        Some(descendants)
    }

    /// Leaves a child out of all lists.
    pub(super) fn exclude(&mut self, child: Pid) {
        self.inherited.push(child);
    }

    /// Notes that a child was reaped, so that its id can be used again.
    pub(super) fn forget(&mut self, child: Pid) {
        self.inherited.retain(|other| *other != child);
    }

    /// Lists parents before their children. In this order, a script gets a signal before it can start its next line.
    pub(super) fn all(&self) -> io::Result<Vec<Pid>> {
        self.list(|_| true)
    }

    /// Leaves out the processes that began a session, as daemons do, and their descendants.
    pub(super) fn without_daemons(&self) -> io::Result<Vec<Pid>> {
        self.list(|process| process.session == self.session)
    }

    fn list(&self, is_wanted: impl Fn(&Process) -> bool) -> io::Result<Vec<Pid>> {
        let mut children: BTreeMap<i32, Vec<Pid>> = BTreeMap::new();
        for entry in fs::read_dir("/proc")? {
            let name = entry?.file_name();
            if let Some(pid) = name.to_str().and_then(|name| Pid::from_raw(name.parse().ok()?))
                && let Some(process) = Process::read(pid)
                && is_wanted(&process)
                && !self.inherited.contains(&pid)
            {
                children.entry(process.parent).or_default().push(pid);
            }
        }
        let (mut found, mut parents) = (Vec::new(), VecDeque::from([getpid()]));
        while let Some(parent) = parents.pop_front() {
            let next = children.remove(&parent.as_raw_pid()).unwrap_or_default();
            parents.extend(&next);
            found.extend(next);
        }
        Ok(found)
    }
}

/// Returns the children of `command` if it is a shell, and those of each shell among them. Parents must precede their children.
///
/// The orphans that `reaper` has adopted count as children of the command, because no other process would stop them.
pub(super) fn through_shells(command: Option<Pid>, reaper: Pid, mut descendants: Vec<Pid>) -> Vec<Pid> {
    let Some(command) = command.filter(|pid| runs_shell(*pid)) else {
        return Vec::new();
    };
    let mut shells = vec![command, reaper];
    descendants.retain(|pid| {
        let parent = Process::read(*pid).and_then(|process| Pid::from_raw(process.parent));
        let is_reached = parent.is_some_and(|parent| shells.contains(&parent));
        if is_reached && runs_shell(*pid) {
            shells.push(*pid);
        }
        is_reached
    });
    descendants
}

/// The name of a process is that of its script, but its arguments begin with the interpreter.
fn runs_shell(pid: Pid) -> bool {
    let arguments = fs::read(format!("/proc/{}/cmdline", pid.as_raw_pid())).unwrap_or_default();
    is_shell(arguments.split(|byte| *byte == 0))
}

/// Returns whether the process table shows a process with this id.
pub(super) fn is_listed(pid: Pid) -> bool {
    Process::read(pid).is_some()
}

/// Returns the process group of a process.
pub(super) fn group_of(pid: Pid) -> Option<i32> {
    Process::read(pid).map(|process| process.group)
}

/// Returns whether a signal has stopped a process.
pub(super) fn is_stopped(pid: Pid) -> bool {
    Process::read(pid).is_some_and(|process| process.is_stopped)
}

impl Process {
    /// Returns `None` if the process is gone.
    fn read(pid: Pid) -> Option<Self> {
        let line = fs::read(format!("/proc/{}/stat", pid.as_raw_pid())).ok()?;
        // The name stands in parentheses, and can contain any byte. State, parent, group and session follow it.
        let rest = line.rsplit(|byte| *byte == b')').next()?;
        let mut fields = str::from_utf8(rest).ok()?.split_whitespace();
        Some(Self {
            is_stopped: fields.next()? == "T",
            parent: fields.next()?.parse().ok()?,
            group: fields.next()?.parse().ok()?,
            session: fields.next()?.parse().ok()?,
        })
    }
}

#[cfg(target_os = "linux")]
fn become_subreaper() -> io::Result<()> {
    Ok(rustix::process::set_child_subreaper(Some(getpid()))?)
}

#[cfg(not(target_os = "linux"))]
fn become_subreaper() -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
