//! Transactions: check conditions, and then perform one of two lists of operations, all at one revision.
//!
//! ```no_run
//! use concord_client::txn::key;
//!
//! # async fn example(db: concord_client::Concord) -> Result<(), concord_client::Error> {
//! let moved = db
//!     .txn()
//!     .when(key("job:1").is_absent())
//!     .then(key("job:1").put("queued"))
//!     .otherwise(key("job:1").get())
//!     .await?;
//! assert!(moved.succeeded || moved.records(0).len() == 1);
//! # Ok(())
//! # }
//! ```

use std::future::IntoFuture;
use std::time::Duration;

use concord_core::ids::{LeaseId, Revision};
use concord_core::record::Record;
use concord_handle::txn as full;
use concord_value::IntoValue;
use futures::future::{BoxFuture, FutureExt as _};

use crate::concord::Concord;
use crate::error::Error;

impl Concord {
    /// Starts a transaction: it checks conditions, and then performs one of two lists of operations at one revision.
    pub fn txn(&self) -> Txn<'_> {
        Txn {
            concord: self,
            compares: Vec::new(),
            success: Vec::new(),
            failure: Vec::new(),
        }
    }
}

/// A transaction. Await it to send it.
#[derive(Clone, Debug)]
#[must_use = "nothing happens until it is awaited"]
pub struct Txn<'a> {
    concord: &'a Concord,
    compares: Vec<When>,
    success: Vec<Step>,
    failure: Vec<Step>,
}

/// A condition on a key: see [`OneKey`].
#[derive(Clone, Debug)]
pub struct When(full::When);

/// An operation of a transaction: see [`OneKey`].
#[derive(Clone, Debug)]
pub struct Step(Operation);

#[derive(Clone, Debug)]
enum Operation {
    Put(full::PutStep),
    Touch(String, Duration),
    Other(full::Step),
    /// It was given this option, which it does not have.
    Without(&'static str),
}

/// A key in a transaction, from which conditions and operations are built.
#[derive(Clone, Debug)]
pub struct OneKey(String);

/// Returns a key for conditions and operations.
pub fn key(key: impl Into<String>) -> OneKey {
    OneKey(key.into())
}

impl OneKey {
    /// Requires that the key exists.
    pub fn exists(self) -> When {
        When(full::key(self.0).exists())
    }

    /// Requires that the key does not exist.
    pub fn is_absent(self) -> When {
        When(full::key(self.0).is_absent())
    }

    /// Requires that the last write of the key was at this revision.
    pub fn mod_revision_is(self, revision: Revision) -> When {
        When(full::key(self.0).mod_revision().is(revision))
    }

    /// Requires that the key has this value.
    pub fn value_is(self, value: impl IntoValue) -> When {
        When(full::key(self.0).value().is(value))
    }

    /// Requires that this expression is true for the record, such as `value.age >= 30`.
    pub fn holds(self, expression: &str) -> When {
        When(full::key(self.0).holds(expression))
    }

    /// Reads the key.
    pub fn get(self) -> Step {
        Step(Operation::Other(full::key(self.0).get()))
    }

    /// Stores a value.
    pub fn put(self, value: impl IntoValue) -> Step {
        Step(Operation::Put(full::key(self.0).put(value)))
    }

    /// Deletes the key.
    pub fn delete(self) -> Step {
        Step(Operation::Other(full::key(self.0).delete().into()))
    }

    /// Sets the TTL of the key.
    pub fn touch(self, ttl: Duration) -> Step {
        Step(Operation::Touch(self.0, ttl))
    }
}

impl Step {
    /// Sets the TTL of the stored value.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(match self.0 {
            Operation::Put(put) => Operation::Put(put.ttl(ttl)),
            Operation::Touch(key, _) => Operation::Touch(key, ttl),
            Operation::Other(_) | Operation::Without(_) => Operation::Without("TTL"),
        })
    }

    /// Attaches the key to a lease. When the lease expires or is revoked, the key is deleted.
    #[must_use]
    pub fn lease(self, lease: LeaseId) -> Self {
        Self(match self.0 {
            Operation::Put(put) => Operation::Put(put.lease(lease)),
            Operation::Touch(..) | Operation::Other(_) | Operation::Without(_) => Operation::Without("lease"),
        })
    }

    fn checked(self) -> Result<full::Step, concord_handle::Error> {
        match self.0 {
            Operation::Put(put) => Ok(put.into()),
            Operation::Touch(key, ttl) => Ok(full::key(key).touch(ttl)),
            Operation::Other(step) => Ok(step),
            Operation::Without(option) => {
                let message = format!("an operation that stores no value has no {option}");
                Err(concord_handle::Error::invalid_request(message))
            }
        }
    }
}

impl Txn<'_> {
    /// Adds a condition. All conditions must be true.
    pub fn when(mut self, question: When) -> Self {
        self.compares.push(question);
        self
    }

    /// Adds an operation for the case that all conditions are true.
    pub fn then(mut self, step: Step) -> Self {
        self.success.push(step);
        self
    }

    /// Adds an operation for the case that a condition is false.
    pub fn otherwise(mut self, step: Step) -> Self {
        self.failure.push(step);
        self
    }
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transacted {
    /// Whether all conditions were true.
    pub succeeded: bool,
    /// The revision of the writes, or the current one if the transaction changed nothing.
    pub revision: Revision,
    results: Vec<Vec<Record>>,
}

impl Transacted {
    /// Returns the records that the operation at this index has read. Empty if it has read none.
    pub fn records(&self, place: usize) -> &[Record] {
        self.results.get(place).map_or(&[], Vec::as_slice)
    }
}

impl<'a> IntoFuture for Txn<'a> {
    type Output = Result<Transacted, Error>;
    type IntoFuture = BoxFuture<'a, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        async move {
            let mut txn = self.concord.handle().txn();
            for compare in self.compares {
                txn = txn.when(compare.0);
            }
            for step in self.success {
                txn = txn.then(step.checked()?);
            }
            for step in self.failure {
                txn = txn.otherwise(step.checked()?);
            }
            let done = txn.await?;
            Ok(Transacted {
                succeeded: done.succeeded,
                revision: done.revision,
                results: (0..done.results.len())
                    .map(|place| done.records(place).to_vec())
                    .collect(),
            })
        }
        .boxed()
    }
}
