//! Leases: granted, renewed, revoked and expired.
//!
//! The expiry queue contains the deadlines of leases as well as those of keys. A lease counts there together
//! with its keys, so that the expiries in one batch stay bounded. If a millisecond is crowded, the lease
//! moves to a later one, never to an earlier one.

use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

use super::Store;
use super::mutate::bytes;
use crate::check::check_lifetime;
use crate::codec::command::renewed_lease;
use crate::command::{Command, Lifetime};
use crate::ids::{LeaseId, Millis, Revision, Timestamp};
use crate::lease::{LeaseCell, attached, counted, decode_lease_key, lease_key};
use crate::limits::{
    EXPIRIES_PER_BATCH, LEASE_ID_MAX, LEASE_KEYS_MAX, LEASES_MAX, TIMELY_RENEWAL_MS_MIN,
    TIMELY_RENEWALS_PER_TTL,
};
use crate::namespace::{SharedQuota, is_namespace};
use crate::reply::{InvalidRequestReason, Quota, Rejection, Reply};
use crate::restore::unused_revision;
use crate::txn::extension::NewLease;
use crate::version::MachineVersion;
use crate::view::ChangeKind;

impl Store {
    pub(super) fn lease_grant(&mut self, wanted: LeaseId, ttl: Millis) -> Result<Reply, Rejection> {
        let (lease, cell) = self.new_lease(wanted, ttl)?;
        self.begin_lease(lease, &cell);
        Ok(Reply::LeaseGranted {
            revision: self.state.revision,
            lease,
            ttl,
            expires_at: cell.expires_at,
        })
    }

    /// Grants the lease of a transaction, and returns its deadline. If the request attaches no key, the lease ends with it.
    pub(super) fn grant_for_keys(&mut self, NewLease { id, ttl }: NewLease) -> Result<Timestamp, Rejection> {
        self.check_room_for(&Command::LeaseGrant { lease: id, ttl })?;
        let (lease, mut cell) = self.new_lease(id, ttl)?;
        cell.ends_with_last_key = true;
        self.begin_lease(lease, &cell);
        self.emptied_leases.push(lease);
        Ok(cell.expires_at)
    }

    /// Ends the leases that have lost their last key, and end with it. Call it after a whole request, because a
    /// transaction can remove one key of a lease and then attach another one.
    #[inline]
    pub(super) fn end_emptied_leases(&mut self) {
        while let Some(lease) = self.emptied_leases.pop() {
            let is_unused = attached::count(&self.state.lease_keys, lease) == 0;
            if is_unused && self.lease(lease).is_some_and(|cell| cell.ends_with_last_key) {
                self.end_lease(lease);
            }
        }
    }

    /// Lets the leases of a deleted tenant count for no tenant, and end with their last keys. A revocation would give
    /// their locks to other clients while the holders still rely on them.
    pub(super) fn disown_leases(&mut self, tenant: &[u8]) {
        if counted::count(&self.state.tenant_leases, tenant) == 0 {
            return;
        }
        for lease in self.lease_ids() {
            let Some(mut cell) = self.lease(lease) else {
                continue;
            };
            if cell.tenant.as_deref() != Some(tenant) {
                continue;
            }
            counted::remove(&mut self.state.tenant_leases, &cell);
            cell.tenant = None;
            cell.ends_with_last_key = true;
            self.state.leases.set(&lease_key(lease), &cell.encode());
            self.emptied_leases.push(lease);
        }
    }

    /// Returns whether a request renews a lease of the caller, and the last renewal is long enough ago.
    pub(super) fn is_timely_renewal(&self, request: &Bytes) -> bool {
        if self.state.version.version < MachineVersion::TENTH {
            return false;
        }
        let Some(Ok(cell)) = renewed_lease(request).map(|lease| self.usable_lease(lease)) else {
            return false;
        };
        let left = cell.expires_at.since(self.present()).get();
        let since_renewal = cell.ttl.get().saturating_sub(left);
        since_renewal >= TIMELY_RENEWAL_MS_MIN.max(cell.ttl.get() / TIMELY_RENEWALS_PER_TTL)
    }

