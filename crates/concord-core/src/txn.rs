//! Transactions: compares decide which of two lists of operations is performed, all at one revision.
//!
//! Operations are performed in order. Each read, and each compare of a nested transaction, sees the writes
//! before it. A key changes at most once, to its content after the last write. A key that is created and
//! deleted again is not a change. All other semantics follow etcd.

#[doc(hidden)]
pub mod extension;

use alloc::boxed::Box;
use alloc::vec::Vec;

use self::extension::Extension;
use crate::command::{PutItem, TouchItem};
use crate::expr::Expression;
use crate::ids::{LeaseId, Revision};
use crate::key::{Key, KeyRange};
use crate::record::StoredRecord;
use crate::reply::TouchOutcome;
use crate::value::Value;

/// A transaction: performs `success` if all compares hold, otherwise `failure`. A compare that does not hold
/// is a normal result, not an error. If one operation is rejected, the whole transaction is rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions, all of which must hold. An empty list holds. At most
    /// [`TXN_COMPARES_MAX`](crate::limits::TXN_COMPARES_MAX).
    pub compares: Vec<Compare>,
    /// Performed if all compares hold. At most [`TXN_OPERATIONS_MAX`](crate::limits::TXN_OPERATIONS_MAX).
    pub success: Vec<Operation>,
    /// Performed if a compare does not hold. At most
    /// [`TXN_OPERATIONS_MAX`](crate::limits::TXN_OPERATIONS_MAX).
    pub failure: Vec<Operation>,
    /// Lookups, counts and adds, from machine version 6. A nested transaction with an extension is malformed.
    #[doc(hidden)]
    pub extension: Option<Box<Extension>>,
}

/// One key or a range of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Keys {
    /// This key.
    One(Key),
    /// All existing keys in this range.
    Range(KeyRange),
}

/// A condition on stored records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Compare {
    /// The keys to test. The test must hold for every existing key of a range. If there is none, it is
    /// evaluated as for an absent key.
    pub keys: Keys,
    /// The test.
    pub test: Test,
}

/// A test of a record. For an absent key all numbers are 0, and no test of its value holds, not even
/// [`Operator::NotEqual`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Test {
    /// Compares the value with this one. Values of different formats are not equal and have no order. Text
    /// and binary values are ordered bytewise; documents have no order.
    Value(Operator, Value),
    /// Compares the revision of the last write.
    ModRevision(Operator, Revision),
    /// Compares the revision at which the key was created.
    CreateRevision(Operator, Revision),
    /// Compares the number of writes since the key was created.
    Version(Operator, u64),
    /// Compares the id of the lease, which is 0 if the key has none.
    Lease(Operator, LeaseId),
    /// Tests whether the key exists (`true`) or is absent (`false`).
    Exists(bool),
    /// Tests whether the expression is true for the record. It counts as false if there is no record or if
    /// its evaluation fails. A transaction may evaluate at most
    /// [`TXN_EVALUATIONS_MAX`](crate::limits::TXN_EVALUATIONS_MAX) expressions.
    Predicate(Expression),
}

/// The relation that must hold between the stored and the given value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// Both are equal.
    Equal,
    /// Both differ.
    NotEqual,
    /// The stored value is less than the given one.
    Less,
    /// The stored value is greater than the given one.
    Greater,
}

/// An operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Reads records, in key order.
    Get {
        /// The keys to read.
        keys: Keys,
        /// The maximum number of records; `None` means no limit.
        limit: Option<u64>,
    },
    /// Stores a value.
    Put {
        /// The key, value and lifetime.
        item: PutItem,
        /// Whether the result contains the record that was replaced.
        return_previous: bool,
    },
    /// Deletes keys.
    Delete {
        /// The keys to delete.
        keys: Keys,
        /// Whether the result contains the deleted records.
        return_previous: bool,
    },
    /// Replaces a lifetime. If the key is absent, this changes nothing, and the result says so.
    Touch(TouchItem),
    /// Performs a nested transaction.
    Txn(Txn),
}

/// The outcome of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnOutcome {
    /// Whether all compares held.
    pub succeeded: bool,
    /// The results of the performed operations, in order.
    pub results: Vec<OperationResult>,
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperationResult {
    /// The records that were read.
    Records {
        /// The records in key order.
        records: Vec<StoredRecord>,
        /// Whether the limit cut off further records.
        more: bool,
    },
    /// The value was stored.
    Written {
        /// The replaced record, if the operation asked for it and the key existed.
        previous: Option<StoredRecord>,
    },
    /// The keys are absent now.
    Deleted {
        /// The number of deleted keys.
        count: u64,
        /// The deleted records, if the operation asked for them.
        previous: Vec<StoredRecord>,
    },
    /// The outcome of a touch.
    Touched(TouchOutcome),
    /// The outcome of a nested transaction.
    Txn(TxnOutcome),
}

impl Operator {
    /// Returns whether the relation holds between a stored and a given value.
    pub(crate) fn holds<T: Ord>(self, stored: T, given: T) -> bool {
        match self {
            Self::Equal => stored == given,
            Self::NotEqual => stored != given,
            Self::Less => stored < given,
            Self::Greater => stored > given,
        }
    }

    /// Returns whether the operator depends on an order.
    pub(crate) const fn is_order(self) -> bool {
        match self {
            Self::Equal | Self::NotEqual => false,
            Self::Less | Self::Greater => true,
        }
    }
}
