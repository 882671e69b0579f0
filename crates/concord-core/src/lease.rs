//! Leases: deadlines that clients renew, with keys that are deleted when the lease ends.
//!
//! The record of a lease is replicated state. The list of its keys is derived from the records of the keys.

use alloc::vec::Vec;

use bytes::Bytes;

use crate::codec::reader::Reader;
use crate::codec::{DecodeError, writer};
use crate::ids::{LeaseId, Millis, Timestamp};
use crate::namespace::is_namespace;
use crate::policy::PrincipalId;

/// A lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// The id of the lease.
    pub id: LeaseId,
    /// How long the lease lasts after each renewal.
    pub ttl: Millis,
    /// When the lease expires, by the replicated clock, unless it is renewed.
    pub expires_at: Timestamp,
    /// The number of attached keys.
    pub keys: u64,
    /// The principal that created the lease.
    pub owner: PrincipalId,
}

impl Lease {
    /// Returns the remaining time at `now`.
    #[must_use]
    pub fn remaining(&self, now: Timestamp) -> Millis {
        self.expires_at.since(now)
    }
}

/// The stored properties of a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaseCell {
    pub(crate) ttl: Millis,
    pub(crate) expires_at: Timestamp,
    pub(crate) owner: PrincipalId,
    /// The namespace of the tenant for which the lease counts. Only from machine version 4 on.
    pub(crate) tenant: Option<Bytes>,
    /// Whether the lease ends as soon as no key is attached to it. Only from machine version 10 on.
    pub(crate) ends_with_last_key: bool,
}

/// Stands in place of the TTL, which is never 0, if a tenant follows.
const TENANT_FOLLOWS: u64 = 0;

/// Begins the cell of a lease that ends with its last key. No other cell begins so, because no tenant is empty.
const ENDS_WITH_LAST_KEY: [u8; 2] = [0, 0];

impl LeaseCell {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(12);
        if self.ends_with_last_key {
            out.extend_from_slice(&ENDS_WITH_LAST_KEY);
        }
        if let Some(tenant) = &self.tenant {
            writer::number(TENANT_FOLLOWS, &mut out);
            writer::bytes(tenant, &mut out);
        }
        writer::number(self.ttl.get(), &mut out);
        writer::number(self.expires_at.get(), &mut out);
        // Without an owner this adds no bytes, as in the format before leases had owners.
        out.extend_from_slice(self.owner.as_bytes());
        out
    }

    pub(crate) fn decode(cell: &[u8]) -> Result<Self, DecodeError> {
        let marked = cell.strip_prefix(&ENDS_WITH_LAST_KEY);
        let mut reader = Reader::new(marked.unwrap_or(cell));
        let (tenant, ttl) = match reader.number()? {
            TENANT_FOLLOWS => (Some(Bytes::copy_from_slice(reader.bytes()?)), reader.number()?),
            ttl => (None, ttl),
        };
        if ttl == TENANT_FOLLOWS || tenant.as_deref().is_some_and(|tenant| !is_namespace(tenant)) {
            return Err(reader.error("malformed lease of a tenant"));
        }
        Ok(Self {
            tenant,
            ends_with_last_key: marked.is_some(),
            ttl: Millis::new(ttl),
            expires_at: Timestamp::new(reader.number()?),
            owner: PrincipalId::decode(reader.rest(), &reader)?,
        })
    }

    /// Decodes a cell of the store.
    ///
    /// # Panics
    ///
    /// If the cell is corrupt. Only this module writes it, and a restore checks it.
    pub(crate) fn stored(cell: &[u8]) -> Self {
        Self::decode(cell).expect("leases in the store are written by this module and checked on restore")
    }
}

/// Encodes the key of a lease in the trees.
pub(crate) fn lease_key(lease: LeaseId) -> [u8; 8] {
    lease.get().to_be_bytes()
}