    /// Checks that the caller may have one more lease. Returns its id and its properties.
    fn new_lease(&mut self, wanted: LeaseId, ttl: Millis) -> Result<(LeaseId, LeaseCell), Rejection> {
        check_lifetime(Lifetime::Ttl(ttl))?;
        if wanted.get() > LEASE_ID_MAX && self.state.version.version < MachineVersion::FOURTH {
            return Err(Rejection::InvalidRequest {
                reason: InvalidRequestReason::LeaseIdOutOfRange,
            });
        }
        if self.lease(wanted).is_some() {
            return Err(Rejection::LeaseExists { lease: wanted });
        }
        if self.state.leases.len() >= LEASES_MAX {
            let (quota, limit) = (Quota::Leases, bytes(LEASES_MAX));
            return Err(Rejection::QuotaExceeded { quota, limit });
        }
        let tenant = self.tenant_of_new_lease()?;
        let lease = if wanted.get() == 0 {
            self.next_lease()
        } else {
            wanted
        };
        let expires_at = self.expiry.place(self.present().plus(ttl));
        let cell = LeaseCell {
            ttl,
            expires_at,
            owner: self.caller.principal,
            tenant,
            ends_with_last_key: false,
        };
        Ok((lease, cell))
    }

    /// Returns the tenant for which a new lease of the caller counts, if its quota has room.
    fn tenant_of_new_lease(&self) -> Result<Option<Bytes>, Rejection> {
        let counts = self.state.version.version >= MachineVersion::FOURTH;
        let Some(tenant) = self
            .caller
            .tenant
            .as_ref()
            .filter(|tenant| counts && is_namespace(tenant))
        else {
            return Ok(None);
        };
        let (quota, limit) = (Quota::Leases, SharedQuota::leases_allowed(&self.state, tenant));
        if counted::count(&self.state.tenant_leases, tenant) >= limit {
            return Err(Rejection::QuotaExceeded { quota, limit });
        }
        Ok(Some(tenant.clone()))
    }

    pub(super) fn lease_keep_alive(&mut self, lease: LeaseId) -> Result<Reply, Rejection> {
        // D-V3-2: an expired lease was removed when the clock advanced, and cannot be renewed.
        let current = self.usable_lease(lease)?;
        let keys = attached::count(&self.state.lease_keys, lease);
        self.expiry.remove_lease(current.expires_at, lease, keys);
        let ttl = current.ttl;
        let expires_at = self.expiry.place(self.present().plus(ttl));
        self.place_lease(
            lease,
            &LeaseCell {
                expires_at,
                ..current
            },
            keys,
        );
        Ok(Reply::LeaseKept {
            revision: self.state.revision,
            lease,
            ttl,
            expires_at,
        })
    }

    pub(super) fn lease_revoke(&mut self, lease: LeaseId) -> Result<Reply, Rejection> {
        if !self.caller.may_revoke(self.usable_lease(lease)?.owner) {
            return Err(Rejection::LeaseNotFound { lease });
        }
        let keys = self.keys_on(lease);
        if !keys.is_empty() {
            self.open_revision();
        }
        for key in &keys {
            self.remove_key(key, ChangeKind::Delete);
        }
        self.end_lease(lease);
        Ok(Reply::LeaseRevoked {
            revision: self.state.revision,
            keys: bytes(keys.len()),
        })
    }

    /// Returns the lease, if it exists.
    pub(super) fn lease(&self, lease: LeaseId) -> Option<LeaseCell> {
        if self.state.leases.is_empty() {
            return None;
        }
        let cell = self.state.leases.get(&lease_key(lease))?;
        Some(LeaseCell::stored(&cell))
    }

    /// Returns the lease, if it exists and the caller may use it. Other callers get the same answer as for a
    /// lease that does not exist.
    pub(super) fn usable_lease(&self, lease: LeaseId) -> Result<LeaseCell, Rejection> {
        self.lease(lease)
            .filter(|cell| self.caller.may_use(cell.owner))
            .ok_or(Rejection::LeaseNotFound { lease })
    }

    /// Returns the keys attached to a lease, in order.
    pub(super) fn keys_on(&self, lease: LeaseId) -> Vec<Vec<u8>> {
        attached::keys(&self.state.lease_keys, lease, None)
            .map(<[u8]>::to_vec)
            .collect()
    }

    /// Adds a lease that has no keys yet.
    pub(super) fn begin_lease(&mut self, lease: LeaseId, cell: &LeaseCell) {
        counted::add(&mut self.state.tenant_leases, cell);
        self.place_lease(lease, cell, 0);
    }

    /// Removes a lease that has no keys.
    pub(super) fn end_lease(&mut self, lease: LeaseId) {
        if let Some(cell) = self.state.leases.remove(&lease_key(lease)) {
            let cell = LeaseCell::stored(&cell);
            self.expiry.remove_lease(cell.expires_at, lease, 0);
            counted::remove(&mut self.state.tenant_leases, &cell);
        }
    }

    /// Checks that one more key can be attached to an existing lease. `drafted` is the number of keys that
    /// the current request has attached so far.
    pub(super) fn check_room(&self, lease: LeaseId, drafted: i64) -> Result<(), Rejection> {
        let count = attached::count(&self.state.lease_keys, lease);
        if count.saturating_add_signed(drafted) < LEASE_KEYS_MAX {
            return Ok(());
        }
        Err(Rejection::QuotaExceeded {
            quota: Quota::LeaseKeys,
            limit: LEASE_KEYS_MAX,
        })
    }

