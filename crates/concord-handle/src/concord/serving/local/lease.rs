//! Reads leases from a view of the node.

use concord_auth::Read;
use concord_core::MachineVersion;
use concord_core::ids::{LeaseId, Revision};
use concord_core::key::Key;
use concord_core::options::ReadPlan;
use concord_node::service::AuthorizedView;

use super::{Local, Reading, key_pages};
use crate::answer::Answer;
use crate::concord::Operation;
use crate::concord::{LeaseInfo, Leased};
use crate::error::{Error, ErrorKind};

impl Local {
    pub(in crate::concord) fn lease(
        &self,
        plan: ReadPlan,
        id: LeaseId,
        after: Option<Key>,
        limit: usize,
    ) -> Reading<'_, LeaseInfo> {
        if !concord_node::room::is_scope() {
            return self.read_lease(plan, id, after, limit);
        }
        let read = move || self.read_lease(plan, id, after.clone(), limit);
        let bytes_of = |found: &Answer<LeaseInfo>| key_pages::bytes_of(found.data.keys.iter());
        Operation::waiting(key_pages::reserved(read, bytes_of))
    }

    fn read_lease(
        &self,
        plan: ReadPlan,
        id: LeaseId,
        after: Option<Key>,
        limit: usize,
    ) -> Reading<'_, LeaseInfo> {
        self.read(
            (),
            |()| Read::Lease,
            plan,
            move |(), seen| {
                let view = seen.view();
                let shown = view.lease(id).filter(|lease| is_shown(lease, seen));
                let lease = shown.ok_or_else(|| {
                    Error::new(ErrorKind::LeaseNotFound, format!("lease {id} not found"))
                        .with("lease", id.get())
                })?;
                let keys = view.lease_keys(id, after.as_ref().map(Key::as_bytes));
                let (keys, next) = page(keys.filter(|key| seen.sight().shows(key)), limit);
                Ok(LeaseInfo {
                    lease: Leased::new(lease.id, lease.ttl, lease.expires_at),
                    keys,
                    next,
                    is_used: lease.keys > 0,
                })
            },
        )
    }

    /// Returns the token of a key that a lease has, and whether a release must name that token.
    pub(in crate::concord) fn key_of_lease(
        &self,
        plan: ReadPlan,
        key: Key,
        lease: LeaseId,
    ) -> Reading<'_, Option<(Revision, bool)>> {
        self.read(
            key,
            |key| Read::Get(key.as_bytes()),
            plan,
            move |key, seen| {
                let view = seen.view();
                // Before this version, no lease ends with its last key, and other nodes may refuse a token.
                let needs_token =
                    view.version().version >= MachineVersion::TENTH && view.lease_outlives_a_key(lease);
                let record = view
                    .get(key.as_bytes())
                    .filter(|record| record.lease() == Some(lease));
                Ok(record.map(|record| (record.create_revision(), needs_token)))
            },
        )
    }

    pub(in crate::concord) fn leases(
        &self,
        plan: ReadPlan,
        after: Option<LeaseId>,
        limit: usize,
    ) -> Reading<'_, Vec<(Leased, u64)>> {
        let limit = limit.min(concord_core::limits::SCAN_PAGE_RECORDS_MAX);
        self.read(
            (),
            |()| Read::Lease,
            plan,
            move |(), seen| {
                let view = seen.view();
                let found = view.leases(after).filter(|lease| is_shown(lease, seen));
                let shown = found.take(limit).map(|lease| {
                    let leased = Leased::new(lease.id, lease.ttl, lease.expires_at);
                    let keys = if seen.sight().is_confined() {
                        let shown = view
                            .lease_keys(lease.id, None)
                            .filter(|key| seen.sight().shows(key));
                        u64::try_from(shown.count()).unwrap_or(u64::MAX)
                    } else {
                        lease.keys
                    };
                    (leased, keys)
                });
                Ok(shown.collect())
            },
        )
    }
}

/// Returns the first `limit` keys, and the last of these if there are more.
fn page<'a>(keys: impl Iterator<Item = &'a [u8]>, limit: usize) -> (Vec<Key>, Option<Key>) {
    let limit = limit.clamp(1, concord_core::limits::SCAN_PAGE_RECORDS_MAX);
    let (mut page, mut bytes) = (Vec::new(), 0);
    // The store contains only valid keys.
    for key in keys.filter_map(|key| Key::long_copy_of(key).ok()) {
        if page.len() == limit || bytes >= concord_core::limits::SCAN_PAGE_BYTES {
            let next = page.last().cloned();
            return (page, next);
        }
        bytes += key.as_bytes().len();
        page.push(key);
    }
    (page, None)
}

/// A caller that may not read all keys sees only its own leases, because the keys of other leases do not concern it.
/// If it shares leases, it also sees those of which it may read all keys.
fn is_shown(lease: &concord_core::Lease, seen: &AuthorizedView) -> bool {
    let (sight, principal) = (seen.sight(), seen.principal());
    !sight.is_confined()
        || !principal.is_confined()
        || lease.owner == principal.id()
        || principal.shares_leases() && seen.view().lease_keys(lease.id, None).all(|key| sight.shows(key))
}
