//! A lease that a background task renews.

use std::time::Duration;

use concord_core::ids::{LeaseId, Revision};
use concord_handle::limits::LEASE_PATIENCE_MIN;

use crate::concord::Concord;
use crate::error::{Error, ErrorKind};
use crate::http::Client;

impl Concord {
    /// Grants a lease that this process renews. When the lease expires or is revoked, the keys attached to it are
    /// deleted.
    ///
    /// # Errors
    ///
    /// Those of a write.
    pub async fn lease(&self, ttl: Duration) -> Result<HeldLease, Error> {
        Ok(HeldLease(self.handle().lease(ttl).await?))
    }

    /// Revokes a lease and deletes its keys.
    ///
    /// # Errors
    ///
    /// `lease_not_found`, or those of a write.
    pub async fn lease_revoke(&self, id: LeaseId) -> Result<Revision, Error> {
        Ok(self.handle().lease_revoke(id).await?.revision)
    }
}

/// A lease that this process renews. Dropping it stops the renewals, and the lease expires after its TTL.
#[derive(Debug)]
pub struct HeldLease(concord_handle::lease::HeldLease);

impl HeldLease {
    /// Grants a lease with this TTL. If the process ends, the lease expires after this time.
    ///
    /// # Errors
    ///
    /// Those of a write.
    pub async fn grant(client: &Client, ttl: Duration) -> Result<Self, Error> {
        Concord::new(client.clone()).lease(ttl).await
    }

    /// Grants a lease with a TTL as text, such as `1m30s`.
    ///
    /// # Errors
    ///
    /// `invalid_ttl`, or those of a write.
    pub async fn grant_text(client: &Client, ttl: &str) -> Result<Self, Error> {
        let parsed = concord_query::duration::parse(ttl).ok_or_else(|| {
            let message = format!(
                "ttl must be a whole number of seconds or a duration such as \"1h30m\", not {ttl:.40}"
            );
            concord_handle::Error::new(ErrorKind::InvalidTtl, message)
        });
        Self::grant(client, parsed?).await
    }

    /// Returns a random id for a new lease. `None`: the system provides no random bytes, so the cluster has to choose.
    ///
    /// The cluster would count the ids, because the request has an idempotency key. After a restore from an older backup,
    /// it could give out an id that another client still uses.
    pub fn new_id() -> Option<u64> {
        /// JSON programs can represent smaller integers exactly.
        const END: u64 = 1 << 53;
        let mut random = [0; 8];
        getrandom::fill(&mut random).ok()?;
        Some(u64::from_le_bytes(random) % END).filter(|id| *id > 0)
    }

    /// Returns the id of the lease, to attach keys to it.
    pub fn id(&self) -> LeaseId {
        self.0.id()
    }

    /// Waits until the lease may have expired.
    pub async fn lost(&self) {
        self.0.lost().await;
    }

    /// Revokes the lease and deletes its keys.
    ///
    /// # Errors
    ///
    /// Those of a write. The lease then expires after its TTL.
    pub async fn revoke(self) -> Result<(), Error> {
        self.0.revoke().await?;
        Ok(())
    }
}

/// Returns the timeout of a renewal with attempts at all nodes: the interval between two renewals, but at least 100 ms.
pub fn keep_alive_timeout(ttl: Duration) -> Duration {
    (ttl / 3).max(LEASE_PATIENCE_MIN)
}
