//! Namespaces: quotas, which are checked against the actual change of a request, and the deletion of all
//! their keys.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use bytes::Bytes;

use super::Store;
use super::draft::Draft;
use super::mutate::{bytes, signed};
use super::restore::holders::is_holder;
use crate::ids::LeaseId;
use crate::key::namespace_of;
use crate::limits::{
    NAMESPACE_KEYS_EMPTIED_PER_BATCH, NAMESPACES_MAX, WORKER_RESERVE_BYTES, WORKER_RESERVE_KEYS,
};
use crate::namespace::{NamespaceCell, NamespaceEdit, is_namespace};
use crate::record::RecordRef;
use crate::reply::{InvalidRequestReason, Quota, Rejection};
use crate::tenant_rows::is_key_of_recipe;
use crate::version::MachineVersion;
use crate::view::ChangeKind;

/// The change that a request makes to one namespace.
#[derive(Clone, Copy, Debug, Default)]
struct Delta {
    keys: i64,
    bytes: i64,
    writes: bool,
    /// Whether it writes a key that is neither that of a worker, nor the existing state of an instance.
    writes_data: bool,
    /// Whether it writes such a state.
    writes_state: bool,
}

/// Returns whether a key is that of a queue's worker: `#worker#` and the id of its lease end it.
fn is_worker(key: &[u8], lease: Option<LeaseId>) -> bool {
    lease.is_some_and(|lease| {
        let stem = key.get(..key.len().saturating_sub(16)).unwrap_or_default();
        stem.ends_with(b"#worker#") && is_holder(key, lease)
    })
}

impl Delta {
    /// `after` has the size of the new value, and its lease.
    fn add(&mut self, key: &[u8], before: Option<usize>, after: Option<(usize, Option<LeaseId>)>) {
        if let Some((_, lease)) = after {
            let is_state = before.is_some() && lease.is_some() && is_key_of_recipe(key, "@service");
            self.writes_state |= is_state;
            self.writes_data |= !is_state && !is_worker(key, lease);
        }
        let after = after.map(|(value_bytes, _)| value_bytes);
        let size = |value: Option<usize>| value.map_or(0, |value| signed(key.len().saturating_add(value)));
        self.keys = self
            .keys
            .saturating_add(i64::from(after.is_some()) - i64::from(before.is_some()));
        let grown = size(after).saturating_sub(size(before));
        self.bytes = self.bytes.saturating_add(grown);
        self.writes |= after.is_some();
    }
}

impl Store {
    /// Checks that a namespace has room for a key with a value of this size. `before` is the size of the
    /// value that it replaces, if there is one.
    pub(super) fn check_quota(
        &mut self,
        key: &[u8],
        before: Option<usize>,
        value_bytes: usize,
        lease: Option<LeaseId>,
    ) -> Result<(), Rejection> {
        if self.state.namespaces.is_empty() {
            return Ok(());
        }
        let mut delta = Delta::default();
        delta.add(key, before, Some((value_bytes, lease)));
        self.check_delta(namespace_of(key), delta)
    }

    /// Checks that every namespace has room for the result of a draft.
    pub(super) fn check_quota_draft(&mut self, draft: &Draft) -> Result<(), Rejection> {
        if self.state.namespaces.is_empty() {
            return Ok(());
        }
        let mut deltas: BTreeMap<&[u8], Delta> = BTreeMap::new();
        for (key, after) in draft.outcome() {
            let before = self.live(key).map(|record| stored_bytes(&record));
            let delta = deltas.entry(key.namespace()).or_default();
            delta.add(key.as_bytes(), before, after);
        }
        deltas
            .into_iter()
            .try_for_each(|(namespace, delta)| self.check_delta(namespace, delta))
    }

    /// D-SEC-8: checked and counted in one step, so concurrent requests cannot exceed a quota. A request that
    /// does not increase the usage is always accepted.
    fn check_delta(&mut self, namespace: &[u8], delta: Delta) -> Result<(), Rejection> {
        self.see_namespace(namespace);
        let (seen, usage) = self.usage_delta.seen();
        let Some(NamespaceCell {
            quota, is_emptying, ..
        }) = seen
        else {
            return Ok(());
        };
        if is_emptying && delta.writes {
            return Err(Rejection::NamespaceEmptying);
        }
        // The jobs of a tenant can fill its quota, and only a worker makes room again.
        // An instance that leaves the list moves its value and its cause into its state.
        let since = match delta.writes_state {
            true => MachineVersion::TWELFTH,
            false => MachineVersion::EIGHTH,
        };
        let has_reserve = !delta.writes_data && self.state.version.version >= since;
        let is_over = |limit: Option<u64>, reserve: u64, held: u64, grown: i64| {
            let most = |limit: u64| limit.saturating_add(if has_reserve { reserve } else { 0 });
            limit.filter(|limit| grown > 0 && held.saturating_add_signed(grown) > most(*limit))
        };
        if let Some(limit) = is_over(quota.max_keys, WORKER_RESERVE_KEYS, usage.keys, delta.keys) {
            let quota = Quota::NamespaceKeys;
            return Err(Rejection::QuotaExceeded { quota, limit });
        }
        if let Some(limit) = is_over(
            quota.max_storage_bytes,
            WORKER_RESERVE_BYTES,
            usage.bytes,
            delta.bytes,
        ) {
            let quota = Quota::NamespaceBytes;
            return Err(Rejection::QuotaExceeded { quota, limit });
        }
        Ok(())
    }

