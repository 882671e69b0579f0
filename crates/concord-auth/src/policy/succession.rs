//! Keeps a tenant from the revisions in which another tenant had its id.
//!
//! A deletion leaves a mark. A tenant that is created at a mark gets a first revision, and its tokens read nothing older.
//! Marks are never removed, so ids share 65,536 of them.
//!
//! A restore replaces marks and first revisions, but the archive keeps the revisions before it. So the past of every
//! tenant begins at the latest restore, until a record says that the first revisions account for that restore. The node
//! that restores writes it. Not here: the reads, which the node limits.

use std::collections::BTreeMap;

use bytes::Bytes;
use concord_core::ids::{Revision, Timestamp};
use concord_core::limits::POLICY_EDITS_MAX;
use concord_core::version::MachineVersion;
use concord_core::{KeyRange, PolicyChange, ReadView};
use sha2::{Digest as _, Sha256};

use super::change::{remove, write};
use super::{Edit, PAGE_MAX, Policy, PolicyError, Records, TenantId, stored};
use crate::name::Name;

/// The start of the keys of first revisions.
pub(super) const FIRST_REVISIONS: &[u8] = b"h";
/// The start of the keys of the random numbers that tell tenants apart.
pub(super) const NONCES: &[u8] = b"w";

/// The first revisions of the tenants that exist both before and after a restore.
#[derive(Debug)]
pub struct KeptPasts {
    /// The revision of the policy that they come from.
    policy_revision: u64,
    first_revisions: BTreeMap<TenantId, Revision>,
}

/// What distinguishes the tenants that have had one id, in any cluster.
#[derive(PartialEq, Eq)]
struct Birth {
    policy_revision: u64,
    created_at: Timestamp,
    /// One script can give two clusters the same revision and time. `None` for a tenant from before release 0.10.
    nonce: Option<Bytes>,
}

impl Policy<&ReadView> {
    /// Returns the edits that end the past of a tenant. Add them to the change that deletes it.
    #[doc(hidden)]
    #[must_use]
    pub fn end_past(&self, id: &TenantId) -> [Edit; 2] {
        let now = stored::encode_revision(self.records.revision());
        [write(mark_key(id), now), remove(first_revision_key(id))]
    }

    /// Returns the edit that undoes [`Policy::mark_birth`]. Add it to the change that deletes the tenant.
    #[doc(hidden)]
    #[must_use]
    pub fn forget_birth(&self, id: &TenantId) -> Edit {
        remove(nonce_key(id))
    }

    /// Returns the edit that tells a tenant from any other with its id. Add it to the change that creates the tenant.
    #[doc(hidden)]
    #[must_use]
    pub fn mark_birth(&self, id: &TenantId, random: u64) -> Edit {
        write(nonce_key(id), stored::encode_nonce(random))
    }

    /// Makes the change that creates a tenant give it no keys of others, and none of their earlier values.
    ///
    /// # Errors
    ///
    /// If its namespace has keys, or a restore is running.
    #[doc(hidden)]
    pub fn require_empty(&self, id: &TenantId, change: &mut PolicyChange) -> Result<(), PolicyError> {
        let view = self.records;
        if view.usage(id.namespace()).keys > 0 {
            return Err(PolicyError::HasKeys { id: id.to_string() });
        }
        if view.restore().is_some() {
            return Err(PolicyError::Restoring);
        }
        if view.version().version >= MachineVersion::ELEVENTH {
            change
                .namespaces
                .iter_mut()
                .for_each(|edit| edit.needs_empty = true);
        }
        // Beyond the compaction, only the archive knows whether the namespace has had keys.
        let removed = || view.removed(&KeyRange::prefix(format!("{id}:")), None, None, 1);
        if view.compact_revision() > Revision::EMPTY || !removed().is_ok_and(|page| page.keys.is_empty()) {
            let now = stored::encode_revision(view.revision());
            change.edits.push(write(first_revision_key(id), now));
        }
        Ok(())
    }

    /// Returns the edit that lets the past of a tenant begin now, if its id was used before. Add it to the change that
    /// creates the tenant.
    ///
    /// # Errors
    ///
    /// If keys of the earlier tenant are still being deleted.
    #[doc(hidden)]
    pub fn begin_past(&self, id: &TenantId) -> Result<Option<Edit>, PolicyError> {
        if self.records.namespace(id.namespace()).is_emptying {
            return Err(PolicyError::Protected {
                name: format!("tenant {id}"),
                reason: "the keys of the deleted tenant with this id are still being removed; try again",
            });
        }
        let now = stored::encode_revision(self.records.revision());
        let mark = self.records.policy_get(&mark_key(id));
        Ok(mark.map(|_| write(first_revision_key(id), now)))
    }
}

impl<R: Records> Policy<R> {
    /// Returns the latest first revision of the tenants that these roles belong to, or 0.
    pub(super) fn past_begins(&self, roles: &[(Name, u64)]) -> Result<Revision, PolicyError> {
        let mut latest = Revision::new(0);
        for (role, born) in roles {
            if let Some(id) = TenantId::of_role(role)
                && self.is_held(role, *born)?
            {
                latest = latest.max(self.first_revision(&id, *born)?);
            }
        }
        Ok(latest)
    }

