//! The compares with which the transaction of an import checks that its plan still holds.
//!
//! | the revision of a key that is | without `--confirm` | with it |
//! | --- | --- | --- |
//! | deleted | decides only about that delete | compared |
//! | created with `--if-absent` | compared | compared |
//! | equal to its record | compared, so that two imports never mix their values; after a conflict, its value is | compared |
//! | put, skipped or left alone | not compared, so that a busy key cannot stop the import | compared |
//!
//! `--confirm` also compares the whole prefix. If no key there is newer than the newest one that was read, none was added or
//! changed. If their number is equal too, none was deleted.

use concord_core::key::KeyRange;
use concord_core::limits::{FLAT_TXN_PARTS_MAX, TXN_KEYS_MAX};
use concord_kv::txn::{Transaction, When, between, key, prefix};
use concord_kv::{Revision, Value};

use crate::args::ImportArgs;
use crate::commands::data::compare::Entry;
use crate::commands::data::transfer::plan::{Action, CHANGED_KEYS_MAX};

/// The most keys that are compared one by one and not written. A write takes up to three parts, and the range takes two.
const KEPT_KEYS_MAX: usize = FLAT_TXN_PARTS_MAX - 3 * CHANGED_KEYS_MAX - 2;
/// Values up to this size can be compared for all keys, without making the request much larger.
const SHORT_VALUE_BYTES_MAX: usize = 64;
/// The most bytes of all longer values that are compared.
const LONG_VALUES_BYTES_MAX: usize = 1 << 20;

/// What an attempt has read.
pub(super) struct Conditions<'a> {
    args: &'a ImportArgs,
    written: Vec<When>,
    kept: Vec<When>,
    /// The revision at the start of the import, if equal keys are compared by their values.
    began: Option<u64>,
    long_values_bytes: usize,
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
            began: None,
            long_values_bytes: 0,
            has_prefix,
            range,
            count: 0,
            newest: 0,
        }
    }

    /// Lets other clients write a key again with the value that the input has. `began` is the revision at the start.
    ///
    /// A first attempt does not need this. A revision is shorter than a value, and also notices a new TTL or lease.
    pub(super) const fn accept_equal_values(&mut self, began: u64) {
        self.began = Some(began);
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
        match action.verb() {
            Some(_) if self.written.len() < CHANGED_KEYS_MAX => self.written.push(has_revision(entry)),
            None if self.kept.len() < KEPT_KEYS_MAX => {
                let compare = match self.value_to_compare(entry) {
                    Some(value) => key(&entry.key).value().is(value),
                    None => has_revision(entry),
                };
                self.kept.push(compare);
            }
            Some(_) | None => {}
        }
    }

    /// Returns the value of an equal key if it is short, or if the key was written during the import and there is room.
    fn value_to_compare(&mut self, entry: &Entry) -> Option<Value> {
        let began = self.began?;
        let bytes = entry.value.bytes().len();
        if bytes > SHORT_VALUE_BYTES_MAX {
            if entry.revision <= began || self.long_values_bytes + bytes > LONG_VALUES_BYTES_MAX {
                return None;
            }
            self.long_values_bytes += bytes;
        }
        Some(entry.value.clone())
    }

    const fn is_compared(&self, action: Action) -> bool {
        let is_confirmed = self.args.confirm.is_some();
        match action {
            Action::Equal => true,
            Action::Create => is_confirmed || self.args.if_absent,
            Action::Delete | Action::Change | Action::Skip | Action::Leave => is_confirmed,
            Action::Spare | Action::Outside => false,
        }
    }

    /// Returns a transaction without steps, and the number of keys that the range must have.
    pub(super) fn into_transaction(self) -> (Transaction, Vec<(KeyRange, u64)>) {
        let has_all_keys = self.kept.len() < KEPT_KEYS_MAX;
        let compares = self.written.into_iter().chain(self.kept);
        let mut txn = compares.fold(Transaction::new(), Transaction::when);
        // Without a prefix, the range has keys of other applications too. It only stands in for keys beyond the limit.
        if !self.has_prefix && has_all_keys {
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

/// The revision of an absent key is 0.
fn has_revision(entry: &Entry) -> When {
    key(&entry.key).mod_revision().is(Revision::new(entry.revision))
}
