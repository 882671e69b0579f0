//! Keeps an instance listed while it is ready and not drained, and outlasts every error of the cluster.

use std::convert::Infallible;
use std::time::Duration;

use concord_http::json::lease_body;
use concord_kv::interface::recipes::Registrar;
use concord_kv::recipes::InstanceState;
use concord_kv::{Error, ErrorKind};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::check::Health;
use crate::args::RegisterArgs;
use crate::error::CliError;
use crate::output::{Out, note};

/// The pause after a failed request.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// The pause after a refusal, which can last for hours and may leave an entry in the audit log.
const REFUSAL_PAUSE: Duration = Duration::from_secs(1);

/// The instance of this process.
#[derive(Debug)]
pub(super) struct Listing<'a> {
    registrar: Registrar,
    args: &'a RegisterArgs,
    /// The output, until the first listing is printed. A command has the output for itself.
    out: Option<&'a mut Out>,
    /// The cause that the last note has named, until a step succeeds.
    noted: Option<Cause>,
}

/// What the failures of one note have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Expiry,
    Outage,
    Refusal(ErrorKind),
}

impl<'a> Listing<'a> {
    pub(super) fn new(registrar: Registrar, args: &'a RegisterArgs, out: &'a mut Out) -> Self {
        Self {
            registrar,
            args,
            out: args.command.is_empty().then_some(out),
            noted: None,
        }
    }

    /// Makes the first attempt. With a check, it only asks whether the token may register.
    pub(super) async fn start(&mut self) -> Result<(), CliError> {
        let attempt = match self.args.check {
            Some(_) => self.registrar.check().await,
            None if self.args.command.is_empty() => self.registrar.advance().await,
            // A busy tenant must not delay the start of its server.
            None => self.registrar.begin_at_once().await,
        };
        let Err(error) = attempt else {
            self.note_change(None);
            return self.print_first();
        };
        let only_registers = self.args.command.is_empty() && self.args.check.is_none();
        if only_registers || !self.registrar.is_transient(&error) {
            return Err(error.into());
        }
        self.note_failure("register", &error);
        Ok(())
    }

    /// Keeps the instance in the state that `health` and its mark ask for. Returns the error that ends the registration.
    pub(super) async fn follow(&mut self, mut health: watch::Receiver<Health>) -> CliError {
        loop {
            let found = health.borrow_and_update().clone();
            let work = async {
                let was_listed = self.registrar.listed().is_some();
                match &found {
                    // The cause in the store must be that of a real check.
                    Health::Unknown => return std::future::pending().await,
                    Health::Passing => self.registrar.set_failure(None),
                    Health::Failing(cause) => self.registrar.set_failure(Some(cause)),
                }
                self.keep(was_listed && found != Health::Passing).await
            };
            tokio::select! {
                biased;
                // An end is reported, even if the check changes at the same time.
                Err(error) = work => return error,
                Ok(()) = health.changed() => {}
            }
        }
    }

    /// `must_leave`: the instance fails, and may still be listed.
    async fn keep(&mut self, mut must_leave: bool) -> Result<Infallible, CliError> {
        loop {
            let began = Instant::now();
            let before = self.registrar.state();
            let was_registered = before.is_some();
            let Err(error) = self.registrar.advance().await else {
                must_leave = false;
                self.note_change(before);
                self.print_first()?;
                continue;
            };
            self.check_can_continue(&error)?;
            // A watch that has lasted for longer than a request can take was open, so this is a new failure.
            if was_registered && !must_leave && began.elapsed() > self.args.client.timeout {
                self.noted = None;
            }
            // It has left if only its cause was refused.
            must_leave &= self.registrar.state() != Some(InstanceState::Failing);
            if must_leave {
                self.note_failure("deregister", &error);
            } else if !was_registered {
                self.note_failure("register", &error);
            } else if !self.registrar.is_transient(&error) {
                // An outage does not unlist the instance, and has a note of its own if it lasts.
                self.note_failure("keep the registration of", &error);
            }
            self.pause_after(&error).await;
        }
    }

