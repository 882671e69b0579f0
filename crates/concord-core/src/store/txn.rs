//! Transactions: performed on a draft, then committed at one revision.

mod checks;

use alloc::vec::Vec;
use core::cmp::Ordering;

use super::Store;
use super::draft::{Draft, DraftedRange};
use super::kv::sum;
use super::mutate::bytes;
use crate::check::{check_count, check_operations};
use crate::command::{Lifetime, PutItem, TouchItem};
use crate::document::decode_integer;
use crate::expr::Scope;
use crate::ids::{LeaseId, Timestamp};
use crate::key::{Key, KeyRange};
use crate::limits::{
    DELETE_RANGE_KEYS_MAX, TXN_EVALUATIONS_MAX, TXN_KEYS_MAX, TXN_KEYS_MAX_BEFORE_3, TXN_REPLY_BYTES_MAX,
};
use crate::mutants::mutant;
use crate::record::{RecordRef, StoredRecord};
use crate::reply::{BatchUnit, InvalidValueReason, Rejection, Reply, RequestPart, TouchOutcome};
use crate::txn::{Compare, Keys, Operation, OperationResult, Operator, Test, Txn, TxnOutcome};
use crate::value::{Value, ValueFormat};
use crate::version::MachineVersion;
use crate::view::ChangeKind;

/// The number of keys that a large delete copies at once.
const DELETED_AT_ONCE: usize = 1_024;

/// A transaction in progress.
struct Run {
    draft: Draft,
    budget: Budget,
    /// Whether a put without a lifetime keeps the deadline or lease of its key.
    keeps_lifetime: bool,
    /// The keys whose puts add to the stored number, in order.
    adds: Vec<Key>,
}

/// How much of its limits a transaction has used.
struct Budget {
    /// The number of keys that its ranges have visited, and its limit.
    keys: usize,
    keys_max: usize,
    /// The bytes of its reply.
    bytes: usize,
    /// The number of evaluated expressions.
    evaluations: usize,
}

impl Budget {
    /// Counts a record that a range visits.
    fn visit(&mut self, keys: &Keys) -> Result<(), Rejection> {
        match keys {
            Keys::One(_) => Ok(()),
            Keys::Range(_) => {
                self.keys = self.keys.saturating_add(1);
                check_count(BatchUnit::Keys, self.keys, self.keys_max)
            }
        }
    }

    /// Counts an evaluation of an expression.
    fn evaluate(&mut self) -> Result<(), Rejection> {
        self.evaluations = self.evaluations.saturating_add(1);
        check_count(BatchUnit::Evaluations, self.evaluations, TXN_EVALUATIONS_MAX)
    }

    /// Counts a record as part of the reply and returns it.
    fn answer(&mut self, record: &RecordRef<'_>) -> Result<StoredRecord, Rejection> {
        let bytes = record.key().len().saturating_add(record.value_len());
        self.bytes = self.bytes.saturating_add(bytes);
        check_count(BatchUnit::Bytes, self.bytes, TXN_REPLY_BYTES_MAX)?;
        Ok(record.to_stored_record())
    }
}

impl Store {
    pub(super) fn txn(&mut self, txn: &Txn, keeps_lifetime: bool) -> Result<Reply, Rejection> {
        // Decoding has already checked the structure.
        check_operations(txn, self.state.settings.value_bytes_max)?;
        let extension = txn.extension.as_deref();
        if let Some(range) = only_deleted_range(txn)
            && extension.is_none()
            && self.state.version.version >= MachineVersion::FOURTH
        {
            return self.delete_range(range);
        }
        let mut run = Run {
            draft: Draft::default(),
            keeps_lifetime,
            adds: extension
                .map(|extension| extension.adds.clone())
                .unwrap_or_default(),
            budget: Budget {
                keys: 0,
                keys_max: self.txn_keys_max(),
                bytes: 0,
                evaluations: 0,
            },
        };
        let is_unchanged = extension.is_none_or(|extension| self.is_unchanged(extension));
        let new_lease = extension.and_then(|extension| extension.new_lease);
        let deadline = new_lease.map(|lease| self.grant_for_keys(lease)).transpose()?;
        let mut outcome = self.run_txn(&mut run, txn, is_unchanged)?;
        let revision = self.commit(&run.draft)?;
        if deadline.is_some() {
            let granted = TouchOutcome::Touched { expires_at: deadline };
            outcome.results.push(OperationResult::Touched(granted));
        }
        Ok(Reply::Txn { revision, outcome })
    }