    /// Counts a request of a tenant, or rejects it because of the rate limit.
    pub(super) fn spend_operation(&mut self, tenant: &[u8], request: &Bytes) -> Result<(), Rejection> {
        let Some(cell) = self.state.namespaces.get(tenant) else {
            return Ok(());
        };
        let mut namespace = NamespaceCell::stored(&cell);
        let Some(rate) = namespace.quota.max_ops_per_sec else {
            return Ok(());
        };
        // A busy tenant keeps its locks. The quota of leases bounds these renewals. A rate of 0 stops a tenant wholly.
        if rate > 0 && self.is_timely_renewal(request) {
            return Ok(());
        }
        namespace
            .spend(self.state.now)
            .map_err(|wait| Rejection::RateLimited {
                retry_after_ms: wait.get(),
            })?;
        self.state.namespaces.set(tenant, &namespace.encode());
        // The cached quota of the namespace is unchanged and stays valid.
        Ok(())
    }

    /// Checks that these changes of namespaces are valid.
    pub(super) fn check_namespaces(&self, edits: &[NamespaceEdit]) -> Result<(), Rejection> {
        let is_sound = |edit: &NamespaceEdit| is_namespace(&edit.namespace);
        if !edits.iter().all(is_sound) {
            let reason = InvalidRequestReason::Namespace;
            return Err(Rejection::InvalidRequest { reason });
        }
        let is_in_use = |edit: &NamespaceEdit| {
            let prefix = [&edit.namespace[..], b":"].concat();
            self.state.staged.is_some() || self.state.live.prefix(&prefix).next().is_some()
        };
        if edits.iter().any(|edit| edit.needs_empty && is_in_use(edit)) {
            let reason = InvalidRequestReason::NamespaceInUse;
            return Err(Rejection::InvalidRequest { reason });
        }
        let is_new = |edit: &&NamespaceEdit| !self.state.namespaces.contains_key(&edit.namespace);
        let fresh = edits.iter().filter(is_new).count();
        if fresh > 0 && self.state.namespaces.len().saturating_add(fresh) > NAMESPACES_MAX {
            let (quota, limit) = (Quota::Namespaces, bytes(NAMESPACES_MAX));
            return Err(Rejection::QuotaExceeded { quota, limit });
        }
        Ok(())
    }

    /// Replaces the quota of a namespace. If requested, starts to delete all its keys.
    pub(super) fn edit_namespace(&mut self, edit: &NamespaceEdit) {
        let (namespace, now) = (&edit.namespace, self.state.now);
        let before = self.state.namespaces.get(namespace);
        let before = before.map(|cell| NamespaceCell::stored(&cell));
        let mut cell = match before {
            Some(before) => before.under(edit.quota, now),
            None => NamespaceCell::new(edit.quota, false, now),
        };
        cell.is_emptying |= edit.delete_keys;
        if cell.is_emptying {
            self.state.emptying.set(namespace, &[]);
        }
        self.keep_namespace(namespace, &cell);
    }

    /// Stores the properties of a namespace, or removes its cell if it has none.
    fn keep_namespace(&mut self, namespace: &[u8], cell: &NamespaceCell) {
        self.usage_delta.forget_seen();
        if cell.is_plain() {
            self.state.namespaces.remove(namespace);
        } else {
            self.state.namespaces.set(namespace, &cell.encode());
        }
    }

    /// Returns whether keys of a namespace are still to be deleted.
    pub(super) fn is_emptying_namespaces(&self) -> bool {
        !self.state.emptying.is_empty()
    }

    /// Deletes some keys of a namespace that is being emptied.
    pub(super) fn empty_some_namespaces(&mut self) {
        let Some((namespace, _)) = self.state.emptying.first() else {
            return;
        };
        let namespace = namespace.to_vec();
        let prefix = [namespace.as_slice(), b":"].concat();
        let live = self.state.live.prefix(&prefix);
        let keys: Vec<Vec<u8>> = live
            .take(NAMESPACE_KEYS_EMPTIED_PER_BATCH)
            .map(|(key, _)| key.to_vec())
            .collect();
        if !keys.is_empty() {
            self.open_revision();
        }
        for key in &keys {
            self.remove_key(key, ChangeKind::Delete);
        }
        if keys.len() < NAMESPACE_KEYS_EMPTIED_PER_BATCH {
            self.end_emptying(&namespace);
        }
    }

    fn end_emptying(&mut self, namespace: &[u8]) {
        self.state.emptying.remove(namespace);
        let Some(cell) = self.state.namespaces.get(namespace) else {
            return;
        };
        let mut cell = NamespaceCell::stored(&cell);
        cell.is_emptying = false;
        self.keep_namespace(namespace, &cell);
    }
}

fn stored_bytes(record: &RecordRef<'_>) -> usize {
    record.stored().bytes().len()
}
