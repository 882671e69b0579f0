//! Runs a command while this process holds a lock or a leadership, and stops it if the name is lost. The name is
//! held until the whole job has ended: the command, and the processes that it has started.
//!
//! The queue and the renewal are those of the handle. The lease belongs to this module, which revokes it before the
//! process exits. So an interrupted wait leaves no place in the queue.

use std::convert::Infallible;
use std::ffi::OsString;
use std::pin::pin;
use std::process::Command;
use std::time::Duration;

use concord_http::json::ttl_text;
use concord_kv::interface::recipes::{Application, Kind, Place};
use concord_kv::lease::HeldLease;
use concord_kv::recipes::Guard;
use concord_kv::{Concord, Error, ErrorKind, Value};
use tokio::time::{sleep, timeout};

use crate::args::{HoldArgs, LockArgs};
use crate::error::CliError;
use crate::os::{Job, KILL_INTERVAL, Outcome, Signal, Signals, host_name};
use crate::output::note;
use crate::output::records::value_cell;
use crate::session::Session;

/// How long a wait for the name, or for the rest of a job, may take before a note says why.
const NOTE_DELAY: Duration = Duration::from_secs(1);
/// The longest lease that a full store grants.
const FULL_STORE_TTL_MAX: Duration = Duration::from_secs(600);

/// `concord lock`
pub(crate) async fn lock(session: &mut Session, args: &LockArgs) -> Result<(), CliError> {
    // With a command, `list` is the name of a lock like any other.
    if args.command.is_empty() {
        let usage =
            "a lock needs a command: `concord lock NAME -- COMMAND`. `concord lock list` lists the locks";
        return match args.name.as_str() {
            "list" => super::locks::list(session, args.prefix.as_deref()).await,
            _ => Err(CliError::Usage(usage.to_owned())),
        };
    }
    let process = || format!("process {} on {}", std::process::id(), host_name());
    let owner = args.owner.clone().unwrap_or_else(process);
    let run = async |held: Held<'_>| held.run(&args.command, "LOCK", args.hold.grace).await;
    hold(&session.db, (Kind::Lock, &args.name), &owner, &args.hold, run).await
}

/// Waits for a name, and does the work while it is held.
pub(super) async fn hold(
    db: &Concord,
    (kind, name): (Kind, &str),
    value: &str,
    args: &HoldArgs,
    work: impl AsyncFnOnce(Held<'_>) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut application = Application::new(db, Place::new(kind, name));
    application.ttl = ttl_text(&args.ttl)?;
    let lease = db.lease(application.ttl).await;
    let lease = lease.map_err(|error| with_shorter_ttl(error, application.ttl))?;
    (application.value, application.lease) = (Ok(Value::text(value)), Some(lease.id()));
    let claim = async {
        match args.wait {
            Some(wait) => application.take_alone(wait).await,
            None => application.wait_alone().await,
        }
    };
    let outcome = async {
        let mut signals = Signals::for_job()?;
        let guard = tokio::select! {
            biased;
            // Without its lease, the wait can no longer succeed.
            () = lease.lost() => {
                let reason = "the cluster was unreachable for too long";
                let message = format!("lost the place in the queue for {name}: {reason}");
                return Err(CliError::request("lease_not_found", message));
            }
            kind = signals.next() => {
                return Err(CliError::Exited(Outcome::Killed(kind.number()).code()));
            }
            claim = claim => match claim {
                Ok(claim) => claim.into(),
                Err(error) => return Err(with_holder(error, &application).await),
            },
            never = note_holder(name, &application) => match never {},
        };
        work(Held {
            guard,
            lease: &lease,
            signals,
        })
        .await
    };
    let outcome = outcome.await;
    // If this fails, the lease expires after its TTL.
    lease.revoke().await.ok();
    outcome
}

/// Adds to the error of a full store that a shorter lease can work.
fn with_shorter_ttl(error: Error, ttl: Duration) -> CliError {
    if error.kind() != ErrorKind::QuotaExceeded || ttl <= FULL_STORE_TTL_MAX {
        return error.into();
    }
    let hint = "a full store still grants a lease with --ttl 10m or less".to_owned();
    let error = Box::new(error.into());
    CliError::Stopped { error, hint }
}

/// Describes the client that holds the name. `None` if that is this process, no client, or unknown.
async fn other_holder(application: &Application) -> Option<String> {
    let holder = application.line().await.ok()?.into_first()?;
    (Some(holder.lease) != application.lease).then(|| match value_cell(&holder.value) {
        owner if owner.is_empty() => format!("the client with lease {}", holder.lease),
        owner => format!("`{owner}`, with lease {}", holder.lease),
    })
}

/// Says once why this process waits.
async fn note_holder(name: &str, application: &Application) -> Infallible {
    sleep(NOTE_DELAY).await;
    if let Some(holder) = other_holder(application).await {
        note(&format!("waiting for {name}, which is held by {holder}"));
    }
    std::future::pending().await
}

/// Adds the holder to the error of a wait whose time is up.
async fn with_holder(error: Error, application: &Application) -> CliError {
    if error.kind() == ErrorKind::ConditionFailed
        && let Some(holder) = other_holder(application).await
    {
        let (error, hint) = (Box::new(error.into()), format!("the holder is {holder}"));
        return CliError::Stopped { error, hint };
    }
    error.into()
}

/// A name that this process holds.
#[derive(Debug)]
pub(super) struct Held<'a> {
    pub(super) guard: Guard,
    lease: &'a HeldLease,
    signals: Signals,
}

