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
use crate::os::{Job, Signal, Signals, host_name};
use crate::output::note;
use crate::output::records::value_cell;
use crate::session::Session;

/// How long a wait for the name, or for the rest of a job, may take before a note says why.
const NOTE_DELAY: Duration = Duration::from_secs(1);
/// How often a job is killed, and how long it gets to end each time.
const KILLS_MAX: usize = 50;
const KILL_INTERVAL: Duration = Duration::from_millis(100);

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
    let lease = db.lease(application.ttl).await?;
    (application.value, application.lease) = (Ok(Value::text(value)), Some(lease.id()));
    let claim = async {
        match args.wait {
            Some(wait) => application.take_alone(wait).await,
            None => application.wait_alone().await,
        }
    };
    let outcome = async {
        let mut signals = Signals::new()?;
        let guard = tokio::select! {
            biased;
            // Without its lease, the wait can no longer succeed.
            () = lease.lost() => {
                let reason = "the cluster was unreachable for too long";
                let message = format!("lost the place in the queue for {name}: {reason}");
                return Err(CliError::request("lease_not_found", message));
            }
            kind = signals.next() => {
                return Err(CliError::Exited(128 + kind as u8));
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
        let mut job = Job::spawn(command).map_err(|source| CliError::NotRun {
            program: program.display().to_string(),
            source,
        })?;
        match self.follow(&mut job, grace).await {
            Ok(0) => Ok(()),
            Ok(code) => Err(CliError::Exited(code)),
            Err(lost) => {
                stop(&mut job, grace).await;
                Err(lost)
            }
        }
    }

    /// Forwards signals until the job has ended. Returns the exit code of the command. Fails if the name is lost.
    async fn follow(&mut self, job: &mut Job, grace: Duration) -> Result<u8, CliError> {
        let mut had_signal = false;
        let code = loop {
            tokio::select! {
                biased;
                // Ctrl-C reaches the command at the same time, and must be noticed before its exit.
                signal = self.signals.next() => {
                    had_signal = true;
                    job.forward(signal);
                }
                // A result that is ready is used, even if the name is lost at the same time.
                code = job.exited() => break code,
                lost = lost(&self.guard, self.lease) => return Err(lost),
            }
        };
        // Background processes of a script ignore Ctrl-C, and a signal can miss a process that is just starting.
        let mut must_end = had_signal && code != 0;
        let (mut grace, mut delay) = (pin!(sleep(grace)), pin!(sleep(NOTE_DELAY)));
        let mut is_noted = false;
        loop {
            tokio::select! {
                biased;
                () = job.ended() => return Ok(code),
                signal = self.signal() => {
                    signal?;
                    job.terminate();
                }
                () = &mut grace, if must_end => {
                    must_end = false;
                    job.terminate();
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

/// Asks the job to exit, and kills it after the grace period.
async fn stop(job: &mut Job, grace: Duration) {
    job.terminate();
    timeout(grace, job.ended()).await.ok();
    for _ in 0..KILLS_MAX {
        if !job.is_running() {
            return;
        }
        job.kill();
        timeout(KILL_INTERVAL, job.ended()).await.ok();
    }
    note("a process of the command cannot be killed, and still runs: it may belong to another user");
}
