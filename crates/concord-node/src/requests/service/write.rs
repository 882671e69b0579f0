//! How a command is authorized and applied.
//!
//! ```text
//!   command ── authorized by the local view ──> guarded by its policy revision ──> encoded ──> log
//!      ^                                                                                        │
//!      └──── authorized again, if apply finds another policy and therefore writes nothing ──────┘
//! ```

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use concord_auth::{Authorized, Principal, authorize, authorize_or_return};
use concord_core::ids::Millis;
use concord_core::limits::RESERVE_TTL_MS_MAX;
use concord_core::reply::{Quota, Rejection, Reply};
use concord_core::request::Request;
use concord_core::view::ReadView;
use concord_core::{Command, LogIndex, MachineVersion};
use concord_raft::node::Node;
use tokio::time::Instant;

use super::{FRESH, Service, number};
use crate::error::{Error, ErrorKind};
use crate::requests::authorizer::{Caller, unauthorized};
use crate::requests::compression::{self, CompressionMode, Encoding};
use crate::requests::not_found::{Named, refusal};
use crate::requests::{disks, quota_errors};

/// A command that was authorized by one revision of the policy.
struct AuthorizedWrite {
    request: Authorized<Request>,
    principal: Arc<Principal>,
    policy_revision: u64,
}

/// A command that was denied, with the reason.
type Refused = (Error, Box<Request>);

impl Service {
    /// Returns a current position of the log, for the ids of a remote handle's writes. `None` while the cluster's
    /// machine version has no such ids.
    ///
    /// # Errors
    ///
    /// `unauthorized`, and those of a `leader` read.
    pub async fn write_position(
        &self,
        caller: &Caller,
        timeout: Duration,
    ) -> Result<Option<LogIndex>, Error> {
        let deadline = Instant::now() + timeout;
        self.authenticate(caller, timeout).await?;
        let position = self.node.read(FRESH, deadline).await?.view.applied();
        Ok(self
            .node
            .supports(MachineVersion::FOURTH, deadline)
            .await
            .then_some(position))
    }

