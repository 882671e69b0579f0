//! The rules for leases that every interface shares: the id of a new lease, and who may revoke one.

use concord_core::request::{Idempotency, Request};
use concord_core::{Command, LeaseId, MachineVersion};
use tokio::time::Instant;

use super::{FRESH, Service};
use crate::error::Error;
use crate::requests::authorizer::Caller;

/// The largest id that a node chooses. JSON programs can represent it exactly.
const ID_MAX: u64 = (1 << 53) - 1;

impl Service {
    /// Gives a new lease a random id, unless it has one. Clients of an earlier store then never renew it by mistake.
    ///
    /// Each repetition under an idempotency key must be the same request, so the state machine assigns that id.
    #[inline]
    pub(super) fn choose_lease_id(&self, request: &mut Request) {
        if let Command::LeaseGrant { lease, .. } = &mut request.command
            && lease.get() == 0
            && !matches!(request.idempotency, Some(Idempotency::Key(_)))
        {
            *lease = LeaseId::new(u64::from_le_bytes(*self.random()) % ID_MAX + 1);
        }
    }

    /// Waits for what a grant or a revocation needs before it is proposed.
    pub(super) async fn admit_lease_command(
        &self,
        caller: &Caller,
        command: &Command,
        deadline: Instant,
    ) -> Result<(), Error> {
        if matches!(command, Command::LeaseGrant { lease, .. } if lease.get() == 0) {
            // A new cluster would count from 1 until its machine version has risen.
            self.node.supports(MachineVersion::FIFTH, deadline).await;
        }
        if let Command::LeaseRevoke { lease } = command
            && caller.is_restricted()
            && self.who(caller).is_none_or(|principal| principal.shares_leases())
        {
            // Another node may have attached a key just now.
            let fresh = self.node.read(FRESH, deadline).await?;
            let principal = self.authorizer.principal(caller, &fresh.view)?;
            if let Some(denied) = principal.denied_revocation(*lease, &fresh.view) {
                return Err(denied.into());
            }
        }
        Ok(())
    }
}
