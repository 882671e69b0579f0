//! Parses transactions and checks their shape, as etcd does before it applies them.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use concord_core::limits::WIDE_TXN_PARTS_MAX;
use concord_core::{Key, Keys, Operator, Value};
use tonic::Status;

use crate::error::EtcdError;
use crate::kv::query::{Query, key_within, keys_of};
use crate::kv::value::forms_of;
use crate::kv::write::check_put;
use crate::limits::RequestLimits;
use crate::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{Compare, PutRequest, RequestOp, TxnRequest};

/// A transaction with valid parts.
#[derive(Debug)]
pub(super) struct Tree {
    pub(super) conditions: Vec<Condition>,
    pub(super) success: Vec<Step>,
    pub(super) failure: Vec<Step>,
}

/// An operation of a transaction.
#[derive(Debug)]
pub(super) enum Step {
    Range(Query),
    Put { key: Key, request: PutRequest },
    Delete { keys: Keys, prev_kv: bool },
    Txn(Tree),
}

/// A compare. It must hold for all records of its keys, or for an absent record if there is none.
#[derive(Debug)]
pub(super) struct Condition {
    pub(super) keys: Keys,
    pub(super) operator: Operator,
    pub(super) given: Given,
}

/// The number or value that a compare expects.
#[derive(Debug)]
pub(super) enum Given {
    /// A number, which is 0 for an absent record.
    Number(Number, i128),
    /// A value. No compare of it holds for an absent record.
    Value {
        bytes: Bytes,
        /// The stored values that are equal to it, if the compare is about equality.
        forms: Vec<Value>,
    },
}

/// A number of a record.
#[derive(Clone, Copy, Debug)]
pub(super) enum Number {
    Version,
    CreateRevision,
    ModRevision,
    Lease,
}

impl Tree {
    pub(super) fn new(request: TxnRequest, limits: RequestLimits) -> Result<Self, Status> {
        let tree = Self::part(request, limits, &mut 0)?;
        changes(&tree.success)?;
        changes(&tree.failure)?;
        Ok(tree)
    }

    /// Parses a transaction within the limits that the transactions around it have left.
    fn part(request: TxnRequest, limits: RequestLimits, parts: &mut usize) -> Result<Self, Status> {
        let lists = [
            request.compare.len(),
            request.success.len(),
            request.failure.len(),
        ];
        let longest = lists.into_iter().max().unwrap_or_default();
        *parts += lists.into_iter().sum::<usize>();
        let Some(operations) = limits
            .operations
            .checked_sub(longest)
            .filter(|_| *parts <= WIDE_TXN_PARTS_MAX)
        else {
            return Err(EtcdError::TooManyOperations.into());
        };
        let left = RequestLimits { operations, ..limits };
        let conditions = request.compare.into_iter().map(Condition::new);
        let conditions = conditions.collect::<Result<_, _>>()?;
        let mut steps = |steps: Vec<RequestOp>| -> Result<Vec<Step>, Status> {
            steps
                .into_iter()
                .map(|step| Step::new(step, left, parts))
                .collect()
        };
        Ok(Self {
            conditions,
            success: steps(request.success)?,
            failure: steps(request.failure)?,
        })
    }

    /// Returns all steps of both branches, without those of nested transactions.
    pub(super) fn steps(&self) -> impl Iterator<Item = &Step> {
        self.success.iter().chain(&self.failure)
    }

    pub(super) fn branch(&self, succeeded: bool) -> &[Step] {
        if succeeded { &self.success } else { &self.failure }
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.steps().all(|step| match step {
            Step::Range(_) => true,
            Step::Put { .. } | Step::Delete { .. } => false,
            Step::Txn(tree) => tree.is_read_only(),
        })
    }

    /// Appends the keys that the transaction reads, of both branches.
    pub(super) fn reads(&self, all: &mut Vec<Keys>) {
        all.extend(self.conditions.iter().map(|condition| condition.keys.clone()));
        for step in self.steps() {
            match step {
                Step::Range(query) => all.push(query.keys.clone()),
                Step::Put { key, request } if request.ignore_value || request.ignore_lease => {
                    all.push(Keys::One(key.clone()));
                }
                Step::Put { .. } | Step::Delete { .. } => {}
                Step::Txn(tree) => tree.reads(all),
            }
        }
    }
}

impl Step {
    /// Returns the keys that the step itself can change.
    pub(super) fn written(&self) -> Option<Keys> {
        match self {
            Self::Put { key, .. } => Some(Keys::One(key.clone())),
            Self::Delete { keys, .. } => Some(keys.clone()),
            Self::Range(_) | Self::Txn(_) => None,
        }
    }

