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
use tonic::Status;

use super::tree::{Step, Tree};
use crate::error::{EtcdError, status};
use crate::kv::range::read_within;
use crate::kv::select::Budget;
use crate::kv::value_of;
use crate::kv::write::{check_lease, kept, lifetime};
use crate::pb::etcdserverpb::RangeResponse;

#[derive(Debug, Default)]
pub(super) struct Draft {
    guards: Vec<Compare>,
    operations: Vec<Operation>,
    /// Whether each transaction on the path succeeds, in the order in which they are performed.
    path: VecDeque<bool>,
    /// The answers to reads of earlier revisions, which no write can change.
    past: VecDeque<RangeResponse>,
    /// The first error of such a read. Errors of puts come first, as in etcd.
    unreadable: Option<Status>,
}

impl Draft {
    /// Returns the draft of a transaction, or `None` if its reads exceed the budget.
    pub(super) fn new(tree: &Tree, view: &ReadView, mut budget: Budget) -> Result<Option<Self>, Status> {
        let mut draft = Self::default();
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
        self.path.push_back(succeeded);
        for step in tree.branch(succeeded) {
            // The results of compares may be wrong now, and the wrong branch could be rejected for a reason of its own.
            if budget.is_spent() {
                return Ok(());
            }
            match step {
                Step::Range(query) if query.revision.is_some() => match read_within(budget, view, query) {
                    Ok(answer) => self.past.extend(answer),
                    Err(error) => {
                        self.unreadable.get_or_insert(status(&error));
                    }
                },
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
        }
        Ok(())
    }

    /// Returns the transaction to apply, the path and the answers from the past.
    pub(super) fn into_parts(self) -> (Txn, VecDeque<bool>, VecDeque<RangeResponse>) {
        (nested(self.guards, self.operations), self.path, self.past)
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
        })];
    }
    Txn {
        compares: guards,
        success: operations,
        failure: Vec::new(),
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
