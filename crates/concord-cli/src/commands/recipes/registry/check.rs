//! `--check`: asks a service at intervals whether it is ready. It only reports, and leaves the listing to others.

mod probe;

use std::cell::RefCell;
use std::convert::Infallible;
use std::time::Duration;

use concord_connect::dns::Resolver;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use self::probe::Probe;
use crate::args::RegisterArgs;
use crate::error::CliError;
use crate::output::note;

/// So many failures in a row make a ready instance a failing one.
const FAILURES_MAX: u32 = 3;
/// A server that starts refuses connections. From this failure on, another cause says better why it has never passed.
const START_FAILURES: u32 = 10;
/// How long the first success may take before a note says why the instance is not listed.
const NOTE_AFTER: Duration = Duration::from_secs(10);

/// What the check has found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Health {
    /// The first check has not ended yet.
    Unknown,
    Passing,
    /// It has not passed yet, or has failed too often in a row. The cause is that of the change, or its one correction.
    Failing(String),
}

/// The check of one instance.
#[derive(Debug)]
pub(super) struct Check {
    probe: Probe,
    interval: Duration,
}

impl Check {
    /// Returns the check that the arguments ask for.
    pub(super) fn of(args: &RegisterArgs) -> Result<Option<Self>, CliError> {
        let Some(url) = &args.check else {
            return Ok(None);
        };
        // The message omits the URL, which may contain a password.
        let probe = Probe::new(url, args.check_timeout, Resolver::default());
        let probe = probe.map_err(|reason| {
            CliError::Usage(format!(
                "the URL of `--check` {reason}: use http://HOST:PORT/PATH or tcp://HOST:PORT"
            ))
        })?;
        Ok(Some(Self {
            probe,
            interval: args.check_interval,
        }))
    }

    /// Checks without an end. Publishes each change of the state in `health`, and prints its cause.
    pub(super) async fn run(&self, instance: &str, health: &watch::Sender<Health>) -> Infallible {
        // It is `None` from the first success on.
        let first_failure = RefCell::new(Some("it has had no answer yet".to_owned()));
        let note_delay = async {
            sleep(NOTE_AFTER).await;
            if let Some(cause) = first_failure.take() {
                let seconds = NOTE_AFTER.as_secs();
                note(&format!(
                    "the check has not passed in {seconds} s, so `{instance}` is not listed yet: {cause}"
                ));
            }
        };
        tokio::join!(self.repeat(instance, health, &first_failure), note_delay).0
    }

    async fn repeat(
        &self,
        instance: &str,
        health: &watch::Sender<Health>,
        first_failure: &RefCell<Option<String>>,
    ) -> Infallible {
        let mut failures = 0_u32;
        let mut may_correct_cause = true;
        loop {
            let began = Instant::now();
            let was_ready = *health.borrow() == Health::Passing;
            let is_first = *health.borrow() == Health::Unknown;
            match self.probe.ask().await {
                Ok(cause) => {
                    failures = 0;
                    may_correct_cause = false;
                    first_failure.take();
                    if !was_ready {
                        note(&format!(
                            "the check passes, so `{instance}` is listed unless it is drained: {cause}"
                        ));
                        health.send_replace(Health::Passing);
                    }
                }
                Err(cause) => {
                    failures = failures.saturating_add(1);
                    if was_ready && failures >= FAILURES_MAX {
                        note(&format!(
                            "the check has failed {failures} times in a row, so `{instance}` leaves the list: {cause}"
                        ));
                        health.send_replace(Health::Failing(cause.clone()));
                    }
                    let found = Health::Failing(cause.clone());
                    let is_other = *health.borrow() != found;
                    if is_first {
                        health.send_replace(found);
                    } else if may_correct_cause && is_other && failures >= START_FAILURES {
                        may_correct_cause = false;
                        health.send_replace(found);
                    }
                    if let Some(last) = first_failure.borrow_mut().as_mut() {
                        *last = cause;
                    }
                }
            }
            sleep(self.interval.saturating_sub(began.elapsed())).await;
        }
    }
}
