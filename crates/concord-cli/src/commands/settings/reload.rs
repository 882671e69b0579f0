//! Runs the command of `mirror`, one at a time. The file does not wait for it.

use std::convert::Infallible;
use std::ffi::OsString;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use tokio::process::{Child, Command};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::error::CliError;
use crate::os::{check_executable, huge_pages};
use crate::output::note;

/// The shortest time from the end of a command to the next start. All changes within it share one command.
pub(super) const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The pause after a failure doubles up to this.
pub(super) const PAUSE_MAX: Duration = Duration::from_secs(60);
/// A command that takes longer gets a note.
const NOTE_AFTER: Duration = Duration::from_secs(10);
/// The time between two notes about one command.
const NOTE_INTERVAL: Duration = Duration::from_secs(60);
/// How long a running command may continue when `mirror` is asked to end.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// The command that tells a program about its new file.
pub(super) struct Reload<'a> {
    program: &'a OsString,
    arguments: &'a [OsString],
    /// The last process. It outlives a future that is dropped, so that [`Reload::stop`] can wait for it.
    child: Option<Child>,
}

impl<'a> Reload<'a> {
    /// Returns `None` without a command. Fails if the program cannot run.
    pub(super) fn of(words: &'a [OsString]) -> Result<Option<Self>, CliError> {
        let Some((program, arguments)) = words.split_first() else {
            return Ok(None);
        };
        let reload = Self {
            program,
            arguments,
            child: None,
        };
        check_executable(program).map_err(|source| reload.not_run(source))?;
        Ok(Some(reload))
    }

    /// Runs the command after each notification, until it succeeds.
    pub(super) async fn follow(&mut self, changed: &Notify) -> Infallible {
        loop {
            changed.notified().await;
            let mut pause = PAUSE_MIN;
            while let Some(failure) = self.failure().await {
                note(&format!("{failure}; it runs again in {} s", pause.as_secs()));
                sleep(PAUSE_MIN).await;
                // A new file may correct the failure, so it ends the pause.
                let _ = timeout(pause.saturating_sub(PAUSE_MIN), changed.notified()).await;
                pause = PAUSE_MAX.min(pause * 2);
            }
            sleep(PAUSE_MIN).await;
        }
    }

    /// Runs the command once. If it fails, the error has its exit code.
    pub(super) async fn once(&mut self) -> Result<(), CliError> {
        let status = self.run().await?;
        if status.success() {
            return Ok(());
        }
        note(&self.failed(status));
        let code = status.code().and_then(|code| u8::try_from(code).ok());
        Err(CliError::Exited(code.unwrap_or(1)))
    }

    /// Lets a running command finish, and kills it if that takes too long.
    pub(super) async fn stop(self) {
        let Some(mut child) = self.child else { return };
        if timeout(STOP_GRACE, child.wait()).await.is_ok() {
            return;
        }
        let program = self.program.display();
        match child.start_kill() {
            Ok(()) => note(&format!("killed {program}, which had not ended")),
            Err(error) => note(&format!("cannot kill {program}, which has not ended: {error}")),
        }
    }

    /// Runs the command, and describes its failure.
    async fn failure(&mut self) -> Option<String> {
        match self.run().await {
            Ok(status) if status.success() => None,
            Ok(status) => Some(self.failed(status)),
            Err(error) => Some(error.to_string()),
        }
    }

    async fn run(&mut self) -> Result<ExitStatus, CliError> {
        let program = self.program;
        let mut command = Command::new(program);
        command.args(self.arguments).stdin(Stdio::null());
        let spawned = huge_pages::with_original(|| command.spawn());
        let child = spawned.map_err(|source| self.not_run(source))?;
        let child = self.child.insert(child);
        let began = Instant::now();
        let mut until_note = NOTE_AFTER;
        loop {
            if let Ok(status) = timeout(until_note, child.wait()).await {
                return status.map_err(|error| CliError::io("cannot wait for the command", error));
            }
            note(&format!(
                "{} has not ended after {} s, and no other command starts until it does",
                program.display(),
                began.elapsed().as_secs()
            ));
            until_note = NOTE_INTERVAL;
        }
    }

    fn failed(&self, status: ExitStatus) -> String {
        format!("{} has failed ({status})", self.program.display())
    }

    fn not_run(&self, source: io::Error) -> CliError {
        CliError::NotRun {
            program: self.program.display().to_string(),
            source,
        }
    }
}
