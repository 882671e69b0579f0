//! Estimates the memory that a command takes on a node, from its proposal to its reply.
//!
//! The estimate reads this node's view, which may be stale. It decides only who waits: a refusal for size depends on the
//! request alone, and so reveals no record.

use concord_core::command::{Command, Condition, PutItem};
use concord_core::key::{Key, KeyRange};
use concord_core::limits::{
    DELETE_RANGE_KEYS_MAX, DELETE_WHERE_KEYS_MAX, INDEX_FILL_BYTES_PER_BATCH, TXN_KEYS_MAX,
    TXN_REPLY_BYTES_MAX,
};
use concord_core::restore::RestoreStep;
use concord_core::txn::{Keys, Operation, Test, Txn};
use concord_core::undo::KEY_WEIGHT_BYTES;
use concord_core::view::{Direction, ReadView};

/// The copies of a record in a reply: decompressed, remembered, forwarded, and in the answer.
const REPLY_COPIES: usize = 6;
/// The memory for the removal of a key: its tombstone and its change.
const REMOVAL_BYTES: usize = 512;

/// What a command asks of a node.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Footprint {
    /// The keys and values that it carries.
    bytes: usize,
    /// The number of these keys.
    keys: usize,
    /// The records that its reply may have.
    reply_bytes: usize,
    /// What apply copies of the store.
    applied_bytes: usize,
    /// The number of records that the estimate has visited.
    visited: usize,
}

impl Footprint {
    pub(crate) fn of(command: &Command, view: &ReadView) -> Self {
        let mut footprint = Self::default();
        footprint.add(command, view);
        footprint
    }

    /// Returns the size that the limit of one write applies to. Compression may have shortened its encoding.
    pub(super) fn size(&self, encoded_bytes: usize) -> u64 {
        (self.bytes.min(encoded_bytes) + self.keys * KEY_WEIGHT_BYTES) as u64
    }

    pub(super) fn memory(&self, copies: u64) -> u64 {
        let reply = self.reply_bytes.min(TXN_REPLY_BYTES_MAX) * REPLY_COPIES;
        self.size(usize::MAX) * copies + reply.saturating_add(self.applied_bytes) as u64
    }

    fn add(&mut self, command: &Command, view: &ReadView) {
        match command {
            Command::Put {
                key,
                value,
                condition,
                return_previous,
                ..
            } => {
                self.carry(key, value.bytes().len());
                self.check(key, condition.as_ref(), *return_previous, view);
            }
            Command::Delete {
                key,
                condition,
                return_previous,
            } => {
                self.carry(key, 0);
                self.check(key, condition.as_ref(), *return_previous, view);
            }
            Command::Touch { key, .. } => self.touch(key, view),
            Command::Increment { key, .. } => self.carry(key, 0),
            Command::PutMany { items } => items.iter().for_each(|item| self.put(item)),
            Command::DeleteMany { keys } => keys.iter().for_each(|key| self.carry(key, 0)),
            Command::TouchMany { items } => items.iter().for_each(|item| self.touch(&item.key, view)),
            Command::Txn(txn) => self.txn(txn, view),
            Command::Undo(undo) => {
                for write in &undo.writes {
                    self.carry(
                        &write.key,
                        write.earlier.as_ref().map_or(0, |it| it.value.bytes().len()),
                    );
                }
            }
            Command::DeleteWhere { .. } => {
                self.applied_bytes = DELETE_WHERE_KEYS_MAX.min(view.len()) * REMOVAL_BYTES
            }
            Command::LeaseRevoke { lease } => {
                // Apply lists the keys, and each is then in its tombstone and its change.
                let removals = view.lease_keys(*lease, None);
                self.applied_bytes = removals.map(|key| REMOVAL_BYTES + 3 * key.len()).sum();
            }
            // Apply fills an index in steps, and its entries count against the limit of the store.
            Command::CreateIndex { .. } | Command::Reindex { .. } => {
                self.applied_bytes = INDEX_FILL_BYTES_PER_BATCH
            }
            Command::EditPolicy(change) => {
                self.bytes = change
                    .edits
                    .iter()
                    .filter_map(|edit| edit.record.as_ref())
                    .map(|it| it.len())
                    .sum();
            }
            Command::Restore {
                step: RestoreStep::Piece { bytes, .. },
                ..
            } => self.bytes = bytes.len(),
            Command::Restore { .. }
            | Command::Compact { .. }
            | Command::Configure(_)
            | Command::DropIndex { .. }
            | Command::LeaseGrant { .. }
            | Command::LeaseKeepAlive { .. }
            | Command::CreateSubscription { .. }
            | Command::DeleteSubscription { .. }
            | Command::AckSubscription { .. }
            | Command::ResetSubscription { .. } => {}
        }
    }

