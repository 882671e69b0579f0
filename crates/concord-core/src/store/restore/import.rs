//! Takes over the data of another store with its revisions and its history.
//!
//! ```text
//!   leases, then all changes in order of revision ──▶ Import ──▶ a store ──┬──▶ the first state of a cluster
//!                                                                          └──▶ restored into an empty cluster
//! ```

use alloc::sync::Arc;

use crate::ids::{LeaseId, Millis, Revision, Timestamp};
use crate::key::Key;
use crate::limits::VALUE_BYTES_MAX;
use crate::machine::Machine;
use crate::policy::{Caller, PolicyChange, PrincipalId};
use crate::record::Record;
use crate::record::cell::{self, Header};
use crate::reply::Rejection;
use crate::settings::Compaction;
use crate::store::Store;
use crate::store::mutate::{Mutation, bytes};
use crate::version::{ClusterVersion, MachineVersion};
use crate::view::{ChangeKind, ReadView};

/// The error for a change that no store can have made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidChange(&'static str);

/// Builds a store from the changes of another one. The store has the newest machine version, and compacts its history
/// only on request.
#[derive(Debug)]
pub struct Import {
    store: Store,
    compacted: Revision,
    /// The revision of the last change.
    last: Revision,
}

impl Import {
    /// Begins a store whose oldest readable revision is `compacted`.
    #[must_use]
    pub fn new(compacted: Revision, now: Timestamp) -> Self {
        let mut store = Store::empty();
        store.state.version = ClusterVersion::known(MachineVersion::NEWEST).unwrap_or(ClusterVersion::BASE);
        store.state.now = now;
        store.state.settings.compaction = Compaction {
            keep_ms: None,
            keep_revisions: None,
            keep_bytes: None,
        };
        let last = Revision::new(0);
        Self {
            store,
            compacted,
            last,
        }
    }

    /// Adds a lease with its whole TTL. Add all leases before the first change.
    ///
    /// # Errors
    ///
    /// As for a request that grants this lease.
    pub fn lease(&mut self, id: LeaseId, ttl: Millis, owner: PrincipalId) -> Result<(), Rejection> {
        self.store.caller.principal = owner;
        let granted = self.store.lease_grant(id, ttl);
        self.store.caller = Caller::NOBODY;
        granted.map(drop)
    }

    /// Adds a write. The lease of the last write of each key must exist.
    ///
    /// # Errors
    ///
    /// If the revisions contradict each other or the earlier changes, or the value is too large.
    pub fn put(&mut self, record: &Record) -> Result<(), InvalidChange> {
        let (key, value) = (record.key.as_bytes(), record.bytes());
        if record.version == 0 || !(Revision::EMPTY..=record.mod_revision).contains(&record.create_revision) {
            return Err(InvalidChange(
                "its revisions and its version contradict each other",
            ));
        }
        if bytes(value.len()) > VALUE_BYTES_MAX {
            return Err(InvalidChange("its value is larger than 64 MiB"));
        }
        let settings = &mut self.store.state.settings;
        settings.value_bytes_max = settings.value_bytes_max.max(bytes(value.len()));
        let header = Header {
            format: record.value.format(),
            is_packed: false,
            create_revision: record.create_revision,
            mod_revision: record.mod_revision,
            version: record.version,
            expires_at: None,
            lease: record.lease,
        };
        if self.advance(key, record.mod_revision)? {
            let behind = self.store.current(key).map(|current| current.behind());
            let behind = behind.as_ref();
            let put = Mutation::Put {
                header,
                value,
                behind,
            };
            self.store.mutate(key, put);
        } else {
            self.store.transplant(key, Some((header, value)));
        }
        Ok(())
    }

    /// Adds a delete. If the key does not exist, that counts only at the compaction revision, whose changes have lost
    /// the records before them.
    ///
    /// # Errors
    ///
    /// If the revision contradicts the earlier changes.
    pub fn delete(&mut self, key: &Key, revision: Revision) -> Result<(), InvalidChange> {
        let key = key.as_bytes();
        if !self.advance(key, revision)? {
            self.store.transplant(key, None);
        } else if revision == self.compacted || self.store.state.live.contains_key(key) {
            let kind = ChangeKind::Delete;
            self.store.mutate(key, Mutation::Remove { kind });
        }
        Ok(())
    }

