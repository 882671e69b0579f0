//! Reads of leases.

use core::ops::Bound;

use super::ReadView;
use crate::ids::LeaseId;
use crate::lease::{Lease, LeaseCell, attached, counted, decode_lease_key, lease_key};
use crate::namespace::SharedQuota;

impl ReadView {
    /// Returns the lease with this id, if it exists.
    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        let cell = self.state.leases.get(&lease_key(id))?;
        Some(self.shown(id, &LeaseCell::stored(&cell)))
    }

    /// Returns whether a lease would still exist after the deletion of one of its keys.
    #[must_use]
    pub fn lease_outlives_a_key(&self, id: LeaseId) -> bool {
        self.state.leases.get(&lease_key(id)).is_some_and(|cell| {
            !LeaseCell::stored(&cell).ends_with_last_key || attached::count(&self.state.lease_keys, id) > 1
        })
    }

    /// Returns the leases after `after`, or all leases, in order of their ids.
    pub fn leases(&self, after: Option<LeaseId>) -> impl Iterator<Item = Lease> {
        let after = after.map(lease_key);
        let start = after
            .as_ref()
            .map_or(Bound::Unbounded, |after| Bound::Excluded(after.as_slice()));
        let leases = self.state.leases.range((start, Bound::Unbounded));
        leases.filter_map(|(key, cell)| {
            let id = decode_lease_key(key).ok()?;
            Some(self.shown(id, &LeaseCell::stored(&cell)))
        })
    }

    /// Returns the number of leases.
    #[must_use]
    pub fn lease_count(&self) -> usize {
        self.state.leases.len()
    }

    /// Returns the number of leases that count for the tenant of a namespace.
    #[must_use]
    pub fn tenant_leases(&self, namespace: &[u8]) -> u64 {
        counted::count(&self.state.tenant_leases, namespace)
    }

    /// Returns the number of leases that the tenant of a namespace may have, by its quota or by default.
    #[must_use]
    pub fn tenant_leases_allowed(&self, namespace: &[u8]) -> u64 {
        SharedQuota::leases_allowed(&self.state, namespace)
    }

    /// Returns the keys attached to a lease, in order: those after `after`, or all.
    pub fn lease_keys(&self, id: LeaseId, after: Option<&[u8]>) -> impl Iterator<Item = &[u8]> {
        attached::keys(&self.state.lease_keys, id, after)
    }

    fn shown(&self, id: LeaseId, cell: &LeaseCell) -> Lease {
        Lease {
            id,
            ttl: cell.ttl,
            expires_at: cell.expires_at,
            owner: cell.owner,
            keys: attached::count(&self.state.lease_keys, id),
        }
    }
}
