//! Acquires a lock or a leadership for a command. It is held until the whole job has ended.
//!
//! The queue, the lease and its renewal are those of the handle, so a wait outlasts an outage. The lease is revoked before the
//! process exits, so an interrupted wait leaves no place in the queue.

use std::convert::Infallible;
use std::time::Duration;

use concord_http::json::ttl_text;
use concord_kv::interface::recipes::{Kind, LockRequest, Place};
use concord_kv::limits::LEASE_MARGIN;
use concord_kv::recipes::{Guard, Holder};
use concord_kv::{Concord, Error, ErrorKind, Value};
use tokio::time::sleep;

use super::supervisor::{Holding, Loss, NOTE_DELAY, Supervisor};
use crate::args::{HoldArgs, LockArgs};
use crate::error::CliError;
use crate::os::{Outcome, Recipients, Signals, host_name};
use crate::output::note;
use crate::output::records::value_cell;
use crate::session::Session;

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
    let run = async |job: Supervisor<'_, Held>| job.run(&args.command, args.hold.grace).await;
    hold(&session.db, (Kind::Lock, &args.name), &owner, &args.hold, run).await
}

/// Waits for a name, and does the work while it is held.
pub(super) async fn hold(
    db: &Concord,
    (kind, name): (Kind, &str),
    value: &str,
    args: &HoldArgs,
    work: impl AsyncFnOnce(Supervisor<'_, Held>) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let mut request = LockRequest::for_guard(db, Place::new(kind, name));
    request.ttl = ttl_text(&args.ttl)?;
    request.value = Ok(Value::text(value));
    let mut signals = Signals::for_job()?;
    let acquired = tokio::select! {
        biased;
        // After a signal, the command must not start.
        signal = signals.next() => Err(CliError::Exited(Outcome::Killed(signal.number()).code())),
        acquired = acquire(&request, args.wait) => acquired,
        never = note_holder(name, &request) => match never {},
    };
    let guard = match acquired {
        Ok(guard) => guard,
        Err(error) => {
            db.release_guards().await;
            return Err(error);
        }
    };
    let mut held = Held {
        guard,
        is_election: kind == Kind::Election,
        ttl: request.ttl,
    };
    let outcome = work(Supervisor {
        held: &mut held,
        signals,
    })
    .await;
    if let Err(error) = held.guard.release().await
        && error.kind() != ErrorKind::LeaseNotFound
        && outcome.is_ok()
    {
        note(&format!(
            "cannot release {name} now, so it may stay held for its TTL: {error}"
        ));
    }
    outcome
}

async fn acquire(request: &LockRequest, wait: Option<Duration>) -> Result<Guard, CliError> {
    let waiter = match wait {
        Some(wait) => request.take_alone(wait).await,
        None => request.wait_alone().await,
    };
    match waiter {
        Ok(waiter) => Ok(waiter.into()),
        Err(error) => Err(with_hint(error, request).await),
    }
}

/// Adds to a refusal what the user can do, or which client is in the way.
async fn with_hint(error: Error, request: &LockRequest) -> CliError {
    let hint = if error.kind() == ErrorKind::QuotaExceeded && request.ttl > FULL_STORE_TTL_MAX {
        "a full store still grants a lease with --ttl 10m or less".to_owned()
    } else if error.kind() == ErrorKind::ConditionFailed
        && let Ok(line) = request.line().await
        && let Some(holder) = line.holders.first()
    {
        format!("the holder is {}", described(holder))
    } else {
        return error.into();
    };
    let error = Box::new(error.into());
    CliError::Stopped { error, hint }
}

fn described(holder: &Holder) -> String {
    match value_cell(&holder.value) {
        owner if owner.is_empty() => format!("the client with lease {}", holder.lease),
        owner => format!("`{owner}`, with lease {}", holder.lease),
    }
}

/// Says once why this process waits.
async fn note_holder(name: &str, request: &LockRequest) -> Infallible {
    sleep(NOTE_DELAY).await;
    // A client that is alone in the queue may be this process.
    if let Ok(line) = request.line().await
        && let [holder, _, ..] = line.holders.as_slice()
    {
        note(&format!(
            "waiting for {name}, which is held by {}",
            described(holder)
        ));
    }
    std::future::pending().await
}

/// A name that this process holds.
#[derive(Debug)]
pub(super) struct Held {
    pub(super) guard: Guard,
    is_election: bool,
    ttl: Duration,
}

impl Holding for Held {
    /// No process may work on without the name.
    const LOSS_RECIPIENTS: Recipients = Recipients::All;

    fn variables(&self) -> Vec<(String, String)> {
        let kind = if self.is_election { "ELECTION" } else { "LOCK" };
        let facts = [
            ("NAME", self.guard.name().to_string()),
            ("KEY", self.guard.key().to_string()),
            ("TOKEN", self.guard.token().to_string()),
            ("LEASE", self.guard.lease().to_string()),
        ];
        facts
            .map(|(fact, value)| (format!("CONCORD_{kind}_{fact}"), value))
            .into()
    }

    async fn lost(&self) -> Loss {
        self.guard.lost().await;
        let failure = self.guard.renewal_failure();
        let cause = match &failure {
            Some(failure) => format!("its lease could not be renewed: {failure}"),
            // Both delete the key. A request to tell them apart would delay the end of the job.
            None => "its key was deleted, or its lease has ended".to_owned(),
        };
        let message = format!("{} is no longer held: {cause}", self.guard.name());
        Loss {
            error: CliError::request("lease_not_found", message),
            // The lease lasts for its margin. The job gets half of that, and the kill the other half.
            time_left: failure.map(|_| self.ttl / LEASE_MARGIN / 2),
        }
    }

    fn while_rest_runs(&self) -> String {
        let name = self.guard.name();
        format!(
            "the command has exited, but {name} stays held until the processes that it started have ended"
        )
    }
}
