//! Drafts: transactions of which a view has decided the branches.
//!
//! In etcd all compares see the state before the transaction, also those of nested transactions. In the store, a nested
//! transaction sees the writes before it. A draft therefore has only one level: guards that all hold in the state before
//! the transaction, and the operations of the branches that they select. If a guard does not hold when the draft is
//! applied, nothing happens, and a newer view decides again.

use std::collections::VecDeque;

use concord_core::limits::{TXN_COMPARES_MAX, TXN_DEPTH_MAX, TXN_OPERATIONS_MAX};
use concord_core::txn::{Operation, OperationResult, Test, TxnOutcome};
use concord_core::{Compare, Keys, Operator, PutItem, ReadView, Txn};
use concord_kv::Error;
use tonic::Status;

use super::later::{self, Around};
use super::tree::{Step, Tree};
use crate::error::{EtcdError, status};
use crate::kv::query::Query;
use crate::kv::range::read_within;
use crate::kv::select::Budget;
use crate::kv::value_of;
use crate::kv::write::{check_lease, kept, lifetime};
use crate::pb::etcdserverpb::RangeResponse;

/// Who reads the ranges of a transaction with writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::kv) enum Reader {
    /// The store returns all records of each range.
    Store,
    /// This node reads them from the history, with their options: see [`later`].
    Node,
}

#[derive(Debug)]
pub(super) struct Draft {
    guards: Vec<Compare>,
    operations: Vec<Operation>,
    decided: Decided,
    /// The first error of a read. Errors of puts come first, as in etcd.
    unreadable: Option<Status>,
}

/// What the answer needs beside the results of the store.
#[derive(Debug)]
pub(super) struct Decided {
    pub(super) reader: Reader,
    /// Whether each transaction on the path succeeds, in the order in which they are performed.
    pub(super) path: VecDeque<bool>,
    /// The answers to the ranges that the store does not read, in order.
    pub(super) ranges: VecDeque<RangeResponse>,
    /// The ranges to read after the transaction: the place in `ranges`, and the number of writes before it.
    pending: Vec<(usize, Query, usize)>,
    /// The keys of all writes, in order. Only for [`Reader::Node`].
    written: Vec<Keys>,
}

impl Decided {
    pub(super) fn new(reader: Reader, path: VecDeque<bool>) -> Self {
        Self {
            reader,
            path,
            ranges: VecDeque::new(),
            pending: Vec::new(),
            written: Vec::new(),
        }
    }

    /// Reads the pending ranges. Returns `None` if they have grown too much, or their history is compacted.
    pub(super) fn read_pending(mut self, view: &ReadView, around: Around) -> Option<Self> {
        let mut budget = Budget::APPLIED;
        for (place, query, writes) in &self.pending {
            let answer = later::read(&mut budget, view, query, self.written.get(..*writes)?, around);
            *self.ranges.get_mut(*place)? = answer.ok()??;
        }
        Some(self)
    }
}

impl Draft {
    /// Returns the draft of a transaction, or `None` if its reads exceed the budget.
    pub(super) fn new(
        tree: &Tree,
        view: &ReadView,
        reader: Reader,
        mut budget: Budget,
    ) -> Result<Option<Self>, Status> {
        let mut draft = Self {
            guards: Vec::new(),
            operations: Vec::new(),
            decided: Decided::new(reader, VecDeque::new()),
            unreadable: None,
        };
        draft.add(tree, view, &mut budget)?;
        if budget.is_spent() {
            return Ok(None);
        }
        match draft.unreadable.take() {
            Some(unreadable) => Err(unreadable),
            None => Ok(Some(draft)),
        }
    }