impl Held<'_> {
    /// Waits for the next signal. Fails if the name is lost first.
    pub(super) async fn signal(&mut self) -> Result<Signal, CliError> {
        tokio::select! {
            biased;
            // A loss is reported, even if a signal arrives at the same time.
            lost = lost(&self.guard, self.lease) => Err(lost),
            kind = self.signals.next() => Ok(kind),
        }
    }

    /// Runs a command. An exit code other than 0 becomes that of this process.
    pub(super) async fn run(
        mut self,
        command: &[OsString],
        variables: &str,
        grace: Duration,
    ) -> Result<(), CliError> {
        let Some((program, arguments)) = command.split_first() else {
            return Err(CliError::Usage("the command to run is missing".to_owned()));
        };
        let mut command = Command::new(program);
        command.args(arguments);
        for (fact, value) in [
            ("NAME", self.guard.name().to_string()),
            ("KEY", self.guard.key().to_string()),
            ("TOKEN", self.guard.token().to_string()),
            ("LEASE", self.guard.lease().to_string()),
        ] {
            command.env(format!("CONCORD_{variables}_{fact}"), value);
        }
        let mut job = Job::spawn(command, note)
            .await
            .map_err(|source| CliError::NotRun {
                program: program.display().to_string(),
                source,
            })?;
        match self.follow(&mut job, grace).await {
            Ok(0) => Ok(()),
            Ok(code) => Err(CliError::Exited(code)),
            Err(lost) => {
                job.terminate();
                if timeout(grace, job.ended()).await.is_err() && !job.kill_all().await {
                    note(
                        "a process of the command cannot be killed, and still runs: it may belong to another user",
                    );
                }
                Err(lost)
            }
        }
    }

    /// Forwards signals until the job has ended. Returns the exit code of the command. Fails if the name is lost.
    async fn follow(&mut self, job: &mut Job, grace: Duration) -> Result<u8, CliError> {
        let mut stage = Stage::Running;
        let outcome = loop {
            tokio::select! {
                biased;
                // Ctrl-C reaches the command at the same time, and must be noticed before its exit.
                signal = self.signals.next() => {
                    if signal.asks_to_end() {
                        stage = Stage::Signalled;
                    }
                    job.forward(signal).await;
                }
                // A result that is ready is used, even if the name is lost at the same time.
                outcome = job.exited() => break outcome,
                lost = lost(&self.guard, self.lease) => return Err(lost),
            }
        };
        if let Outcome::Killed(_) = outcome {
            stage = Stage::Signalled;
        }
        // This lets the runtime deliver a signal that came together with the exit.
        tokio::task::yield_now().await;
        self.follow_rest(job, stage, grace).await?;
        Ok(outcome.code())
    }

    /// Waits for the processes that outlast the command. After a signal, it ends them.
    async fn follow_rest(
        &mut self,
        job: &mut Job,
        mut stage: Stage,
        grace: Duration,
    ) -> Result<(), CliError> {
        let (mut timer, mut delay) = (pin!(sleep(grace)), pin!(sleep(NOTE_DELAY)));
        let mut is_noted = false;
        loop {
            tokio::select! {
                biased;
                // A signal comes first, because it decides whether daemons may stay.
                signal = self.signals.next() => if signal.asks_to_end() {
                    match signal == Signal::Terminate {
                        true => job.forward(signal).await,
                        false => job.terminate(),
                    }
                    if stage != Stage::Terminated {
                        stage = Stage::Terminated;
                        timer.set(sleep(grace));
                    }
                },
                () = ended(job, stage) => return Ok(()),
                lost = lost(&self.guard, self.lease) => return Err(lost),
                () = &mut timer, if stage != Stage::Running => {
                    if stage == Stage::Terminated {
                        job.kill();
                        timer.set(sleep(KILL_INTERVAL));
                    } else {
                        job.terminate();
                        stage = Stage::Terminated;
                        timer.set(sleep(grace));
                    }
                }
                () = &mut delay, if !is_noted => {
                    is_noted = true;
                    let name = self.guard.name();
                    note(&format!("the command has exited, but {name} stays held until the processes that it started have ended"));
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

/// Waits until the name is lost, and returns the error for that.
async fn lost(guard: &Guard, lease: &HeldLease) -> CliError {
    tokio::select! {
        biased;
        // Both mean the same.
        () = lease.lost() => {}
        () = guard.lost() => {}
    }
    let message = format!("{} is no longer held: its lease ended", guard.name());
    CliError::request("lease_not_found", message)
}