    pub(super) async fn write(
        &self,
        caller: &Caller,
        request: Box<Request>,
        packing: CompressionMode,
        deadline: Instant,
    ) -> Result<Reply, Error> {
        if let Command::LeaseGrant { .. } | Command::LeaseRevoke { .. } = request.command {
            // Boxed, because its future would enlarge every write.
            Box::pin(self.admit_lease_command(caller, &request.command, deadline)).await?;
        }
        if let Command::CreateIndex { .. } | Command::Reindex { .. } = request.command {
            // An index keeps the rules of the version that builds it, and a new cluster is about to get the newest one.
            Box::pin(self.node.supports(MachineVersion::SIXTH, deadline)).await;
        }
        let about = Named::in_command(&request.command);
        let is_long_lease = granted_ttl(&request).is_some_and(|ttl| ttl.get() > RESERVE_TTL_MS_MAX);
        let answered = |outcome: Result<Reply, Rejection>| {
            outcome.map_err(|found| match is_long_lease {
                true => long_lease_refusal(found),
                false => refusal(found, about),
            })
        };
        // An anonymous write is guarded by the policy, too: none is applied after the cluster requires tokens.
        if let Some(principal) = self.authorizer.fixed_principal(caller)
            && !caller.depends_on_policy()
        {
            let encoding = self.prepare(authorize(principal, *request)?, packing, deadline);
            return answered(self.send_for(caller, encoding.await?, deadline).await?);
        }
        if request.guard.is_some() {
            return Err(Error::invalid_request(
                "only the node can give a request its guard",
            ));
        }
        let mut who = None;
        let outcome = self
            .write_guarded(caller, request, packing, deadline, &mut who)
            .await;
        let outcome = outcome.and_then(|outcome| {
            if let Err(rejection) = &outcome
                && let Some(tenant) = who.as_deref().and_then(Principal::tenant)
                && let Some(error) = quota_errors::of_caller(rejection, tenant)
            {
                return Err(error);
            }
            answered(outcome)
        });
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
        request: Box<Request>,
        packing: CompressionMode,
        deadline: Instant,
        who: &mut Option<Arc<Principal>>,
    ) -> Result<Result<Reply, Rejection>, Error> {
        let mut authorized = match self
            .views
            .peek(|latest| self.authorize_write(caller, *request, &latest.view))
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
            let bytes = self.prepare(authorized.request, packing, deadline).await?;
            if let Some(principal) = who.as_deref()
                && self.may_be_over_quota(principal, &bytes)
                // Boxed, because this case is rare and its future would enlarge every write.
                && let Some(refusal) = Box::pin(self.refused_by_quota(principal, &bytes, deadline)).await?
            {
                return self.name_tenant(refusal, &bytes);
            }
            match self.send_for(caller, bytes.clone(), deadline).await? {
                Err(Rejection::PolicyChanged { policy_revision }) => {
                    self.check_again(authorized_by, policy_revision, deadline)?;
                    authorized =
                        Box::pin(self.authorize_again(caller, bytes, policy_revision, deadline)).await?;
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
        bytes: Bytes,
        wanted: u64,
        deadline: Instant,
    ) -> Result<AuthorizedWrite, Error> {
        // From a copy, because the next attempt would wait for the memory that these bytes keep.
        let mut request = Request::decode(&Bytes::copy_from_slice(&bytes)).map_err(Rejection::from)?;
        drop(bytes);
        request.guard = None;
        // The request has passed its limits before it was encoded.
        request.is_wide = true;
        let mut snapshot = self.views.load();
        if snapshot.view.policy_revision() < wanted {
            snapshot = self.node.read(FRESH, deadline).await?;
        }
        match self.authorize_write(caller, request, &snapshot.view) {
            Ok(authorized) => Ok(authorized),
            Err(refused) => self.confirm(caller, refused, deadline).await,
        }
    }

    /// Authorizes a command again by a current view, after a possibly stale view has denied it.
    async fn confirm(
        &self,
        caller: &Caller,
        (refused, request): Refused,
        deadline: Instant,
    ) -> Result<AuthorizedWrite, Error> {
        let fresh = self.view_after_refusal(caller, refused, deadline).await?;
        self.authorize_write(caller, *request, &fresh.view)
            .map_err(|(refused, _)| refused)
    }

    fn authorize_write(
        &self,
        caller: &Caller,
        mut request: Request,
        view: &ReadView,
    ) -> Result<AuthorizedWrite, Refused> {
        let principal = match self.authorizer.principal(caller, view) {
            Ok(principal) => principal,
            Err(refused) => return Err((refused, Box::new(request))),
        };
        let policy_revision = view.policy_revision();
        request.guard = principal.guard_for(&request.command, view);
        match authorize_or_return(&principal, request) {
            Ok(request) => Ok(AuthorizedWrite {
                request,
                principal,
                policy_revision,
            }),
            Err((denied, request)) => Err((denied.into(), Box::new(request))),
        }
    }

    /// Proposes a command. The outer error means that there is no reply.
    pub(super) async fn propose(
        &self,
        request: Authorized<Request>,
        packing: CompressionMode,
        deadline: Instant,
    ) -> Result<Result<Reply, Rejection>, Error> {
        let bytes = self.prepare(request, packing, deadline).await?;
        self.send(bytes, deadline).await
    }

    /// Encodes a command for the log. A large one first waits for its memory, which its bytes then keep. New data also
    /// waits for a full disk that is about to get space.
    fn prepare(&self, request: Authorized<Request>, packing: CompressionMode, deadline: Instant) -> Encoding {
        let (request, config) = (request.into_request(), self.compression);
        let full_node = match self.admit_write(&request) {
            Ok(waits) => waits.then(|| (Node::clone(&self.node), std::sync::Arc::clone(&self.disks))),
            Err(refused) => return compression::encoded(Err(refused)),
        };
        let admission = self
            .views
            .peek(|latest| self.budget.admission(&request.command, &latest.view));
        if admission.is_none() && full_node.is_none() {
            return compression::encode(config, packing, request);
        }
        Encoding::Right(Box::pin(async move {
            if let Some((node, disks)) = full_node {
                disks.wait_for_room(&node, deadline).await?;
            }
            let Some(admission) = admission else {
                return compression::encode(config, packing, request).await;
            };
            let reserved = admission.reserve(deadline).await?;
            admission.pass(compression::encode(config, packing, request).await?, reserved)
        }))
    }

    /// Rejects what apply would reject, before it takes space in the log. Returns whether it must wait for disk space.
    fn admit_write(&self, request: &Request) -> Result<bool, Error> {
        self.check_writable()?;
        request.check(number(self.value_bytes_max))?;
        self.check_own_memory(&request.command)?;
        self.disks.admit(&self.node, &request.command)
    }

    /// Like [`Service::send`], but turns the rejection by an index or a quota into an error that names the record or
    /// the tenant.
    async fn send_for(
        &self,
        caller: &Caller,
        bytes: Bytes,
        deadline: Instant,
    ) -> Result<Result<Reply, Rejection>, Error> {
        // A store without a policy has no tenant.
        let kept = self
            .views
            .peek(|latest| latest.view.has_indexes() || latest.view.policy_revision() > 0)
            .then(|| bytes.clone());
        let refused = match (self.send(bytes, deadline).await?, kept) {
            // Boxed, because this case is rare and its future would enlarge every write.
            (Err(rejection), Some(request)) if rejection.is_of_index() => {
                Box::pin(self.refused_by_index(caller, request, rejection, deadline))
            }
            (Err(rejection), Some(request)) => return self.name_tenant(rejection, &request),
            (outcome, _) => return Ok(outcome),
        };
        Err(refused.await)
    }

    /// Turns the rejection by a quota of keys or bytes into an error that names the tenant. Returns any other unchanged.
    fn name_tenant(&self, rejection: Rejection, request: &Bytes) -> Result<Result<Reply, Rejection>, Error> {
        let named = self
            .views
            .peek(|latest| quota_errors::of_keys(&rejection, request, &latest.view));
        named.map_or(Ok(Err(rejection)), Err)
    }

    async fn send(&self, bytes: Bytes, deadline: Instant) -> Result<Result<Reply, Rejection>, Error> {
        if !self.node.has_room_for(bytes.len()) {
            return Err(disks::no_room());
        }
        let proposed = self.propose_traced(bytes, deadline).await;
        Ok(compression::unpacked(proposed?).await?.into_result())
    }
}

/// Returns the time to live of the lease that a request grants.
#[inline]
fn granted_ttl(request: &Request) -> Option<Millis> {
    if let Command::LeaseGrant { ttl, .. } = request.command {
        return Some(ttl);
    }
    Some(request.command.extension()?.new_lease?.ttl())
}

/// Converts the rejection of a lease that is too long for the reserve of a full store.
fn long_lease_refusal(rejection: Rejection) -> Error {
    let Rejection::QuotaExceeded {
        quota: Quota::StoreBytes,
        limit,
    } = rejection
    else {
        return rejection.into();
    };
    Error::from(rejection).with_message(format!(
        "the store has reached its limit of {limit} bytes, and accepts only leases and locks with a TTL of up to {} \
         minutes: use a shorter TTL, or delete data",
        RESERVE_TTL_MS_MAX / 60_000
    ))
}