    /// Deletes a range without a draft, which would take several times the memory of small records. No quota, size or
    /// index can reject a delete.
    fn delete_range(&mut self, range: &KeyRange) -> Result<Reply, Rejection> {
        let found = self.state.live.range(range.bounds());
        let count = found.take(DELETE_RANGE_KEYS_MAX.saturating_add(1)).count();
        check_count(BatchUnit::Keys, count, DELETE_RANGE_KEYS_MAX)
            .map_err(|cause| cause.in_part(RequestPart::Success, 0))?;
        if count > 0 {
            self.open_revision();
        }
        for _ in 0..count.div_ceil(DELETED_AT_ONCE) {
            let first = self.state.live.range(range.bounds()).take(DELETED_AT_ONCE);
            let doomed: Vec<Vec<u8>> = first.map(|(key, _)| key.to_vec()).collect();
            for key in &doomed {
                self.remove_key(key, ChangeKind::Delete);
            }
        }
        let deleted = OperationResult::Deleted {
            count: bytes(count),
            previous: Vec::new(),
        };
        let outcome = TxnOutcome {
            succeeded: true,
            results: alloc::vec![deleted],
        };
        let revision = self.state.revision;
        Ok(Reply::Txn { revision, outcome })
    }

    const fn txn_keys_max(&self) -> usize {
        if self.state.version.version.get() < MachineVersion::THIRD.get() {
            TXN_KEYS_MAX_BEFORE_3
        } else {
            TXN_KEYS_MAX
        }
    }

    fn run_txn(&self, run: &mut Run, txn: &Txn, mut succeeded: bool) -> Result<TxnOutcome, Rejection> {
        for (index, compare) in txn.compares.iter().enumerate() {
            if !succeeded || index > 0 && mutant!("only-the-first-compare-counts") {
                break;
            }
            let holds = self.compare(run, compare);
            succeeded = holds.map_err(|cause| cause.in_part(RequestPart::Compare, index))?;
        }
        let (part, branch) = if succeeded {
            (RequestPart::Success, &txn.success)
        } else {
            (RequestPart::Failure, &txn.failure)
        };
        let mut results = Vec::with_capacity(branch.len());
        for (index, operation) in branch.iter().enumerate() {
            let result = self.operation(run, operation);
            results.push(result.map_err(|cause| cause.in_part(part, index))?);
        }
        Ok(TxnOutcome { succeeded, results })
    }

    fn compare(&self, run: &mut Run, Compare { keys, test }: &Compare) -> Result<bool, Rejection> {
        let mut is_empty = true;
        for record in self.selected(&run.draft, keys) {
            run.budget.visit(keys)?;
            is_empty = false;
            if let Test::Predicate(_) = test {
                run.budget.evaluate()?;
            }
            if !test.holds(Some(&record), self.state.now, self.state.version.version) {
                return Ok(false);
            }
        }
        Ok(!is_empty || test.holds(None, self.state.now, self.state.version.version))
    }

    fn operation(&self, run: &mut Run, operation: &Operation) -> Result<OperationResult, Rejection> {
        match operation {
            Operation::Get { keys, limit } => self.read(run, keys, *limit),
            Operation::Put {
                item,
                return_previous,
            } => {
                let current = self.drafted(&run.draft, &item.key).filter(|_| *return_previous);
                let previous = match current {
                    Some(current) => Some(run.budget.answer(&current)?),
                    None => None,
                };
                let added = self.added(run, item)?;
                self.put_step(run, added.as_ref().unwrap_or(item))?;
                Ok(OperationResult::Written { previous })
            }
            Operation::Delete {
                keys,
                return_previous,
            } => self.remove(run, keys, *return_previous),
            Operation::Touch(TouchItem { key, lifetime }) => {
                let outcome = self.draft_touch(&mut run.draft, key, *lifetime)?;
                Ok(OperationResult::Touched(outcome))
            }
            Operation::Txn(txn) => Ok(OperationResult::Txn(self.run_txn(run, txn, true)?)),
        }
    }

    /// Returns the put of the sum, if this put is an add.
    fn added(&self, run: &Run, item: &PutItem) -> Result<Option<PutItem>, Rejection> {
        if run.adds.binary_search(&item.key).is_err() {
            return Ok(None);
        }
        let is_document = item.value.format() == ValueFormat::Document && !item.value.is_packed();
        let amount = is_document.then(|| decode_integer(item.value.bytes())).flatten();
        let reason = InvalidValueReason::NotAnInteger;
        let amount = amount.ok_or(Rejection::InvalidValue { reason })?;
        let (_, value) = sum(self.drafted(&run.draft, &item.key).as_ref(), amount)?;
        Ok(Some(PutItem {
            value,
            ..item.clone()
        }))
    }

