//! Steps of restores. They are requests like others, except that a whole restore has only one line in the audit log.

use std::time::Duration;

use concord_auth::{AdminAction, Principal, authorize};
use concord_core::command::Command;
use concord_core::reply::Reply;
use concord_core::request::Request;
use concord_core::restore::{RestoreId, RestoreStatus, RestoreStep};
use concord_core::{CommandKind, PolicyChange, ReadView};
use tokio::sync::MutexGuard;
use tokio::time::Instant;

use super::Service;
use super::observe::Kind;
use crate::error::Error;
use crate::observability::metrics::Operation;
use crate::requests::authorizer::Caller;
use crate::requests::compression::CompressionMode;

impl Service {
    /// Locks the right to drive a restore. `None` while another restore has it.
    pub(crate) fn restore_turn(&self) -> Option<MutexGuard<'_, ()>> {
        self.restore_turn.try_lock().ok()
    }

    /// Returns the restore that this node knows to be in progress.
    pub(crate) fn restore_status(&self) -> Option<RestoreStatus> {
        self.views.load().view.restore()
    }

    /// Returns whether the caller could perform an action under the policy of a view, which need not be in force.
    pub(crate) fn would_permit(&self, caller: &Caller, action: AdminAction, view: &ReadView) -> bool {
        self.authorizer.would_allow(caller, action, view)
    }

    /// Applies a change of the policy that belongs to a restore. The restore may have ended its caller's token.
    pub(crate) async fn edit_own_policy(&self, change: PolicyChange, timeout: Duration) -> Result<(), Error> {
        let command = authorize(&Principal::embedder(), Request::from(Command::EditPolicy(change)))?;
        let applied = self.propose(command, CompressionMode::Skipped, Instant::now() + timeout);
        applied.await?.map(drop).map_err(Error::from)
    }

    /// Authorizes and applies a step of a restore.
    pub(crate) async fn restore_step(
        &self,
        caller: &Caller,
        restore: RestoreId,
        step: RestoreStep,
        timeout: Duration,
    ) -> Result<Reply, Error> {
        if matches!(step, RestoreStep::Piece { .. }) {
            self.views
                .peek(|latest| self.budget.check_restore(&latest.view))?;
        }
        let command = Command::Restore { restore, step };
        let (began, kind) = (Instant::now(), Kind::RestoreStep(Operation(CommandKind::Restore)));
        let outcome = self
            .write(
                caller,
                Box::new(command.into()),
                CompressionMode::Skipped,
                began + timeout,
            )
            .await;
        self.report(caller, kind, began.elapsed(), None, &outcome);
        outcome
    }
}
