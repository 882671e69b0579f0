//! `concord registry register`: runs a command, its check and its listing side by side.
//!
//! ```text
//!   supervisor ── the command has started ──▶ check ─── health ───▶ listing
//!       ▲     └── the command ends ───────────────────────────────▶   │
//!       └──────── removed or replaced, deregistered ──────────────────┘
//! ```
//!
//! A registration excludes no other process. So unlike a lock, it lets its command continue after an error: only a signal to
//! end, a removal or a replacement stops the command.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use concord_http::json::ttl_text;
use concord_kv::Concord;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

use super::check::{Check, Health};
use super::listing::Listing;
use crate::args::RegisterArgs;
use crate::commands::recipes::supervisor::{Holding, Loss, Supervisor};
use crate::error::CliError;
use crate::os::{HANGUP_MAY_RELOAD, Outcome, Recipients, Signal, Signals, check_executable};
use crate::output::{Out, note};

/// How long a signal waits for the deregistration before it reaches the command.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(2);

/// Keeps an instance registered until a signal, or while a command runs.
pub(super) async fn register(db: &Concord, out: &mut Out, args: &RegisterArgs) -> Result<(), CliError> {
    let check = Check::of(args)?;
    let registry = db.registry().ttl(ttl_text(&args.ttl)?);
    let registrar = registry.registrar(args.service.clone(), args.instance.clone(), &*args.value)?;
    let listing = Listing::new(registrar, args, out);
    let Some(program) = args.command.first() else {
        return without_command(args, listing, check.as_ref()).await;
    };
    // A command that cannot run must not replace an instance that does.
    check_executable(program).map_err(|source| CliError::NotRun {
        program: program.display().to_string(),
        source,
    })?;
    with_command(args, listing, check.as_ref()).await
}

async fn without_command(
    args: &RegisterArgs,
    mut listing: Listing<'_>,
    check: Option<&Check>,
) -> Result<(), CliError> {
    let mut signals = Signals::new()?;
    let work = async {
        listing.start().await?;
        Err(follow(args, &mut listing, check).await)
    };
    let outcome = tokio::select! {
        biased;
        // A removal is reported, even if a signal arrives at the same time.
        ended = work => ended,
        _ = signals.next() => Ok(()),
    };
    // If this fails, the instance disappears when its lease expires.
    if outcome.is_err() {
        drop(timeout(DEREGISTER_TIMEOUT, listing.deregister_at_exit()).await);
        return outcome;
    }
    Ok(listing.deregister_at_exit().await?)
}

async fn with_command(
    args: &RegisterArgs,
    mut listing: Listing<'_>,
    check: Option<&Check>,
) -> Result<(), CliError> {
    let mut signals = Signals::for_server()?;
    let started = tokio::select! {
        biased;
        // After a signal to end, the command must not start.
        signal = signal_to_end(&mut signals) => Err(CliError::Exited(Outcome::Killed(signal.number()).code())),
        started = listing.start() => started,
    };
    if started.is_err() {
        drop(timeout(DEREGISTER_TIMEOUT, listing.deregister_at_exit()).await);
        return started;
    }
    let events = Events::default();
    let mut held = Registered {
        args,
        events: &events,
        is_ending: false,
    };
    let supervised = async {
        let supervisor = Supervisor {
            held: &mut held,
            signals,
        };
        let outcome = supervisor.run(&args.command, args.grace).await;
        // The command may have failed to start, or have been stopped.
        held.job_ends().await;
        outcome
    };
    tokio::select! {
        biased;
        // The listing never ends.
        outcome = supervised => outcome,
        never = beside_command(args, listing, check, &events) => match never {},
    }
}

/// Drops other signals: a command that has not started has nothing to reload.
async fn signal_to_end(signals: &mut Signals) -> Signal {
    loop {
        let signal = signals.next().await;
        if Registered::ends_job(signal) {
            return signal;
        }
    }
}

/// Keeps the instance listed from the start of the command to its end. A failed deregistration is repeated while the job ends.
async fn beside_command(
    args: &RegisterArgs,
    mut listing: Listing<'_>,
    check: Option<&Check>,
    events: &Events,
) -> Infallible {
    let listed = async {
        events.started.notified().await;
        follow(args, &mut listing, check).await
    };
    tokio::select! {
        biased;
        // A job that ends anyway keeps its own exit code.
        () = events.ending.notified() => {}
        error = listed => {
            events.loss.set(Some(error));
            events.lost.notify_one();
        }
    }
    listing.deregister().await;
    events.deregistered.notify_one();
    std::future::pending().await
}

/// Keeps the instance listed, with a check only while that passes. Returns the error that ends the registration.
async fn follow(args: &RegisterArgs, listing: &mut Listing<'_>, check: Option<&Check>) -> CliError {
    let (sender, health) = watch::channel(check.map_or(Health::Passing, |_| Health::Unknown));
    let checks = async {
        match check {
            Some(check) => check.run(&args.instance, &sender).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        biased;
        // The checks never end.
        error = listing.follow(health) => error,
        never = checks => match never {},
    }
}

/// What the supervisor and the listing tell each other. Each event happens once, and has one receiver.
#[derive(Default)]
struct Events {
    started: Notify,
    ending: Notify,
    deregistered: Notify,
    lost: Notify,
    /// The cause of `lost`.
    loss: Cell<Option<CliError>>,
}

/// The registration as the supervisor sees it.
struct Registered<'a> {
    args: &'a RegisterArgs,
    events: &'a Events,
    is_ending: bool,
}

impl Holding for Registered<'_> {
    const LOSS_RECIPIENTS: Recipients = Recipients::ThroughShells;

    fn ends_job(signal: Signal) -> bool {
        let is_reload = signal == Signal::Hangup && HANGUP_MAY_RELOAD;
        signal.asks_to_end() && !is_reload
    }

    fn variables(&self) -> Vec<(String, String)> {
        vec![
            ("CONCORD_REGISTRY_SERVICE".to_owned(), self.args.service.clone()),
            ("CONCORD_REGISTRY_INSTANCE".to_owned(), self.args.instance.clone()),
        ]
    }

    async fn lost(&self) -> Loss {
        // The job has had its signal to end, and must not get a second one.
        if self.is_ending {
            return std::future::pending().await;
        }
        loop {
            if let Some(error) = self.events.loss.take() {
                return Loss {
                    error,
                    time_left: None,
                };
            }
            self.events.lost.notified().await;
        }
    }

    fn job_started(&mut self) {
        self.events.started.notify_one();
    }

    async fn job_ends(&mut self) {
        if std::mem::replace(&mut self.is_ending, true) {
            return;
        }
        self.events.ending.notify_one();
        if timeout(DEREGISTER_TIMEOUT, self.events.deregistered.notified())
            .await
            .is_err()
        {
            note("the instance is not deregistered yet: it disappears after its TTL at the latest");
        }
    }

    fn while_rest_runs(&self) -> String {
        "the command has exited, but processes that it started still run".to_owned()
    }

    fn daemons_remain(&self) {
        note(
            "the command has exited and left a daemon, which is not listed: run the server in the foreground",
        );
    }
}
