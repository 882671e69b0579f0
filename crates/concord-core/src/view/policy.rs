//! Reads of the policy. This crate does not interpret its records, except for [`SharedQuota`].

use alloc::vec::Vec;
use core::ops::Bound;

use bytes::Bytes;

use super::ReadView;
use crate::ids::Timestamp;
use crate::namespace::{NamespaceCell, NamespaceQuota, NamespaceStatus, SharedQuota};
use crate::tree::prefix_end;

impl ReadView {
    /// Returns the quotas of leases and watches that are set for the tenant of a namespace.
    #[must_use]
    pub fn shared_quota(&self, namespace: &[u8]) -> SharedQuota {
        SharedQuota::of(&self.state, namespace)
    }

    /// Returns the revision of the policy. It increases with every change that can affect authorization.
    #[must_use]
    pub fn policy_revision(&self) -> u64 {
        self.state.policy_revision
    }

    /// Returns the edit that marks a change of this policy as one that takes no right away. Such a change rejects no
    /// request that was authorized before. `None`: the machine version of the cluster has no such mark.
    #[doc(hidden)]
    #[must_use]
    pub fn policy_addition_mark(&self) -> Option<crate::policy::PolicyEdit> {
        crate::policy::additions::mark(&self.state)
    }

    /// Returns the quota and status of a namespace; its [usage](Self::usage) is separate.
    #[must_use]
    pub fn namespace(&self, namespace: &[u8]) -> NamespaceStatus {
        self.namespace_at(namespace, self.state.now)
    }

    /// Like `namespace`, but computes the remaining operations of the tenant for a later time, assuming that
    /// it sends no requests until then.
    #[must_use]
    pub fn namespace_at(&self, namespace: &[u8], now: Timestamp) -> NamespaceStatus {
        let cell = self.state.namespaces.get(namespace);
        let cell = cell.map_or(
            NamespaceCell::new(NamespaceQuota::UNLIMITED, false, now),
            |cell| NamespaceCell::stored(&cell),
        );
        cell.status(now)
    }

    /// Returns the policy record under a key.
    #[must_use]
    pub fn policy_get(&self, key: &[u8]) -> Option<Bytes> {
        let record = self.state.policy.get(key)?;
        Some(Bytes::copy_from_slice(&record))
    }

    /// Returns keys and records of the policy, in order: up to `limit` whose keys start with `prefix` and
    /// come after `after`.
    #[must_use]
    pub fn policy_list(&self, prefix: &[u8], after: Option<&[u8]>, limit: usize) -> Vec<(Bytes, Bytes)> {
        let start = match after.filter(|after| *after >= prefix) {
            Some(after) => Bound::Excluded(after),
            None => Bound::Included(prefix),
        };
        let end = prefix_end(prefix);
        let is_before = |key: &[u8]| end.as_ref().is_none_or(|end| key < end.as_slice());
        self.state
            .policy
            .range((start, Bound::Unbounded))
            .take_while(|(key, _)| is_before(key))
            .take(limit)
            .map(|(key, record)| (Bytes::copy_from_slice(key), Bytes::copy_from_slice(&record)))
            .collect()
    }
}