    fn put_step(&self, run: &mut Run, item: &PutItem) -> Result<(), Rejection> {
        if run.keeps_lifetime
            && item.lifetime == Lifetime::Forever
            && let Some(current) = self.drafted(&run.draft, &item.key)
        {
            let ends = (current.expires_at(), current.lease());
            self.check_value(item.value.as_ref())?;
            return self.draft_record(&mut run.draft, &item.key, &item.value, ends);
        }
        self.draft_put(&mut run.draft, item)
    }

    fn read(&self, run: &mut Run, keys: &Keys, limit: Option<u64>) -> Result<OperationResult, Rejection> {
        let limit = limit.map_or(usize::MAX, |limit| usize::try_from(limit).unwrap_or(usize::MAX));
        let mut records = Vec::new();
        for record in self.selected(&run.draft, keys) {
            if records.len() >= limit {
                return Ok(OperationResult::Records { records, more: true });
            }
            run.budget.visit(keys)?;
            records.push(run.budget.answer(&record)?);
        }
        Ok(OperationResult::Records { records, more: false })
    }

    fn remove(
        &self,
        run: &mut Run,
        keys: &Keys,
        return_previous: bool,
    ) -> Result<OperationResult, Rejection> {
        let (mut doomed, mut previous) = (Vec::new(), Vec::new());
        for record in self.selected(&run.draft, keys) {
            run.budget.visit(keys)?;
            doomed.push(record.to_key());
            if return_previous {
                previous.push(run.budget.answer(&record)?);
            }
        }
        for key in &doomed {
            self.draft_delete(&mut run.draft, key);
        }
        let count = bytes(doomed.len());
        Ok(OperationResult::Deleted { count, previous })
    }

    /// Returns the records of these keys as the draft leaves them, in order.
    fn selected<'a>(&'a self, draft: &'a Draft, keys: &'a Keys) -> Selected<'a> {
        match keys {
            Keys::One(key) => Selected::One(self.drafted(draft, key)),
            Keys::Range(range) => Selected::Range(self.drafted_range(draft, range)),
        }
    }
}

/// Returns the range of a transaction that deletes it, and does nothing else.
fn only_deleted_range(txn: &Txn) -> Option<&KeyRange> {
    let [
        Operation::Delete {
            keys: Keys::Range(range),
            return_previous: false,
        },
    ] = txn.success.as_slice()
    else {
        return None;
    };
    (txn.compares.is_empty() && !range.is_empty()).then_some(range)
}

/// See [`Store::selected`].
enum Selected<'a> {
    One(Option<RecordRef<'a>>),
    Range(DraftedRange<'a>),
}

impl<'a> Iterator for Selected<'a> {
    type Item = RecordRef<'a>;

    fn next(&mut self) -> Option<RecordRef<'a>> {
        match self {
            Self::One(record) => record.take(),
            Self::Range(range) => range.next(),
        }
    }
}

impl Test {
    /// Returns whether the test holds for the stored record.
    fn holds(&self, current: Option<&RecordRef<'_>>, now: Timestamp, machine: MachineVersion) -> bool {
        let number = |number: fn(&RecordRef<'_>) -> u64| current.map_or(0, number);
        match self {
            Self::Value(operator, value) => {
                current.is_some_and(|current| value_holds(*operator, current, value))
            }
            Self::ModRevision(operator, revision) => {
                operator.holds(number(|record| record.mod_revision().get()), revision.get())
            }
            Self::CreateRevision(operator, revision) => {
                operator.holds(number(|record| record.create_revision().get()), revision.get())
            }
            Self::Version(operator, version) => operator.holds(number(|record| record.version()), *version),
            Self::Lease(operator, lease) => operator.holds(
                number(|record| record.lease().map_or(0, LeaseId::get)),
                lease.get(),
            ),
            Self::Exists(exists) => *exists == current.is_some(),
            Self::Predicate(expression) => {
                current.is_some_and(|current| expression.holds(&Scope::of(current, now).in_version(machine)))
            }
        }
    }
}

/// D-DATA-13: values of different formats are never equal, and have no order.
fn value_holds(operator: Operator, current: &RecordRef<'_>, value: &Value) -> bool {
    if current.format() != value.format() {
        return matches!(operator, Operator::NotEqual);
    }
    let stored = current.stored();
    let differs = match operator {
        // Values of different lengths are not equal, so their bytes are not compared.
        Operator::Equal | Operator::NotEqual => stored.raw_len() != value.bytes().len(),
        Operator::Less | Operator::Greater => false,
    };
    if differs {
        return matches!(operator, Operator::NotEqual);
    }
    // No test holds for a corrupt value.
    let order = stored.compare(value.bytes());
    order.is_ok_and(|order| operator.holds(order, Ordering::Equal))
}
