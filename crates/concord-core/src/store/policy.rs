//! Changes the policy, and checks that a request was authorized by the current policy.

use alloc::collections::BTreeMap;

use bytes::Bytes;

use super::Store;
use super::mutate::bytes;
use crate::check::check_policy_change;
use crate::limits::{POLICY_BYTES_MAX, POLICY_RECORDS_MAX};
use crate::mutants::mutant;
use crate::policy::{Caller, Guard, PolicyChange, additions};
use crate::reply::{Quota, Rejection, Reply};
use crate::version::MachineVersion;

/// The first byte of the key under which `concord-auth` keeps a tenant. Its namespace follows.
const TENANT_KEY_PREFIX: &[u8] = b"o";

impl Store {
    /// Performs a request for the principal of its guard.
    pub(super) fn guarded(&mut self, guard: &Guard, request: &Bytes) -> Reply {
        // I22: checked in log order, so every change that was acknowledged before is visible.
        let has_ended = guard.expires_at.is_some_and(|end| self.state.now >= end);
        let has_changed = !self.policy_has_only_grown_since(guard.policy_revision);
        if (has_changed || has_ended) && !mutant!("revoked-rights-still-apply") {
            return Reply::Rejected(self.policy_changed());
        }
        self.caller = Caller::of(guard);
        let spent = match &guard.tenant {
            Some(tenant) => self.spend_operation(tenant, request),
            None => Ok(()),
        };
        let reply = match spent {
            Ok(()) => self.plain_request(request),
            Err(rejection) => Reply::Rejected(rejection),
        };
        self.caller = Caller::NOBODY;
        reply
    }

    /// Returns whether every right of the policy at this revision still exists.
    fn policy_has_only_grown_since(&self, revision: u64) -> bool {
        let present = self.state.policy_revision;
        revision == present || (additions::oldest_valid_revision(&self.state)..present).contains(&revision)
    }

    /// Returns whether a caller is set, as only during a guarded request.
    pub(crate) fn has_caller(&self) -> bool {
        !self.caller.principal.is_nobody() || self.caller.is_confined
    }

    pub(super) fn edit_policy(&mut self, change: &PolicyChange) -> Result<Reply, Rejection> {
        if change
            .expected
            .is_some_and(|expected| expected != self.state.policy_revision)
        {
            return Err(self.policy_changed());
        }
        check_policy_change(change)?;
        self.check_namespaces(&change.namespaces)?;
        // Only the last edit of a key counts, also for the limits.
        let edits: BTreeMap<&Bytes, Option<&Bytes>> = change
            .edits
            .iter()
            .map(|edit| (&edit.key, edit.record.as_ref()))
            .collect();
        let (mut records, mut size) = (self.state.policy.len(), self.state.policy_bytes);
        for (key, record) in &edits {
            if let Some(old) = self.state.policy.get(key) {
                records = records.saturating_sub(1);
                size = size.saturating_sub(bytes(key.len().saturating_add(old.len())));
            }
            if let Some(new) = record {
                records = records.saturating_add(1);
                size = size.saturating_add(bytes(key.len().saturating_add(new.len())));
            }
        }
        if records > POLICY_RECORDS_MAX {
            let (quota, limit) = (Quota::PolicyRecords, bytes(POLICY_RECORDS_MAX));
            return Err(Rejection::QuotaExceeded { quota, limit });
        }
        if size > POLICY_BYTES_MAX {
            let (quota, limit) = (Quota::PolicyBytes, POLICY_BYTES_MAX);
            return Err(Rejection::QuotaExceeded { quota, limit });
        }
        if self.state.version.version >= MachineVersion::TENTH {
            let removed = edits.iter().filter(|(_, record)| record.is_none());
            for tenant in removed.filter_map(|(key, _)| key.strip_prefix(TENANT_KEY_PREFIX)) {
                self.disown_leases(tenant);
            }
        }
        for (key, record) in edits {
            match record {
                Some(record) => {
                    self.state.policy.set(key, record);
                }
                None => {
                    self.state.policy.remove(key);
                }
            }
        }
        self.state.policy_bytes = size;
        for edit in &change.namespaces {
            self.edit_namespace(edit);
        }
        if change.expected.is_some() {
            self.state.policy_revision = self.state.policy_revision.saturating_add(1);
        }
        Ok(Reply::PolicyEdited {
            revision: self.state.revision,
            policy_revision: self.state.policy_revision,
        })
    }

    const fn policy_changed(&self) -> Rejection {
        Rejection::PolicyChanged {
            policy_revision: self.state.policy_revision,
        }
    }
}