    fn new(step: RequestOp, limits: RequestLimits, parts: &mut usize) -> Result<Self, Status> {
        // etcd answers a step without a request in the same way.
        let request = step.request.ok_or(EtcdError::KeyNotFound)?;
        Ok(match request {
            Request::RequestRange(request) => Self::Range(Query::new(request)?),
            Request::RequestPut(request) => {
                check_put(&request)?;
                let key = key_within(request.key.clone(), limits.key_bytes)?;
                Self::Put { key, request }
            }
            Request::RequestDeleteRange(request) => Self::Delete {
                keys: keys_of(request.key, request.range_end)?,
                prev_kv: request.prev_kv,
            },
            Request::RequestTxn(request) => Self::Txn(Tree::part(request, limits, parts)?),
        })
    }
}

impl Condition {
    fn new(compare: Compare) -> Result<Self, Status> {
        let keys = keys_of(compare.key, compare.range_end)?;
        let unknown = |_| Status::invalid_argument("etcdserver: unknown target or result of a compare");
        let target = CompareTarget::try_from(compare.target).map_err(unknown)?;
        let operator = match CompareResult::try_from(compare.result).map_err(unknown)? {
            CompareResult::Equal => Operator::Equal,
            CompareResult::Greater => Operator::Greater,
            CompareResult::Less => Operator::Less,
            CompareResult::NotEqual => Operator::NotEqual,
        };
        // Without a number or value for its target, the compare expects 0 or an empty value.
        let given = match (target, compare.target_union) {
            (CompareTarget::Version, Some(TargetUnion::Version(given))) => {
                Given::Number(Number::Version, given.into())
            }
            (CompareTarget::Version, _) => Given::Number(Number::Version, 0),
            (CompareTarget::Create, Some(TargetUnion::CreateRevision(given))) => {
                Given::Number(Number::CreateRevision, given.into())
            }
            (CompareTarget::Create, _) => Given::Number(Number::CreateRevision, 0),
            (CompareTarget::Mod, Some(TargetUnion::ModRevision(given))) => {
                Given::Number(Number::ModRevision, given.into())
            }
            (CompareTarget::Mod, _) => Given::Number(Number::ModRevision, 0),
            (CompareTarget::Lease, Some(TargetUnion::Lease(given))) => match operator {
                // The store has a negative id as a number above all positive ones.
                Operator::Equal | Operator::NotEqual => {
                    Given::Number(Number::Lease, given.cast_unsigned().into())
                }
                Operator::Less | Operator::Greater => Given::Number(Number::Lease, given.into()),
            },
            (CompareTarget::Lease, _) => Given::Number(Number::Lease, 0),
            (CompareTarget::Value, Some(TargetUnion::Value(value))) => Given::value(operator, value),
            (CompareTarget::Value, _) => Given::value(operator, Bytes::new()),
        };
        Ok(Self {
            keys,
            operator,
            given,
        })
    }
}

impl Given {
    fn value(operator: Operator, bytes: Bytes) -> Self {
        let forms = match operator {
            Operator::Equal | Operator::NotEqual => forms_of(&bytes),
            Operator::Less | Operator::Greater => Vec::new(),
        };
        Self::Value { bytes, forms }
    }
}

/// The keys that a list of steps can change.
#[derive(Default)]
struct Changes<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: Vec<&'a Keys>,
}

/// Returns the keys that these steps can change. No key may be put twice, or put and deleted, unless only one of both
/// can happen.
fn changes(steps: &[Step]) -> Result<Changes<'_>, EtcdError> {
    let mut all = Changes::default();
    for step in steps {
        match step {
            Step::Range(_) => {}
            Step::Put { key, .. } => all.add(Changes {
                puts: BTreeSet::from([key.as_bytes()]),
                deletes: Vec::new(),
            })?,
            Step::Delete { keys, .. } => all.add(Changes {
                puts: BTreeSet::new(),
                deletes: vec![keys],
            })?,
            Step::Txn(tree) => {
                let (mut either, other) = (changes(&tree.success)?, changes(&tree.failure)?);
                either.puts.extend(other.puts);
                either.deletes.extend(other.deletes);
                all.add(either)?;
            }
        }
    }
    Ok(all)
}

impl<'a> Changes<'a> {
    fn add(&mut self, other: Changes<'a>) -> Result<(), EtcdError> {
        let is_repeated = other.puts.iter().any(|key| self.puts.contains(key));
        if is_repeated || deletes_one(&self.deletes, &other.puts) || deletes_one(&other.deletes, &self.puts) {
            return Err(EtcdError::DuplicateKey);
        }
        self.puts.extend(other.puts);
        self.deletes.extend(other.deletes);
        Ok(())
    }
}

fn deletes_one(deletes: &[&Keys], puts: &BTreeSet<&[u8]>) -> bool {
    !puts.is_empty()
        && deletes.iter().any(|keys| match keys {
            Keys::One(key) => puts.contains(key.as_bytes()),
            Keys::Range(range) if range.is_empty() => false,
            Keys::Range(range) => {
                let end = range.end().map_or(Bound::Unbounded, Bound::Excluded);
                let mut within = puts.range::<[u8], _>((Bound::Included(range.start()), end));
                within.next().is_some()
            }
        })
}