    /// Adds a transaction. The draft is void if the budget is spent.
    fn add(&mut self, tree: &Tree, view: &ReadView, budget: &mut Budget) -> Result<(), Status> {
        let begin = self.guards.len();
        let mut succeeded = true;
        for condition in &tree.conditions {
            let last = self.guards.len();
            if !condition.check(view, budget, &mut self.guards) {
                // One compare that fails decides alone.
                self.guards.drain(begin..last);
                succeeded = false;
                break;
            }
        }
        self.decided.path.push_back(succeeded);
        for step in tree.branch(succeeded) {
            // The results of compares may be wrong now, and the wrong branch could be rejected for a reason of its own.
            if budget.is_spent() {
                return Ok(());
            }
            match step {
                Step::Range(query) if query.revision.is_some() || self.decided.reader == Reader::Node => {
                    if let Err(error) = self.read(query, view, budget) {
                        self.unreadable.get_or_insert(status(&error));
                    }
                }
                Step::Put { key, request } if request.ignore_value || request.ignore_lease => {
                    // In a transaction, etcd looks for the key before the lease.
                    if view.get(key.as_bytes()).is_none() {
                        return Err(EtcdError::KeyNotFound.into());
                    }
                    let (found, value, lifetime) = kept(view, key, request)?;
                    self.guards.push(Compare {
                        keys: Keys::One(key.clone()),
                        test: Test::ModRevision(Operator::Equal, found),
                    });
                    let item = PutItem {
                        key: key.clone(),
                        value,
                        lifetime,
                    };
                    self.operations.push(Operation::Put {
                        item,
                        return_previous: request.prev_kv,
                    });
                }
                Step::Txn(tree) => self.add(tree, view, budget)?,
                Step::Range(_) | Step::Put { .. } | Step::Delete { .. } => {
                    if let Step::Put { request, .. } = step {
                        check_lease(view, lifetime(request.lease))?;
                    }
                    self.operations.extend(operation(step));
                }
            }
            if self.decided.reader == Reader::Node {
                self.decided.written.extend(step.written());
            }
        }
        Ok(())
    }

    /// Reads an earlier revision, which no write can change. For a current range, only checks that it fits the budget.
    fn read(&mut self, query: &Query, view: &ReadView, budget: &mut Budget) -> Result<(), Error> {
        let decided = &mut self.decided;
        if query.revision.is_some() {
            decided.ranges.extend(read_within(budget, view, query)?);
            return Ok(());
        }
        let (before, after) = (view.revision(), view.revision());
        later::read(budget, view, query, &decided.written, Around { before, after })?;
        decided
            .pending
            .push((decided.ranges.len(), query.clone(), decided.written.len()));
        decided.ranges.push_back(RangeResponse::default());
        Ok(())
    }

    /// Returns the transaction to apply, and what its answer needs.
    pub(super) fn into_parts(self) -> (Txn, Decided) {
        (nested(self.guards, self.operations), self.decided)
    }
}

/// Returns a transaction that performs the operations if all guards hold. Long lists are spread over several levels,
/// with the operations in the innermost one, so that a cluster before machine version 4 accepts them.
fn nested(mut guards: Vec<Compare>, mut operations: Vec<Operation>) -> Txn {
    let mut levels = 1;
    if operations.len() > TXN_OPERATIONS_MAX {
        levels += 1;
        let mut parts = Vec::new();
        while !operations.is_empty() {
            let success = operations
                .drain(..operations.len().min(TXN_OPERATIONS_MAX))
                .collect();
            parts.push(Operation::Txn(Txn {
                success,
                ..Txn::default()
            }));
        }
        operations = parts;
    }
    while guards.len() > TXN_COMPARES_MAX && levels < TXN_DEPTH_MAX {
        levels += 1;
        let compares = guards.split_off(guards.len() - TXN_COMPARES_MAX);
        operations = vec![Operation::Txn(Txn {
            compares,
            success: operations,
            failure: Vec::new(),
            extension: None,
        })];
    }
    Txn {
        compares: guards,
        success: operations,
        failure: Vec::new(),
        extension: None,
    }
}

/// Returns the results of the operations of a draft, or `None` if a guard did not hold.
pub(super) fn results(outcome: TxnOutcome) -> Option<Vec<OperationResult>> {
    if !outcome.succeeded {
        return None;
    }
    let mut all = Vec::with_capacity(outcome.results.len());
    for result in outcome.results {
        match result {
            OperationResult::Txn(nested) => all.extend(results(nested)?),
            OperationResult::Records { .. }
            | OperationResult::Written { .. }
            | OperationResult::Deleted { .. }
            | OperationResult::Touched(_) => all.push(result),
        }
    }
    Some(all)
}

/// Returns the operation of the store for a step, but `None` for a nested transaction.
pub(super) fn operation(step: &Step) -> Option<Operation> {
    Some(match step {
        // The answer has the number of all records, so a limit applies later.
        Step::Range(query) => Operation::Get {
            keys: query.keys.clone(),
            limit: None,
        },
        Step::Put { key, request } => Operation::Put {
            item: PutItem {
                key: key.clone(),
                value: value_of(request.value.clone()).into(),
                lifetime: lifetime(request.lease),
            },
            return_previous: request.prev_kv,
        },
        Step::Delete { keys, prev_kv } => Operation::Delete {
            keys: keys.clone(),
            return_previous: *prev_kv,
        },
        Step::Txn(_) => return None,
    })
}
