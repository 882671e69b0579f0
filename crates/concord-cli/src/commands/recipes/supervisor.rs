//! Runs a command while this process holds something, and stops it at a loss. The job is the command with the processes that
//! it has started.

use std::ffi::OsString;
use std::pin::pin;
use std::process::Command;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::error::CliError;
use crate::os::{Job, KILL_INTERVAL, Outcome, Recipients, Signal, Signals};
use crate::output::note;

/// How long a wait for a name, or for the rest of a job, may take before a note says why.
pub(super) const NOTE_DELAY: Duration = Duration::from_secs(1);
/// How long a job may take to exit after SIGTERM, without `--grace`.
const GRACE_DEFAULT: Duration = Duration::from_secs(5);

/// What this process holds while a job runs: a lock, a leadership or a registration.
pub(super) trait Holding {
    /// The processes that get SIGTERM at a loss.
    const LOSS_RECIPIENTS: Recipients;

    /// Returns whether a signal asks the job to end. Any other goes only to the command.
    fn ends_job(signal: Signal) -> bool {
        signal.asks_to_end()
    }

    /// Returns the variables that tell the command about it.
    fn variables(&self) -> Vec<(String, String)>;

    /// Waits until it is lost.
    async fn lost(&self) -> Loss;

    /// Runs when the command has started.
    fn job_started(&mut self) {}

    /// Runs before a signal to end reaches the job, and after the command has exited.
    async fn job_ends(&mut self) {}

    /// Returns the note for a command whose processes outlast it.
    fn while_rest_runs(&self) -> String;

    /// Runs if the job has ended, and has left daemons behind.
    fn daemons_remain(&self) {}
}

/// The end of a [`Holding`] that this process has not caused.
#[derive(Debug)]
pub(super) struct Loss {
    pub(super) error: CliError,
    /// How long the job can still run before another holder may start.
    pub(super) time_left: Option<Duration>,
}

/// Supervises one job.
#[derive(Debug)]
pub(super) struct Supervisor<'a, H> {
    pub(super) held: &'a mut H,
    pub(super) signals: Signals,
}

impl<H: Holding> Supervisor<'_, H> {
    /// Waits for the next signal. Fails at a loss.
    pub(super) async fn signal(&mut self) -> Result<Signal, CliError> {
        tokio::select! {
            biased;
            // A loss is reported, even if a signal arrives at the same time.
            loss = self.held.lost() => Err(loss.error),
            kind = self.signals.next() => Ok(kind),
        }
    }

    /// Runs a command. An exit code other than 0 becomes that of this process.
    pub(super) async fn run(mut self, command: &[OsString], grace: Option<Duration>) -> Result<(), CliError> {
        let Some((program, arguments)) = command.split_first() else {
            return Err(CliError::Usage("the command to run is missing".to_owned()));
        };
        let mut command = Command::new(program);
        command.args(arguments).envs(self.held.variables());
        let mut job = Job::spawn(command, note)
            .await
            .map_err(|source| CliError::NotRun {
                program: program.display().to_string(),
                source,
            })?;
        self.held.job_started();
        let loss = match self.follow(&mut job, grace.unwrap_or(GRACE_DEFAULT)).await {
            Ok(0) => return Ok(()),
            Ok(code) => return Err(CliError::Exited(code)),
            Err(loss) => loss,
        };
        let safe_grace = loss
            .time_left
            .map_or(GRACE_DEFAULT, |left| left.min(GRACE_DEFAULT));
        if !self.stop(&mut job, grace.unwrap_or(safe_grace)).await && !job.kill_all().await {
            note("a process of the command cannot be killed, and still runs: it may belong to another user");
        }
        Err(loss.error)
    }

    /// Asks the job to end after a loss. Returns `false` if it must be killed.
    async fn stop(&mut self, job: &mut Job, grace: Duration) -> bool {
        job.terminate(H::LOSS_RECIPIENTS);
        if H::LOSS_RECIPIENTS != Recipients::All {
            if timeout(grace, job.exited()).await.is_err() {
                return false;
            }
            // As after a signal: the child of a shell may still be stopping its workers, which have had no signal yet.
            if timeout(grace, job.ended()).await.is_ok() {
                return true;
            }
            job.terminate(Recipients::All);
        }
        timeout(grace, job.ended()).await.is_ok()
    }

    /// Forwards signals until the job has ended. Returns the exit code of the command. Fails at a loss.
    #[expect(clippy::result_large_err, reason = "it returns once for each job")]
    async fn follow(&mut self, job: &mut Job, grace: Duration) -> Result<u8, Loss> {
        let mut stage = Stage::Running;
        let outcome = loop {
            tokio::select! {
                biased;
                // Ctrl-C reaches the command at the same time, and must be noticed before its exit.
                signal = self.signals.next() => if H::ends_job(signal) {
                    stage = Stage::Signalled;
                    self.held.job_ends().await;
                    // A server stops its workers itself. `follow_rest` ends those that it leaves behind.
                    job.forward(signal, Recipients::ThroughShells).await;
                } else {
                    // Such a signal would kill the processes that do not expect it.
                    job.forward(signal, Recipients::Command).await;
                },
                // A result that is ready is used, even if the name is lost at the same time.
                outcome = job.exited() => break outcome,
                lost = self.held.lost() => return Err(lost),
            }
        };
        if let Outcome::Killed(_) = outcome {
            stage = Stage::Signalled;
        }
        self.held.job_ends().await;
        // This lets the runtime deliver a signal that came together with the exit.
        tokio::task::yield_now().await;
        self.follow_rest(job, stage, grace).await?;
        if job.has_daemons() {
            self.held.daemons_remain();
        }
        Ok(outcome.code())
    }

    /// Waits for the processes that outlast the command. After a signal, it ends them.
    #[expect(clippy::result_large_err, reason = "it returns once for each job")]
    async fn follow_rest(&mut self, job: &mut Job, mut stage: Stage, grace: Duration) -> Result<(), Loss> {
        let (mut timer, mut delay) = (pin!(sleep(grace)), pin!(sleep(NOTE_DELAY)));
        let mut is_noted = false;
        loop {
            tokio::select! {
                biased;
                // A signal comes first, because it decides whether daemons may stay.
                signal = self.signals.next() => if signal.asks_to_end() {
                    match signal == Signal::Terminate {
                        true => job.forward(signal, Recipients::All).await,
                        false => job.terminate(Recipients::All),
                    }
                    if stage != Stage::Terminated {
                        stage = Stage::Terminated;
                        timer.set(sleep(grace));
                    }
                },
                () = ended(job, stage) => return Ok(()),
                lost = self.held.lost() => return Err(lost),
                () = &mut timer, if stage != Stage::Running => {
                    if stage == Stage::Terminated {
                        job.kill();
                        timer.set(sleep(KILL_INTERVAL));
                    } else {
                        job.terminate(Recipients::All);
                        stage = Stage::Terminated;
                        timer.set(sleep(grace));
                    }
                }
                () = &mut delay, if !is_noted => {
                    is_noted = true;
                    note(&self.held.while_rest_runs());
                }
            }
        }
    }
}

/// How far the end of a job has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Running,
    /// SIGTERM is next. Background processes of a script ignore Ctrl-C, and a signal can miss a process that is starting.
    Signalled,
    /// SIGKILL is next.
    Terminated,
}

/// Waits for the end of a job. Only a job without a signal may leave daemons behind.
async fn ended(job: &mut Job, stage: Stage) {
    match stage {
        Stage::Running => job.ended_except_daemons().await,
        Stage::Signalled | Stage::Terminated => job.ended().await,
    }
}