    fn carry(&mut self, key: &Key, value_bytes: usize) {
        self.keys += 1;
        self.bytes += key.as_bytes().len() + value_bytes;
    }

    fn put(&mut self, item: &PutItem) {
        self.carry(&item.key, item.value.bytes().len());
    }

    /// A touch writes the whole record again.
    fn touch(&mut self, key: &Key, view: &ReadView) {
        self.carry(key, 0);
        let stored = view
            .get(key.as_bytes())
            .map_or(0, |record| record.stored().bytes().len());
        self.applied_bytes = self.applied_bytes.saturating_add(2 * stored);
    }

    /// A failed condition returns the current record.
    fn check(&mut self, key: &Key, condition: Option<&Condition>, returns: bool, view: &ReadView) {
        if let Some(Condition::ValueIs(value)) = condition {
            self.bytes += value.bytes().len();
        }
        if returns || condition.is_some() {
            let value_bytes = view.get(key.as_bytes()).map_or(0, |record| record.value_len());
            self.reply_bytes = self.reply_bytes.saturating_add(value_bytes);
        }
    }

    fn txn(&mut self, txn: &Txn, view: &ReadView) {
        for compare in &txn.compares {
            self.select(&compare.keys, 0, false, view);
            if let Test::Value(_, value) = &compare.test {
                self.bytes += value.bytes().len();
            }
        }
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation {
                Operation::Get { keys, limit } => {
                    let limit = limit.and_then(|limit| usize::try_from(limit).ok());
                    self.select(keys, limit.unwrap_or(usize::MAX), true, view);
                }
                Operation::Put {
                    item,
                    return_previous,
                } => {
                    self.put(item);
                    self.check(&item.key, None, *return_previous, view);
                }
                Operation::Delete {
                    keys,
                    return_previous,
                } => self.select(keys, usize::MAX, *return_previous, view),
                Operation::Touch(item) => self.touch(&item.key, view),
                Operation::Txn(inner) => self.txn(inner, view),
            }
        }
    }

    fn select(&mut self, keys: &Keys, limit: usize, returns: bool, view: &ReadView) {
        match keys {
            Keys::One(key) => {
                self.carry(key, 0);
                self.check(key, None, returns, view);
            }
            Keys::Range(range) => {
                self.keys += 1;
                self.bytes += range.start().len() + range.end().map_or(0, |end| end.len());
                self.visit(range, limit, returns, view);
            }
        }
    }

    fn visit(&mut self, range: &KeyRange, limit: usize, returns: bool, view: &ReadView) {
        for record in view.records(range, Direction::Ascending).take(limit) {
            if self.visited >= TXN_KEYS_MAX {
                // Only the delete of one range goes further. Counting its keys would delay other requests.
                self.applied_bytes = self
                    .applied_bytes
                    .max(DELETE_RANGE_KEYS_MAX.min(view.len()) * REMOVAL_BYTES);
                return;
            }
            self.visited += 1;
            self.applied_bytes = self
                .applied_bytes
                .saturating_add(REMOVAL_BYTES + 2 * record.key().len());
            if returns {
                self.reply_bytes = self
                    .reply_bytes
                    .saturating_add(record.key().len() + record.value_len());
            }
        }
    }
}