    /// Opens the revision of a change. Returns whether the change is part of the history.
    fn advance(&mut self, key: &[u8], revision: Revision) -> Result<bool, InvalidChange> {
        if revision < self.last.max(Revision::EMPTY) {
            return Err(InvalidChange("its revision is out of order"));
        }
        let last = core::mem::replace(&mut self.last, revision);
        if revision < self.compacted {
            return Ok(false);
        }
        if last < self.compacted {
            self.store.forget_history(self.compacted);
        }
        if revision > last {
            (self.store.state.revision, self.store.next_order) = (revision, 0);
        } else if let Some(newest) = self.store.state.newest(key)
            && cell::stored(newest.bytes).revision() == revision
        {
            return Err(InvalidChange("it changes twice in one revision"));
        }
        Ok(true)
    }

    /// Changes the policy.
    ///
    /// # Errors
    ///
    /// As for a request with this change.
    pub fn edit_policy(&mut self, change: &PolicyChange) -> Result<(), Rejection> {
        self.store.edit_policy(change).map(drop)
    }

    /// Returns a view of the policy so far.
    #[must_use]
    pub fn view(&self) -> ReadView {
        self.store.view()
    }

    /// Returns the store, at this revision or at that of the last change or the compaction, whichever is latest.
    #[must_use]
    pub fn finish(mut self, revision: Revision) -> Store {
        if self.last < self.compacted {
            self.store.forget_history(self.compacted);
        }
        self.store.flush_usage();
        let state = &mut self.store.state;
        state.revision = state.revision.max(revision);
        state.expiry_bytes = self.store.expiry.counted_bytes();
        state.first_deadline = self.store.expiry.first();
        self.store
    }
}

impl ReadView {
    /// Returns whether the store can take the data of an [`Import`]: it has no keys, no leases and no indexes.
    #[must_use]
    pub fn is_vacant(&self) -> bool {
        let state = self.state();
        state.live.is_empty() && state.leases.is_empty() && state.indexes.is_empty()
    }
}

impl Store {
    /// Gives a vacant store the keys, leases and history of an import. Its policy is added unless `keeps_policy` is set.
    pub(super) fn take_import(&mut self, import: Self, keeps_policy: bool) {
        self.flush_usage();
        let (state, new) = (&mut self.state, import.state);
        // Clients may know the revisions that this cluster has used. Their watches must not continue in another history.
        let unused = match state.revision {
            Revision::EMPTY => Revision::new(0),
            used => used.next(),
        };
        state.revision = new.revision.max(unused);
        state.compact_revision = new.compact_revision.max(unused);
        (state.marks, state.held) = (Arc::default(), Arc::default());
        (state.live, state.tombstones) = (new.live, new.tombstones);
        (state.changes, state.replaced, state.history_bytes) = (new.changes, new.replaced, new.history_bytes);
        (state.leases, state.lease_keys) = (new.leases, new.lease_keys);
        state.tenant_leases = new.tenant_leases;
        (state.usage, state.total, state.packed) = (new.usage, new.total, new.packed);
        state.settings.value_bytes_max = state.settings.value_bytes_max.max(new.settings.value_bytes_max);
        self.expiry = import.expiry;
        if keeps_policy {
            return;
        }
        for (key, record) in new.policy.iter() {
            let replaced = state
                .policy
                .get(key)
                .map_or(0, |old| bytes(key.len() + old.len()));
            state.policy_bytes =
                state.policy_bytes.saturating_sub(replaced) + bytes(key.len() + record.len());
            state.policy.set(key, &record);
        }
        // I22: requests that were authorized before must be authorized again.
        state.policy_revision = state.policy_revision.max(new.policy_revision).saturating_add(1);
    }
}