    /// Updates the keys and weights of both leases when a key moves from one to the other.
    pub(super) fn follow_lease(&mut self, key: &[u8], before: Option<LeaseId>, after: Option<LeaseId>) {
        if let Some(lease) = before {
            attached::remove(&mut self.state.lease_keys, lease, key);
            if let Some(cell) = self.lease(lease) {
                self.expiry.lighten(cell.expires_at);
                if cell.ends_with_last_key && attached::count(&self.state.lease_keys, lease) == 0 {
                    self.emptied_leases.push(lease);
                }
            }
        }
        if let Some(lease) = after {
            attached::add(&mut self.state.lease_keys, lease, key);
            if let Some(cell) = self.lease(lease) {
                self.make_heavier(lease, cell);
            }
        }
    }

    /// Adds one key to the weight of a lease. If too much else ends at its deadline, the lease moves to a
    /// later one.
    fn make_heavier(&mut self, lease: LeaseId, cell: LeaseCell) {
        let keys = attached::count(&self.state.lease_keys, lease);
        let crowd = self.expiry.weigh(cell.expires_at);
        let others = crowd.saturating_sub(usize::try_from(keys).unwrap_or(usize::MAX));
        if crowd < EXPIRIES_PER_BATCH || others == 0 {
            self.expiry.burden(cell.expires_at);
            return;
        }
        self.expiry
            .remove_lease(cell.expires_at, lease, keys.saturating_sub(1));
        let expires_at = self.expiry.place(cell.expires_at.plus(Millis::new(1)));
        self.place_lease(lease, &LeaseCell { expires_at, ..cell }, keys);
    }

    /// Extends all leases by a duration.
    pub(super) fn prolong_leases(&mut self, by: Millis) {
        if by.get() > 0 {
            self.move_leases(|lease| lease.expires_at.plus(by));
        }
    }

    /// Extends all leases by the time in which the cluster was stopped. Several entries can report the same stop
    /// while the clock is late, so no lease gets more than its TTL.
    pub(super) fn resume_leases(&mut self) {
        let (present, by) = (self.proposed_at, self.proposed_at.since(self.state.now));
        if by.get() > 0 {
            self.move_leases(|lease| {
                let most = present.plus(lease.ttl).max(lease.expires_at);
                lease.expires_at.plus(by).min(most)
            });
        }
    }

    /// Shortens all leases by a duration.
    pub(super) fn shorten_leases(&mut self, by: Millis) {
        self.move_leases(|lease| Timestamp::new(lease.expires_at.get().saturating_sub(by.get())));
    }

    fn lease_ids(&self) -> Vec<LeaseId> {
        let all = self.state.leases.iter();
        all.filter_map(|(key, _)| decode_lease_key(key).ok()).collect()
    }

    fn move_leases(&mut self, moved: impl Fn(&LeaseCell) -> Timestamp) {
        for lease in self.lease_ids() {
            let Some(cell) = self.lease(lease) else {
                continue;
            };
            let keys = attached::count(&self.state.lease_keys, lease);
            self.expiry.remove_lease(cell.expires_at, lease, keys);
            let expires_at = self.expiry.place(moved(&cell));
            self.place_lease(lease, &LeaseCell { expires_at, ..cell }, keys);
        }
    }

    fn place_lease(&mut self, lease: LeaseId, cell: &LeaseCell, keys: u64) {
        self.expiry.insert_lease(cell.expires_at, lease, keys);
        self.state.leases.set(&lease_key(lease), &cell.encode());
    }

    /// Returns the next id that the store has not assigned before and that no client has chosen for an
    /// existing lease.
    ///
    /// The count follows the clock in microseconds. A store that replaces this one, empty or from an older backup,
    /// therefore assigns no id that a client still holds.
    fn next_lease(&mut self) -> LeaseId {
        let mut next = self.state.last_lease.get().saturating_add(1);
        if self.state.version.version >= MachineVersion::FIFTH {
            next = next.max(unused_revision(Revision::new(0), self.present()).get());
        }
        let start = next.to_be_bytes();
        let taken = self
            .state
            .leases
            .range((Bound::Included(&start), Bound::Unbounded));
        // Ids chosen by clients are skipped only once: the next search starts after them.
        for (key, _) in taken {
            if decode_lease_key(key).is_ok_and(|lease| lease.get() > next) {
                break;
            }
            next = next.saturating_add(1);
        }
        self.state.last_lease = LeaseId::new(next);
        self.state.last_lease
    }
}
