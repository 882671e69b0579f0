//! How the policy changes: a change is computed from one revision of the policy, and applies only at that revision.

use std::sync::Arc;
use std::time::Duration;

use concord_audit::PolicyRequest;
use concord_auth::{Policy, PolicyError, Principal, Read, SealKey, authorize};
use concord_core::ids::{Revision, Timestamp};
use concord_core::limits::POLICY_EDITS_MAX;
use concord_core::reply::Rejection;
use concord_core::request::Request;
use concord_core::view::ReadView;
use concord_core::{Command, PolicyChange};
use tokio::sync::MutexGuard;
use tokio::time::{Instant, timeout_at};

use super::observe::Kind;
use super::{FRESH, Service};
use crate::error::{Error, ErrorKind};
use crate::requests::authorizer::Caller;
use crate::requests::compression::CompressionMode;

impl Service {
    /// Changes the policy. `draft` computes the change from the current policy. If the policy has changed before the
    /// command is applied, `draft` runs again. Records the outcome, as [`Service::perform`] does.
    pub async fn change_policy<T>(
        &self,
        caller: &Caller,
        draft: impl Fn(&Policy<&ReadView>, Timestamp) -> Result<(PolicyChange, T), PolicyError>,
        timeout: Duration,
    ) -> Result<(T, Revision), Error> {
        let deadline = Instant::now() + timeout;
        let _queued = self.queue_for_policy(caller, deadline).await?;
        loop {
            let snapshot = self.node.read(FRESH, deadline).await?;
            let (principal, change, outcome) = match self.edits(caller, &draft, &snapshot.view) {
                Ok(drafted) => drafted,
                Err(refused) => {
                    let nothing = Command::EditPolicy(PolicyChange::unjudged(Vec::new()));
                    let observed = self.observe(caller, Kind::PolicyChange, &nothing)?;
                    return observed.finish(Err(refused), |_| None).await;
                }
            };
            if change.edits.is_empty() {
                return Ok((outcome, snapshot.view.revision()));
            }
            let authorized_by = snapshot.view.policy_revision();
            let in_words = |shows_keys| Policy::of(&snapshot.view).differences(&change, shows_keys);
            let changes = self.audit.shows_keys().map(in_words).unwrap_or_default();
            let command = Command::EditPolicy(change);
            let request = PolicyRequest {
                command: &command,
                changes,
            };
            let observed = self.observe(caller, Kind::PolicyChange, &request)?;
            let mut request = Request::from(command);
            request.guard = principal.guard(authorized_by);
            let command = authorize(&principal, request)?;
            let applied = match self.propose(command, CompressionMode::Skipped, deadline).await {
                Ok(Err(Rejection::PolicyChanged { policy_revision })) => {
                    let checked = self.check_again(authorized_by, policy_revision, deadline);
                    let Err(refused) = checked else {
                        observed.withdraw();
                        continue;
                    };
                    Err(refused)
                }
                Ok(Err(refused)) => Err(refused.into()),
                Ok(Ok(_)) => Ok((outcome, self.revision())),
                Err(failed) => Err(failed),
            };
            return observed.finish(applied, |(_, revision)| Some(*revision)).await;
        }
    }

    /// Waits for the earlier changes through this node. Of concurrent changes only one applies, and all others would be
    /// repeated. A caller without the right does not queue, so it delays no administrator.
    async fn queue_for_policy(
        &self,
        caller: &Caller,
        deadline: Instant,
    ) -> Result<Option<MutexGuard<'_, ()>>, Error> {
        if !self.permits(caller, &Read::Policy) {
            return Ok(None);
        }
        if let Ok(first) = timeout_at(deadline, self.policy_changes.lock()).await {
            return Ok(Some(first));
        }
        let message = "earlier changes of the policy through this node have not finished in time";
        Err(Error::new(ErrorKind::Timeout, message))
    }

    /// Returns the principal and the edits of a policy change, if the caller may change the policy.
    fn edits<T>(
        &self,
        caller: &Caller,
        change: impl Fn(&Policy<&ReadView>, Timestamp) -> Result<(PolicyChange, T), PolicyError>,
        view: &ReadView,
    ) -> Result<(Arc<Principal>, PolicyChange, T), Error> {
        let principal = self.authorizer.authorize(caller, Read::Policy, view)?;
        let policy = Policy::of(view);
        let now = self.authorizer.present(view);
        let (mut change, outcome) = change(&policy, now)?;
        if change.edits.is_empty() {
            return Ok((principal, change, outcome));
        }
        change
            .edits
            .extend(policy.add_seal_key(&SealKey::new(self.random())));
        let has_room = change.edits.len() < POLICY_EDITS_MAX;
        if has_room && change.expected == Some(policy.revision()) && policy.only_adds(&change, now) {
            change.edits.extend(view.policy_addition_mark());
        }
        Ok((principal, change, outcome))
    }
}
