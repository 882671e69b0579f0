//! A command and the processes that it starts, as a job object of Windows.

use std::io;
use std::process::Command;
use std::time::Duration;

use tokio::process::Child;
use win32job::ExtendedLimitInfo;

use crate::os::{Outcome, Recipients, Signal};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Job {
    command: Child,
    /// Closing the object kills its processes. `None`: it is closed.
    object: Option<win32job::Job>,
}

impl Job {
    pub(crate) async fn spawn(command: Command, _note: fn(&str)) -> io::Result<Self> {
        let mut limits = ExtendedLimitInfo::new();
        // A daemon may ask to leave the job.
        limits.limit_kill_on_job_close().limit_breakaway_ok();
        let object = win32job::Job::create_with_limit_info(&limits).map_err(io::Error::other)?;
        let mut command = tokio::process::Command::from(command)
            .kill_on_drop(true)
            .spawn()?;
        if let Some(handle) = command.raw_handle()
            && let Err(error) = object.assign_process(handle as isize)
            && command.try_wait()?.is_none()
        {
            return Err(io::Error::other(error));
        }
        let object = Some(object);
        Ok(Self { command, object })
    }

    pub(crate) async fn exited(&mut self) -> Outcome {
        let code = self.command.wait().await.ok().and_then(|status| status.code());
        Outcome::Exited(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
    }

    pub(crate) async fn ended(&mut self) {
        self.exited().await;
        while self.is_running() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// A daemon has left the job object.
    pub(crate) async fn ended_except_daemons(&mut self) {
        self.ended().await;
    }

    /// A process that has left the job object is unknown.
    pub(crate) const fn has_daemons(&self) -> bool {
        false
    }

    fn is_running(&mut self) -> bool {
        let is_used =
            |object: &win32job::Job| !object.query_process_id_list().is_ok_and(|ids| ids.is_empty());
        matches!(self.command.try_wait(), Ok(None)) || self.object.as_ref().is_some_and(is_used)
    }

    /// The console sends its events to the job itself.
    pub(crate) fn forward(&mut self, signal: Signal, _: Recipients) -> std::future::Ready<()> {
        if signal == Signal::Terminate {
            self.kill();
        }
        std::future::ready(())
    }

    /// A process cannot be asked to exit, so it is killed: it would otherwise work on without its lock.
    pub(crate) fn terminate(&mut self, _: Recipients) {
        self.kill();
    }

    pub(crate) fn kill(&mut self) {
        // This gives the command an exit code other than 0. It fails only if the command has exited.
        self.command.start_kill().ok();
        self.object = None;
    }
}
