//! Changes of the policy with an idempotency key. All changes of a handle pass here.

use concord_auth::policy::Receipt;
use concord_auth::{Policy, PolicyError, TokenId};
use concord_core::PolicyChange;
use concord_core::ids::{Revision, Timestamp};
use concord_core::reply::Rejection;
use concord_core::view::ReadView;

use super::Local;
use crate::access::IssuedToken;
use crate::error::{Error, ErrorKind};

/// The outcome of a change, which a receipt remembers.
pub(super) trait Outcome: Sized {
    /// Returns the bytes for the receipt.
    fn remembered(&self) -> Vec<u8>;

    /// Returns the answer to a retry.
    fn repeated(remembered: &[u8]) -> Result<Self, Error>;
}

impl Outcome for () {
    fn remembered(&self) -> Vec<u8> {
        Vec::new()
    }

    fn repeated(_: &[u8]) -> Result<Self, Error> {
        Ok(())
    }
}

impl Outcome for u64 {
    fn remembered(&self) -> Vec<u8> {
        self.to_be_bytes().to_vec()
    }

    fn repeated(remembered: &[u8]) -> Result<Self, Error> {
        remembered
            .try_into()
            .map(Self::from_be_bytes)
            .map_err(|_| conflict())
    }
}

/// A secret that could be shown again would have to be stored, or derived from what is stored.
impl Outcome for IssuedToken {
    fn remembered(&self) -> Vec<u8> {
        self.id.as_bytes().to_vec()
    }

    fn repeated(remembered: &[u8]) -> Result<Self, Error> {
        let id = TokenId::from_bytes(remembered.try_into().map_err(|_| conflict())?);
        let message = format!(
            "this request was already applied to token {id}, and only its first answer had the secret: \
             if that answer was lost, rotate the token with a new idempotency key"
        );
        Err(Error::new(ErrorKind::AlreadyExists, message).with("id", id.to_string()))
    }
}

fn conflict() -> Error {
    Rejection::IdempotencyConflict.into()
}

impl Local {
    /// Changes the policy, unless the change was already made under the idempotency key of this handle.
    pub(super) async fn change_once<T: Outcome>(
        &self,
        draft: impl Fn(&Policy<&ReadView>, Timestamp) -> Result<(PolicyChange, T), PolicyError>,
    ) -> Result<(T, Revision), Error> {
        let (service, caller) = (self.service(), self.caller());
        let once = |policy: &Policy<&ReadView>, now| {
            let Some(request) = self.keyed_request() else {
                return draft(policy, now).map(|(change, outcome)| (change, Ok(outcome)));
            };
            let nothing = |answer| Ok((PolicyChange::new(policy.revision(), Vec::new()), answer));
            let principal = match service.principal_id(caller, policy.records()) {
                Ok(principal) => principal,
                Err(refused) => return nothing(Err(refused)),
            };
            match policy.receipt(principal, request, now)? {
                Some(Receipt::Same(outcome)) => nothing(T::repeated(&outcome)),
                Some(Receipt::Other) => nothing(Err(conflict())),
                None => {
                    let (mut change, outcome) = draft(policy, now)?;
                    change
                        .edits
                        .extend(policy.add_receipt(principal, request, outcome.remembered(), now));
                    Ok((change, Ok(outcome)))
                }
            }
        };
        let (outcome, revision) = service
            .change_policy(caller, once, self.request_timeout())
            .await?;
        Ok((outcome?, revision))
    }
}