/// Decodes the key of a lease.
pub(crate) fn decode_lease_key(key: &[u8]) -> Result<LeaseId, DecodeError> {
    let mut reader = Reader::new(key);
    let lease = LeaseId::new(u64::from_be_bytes(reader.array()?));
    reader.end()?;
    Ok(lease)
}

/// The number of leases of each tenant, under its namespace. Derived from the leases.
pub(crate) mod counted {
    use alloc::vec::Vec;

    use super::{LeaseCell, Reader, writer};
    use crate::tree::Tree;

    /// Returns the number of leases of a tenant.
    pub(crate) fn count(tree: &Tree, tenant: &[u8]) -> u64 {
        // Only this module writes the number.
        tree.get(tenant)
            .map_or(0, |cell| Reader::new(&cell).number().unwrap_or_default())
    }

    /// Counts a new lease.
    pub(crate) fn add(tree: &mut Tree, lease: &LeaseCell) {
        change(tree, lease, 1);
    }

    /// Counts the end of a lease.
    pub(crate) fn remove(tree: &mut Tree, lease: &LeaseCell) {
        change(tree, lease, -1);
    }

    fn change(tree: &mut Tree, lease: &LeaseCell, by: i64) {
        let Some(tenant) = &lease.tenant else { return };
        let after = count(tree, tenant).saturating_add_signed(by);
        if after == 0 {
            tree.remove(tenant);
            return;
        }
        let mut cell = Vec::with_capacity(3);
        writer::number(after, &mut cell);
        tree.set(tenant, &cell);
    }
}

/// The keys attached to leases. For each lease the tree contains their number, and for each key an entry.
/// Derived from the live records.
pub(crate) mod attached {
    use alloc::vec::Vec;
    use core::ops::Bound;

    use super::{Reader, lease_key, writer};
    use crate::ids::LeaseId;
    use crate::tree::Tree;

    /// Returns the number of keys attached to a lease.
    pub(crate) fn count(tree: &Tree, lease: LeaseId) -> u64 {
        if tree.is_empty() {
            return 0;
        }
        let cell = tree.get(&lease_key(lease));
        // Only this module writes the number.
        cell.map_or(0, |cell| Reader::new(&cell).number().unwrap_or_default())
    }

    /// Attaches a key to a lease to which it is not attached yet.
    pub(crate) fn add(tree: &mut Tree, lease: LeaseId, key: &[u8]) {
        let after = count(tree, lease).saturating_add(1);
        set_count(tree, lease, after);
        tree.set(&entry(lease, key), &[]);
    }

    /// Detaches a key from its lease.
    pub(crate) fn remove(tree: &mut Tree, lease: LeaseId, key: &[u8]) {
        let after = count(tree, lease).saturating_sub(1);
        set_count(tree, lease, after);
        tree.remove(&entry(lease, key));
    }

    /// Returns the keys attached to a lease, in order: those after `after`, or all.
    pub(crate) fn keys<'a>(
        tree: &'a Tree,
        lease: LeaseId,
        after: Option<&[u8]>,
    ) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        // The number of keys is stored under the prefix itself.
        let start = entry(lease, after.unwrap_or_default());
        let entries = tree.range((Bound::Excluded(start.as_slice()), Bound::Unbounded));
        entries.map_while(move |(entry, _)| entry.strip_prefix(lease_key(lease).as_slice()))
    }

    fn set_count(tree: &mut Tree, lease: LeaseId, count: u64) {
        if count == 0 {
            tree.remove(&lease_key(lease));
            return;
        }
        let mut cell = Vec::with_capacity(2);
        writer::number(count, &mut cell);
        tree.set(&lease_key(lease), &cell);
    }

    fn entry(lease: LeaseId, key: &[u8]) -> Vec<u8> {
        let mut entry = Vec::with_capacity(key.len().saturating_add(8));
        entry.extend_from_slice(&lease_key(lease));
        entry.extend_from_slice(key);
        entry
    }
}