    /// Explains the changes that the check has not caused.
    fn note_change(&mut self, before: Option<InstanceState>) {
        let instance = &self.args.instance;
        let Some(state) = self.registrar.state() else {
            if before.is_some() {
                note(&format!(
                    "`{instance}` has expired, so it is being registered again"
                ));
                self.noted = Some(Cause::Expiry);
            }
            return;
        };
        let had_problem = self.noted.take().is_some();
        let was_drained = before == Some(InstanceState::Drained);
        if state == InstanceState::Serving && (had_problem || was_drained) {
            note(&format!("`{instance}` is listed now"));
        }
        if state == InstanceState::Failing && was_drained {
            note(&format!("`{instance}` is no longer drained, but its check fails"));
        }
        if state == InstanceState::Drained && !was_drained {
            let reason = self.registrar.drain_reason().filter(|reason| !reason.is_empty());
            let reason = reason.unwrap_or("no reason was given");
            note(&format!(
                "`{instance}` is drained, so it is not listed until `registry undrain`: {reason}"
            ));
        }
    }

    fn check_can_continue(&self, error: &Error) -> Result<(), CliError> {
        if error.kind() == ErrorKind::ConditionFailed {
            let instance = &self.args.instance;
            let message = format!("another process has registered `{instance}`, or has removed it");
            return Err(CliError::request("lease_not_found", message));
        }
        // The node of `--dir` has stopped for good. Only a command is a reason to stay.
        let has_stopped = error.kind() == ErrorKind::ShuttingDown && !self.registrar.is_transient(error);
        if has_stopped && self.args.command.is_empty() {
            return Err(error.clone().into());
        }
        Ok(())
    }

    /// Deregisters the instance, with as many attempts as that takes.
    pub(super) async fn deregister(&mut self) {
        while let Err(error) = self.registrar.unlist().await {
            self.note_failure("deregister", &error);
            self.pause_after(&error).await;
        }
    }

    /// Deregisters the instance before this process exits. It begins no attempt after the timeout of a request.
    pub(super) async fn deregister_at_exit(&mut self) -> Result<(), Error> {
        let began = Instant::now();
        loop {
            let Err(error) = self.registrar.unlist().await else {
                return Ok(());
            };
            // The handle has repeated a request in an outage already, and a missing permission does not return in seconds.
            let may_pass = matches!(error.kind(), ErrorKind::RateLimited | ErrorKind::Unauthorized);
            if !may_pass || began.elapsed() + REFUSAL_PAUSE >= self.args.client.timeout {
                return Err(error);
            }
            self.pause_after(&error).await;
        }
    }

    async fn pause_after(&self, error: &Error) {
        match self.cause_of(error) {
            Cause::Expiry | Cause::Outage => sleep(RETRY_PAUSE).await,
            Cause::Refusal(_) => sleep(REFUSAL_PAUSE).await,
        }
    }

    fn cause_of(&self, error: &Error) -> Cause {
        match self.registrar.is_transient(error) {
            true => Cause::Outage,
            false => Cause::Refusal(error.kind()),
        }
    }

    fn note_failure(&mut self, action: &str, error: &Error) {
        let cause = self.cause_of(error);
        if self.noted.replace(cause) != Some(cause) {
            let instance = &self.args.instance;
            let code = error.code();
            note(&format!(
                "cannot {action} `{instance}` now, and this command keeps trying: {code}: {error}"
            ));
        }
    }

    fn print_first(&mut self) -> Result<(), CliError> {
        let Some((token, lease)) = self.registrar.listed() else {
            return Ok(());
        };
        let Some(out) = self.out.take() else {
            return Ok(());
        };
        let instance = &self.args.instance;
        let lease = lease_body(lease);
        let registered = json!({
            "service": self.args.service,
            "instance": instance,
            "token": token.get(),
            "lease": lease.id,
            "ttl_ms": lease.ttl_ms,
            "expires_at": lease.expires_at,
        });
        out.answer(
            &registered,
            format!("{instance} is registered with token {}", token.get()),
        )?;
        out.flush()
    }
}
