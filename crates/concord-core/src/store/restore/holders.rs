//! Keeps locks right through a restore (I26).
//!
//! A lease says that its client is alive now, so a backup is no source for it.
//!
//! ```text
//!   lease of the running cluster    stays as it is, with its keys
//!   lease of the backup only        backup of this cluster: it has ended since, and its keys are left out
//!                                   backup of another one: it stays, and its holders lose their tokens
//! ```

use alloc::format;
use alloc::vec::Vec;

use super::record_in;
use crate::ids::{LeaseId, Revision};
use crate::key::Key;
use crate::lease::{LeaseCell, attached, decode_lease_key, lease_key};
use crate::record::cell::Header;
use crate::state::State;
use crate::store::Store;
use crate::store::mutate::bytes;

/// What happens to the leases of a backup that the running cluster does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unknown {
    End,
    Stay,
}

impl Store {
    /// Gives the restored state the leases of the state `before`, with exactly their keys.
    pub(super) fn keep_leases(&mut self, before: &State, unknown: Unknown) {
        let restored = self.state.clone();
        for (lease, _) in leases(&restored) {
            if unknown == Unknown::Stay && !before.leases.contains_key(&lease_key(lease)) {
                continue;
            }
            for key in attached::keys(&restored.lease_keys, lease, None) {
                self.transplant(key, None);
            }
            self.end_lease(lease);
        }
        for (lease, cell) in leases(before) {
            self.begin_lease(lease, &cell);
            let keys = attached::keys(&before.lease_keys, lease, None);
            for record in keys.filter_map(|key| record_in(before, key)) {
                self.transplant(record.key(), Some((record.header(), record.stored().bytes())));
            }
        }
    }

    /// Returns the keys of the holders and waiting clients on these leases, in the order of their tokens.
    pub(super) fn holders(&self, is_selected: impl Fn(LeaseId) -> bool) -> Vec<Key> {
        let state = &self.state;
        let mut holders = Vec::new();
        for (lease, _) in leases(state).filter(|(lease, _)| is_selected(*lease)) {
            let keys = attached::keys(&state.lease_keys, lease, None).filter(|key| is_holder(key, lease));
            let records = keys.filter_map(|key| record_in(state, key));
            holders.extend(records.map(|record| (record.create_revision(), record.to_key())));
        }
        holders.sort();
        holders.into_iter().map(|(_, key)| key).collect()
    }

    /// Creates the keys of holders anew, in the same order, at revisions after `known` that end at `upto` if there are
    /// enough. Returns the last one.
    ///
    /// A lost write may have released such a lock, so its token must not fence a write again. But its holder may also
    /// still be at work, so the key keeps others waiting until its lease ends.
    pub(super) fn replace_tokens(&mut self, holders: &[Key], known: Revision, upto: Revision) -> Revision {
        let restored = self.state.clone();
        let mut token = known.max(Revision::new(upto.get().saturating_sub(bytes(holders.len()))));
        for record in holders
            .iter()
            .filter_map(|key| record_in(&restored, key.as_bytes()))
        {
            // The running cluster may have had a key of this name, on a lease of its own.
            if !record.lease().is_some_and(|lease| is_holder(record.key(), lease)) {
                continue;
            }
            token = token.next();
            let header = Header {
                create_revision: token,
                mod_revision: token,
                version: 1,
                ..record.header()
            };
            self.transplant(record.key(), Some((header, record.stored().bytes())));
        }
        token
    }
}

fn leases(state: &State) -> impl Iterator<Item = (LeaseId, LeaseCell)> {
    let all = state.leases.iter();
    all.filter_map(|(key, cell)| Some((decode_lease_key(key).ok()?, LeaseCell::stored(&cell))))
}

/// Returns whether a key is a place in the queue of a lock or an election. Such a key ends with the id of its lease: in
/// 16 hexadecimal digits for the recipes, and after a slash for clients of etcd.
pub(crate) fn is_holder(key: &[u8], lease: LeaseId) -> bool {
    let id = lease.get();
    key.ends_with(format!("{id:016x}").as_bytes()) || key.ends_with(format!("/{id:x}").as_bytes())
}
