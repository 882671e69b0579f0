//! The compares with which the transaction of an import checks that its plan still holds.
//!
//! | the revision of a key that is | without `--confirm` | with it |
//! | --- | --- | --- |
//! | deleted, or created with `--if-absent` | compared | compared |
//! | equal to its record | compared, so that two imports never mix their values | compared |
//! | put, skipped or left alone | not compared, so that a busy key cannot stop the import | compared |
//!
//! `--confirm` also compares the whole prefix. If no key there is newer than the newest one that was read, none was added or
//! changed. If their number is equal too, none was deleted.

use bytes::Bytes;
use concord_core::key::KeyRange;
use concord_core::limits::{FLAT_TXN_PARTS_MAX, TXN_KEYS_MAX};
use concord_kv::Revision;
use concord_kv::txn::{Transaction, between, key, prefix};

use crate::args::ImportArgs;
use crate::commands::data::compare::Entry;
use crate::commands::data::transfer::plan::{Action, CHANGED_KEYS_MAX};

/// The most keys that are compared one by one and not written. Each write takes two parts, and the range takes two.
const KEPT_KEYS_MAX: usize = FLAT_TXN_PARTS_MAX - 2 * CHANGED_KEYS_MAX - 2;

/// What an attempt has read.
pub(super) struct Conditions<'a> {
    args: &'a ImportArgs,
    /// Keys with their revisions. That of an absent key is 0.
    written: Vec<(Bytes, u64)>,
    kept: Vec<(Bytes, u64)>,
    has_prefix: bool,
    range: Option<KeyRange>,
    /// The number of stored keys in that range, and their highest revision.
    count: usize,
    newest: u64,
}

impl<'a> Conditions<'a> {
    pub(super) const fn new(range: Option<KeyRange>, has_prefix: bool, args: &'a ImportArgs) -> Self {
        Self {
            args,
            written: Vec::new(),
            kept: Vec::new(),
            has_prefix,
            range,
            count: 0,
            newest: 0,
        }
    }

    pub(super) fn add(&mut self, action: Action, entry: &Entry) {
        if entry.revision > 0
            && self
                .range
                .as_ref()
                .is_some_and(|range| range.contains(&entry.key))
        {
            self.count += 1;
            self.newest = self.newest.max(entry.revision);
        }
        if !self.is_compared(action) {
            return;
        }
        let (keys, keys_max) = match action.verb() {
            Some(_) => (&mut self.written, CHANGED_KEYS_MAX),
            None => (&mut self.kept, KEPT_KEYS_MAX),
        };
        if keys.len() < keys_max {
            // A key shares its memory with its whole page.
            keys.push((Bytes::copy_from_slice(&entry.key), entry.revision));
        }
    }

    const fn is_compared(&self, action: Action) -> bool {
        let is_confirmed = self.args.confirm.is_some();
        match action {
            Action::Delete | Action::Equal => true,
            Action::Create => is_confirmed || self.args.if_absent,
            Action::Change | Action::Skip | Action::Leave => is_confirmed,
            Action::Spare | Action::Outside => false,
        }
    }

    /// Returns a transaction without steps, and the number of keys that the range must have.
    pub(super) fn into_transaction(self) -> (Transaction, Vec<(KeyRange, u64)>) {
        let mut txn = Transaction::new();
        for (name, revision) in self.written.iter().chain(&self.kept) {
            txn = txn.when(key(name).mod_revision().is(Revision::new(*revision)));
        }
        // Without a prefix, the range has keys of other applications too. It only stands in for keys beyond the limit.
        if !self.has_prefix && self.kept.len() < KEPT_KEYS_MAX {
            return (txn, Vec::new());
        }
        let Some(range) = self.range else {
            return (txn, Vec::new());
        };
        // A node refuses to visit more keys, but it can count any number.
        if self.count <= TXN_KEYS_MAX {
            let keys = range
                .end()
                .map_or_else(|| prefix(""), |end| between(range.start(), end));
            txn = txn.when(keys.mod_revision().is_less_than(Revision::new(self.newest + 1)));
        }
        (txn, vec![(range, self.count as u64)])
    }
}
