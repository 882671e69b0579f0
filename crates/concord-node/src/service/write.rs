//! How a command is authorized and applied.
//!
//! ```text
//!   command ── authorized by the local view ──> guarded by its policy revision ──> encoded ──> log
//!      ^                                                                                        │
//!      └──── authorized again, if apply finds another policy and therefore writes nothing ──────┘
//! ```

use std::sync::Arc;

use bytes::Bytes;
use concord_auth::{Authorized, Principal, authorize, authorize_or_return};
use concord_core::command::Command;
use concord_core::reply::{Rejection, Reply};
use concord_core::view::ReadView;
use tokio::time::Instant;

use super::{FRESH, Service, is_refusal, number};
use crate::authorizer::{Caller, unauthorized};
use crate::compression::{self, CompressionMode};
use crate::error::{Error, ErrorKind};
use crate::not_found::{Named, refusal};

/// A command that was authorized by one revision of the policy.
struct AuthorizedWrite {
    command: Authorized<Command>,
    principal: Arc<Principal>,
    policy_revision: u64,
}

/// A command that was denied, with the reason.
type Refused = (Error, Box<Command>);

impl Service {
    pub(super) async fn write(
        &self,
        caller: &Caller,
        command: Command,
        packing: CompressionMode,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        let about = Named::in_command(&command);
        let answered = |outcome: Result<Reply, Rejection>| outcome.map_err(|found| refusal(found, about));
        // An anonymous write is guarded by the policy, too: none is applied after the cluster requires tokens.
        if let Some(principal) = self.authorizer.fixed_principal(caller)
            && !caller.depends_on_policy()
        {
            let command = authorize(principal, command)?;
            return answered(self.propose(command, packing, deadline).await?);
        }
        let mut who = None;
        let outcome = self
            .write_guarded(caller, Box::new(command), packing, deadline, &mut who)
            .await
            .and_then(answered);
        if let Some(principal) = who {
            self.count_tenant(&principal, outcome.as_ref().err());
        }
        outcome
    }

    /// Writes a command that is authorized by one revision of the policy. Apply checks that revision. If the policy has
    /// changed, apply writes nothing, and the command is authorized again. Stores the principal in `who` when the
    /// command is authorized.
    async fn write_guarded(
        &self,
        caller: &Caller,
        command: Box<Command>,
        packing: CompressionMode,
        deadline: Instant,
        who: &mut Option<Arc<Principal>>,
    ) -> Result<Result<Reply, Rejection>, Error> {
        let mut authorized = match self
            .views
            .peek(|latest| self.authorize_write(caller, command, &latest.view))
        {
            Ok(authorized) => authorized,
            // Boxed, because this case is rare and its future would enlarge every write.
            Err(refused) => Box::pin(self.confirm(caller, refused, deadline)).await?,
        };
        loop {
            let authorized_by = authorized.policy_revision;
            *who = Some(authorized.principal);
            // The command is dropped on the thread that created it. If it were kept for another authorization, another
            // thread would have to free it.
            let request = self.prepare(authorized.command, packing).await?;
            if let Some(principal) = who.as_deref()
                && self.may_be_over_quota(principal, &request)
                // Boxed, because this case is rare and its future would enlarge every write.
                && let Some(refusal) = Box::pin(self.refused_by_quota(principal, &request, deadline)).await?
            {
                return Ok(Err(refusal));
            }
            match self.send(request.clone(), deadline).await? {
                Err(Rejection::PolicyChanged { policy_revision }) => {
                    self.check_again(authorized_by, policy_revision, deadline)?;
                    authorized =
                        Box::pin(self.authorize_again(caller, &request, policy_revision, deadline)).await?;
                }
                outcome => return Ok(outcome),
            }
        }
    }

    /// Checks whether a request is to be authorized again after apply found another policy.
    pub(super) fn check_again(&self, authorized_by: u64, found: u64, deadline: Instant) -> Result<(), Error> {
        if authorized_by == found {
            // The policy is the same, so the token has expired by the replicated clock.
            return Err(unauthorized());
        }
        if Instant::now() >= deadline {
            let message = "the policy kept changing while the request was being authorized";
            return Err(Error::new(ErrorKind::Timeout, message));
        }
        Ok(())
    }

    /// Authorizes a request again, by the newest local view if that has this revision of the policy, or by a current
    /// view.
    async fn authorize_again(
        &self,
        caller: &Caller,
        request: &Bytes,
        wanted: u64,
        deadline: Instant,
    ) -> Result<AuthorizedWrite, Error> {
        let command = Command::decode(request).map_err(Rejection::from)?;
        let mut snapshot = self.views.load();
        if snapshot.view.policy_revision() < wanted {
            snapshot = self.node.read(FRESH, deadline).await?;
        }
        match self.authorize_write(caller, unguarded(command), &snapshot.view) {
            Ok(authorized) => Ok(authorized),
            Err(refused) => self.confirm(caller, refused, deadline).await,
        }
    }

    /// Authorizes a command again by a current view, after a possibly stale view has denied it.
    async fn confirm(
        &self,
        caller: &Caller,
        (refused, command): Refused,
        deadline: Instant,
    ) -> Result<AuthorizedWrite, Error> {
        if is_refusal(&refused)
            && let Some(fresh) = self.confirmed(caller, deadline).await
        {
            return self
                .authorize_write(caller, command, &fresh.view)
                .map_err(|(refused, _)| refused);
        }
        Err(refused)
    }

    fn authorize_write(
        &self,
        caller: &Caller,
        command: Box<Command>,
        view: &ReadView,
    ) -> Result<AuthorizedWrite, Refused> {
        let principal = match self.authorizer.principal(caller, view) {
            Ok(principal) => principal,
            Err(refused) => return Err((refused, command)),
        };
        let policy_revision = view.policy_revision();
        let command = guarded_by(&principal, policy_revision, command);
        match authorize_or_return(&principal, command) {
            Ok(command) => Ok(AuthorizedWrite {
                command,
                principal,
                policy_revision,
            }),
            Err((denied, command)) => Err((denied.into(), unguarded(command))),
        }
    }

    /// Proposes a command. The outer error means that there is no reply.
    pub(super) async fn propose(
        &self,
        command: Authorized<Command>,
        packing: CompressionMode,
        deadline: Instant,
    ) -> Result<Result<Reply, Rejection>, Error> {
        let request = self.prepare(command, packing).await?;
        self.send(request, deadline).await
    }

    /// Encodes a command for the log.
    async fn prepare(&self, command: Authorized<Command>, packing: CompressionMode) -> Result<Bytes, Error> {
        let command = command.into_request();
        // Rejects what apply would reject, before it takes space in the log.
        command.check(number(self.value_bytes_max))?;
        if self.node.is_disk_full() {
            self.reserve.admit(&command)?;
        }
        compression::encode(self.compression, packing, command).await
    }

    async fn send(&self, request: Bytes, deadline: Instant) -> Result<Result<Reply, Rejection>, Error> {
        let proposed = self.propose_traced(request, deadline).await;
        Ok(compression::unpacked(proposed?).await?.into_result())
    }
}

/// Adds the guard that names the principal and the policy revision to a command, if the principal needs one.
pub(super) fn guarded_by(principal: &Principal, policy_revision: u64, command: Box<Command>) -> Command {
    match principal.guard(policy_revision) {
        Some(guard) => Command::Guarded { guard, command },
        None => *command,
    }
}

fn unguarded(command: Command) -> Box<Command> {
    if let Command::Guarded { command, .. } = command {
        command
    } else {
        Box::new(command)
    }
}
