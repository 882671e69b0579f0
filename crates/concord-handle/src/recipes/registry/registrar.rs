//! Lists one instance for one process, step by step. The caller decides which failures it outlasts.
//!
//! A process never takes itself for its replacement:
//!
//! - All attempts of a listing use one lease, so an attempt that arrives late changes nothing.
//! - The first listing replaces any instance. A later one writes only if the key is absent, or has a lease of this process.
//!
//! Every step can be cancelled, and can be repeated after an error.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use concord_core::ids::{LeaseId, Revision};
use concord_core::value::Value;
use parking_lot::Mutex;

use super::end::End;
use super::{Entry, REGISTER, Registry};
use crate::concord::{Concord, IntoValue, Leased, carried, spans, ttl_millis};
use crate::error::{Error, ErrorKind};
use crate::limits::RECIPE_LOOK_PAUSE;
use crate::recipes::waiter::OwnLease;
use crate::txn::key;

/// How many of its former leases a process remembers. None of them is renewed, so the older ones have expired.
const FORMER_LEASES_MAX: usize = 64;
/// Without history, the key of another process counts as a replacement once it has lasted for this many TTLs.
const PREDECESSOR_TTLS: u32 = 2;

/// The instance of one process. If it is dropped, its lease is revoked in the background.
#[doc(hidden)]
#[derive(Debug)]
pub struct Registrar {
    pub(super) entry: Entry,
    pub(super) value: Arc<Mutex<Value>>,
    /// The lease of the listing, or of the attempts to write it, with the answer to its grant.
    lease: Option<(Arc<OwnLease>, Leased)>,
    pub(super) listing: Option<Listing>,
    /// The oldest comes first.
    former_leases: VecDeque<FormerLease>,
    has_listed: bool,
    /// How much longer the next listing waits for the key of another process to expire.
    predecessor_wait: Duration,
}

/// The key of an instance under one lease.
#[derive(Clone, Debug)]
pub(super) struct Listing {
    pub(super) lease: Arc<OwnLease>,
    pub(super) token: Revision,
    /// A revision at which the key had this lease.
    pub(super) since: Revision,
}

#[derive(Debug)]
struct FormerLease {
    id: LeaseId,
    needs_revocation: bool,
}

impl Registry {
    /// Returns an instance that is not listed yet: for the command line.
    ///
    /// # Errors
    ///
    /// `invalid_request` for an invalid name, `invalid_value`.
    #[doc(hidden)]
    pub fn registrar(
        &self,
        service: String,
        instance: String,
        value: impl IntoValue,
    ) -> Result<Registrar, Error> {
        Ok(Registrar {
            entry: Entry::new(&self.concord, service, instance, self.ttl)?,
            value: Arc::new(Mutex::new(value.into_value()?)),
            lease: None,
            listing: None,
            former_leases: VecDeque::new(),
            has_listed: false,
            predecessor_wait: Duration::ZERO,
        })
    }
}

impl Registrar {
    /// Checks the TTL, and that the caller may register the instance. It needs no quorum, and writes nothing.
    pub async fn check(&self) -> Result<(), Error> {
        ttl_millis(self.entry.ttl)?;
        self.entry.concord.check_hold(&self.entry.key, REGISTER).await
    }

    /// Returns the fencing token and the lease, while the instance is listed as far as this process knows.
    pub fn listed(&self) -> Option<(Revision, Leased)> {
        let listing = self.listing.as_ref()?;
        let (lease, granted) = self.lease.as_ref()?;
        Some((listing.token, lease.held().last_renewal().unwrap_or(*granted)))
    }

    /// Returns whether an error says only that the cluster cannot serve a request now.
    pub fn is_transient(&self, error: &Error) -> bool {
        self.entry.concord.is_passing(error)
    }

    /// Lists the instance. If it is listed already, waits until it has expired.
    ///
    /// # Errors
    ///
    /// `condition_failed` if another client has removed or replaced the instance; otherwise those of a request.
    pub async fn advance(&mut self) -> Result<(), Error> {
        let Some(listing) = &self.listing else {
            return self.list().await;
        };
        let concord = &self.entry.concord;
        let end = tokio::select! {
            biased;
            // The shutdown itself removes the key, so it is checked first.
            error = concord.shutdown_begun() => return Err(error),
            end = self.entry.end_of(listing) => end?,
        };
        let is_same_cluster = concord.cluster_changes() == listing.lease.cluster_changes;
        match end {
            End::Expired => {}
            End::Removed if is_same_cluster => return Err(self.entry.removed()),
            // Another cluster has never had this listing, so no client has removed it there.
            End::Removed | End::Forgotten => {
                self.predecessor_wait = self.entry.ttl.saturating_mul(PREDECESSOR_TTLS)
            }
        }
        self.listing = None;
        if let Some((lease, _)) = self.lease.take() {
            self.remember(lease.id(), false);
        }
        Ok(())
    }

