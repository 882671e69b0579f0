//! Steps of restores. They are requests like others, except that a whole restore has only one line in the audit log.

use concord_core::CommandKind;
use std::time::Duration;

use concord_core::command::Command;
use concord_core::reply::Reply;
use concord_core::restore::{RestoreId, RestoreStatus, RestoreStep};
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
