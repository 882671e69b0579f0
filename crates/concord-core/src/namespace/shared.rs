//! The quotas of a tenant for what all tenants share: leases and watches.
//!
//! They are a record of the policy, the only one that the store reads. So one command changes them with their tenant,
//! and a restore that keeps the policy keeps them. Not here: the limit of watches is kept by each node.

use alloc::vec::Vec;

use bytes::Bytes;

use super::NamespaceCell;
use crate::codec::reader::Reader;
use crate::codec::{DecodeError, writer};
use crate::limits::LEASES_MAX;
use crate::policy::PolicyEdit;
use crate::state::State;

const VERSION: u8 = 1;

/// The lowest default for the leases of a tenant. A tenant with few keys can still have many clients.
const LEASES_DEFAULT_MIN: u64 = 1_000;

/// The quotas of a tenant for leases and watches. `None` means the default, and `u64::MAX` no limit except that of the
/// store or the node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SharedQuota {
    /// The maximum number of leases. The default is the tenant's maximum number of keys, but at least 1,000, and at
    /// most half of the leases that the store allows.
    pub max_leases: Option<u64>,
    /// The maximum number of open watches on each node.
    pub max_watches_per_node: Option<u64>,
}

impl SharedQuota {
    /// The first byte of the key of the record. The namespace follows.
    pub const KEY_PREFIX: &[u8] = b"q";

    /// Returns the edit of the policy that gives the tenant of a namespace these quotas.
    #[must_use]
    pub fn edit(self, namespace: &[u8]) -> PolicyEdit {
        let mut record = Vec::from([VERSION]);
        writer::optional(self.max_leases, &mut record);
        writer::optional(self.max_watches_per_node, &mut record);
        PolicyEdit {
            key: key(namespace),
            record: (self != Self::default()).then(|| record.into()),
        }
    }

    /// Reads the quotas of a tenant. Apply is total, so a record that cannot be read means the defaults.
    pub(crate) fn of(state: &State, namespace: &[u8]) -> Self {
        let record = state.policy.get(&key(namespace));
        record
            .and_then(|record| Self::decode(&record).ok())
            .unwrap_or_default()
    }

    /// Returns the number of leases that a tenant may have.
    pub(crate) fn leases_allowed(state: &State, namespace: &[u8]) -> u64 {
        Self::of(state, namespace).max_leases.unwrap_or_else(|| {
            let half = u64::try_from(LEASES_MAX / 2).unwrap_or(u64::MAX);
            let cell = state.namespaces.get(namespace);
            let keys = cell.and_then(|cell| NamespaceCell::stored(&cell).quota.max_keys);
            keys.unwrap_or(half).clamp(LEASES_DEFAULT_MIN, half)
        })
    }

    /// Decodes the record of the policy.
    ///
    /// # Errors
    ///
    /// If the record is malformed, or has an unknown version.
    pub fn decode(record: &[u8]) -> Result<Self, DecodeError> {
        let mut reader = Reader::new(record);
        if reader.u8()? != VERSION {
            return Err(reader.error("unknown version of quotas"));
        }
        let quota = Self {
            max_leases: reader.optional()?,
            max_watches_per_node: reader.optional()?,
        };
        reader.end()?;
        Ok(quota)
    }
}

fn key(namespace: &[u8]) -> Bytes {
    [SharedQuota::KEY_PREFIX, namespace].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::Timestamp;
    use crate::namespace::NamespaceQuota;

    #[test]
    fn the_leases_of_a_tenant_follow_its_keys_unless_they_are_set() {
        let mut state = State::empty();
        for (max_keys, leases) in [
            (Some(1), 1_000),
            (Some(10_000), 10_000),
            (Some(u64::MAX), 500_000),
            (None, 500_000),
        ] {
            let quota = NamespaceQuota {
                max_keys,
                ..NamespaceQuota::UNLIMITED
            };
            state.namespaces.set(
                b"acme",
                &NamespaceCell::new(quota, false, Timestamp::new(0)).encode(),
            );
            assert_eq!(SharedQuota::leases_allowed(&state, b"acme"), leases);
        }
        let quota = SharedQuota {
            max_leases: Some(7),
            max_watches_per_node: None,
        };
        let edit = quota.edit(b"acme");
        state.policy.set(&edit.key, &edit.record.unwrap());
        assert_eq!(SharedQuota::of(&state, b"acme"), quota);
        assert_eq!(SharedQuota::leases_allowed(&state, b"acme"), 7);
        state.policy.set(&edit.key, b"\xff");
        assert_eq!(SharedQuota::of(&state, b"acme"), SharedQuota::default());
    }
}
