//! Compresses and decompresses the values in requests and replies: a request before it is replicated, a reply
//! after it has reached its caller.
//!
//! Values that a request only compares with stay plain, because they are not stored.

use crate::command::Command;
use crate::limits::REQUEST_BYTES_MAX;
use crate::record::StoredRecord;
use crate::reply::{Rejection, Reply};
use crate::txn::{Operation, OperationResult, Txn, TxnOutcome};
use crate::value::{CorruptValue, StoredValue};

impl Command {
    /// Calls `visit` for each value that the command stores. Values in a backup keep their stored form.
    pub fn each_value(&mut self, visit: &mut dyn FnMut(&mut StoredValue)) {
        if let Self::Put { value, .. } = self {
            visit(value);
        } else if let Self::PutMany { items } = self {
            items.iter_mut().for_each(|item| visit(&mut item.value));
        } else if let Self::Txn(txn) = self {
            each_value_of(txn, visit);
        }
    }

    /// Returns the same command with plain values; `None` if no value is compressed or one is corrupt.
    pub(crate) fn unpacked(&mut self) -> Option<Self> {
        let mut raw_bytes = 0_usize;
        self.each_value(&mut |value| {
            if value.is_packed() {
                raw_bytes = raw_bytes.saturating_add(value.raw_len());
            }
        });
        // No request is larger than this. Values that claim more are not decompressed.
        if !(1..=REQUEST_BYTES_MAX).contains(&raw_bytes) {
            return None;
        }
        let mut plain = self.clone();
        let mut is_damaged = false;
        plain.each_value(&mut |value| is_damaged |= value.make_plain().is_err());
        (!is_damaged).then_some(plain)
    }
}

fn each_value_of(txn: &mut Txn, visit: &mut dyn FnMut(&mut StoredValue)) {
    for operation in txn.success.iter_mut().chain(&mut txn.failure) {
        match operation {
            Operation::Put { item, .. } => visit(&mut item.value),
            Operation::Txn(nested) => each_value_of(nested, visit),
            Operation::Get { .. } | Operation::Delete { .. } | Operation::Touch(_) => {}
        }
    }
}

impl Reply {
    /// Returns the total size of the compressed values after decompression.
    #[must_use]
    pub fn packed_raw_bytes(&mut self) -> usize {
        let mut bytes = 0_usize;
        each_record(self, &mut |record| {
            if record.value.is_packed() {
                bytes = bytes.saturating_add(record.value.raw_len());
            }
        });
        bytes
    }

    /// Decompresses the values of all records, so that [`StoredRecord::into_plain`] returns each of them.
    ///
    /// # Errors
    ///
    /// If a value is corrupt.
    pub fn unpack(&mut self) -> Result<(), CorruptValue> {
        let mut outcome = Ok(());
        each_record(self, &mut |record| {
            if let Err(damage) = record.value.make_plain() {
                outcome = Err(damage);
            }
        });
        outcome
    }
}

fn each_record(reply: &mut Reply, visit: &mut dyn FnMut(&mut StoredRecord)) {
    match reply {
        Reply::Written { previous, .. } | Reply::Deleted { previous, .. } => {
            previous.iter_mut().for_each(visit);
        }
        Reply::Txn { outcome, .. } => each_record_of(outcome, visit),
        Reply::Rejected(rejection) => refused(rejection).into_iter().for_each(visit),
        Reply::Touched { .. }
        | Reply::Incremented { .. }
        | Reply::Compacted { .. }
        | Reply::Configured { .. }
        | Reply::IndexChanged { .. }
        | Reply::SubscriptionChanged { .. }
        | Reply::WrittenMany { .. }
        | Reply::DeletedMany { .. }
        | Reply::TouchedMany { .. }
        | Reply::LeaseGranted { .. }
        | Reply::LeaseKept { .. }
        | Reply::DeletedWhere { .. }
        | Reply::Undone { .. }
        | Reply::LeaseRevoked { .. }
        | Reply::PolicyEdited { .. }
        | Reply::Restoring { .. }
        | Reply::RestoreFailed { .. }
        | Reply::Restored { .. } => {}
    }
}

fn each_record_of(outcome: &mut TxnOutcome, visit: &mut dyn FnMut(&mut StoredRecord)) {
    for result in &mut outcome.results {
        match result {
            OperationResult::Records { records, .. } => records.iter_mut().for_each(&mut *visit),
            OperationResult::Written { previous } => previous.iter_mut().for_each(&mut *visit),
            OperationResult::Deleted { previous, .. } => previous.iter_mut().for_each(&mut *visit),
            OperationResult::Txn(nested) => each_record_of(nested, visit),
            OperationResult::Touched(_) => {}
        }
    }
}

/// Returns the record that a rejection contains.
fn refused(rejection: &mut Rejection) -> Option<&mut StoredRecord> {
    if let Rejection::ConditionFailed { current } = rejection {
        return current.as_deref_mut();
    }
    if let Rejection::InPart { cause, .. } = rejection {
        return refused(cause);
    }
    None
}
