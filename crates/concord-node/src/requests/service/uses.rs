//! Stores the last use of tokens beside the policy.

use crate::requests::authorizer::uses::Uses;
use std::sync::Arc;
use std::time::Duration;

use concord_auth::token::TokenId;
use concord_auth::{Edit, Policy, Principal, authorize};
use concord_core::{Command, PolicyChange};
use tokio::time::Instant;

use super::{CompressionMode, Service};
use crate::error::Error;
use crate::limits::{TOKEN_USES_AT_ONCE, TOKEN_USES_RETRY};

impl Service {
    /// Returns the collector of token uses.
    pub(crate) fn uses(&self) -> Arc<Uses> {
        self.authorizer.uses()
    }

    /// Writes that these tokens were used on a day, a few hundred at a time.
    pub(crate) async fn write_down(&self, tokens: &[TokenId], day: u32) -> Result<(), Error> {
        for some in tokens.chunks(TOKEN_USES_AT_ONCE) {
            let edits = Policy::of(&self.views.load().view).mark_used(some, day);
            self.note_beside_the_policy(edits, TOKEN_USES_RETRY).await?;
            // Removes the records of tokens that were revoked in the meantime.
            let gone = Policy::of(&self.views.load().view).unmark_gone(some);
            self.note_beside_the_policy(gone, TOKEN_USES_RETRY).await?;
        }
        Ok(())
    }

    /// Writes records that do not affect authorization. The caller must have authorized the change.
    pub async fn note_beside_the_policy(&self, edits: Vec<Edit>, timeout: Duration) -> Result<(), Error> {
        if edits.is_empty() {
            return Ok(());
        }
        let command = authorize(
            &Principal::embedder(),
            concord_core::request::Request::from(Command::EditPolicy(PolicyChange::unjudged(edits))),
        )?;
        let deadline = Instant::now() + timeout;
        let applied = self.propose(command, CompressionMode::Skipped, deadline).await?;
        applied.map(drop).map_err(Error::from)
    }
}