    /// Deregisters the instance. The renewals stop at once, so after an error it disappears with its TTL at the latest.
    pub async fn unlist(&mut self) -> Result<(), Error> {
        self.listing = None;
        if let Some((lease, _)) = self.lease.take() {
            self.remember(lease.id(), true);
            // A dropped lease would be revoked a second time.
            if let Some(lease) = Arc::into_inner(lease) {
                lease.hand_over();
            }
        }
        let former_leases = self.former_leases.iter_mut().rev();
        for former in former_leases.filter(|former| former.needs_revocation) {
            match self.entry.concord.lease_revoke(former.id).await {
                Err(error) if error.kind() != ErrorKind::LeaseNotFound => return Err(error),
                Ok(_) | Err(_) => former.needs_revocation = false,
            }
        }
        Ok(())
    }

    async fn list(&mut self) -> Result<(), Error> {
        self.entry.concord.check_running()?;
        // An earlier attempt to replace must not arrive after this one. It fails once its lease is gone.
        if !self.has_listed && self.lease.is_none() {
            self.unlist().await?;
        }
        self.wait_for_predecessor().await?;
        let lease = self.lease_for_listing().await?;
        let written = self.write(&lease).await;
        if written
            .as_ref()
            .is_err_and(|error| error.kind() == ErrorKind::LeaseNotFound)
        {
            self.lease = None;
            self.remember(lease.id(), false);
        }
        self.listing = Some(written?);
        self.has_listed = true;
        // The key has left these leases, so their revocation is no longer urgent.
        for former in &mut self.former_leases {
            if std::mem::take(&mut former.needs_revocation) {
                abandon(&self.entry.concord, former.id);
            }
        }
        Ok(())
    }

    /// A backup can have the key of an earlier process with this name. Unlike that of a successor, it is not renewed.
    ///
    /// Only the time between answers counts, because no lease expires in an outage.
    async fn wait_for_predecessor(&mut self) -> Result<(), Error> {
        while !self.predecessor_wait.is_zero() {
            let found = self.entry.concord.get(&self.entry.key).await?;
            let lease = found.as_ref().and_then(|entry| entry.lease());
            if lease.is_none_or(|lease| self.is_former(lease)) {
                break;
            }
            tokio::time::sleep(RECIPE_LOOK_PAUSE).await;
            self.predecessor_wait = self.predecessor_wait.saturating_sub(RECIPE_LOOK_PAUSE);
        }
        self.predecessor_wait = Duration::ZERO;
        Ok(())
    }

    async fn lease_for_listing(&mut self) -> Result<Arc<OwnLease>, Error> {
        if let Some((lease, _)) = &self.lease {
            return Ok(Arc::clone(lease));
        }
        self.check().await?;
        let lease = Arc::new(OwnLease::take_tracked(&self.entry.concord, self.entry.ttl).await?);
        self.lease = Some((Arc::clone(&lease), lease.held().last_renewal()?));
        Ok(lease)
    }

    /// Attaches the key to a lease. Each write checks its own condition, and the loop repeats only if the key has changed.
    async fn write(&self, lease: &Arc<OwnLease>) -> Result<Listing, Error> {
        let entry = &self.entry;
        let value = self.value.lock().clone();
        let listing = |token, since| Listing {
            lease: Arc::clone(lease),
            token,
            since,
        };
        loop {
            let done = entry.put(lease.id(), &value).await?;
            if done.succeeded {
                return Ok(listing(done.revision, done.revision));
            }
            let found = done.records(0).first().ok_or_else(|| entry.removed())?;
            if found.lease == Some(lease.id()) {
                return Ok(listing(found.create_revision, found.mod_revision));
            }
            // A deregistration has failed, or the store is from a backup. The key only moves, so no list lacks it.
            if let Some(former) = found.lease
                && self.is_former(former)
            {
                let put = key(&entry.key).put(value.clone()).lease(lease.id());
                let is_own = key(&entry.key).lease().is(former);
                let moved = entry.concord.txn().when(is_own).then(put).await?;
                if moved.succeeded {
                    return Ok(listing(found.create_revision, moved.revision));
                }
                continue;
            }
            if self.has_listed {
                return Err(entry.removed());
            }
            let replaced = entry.concord.draft(entry.replacement(lease.id(), &value)).await?;
            if replaced.succeeded {
                return Ok(listing(replaced.revision, replaced.revision));
            }
        }
    }

    fn is_former(&self, lease: LeaseId) -> bool {
        self.former_leases.iter().any(|former| former.id == lease)
    }

    fn remember(&mut self, id: LeaseId, needs_revocation: bool) {
        if self.former_leases.len() == FORMER_LEASES_MAX {
            self.former_leases.pop_front();
        }
        self.former_leases.push_back(FormerLease { id, needs_revocation });
    }
}

/// Revokes a lease in the background.
pub(super) fn abandon(concord: &Concord, lease: LeaseId) {
    let concord = concord.clone();
    tokio::spawn(spans::untraced(carried(async move {
        concord.abandon_lease(lease).await
    })));
}