    /// Returns the oldest revision that a tenant may read. `born` is the policy revision of its creation.
    fn first_revision(&self, id: &TenantId, born: u64) -> Result<Revision, PolicyError> {
        let own = self.stored_first_revision(id)?;
        let Some(restore) = self.records.last_restore() else {
            return Ok(own);
        };
        let reopened = self.records.get(stored::REOPENED);
        let reopened = reopened
            .map(|record| stored::decode_reopened(&record))
            .transpose()?;
        // A tenant that was created after the restore cannot have found the marks from before it.
        let is_reopened = reopened.is_some_and(|(revision, after)| revision == restore && born < after);
        Ok(if is_reopened { own } else { own.max(restore) })
    }

    fn stored_first_revision(&self, id: &TenantId) -> Result<Revision, PolicyError> {
        let key = first_revision_key(id);
        let record = self.records.get(&key);
        Ok(record.map_or(Ok(Revision::new(0)), |record| {
            stored::decode_revision(&key, &record)
        })?)
    }

    fn births(&self) -> Result<BTreeMap<TenantId, Birth>, PolicyError> {
        let mut births = BTreeMap::new();
        loop {
            let page = self.tenants(births.keys().next_back(), PAGE_MAX)?;
            if page.is_empty() {
                return Ok(births);
            }
            for tenant in page {
                let born = self.stored_role(tenant.id.role())?.map_or(0, |role| role.born);
                let birth = Birth {
                    policy_revision: born,
                    created_at: tenant.created_at,
                    nonce: self.records.get(&nonce_key(&tenant.id)),
                };
                births.insert(tenant.id, birth);
            }
        }
    }

    /// Returns the tenants of this policy that a restored state lacks, although it has keys in their namespaces.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    #[doc(hidden)]
    pub fn tenants_over_keys(&self, restored: &ReadView) -> Result<Vec<TenantId>, PolicyError> {
        let theirs = Policy::of(restored).births()?;
        let mut ours = self.births()?;
        ours.retain(|id, _| !theirs.contains_key(id) && restored.usage(id.namespace()).keys > 0);
        Ok(ours.into_keys().collect())
    }

    /// Returns the ids that belong to one tenant in this policy, and to another in the restored one.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    #[doc(hidden)]
    pub fn other_tenants(&self, restored: &Self) -> Result<Vec<TenantId>, PolicyError> {
        let (mut before, after) = (self.births()?, restored.births()?);
        before.retain(|id, birth| after.get(id).is_some_and(|other| other != birth));
        Ok(before.into_keys().collect())
    }

    /// Returns the first revisions of the tenants that the restored policy has too. Call it just before the restore.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    #[doc(hidden)]
    pub fn kept_pasts(&self, restored: &Self) -> Result<KeptPasts, PolicyError> {
        let (mut first_revisions, after) = (BTreeMap::new(), restored.births()?);
        for (id, birth) in self.births()? {
            if after.get(&id) == Some(&birth) {
                let first = self.first_revision(&id, birth.policy_revision)?;
                first_revisions.insert(id, first);
            }
        }
        Ok(KeptPasts {
            policy_revision: self.revision,
            first_revisions,
        })
    }

    /// Returns the changes that give the kept tenants their past again, after the restore at a revision. Apply them in
    /// their order. There are none if anything but that restore has changed the policy since `kept` was made.
    ///
    /// # Errors
    ///
    /// If a record cannot be read.
    #[doc(hidden)]
    pub fn reopen_pasts(
        &self,
        restore: Revision,
        kept: &KeptPasts,
    ) -> Result<Vec<PolicyChange>, PolicyError> {
        let is_unchanged = kept.policy_revision.checked_add(1) == Some(self.revision);
        let births = self.births()?;
        if !is_unchanged || births.is_empty() {
            return Ok(Vec::new());
        }
        let mut edits = Vec::new();
        for id in births.keys() {
            let first = kept.first_revisions.get(id).copied().unwrap_or(restore);
            if first != self.stored_first_revision(id)? {
                edits.push(write(first_revision_key(id), stored::encode_revision(first)));
            }
        }
        // It comes last, so that an interruption opens nothing.
        let reopened = stored::encode_reopened(restore, self.revision);
        edits.push(write(Bytes::from_static(stored::REOPENED), reopened));
        let parts = (self.revision..).zip(edits.chunks(POLICY_EDITS_MAX));
        Ok(parts
            .map(|(expected, edits)| PolicyChange::new(expected, edits.to_vec()))
            .collect())
    }
}

fn mark_key(id: &TenantId) -> Bytes {
    let [first, second, ..]: [u8; 32] = Sha256::digest(id.namespace()).into();
    stored::keyed(b'd', &[first, second])
}

fn first_revision_key(id: &TenantId) -> Bytes {
    [FIRST_REVISIONS, id.namespace()].concat().into()
}

fn nonce_key(id: &TenantId) -> Bytes {
    [NONCES, id.namespace()].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_records_keep_their_bytes() {
        let id = TenantId::new("abc").unwrap();
        assert_eq!(mark_key(&id), &b"d\xba\x78"[..]);
        assert_eq!(first_revision_key(&id), "habc");
        assert_eq!(nonce_key(&id), "wabc");
        assert_eq!(stored::encode_nonce(7), &b"\x92\x01\x07"[..]);
        assert_eq!(stored::encode_revision(Revision::new(7)), &b"\x92\x01\x07"[..]);
        assert_eq!(
            stored::decode_revision(b"h", b"\x92\x01\x07"),
            Ok(Revision::new(7))
        );
        assert!(stored::decode_revision(b"h", b"\x92\x02\x07").is_err());
        let reopened = b"\x93\x01\x07\x09";
        assert_eq!(stored::encode_reopened(Revision::new(7), 9), &reopened[..]);
        assert_eq!(stored::decode_reopened(reopened), Ok((Revision::new(7), 9)));
    }
}
