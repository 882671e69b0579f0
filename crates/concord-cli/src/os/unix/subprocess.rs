//! A short command that must not outlast the wait for it.

use std::io;
use std::process::ExitStatus;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};

use crate::os::huge_pages;

/// A running command. Dropping it before its end kills it, with the processes that it has started.
pub(crate) struct Subprocess(Child);

impl Subprocess {
    pub(crate) fn spawn(command: &mut Command) -> io::Result<Self> {
        huge_pages::with_original(|| command.process_group(0).spawn()).map(Self)
    }

    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.0.wait().await
    }
}

impl Drop for Subprocess {
    fn drop(&mut self) {
        // A child that has been waited for has no id, which another process could have by now.
        let id = self.0.id().and_then(|id| i32::try_from(id).ok());
        if let Some(group) = id.and_then(Pid::from_raw) {
            // This fails only for processes of another user.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}
