//! Transactions: compares select one of two lists of steps. All steps of the list run atomically, at one revision.
//!
//! ```
//! use concord_kv::txn::{key, prefix};
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let db = concord_kv::Concord::open(concord_kv::Config::at(directory.path())).await?;
//! let outcome = db
//!     .txn()
//!     .when(key("owner").is_absent())
//!     .then(key("owner").put("me"))
//!     .then(prefix("draft:").delete())
//!     .otherwise(key("owner").get())
//!     .await?;
//! if !outcome.succeeded {
//!     println!("another client owns it: {:?}", outcome.records(0));
//! }
//! # db.shutdown().await?;
//! # Ok(())
//! # }
//! ```

use std::time::Duration;

use bytes::Bytes;
use concord_core::command::{Command, Lifetime, TouchItem};
use concord_core::ids::{LeaseId, Revision, Timestamp};
use concord_core::index::IndexName;
use concord_core::key::{Key, KeyRange};
use concord_core::options::{CompressionMode, ReadPlan};
use concord_core::record::{Record, StoredRecord};
use concord_core::reply::{Reply, RequestPart, TouchOutcome};
use concord_core::request::Request;
use concord_core::txn::extension::{Extension, IndexRules};
use concord_core::txn::{Compare, Keys, Operation, OperationResult, Operator, Test, Txn, TxnOutcome};
use concord_core::view::IndexRequest;
use concord_query::IndexCursor;
use serde::Serialize;

use super::bulk::Item;
use super::condition::Predicate;
use super::convert::{IntoValue, ttl_millis};
use super::text_times::TimedSteps;
use super::write::{Stores, Write, WriteKind, key_of, parts, unexpected_reply};
use super::{Concord, LookupPage, by_backend, call, spans};
use crate::error::Error;
use concord_value::Doc;

/// # Transactions of compares and steps
impl Concord {
    /// Starts a transaction: see [`crate::txn`] for its parts. If a compare is false, that is an answer, not an
    /// error. Each step sees the writes of the steps before it. All writes share one revision.
    ///
    /// # Errors
    ///
    /// Those of [`Concord::put`]; `batch_too_large`. The number `compare`, `success` or `failure` of the error is the
    /// position of the invalid part. Nothing was written.
    ///
    /// A compare with a [`Time`](crate::table::Time) first runs as a query. If that meets a time in text, the transaction fails
    /// with `invalid_request`, and neither branch runs.
    ///
    /// # Consistency
    ///
    /// That of [`Concord::put`]. On an embedded handle, a transaction that has nothing but reads in [`Transaction::then`], and
    /// no idempotency key, is a `leader` read instead, which does not go through the log.
    pub fn txn(&self) -> Write<'_, Transaction> {
        self.draft(Transaction::new())
    }

    /// Reads keys and ranges at one revision, with one transaction. Unlike [`Concord::txn`], a remote handle sends it as a
    /// read: without a write id, which would cost a further request and an entry in the log.
    #[doc(hidden)]
    pub async fn read_together(&self, all: Vec<Keys>) -> Result<Transacted, Error> {
        let gets = all.into_iter().map(|keys| Operation::Get { keys, limit: None });
        let mut request = Request::from(Command::Txn(Txn {
            success: gets.collect(),
            ..Txn::default()
        }));
        request.admit_long_lists();
        let timeout = self.request_timeout();
        let packing = CompressionMode::Configured;
        let reading = Box::pin(async move {
            by_backend! { self.answering(),
                local => local.service().perform(local.caller(), request, packing, timeout).await,
                remote => remote.read_txn(&request, packing, timeout).await,
            }
        });
        let reply = spans::within("txn", reading).await;
        Transaction::answer(reply?).ok_or_else(unexpected_reply)
    }

    /// Runs a transaction with the limits of a closure's commit. It succeeds only if each range has its number of keys.
    #[doc(hidden)]
    pub async fn transact_with_counts(
        &self,
        txn: Transaction,
        counts: Vec<(KeyRange, u64)>,
    ) -> Result<Transacted, Error> {
        let mut txn = txn.into_txn()?;
        if !counts.is_empty() {
            let extension = Extension::new(Revision::EMPTY, Vec::new(), counts, Vec::new());
            txn.extension = Some(Box::new(extension));
        }
        let mut request = Request::from(Command::Txn(txn));
        request.admit_long_lists();
        let reply = self.send(request, self.request_timeout()).await?;
        Transaction::answer(reply).ok_or_else(unexpected_reply)
    }

    /// Reads one page of a lookup for a closure: the records with these keys, and the rules of the index.
    pub(crate) fn lookup_rows(
        &self,
        plan: ReadPlan,
        request: IndexRequest,
        keys: KeyRange,
        cursor: Option<IndexCursor>,
    ) -> super::Operation<'_, Result<(IndexRules, LookupPage), Error>> {
        call::lookup_rows(self, plan, request, keys, cursor)
    }

    /// Returns whether the arithmetic of an index mixes integers and floats. The rules of [`Self::lookup_rows`] do not say.
    pub(crate) fn index_mixes_numbers(
        &self,
        name: IndexName,
        keys: KeyRange,
    ) -> super::Operation<'_, Result<bool, Error>> {
        call::index_mixes_numbers(self, self.read_plan(), name, keys)
    }
}

/// A transaction, on its own or as a step of another one.
#[derive(Clone, Debug, Default)]
#[must_use = "a transaction does nothing until it is part of a request"]
pub struct Transaction {
    compares: Vec<Result<Compare, Error>>,
    success: Vec<Result<Operation, Error>>,
    failure: Vec<Result<Operation, Error>>,
    /// The condition without which no step runs, and the error if it is false.
    fence: Option<(When, Box<Error>)>,
    /// The queries for the compares that have a `Time`, including those of nested transactions.
    checking_queries: Vec<TimedSteps>,
}

impl Transaction {
    /// Creates a transaction without compares and steps. Without compares, the steps of [`Transaction::then`] run.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a compare. The transaction succeeds only if all compares are true.
    pub fn when(mut self, condition: impl Into<When>) -> Self {
        let condition: When = condition.into();
        if let Ok(keys) = &condition.keys {
            self.checking_queries
                .extend(condition.predicate.checking_query(keys));
        }
        self.compares.push(condition.into_compare());
        self
    }

    /// Adds a step that runs if all compares are true.
    pub fn then(mut self, step: impl Into<Step>) -> Self {
        let step: Step = step.into();
        self.checking_queries.extend(step.checking_queries);
        self.success.push(step.operation);
        self
    }

    /// Adds a step that runs if a compare is false.
    pub fn otherwise(mut self, step: impl Into<Step>) -> Self {
        let step: Step = step.into();
        self.checking_queries.extend(step.checking_queries);
        self.failure.push(step.operation);
        self
    }

    pub(super) fn into_txn(self) -> Result<Txn, Error> {
        let fence = self.fence.map(|(fence, _)| fence.into_compare());
        let mut txn = Txn {
            compares: parts(
                RequestPart::Compare,
                fence.clone().into_iter().chain(self.compares),
            )?,
            success: parts(RequestPart::Success, self.success.into_iter())?,
            failure: parts(RequestPart::Failure, self.failure.into_iter())?,
            extension: None,
        };
        // A false fence selects the other branch like any compare, so that branch asks again. The usual branch is not
        // nested, and keeps its limits and the positions in its errors.
        if let Some(fence) = fence {
            txn.failure = vec![Operation::Txn(Txn {
                compares: vec![fence?],
                success: txn.failure,
                failure: Vec::new(),
                extension: None,
            })];
        }
        Ok(txn)
    }
}

impl Write<'_, Transaction> {
    /// Lets the steps of both branches run only if this condition is true. Otherwise the write fails with `lost`.
    pub(crate) fn fenced(mut self, fence: impl Into<When>, lost: Error) -> Self {
        self.kind.fence = Some((fence.into(), Box::new(lost)));
        self
    }

    /// Adds a compare. The transaction succeeds only if all compares are true.
    pub fn when(mut self, condition: impl Into<When>) -> Self {
        self.kind = self.kind.when(condition);
        self
    }

    /// Adds a step that runs if all compares are true.
    pub fn then(mut self, step: impl Into<Step>) -> Self {
        self.kind = self.kind.then(step);
        self
    }

    /// Adds a step that runs if a compare is false.
    pub fn otherwise(mut self, step: impl Into<Step>) -> Self {
        self.kind = self.kind.otherwise(step);
        self
    }
}

impl Stores for Transaction {}

impl WriteKind for Transaction {
    type Answer = Transacted;

    fn command(self) -> Result<Command, Error> {
        self.into_txn().map(Command::Txn)
    }

    fn answer(reply: Reply) -> Option<Transacted> {
        let Reply::Txn { revision, outcome } = reply else {
            return None;
        };
        Transacted::new(revision, outcome)
    }

    fn checking_queries(&self) -> Vec<TimedSteps> {
        self.checking_queries.clone()
    }

    fn fence_error(&self) -> Option<Box<Error>> {
        self.fence.as_ref().map(|(_, lost)| lost.clone())
    }

    fn checked_answer(reply: Reply, lost: Option<Box<Error>>) -> Result<Transacted, Error> {
        let done = Self::answer(reply).ok_or_else(unexpected_reply)?;
        match lost {
            Some(lost) => done.behind_fence(*lost),
            None => Ok(done),
        }
    }
}

/// A compare of a transaction.
#[derive(Clone, Debug)]
pub struct When {
    keys: Result<Keys, Error>,
    /// `None` if the predicate is the test.
    test: Option<Result<Test, Error>>,
    predicate: Predicate,
}

impl When {
    /// Binds a name in the expression of this compare to a value. The value is data, whatever it contains: see
    /// [`Query::bind`](crate::query::Query::bind).
    #[must_use]
    pub fn bind(mut self, name: &str, value: impl Serialize) -> Self {
        self.predicate.bindings.bind(name, &value);
        self
    }

    fn into_compare(self) -> Result<Compare, Error> {
        let (keys, parsed) = (self.keys?, self.predicate.parse()?);
        let test = self.test.transpose()?.or(parsed.map(Test::Predicate));
        Ok(Compare {
            keys,
            test: test.expect("a compare has a test or an expression"),
        })
    }
}

/// A step of a transaction.
#[derive(Clone, Debug)]
pub struct Step {
    operation: Result<Operation, Error>,
    /// Those of a nested transaction.
    checking_queries: Vec<TimedSteps>,
}

impl Step {
    const fn of(operation: Result<Operation, Error>) -> Self {
        Self {
            operation,
            checking_queries: Vec::new(),
        }
    }
}

impl From<Transaction> for Step {
    fn from(mut nested: Transaction) -> Self {
        Self {
            checking_queries: std::mem::take(&mut nested.checking_queries),
            operation: nested.into_txn().map(Operation::Txn),
        }
    }
}

/// Selects one key, to compare, read or write it.
pub fn key(key: impl AsRef<[u8]>) -> OneKey {
    OneKey(key_of(key))
}

/// Selects all keys with this prefix, to compare, read or delete them.
pub fn prefix(prefix: impl AsRef<[u8]>) -> ManyKeys {
    ManyKeys(KeyRange::prefix(Bytes::copy_from_slice(prefix.as_ref())))
}

/// Selects all keys from `start` (inclusive) to `end` (exclusive).
pub fn between(start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> ManyKeys {
    let (start, end) = (start.as_ref(), end.as_ref());
    ManyKeys(KeyRange::between(
        Bytes::copy_from_slice(start),
        Bytes::copy_from_slice(end),
    ))
}

/// One key of a transaction: see [`key`].
#[derive(Clone, Debug)]
pub struct OneKey(Result<Key, Error>);

/// A range of keys of a transaction: see [`prefix`] and [`between`]. A compare must be true for every key in the
/// range. If the range is empty, the compare is evaluated as for an absent key.
#[derive(Clone, Debug)]
pub struct ManyKeys(KeyRange);

macro_rules! questions {
    () => {
        /// Is true if the key exists.
        pub fn exists(self) -> When {
            self.asks(Ok(Test::Exists(true)))
        }

        /// Is true if the key does not exist.
        pub fn is_absent(self) -> When {
            self.asks(Ok(Test::Exists(false)))
        }

        /// Is true if this expression is true for the record, such as `value.age >= 30`. If the key does not exist or
        /// the expression fails, it counts as false.
        pub fn holds(self, expression: &str) -> When {
            let predicate = Predicate {
                text: Some(expression.to_owned()),
                ..Predicate::default()
            };
            When {
                keys: self.into_keys(),
                test: None,
                predicate,
            }
        }

        /// Compares the value. For a key that does not exist, every comparison of its value is false.
        pub fn value(self) -> ValueQuestion {
            ValueQuestion(self.into_keys())
        }

        /// Compares the revision of the last write, which is 0 for an absent key.
        pub fn mod_revision(self) -> Question<Revision> {
            Question(self.into_keys(), Test::ModRevision)
        }

        /// Compares the revision at which the key was created, which is 0 for an absent key.
        pub fn create_revision(self) -> Question<Revision> {
            Question(self.into_keys(), Test::CreateRevision)
        }

        /// Compares the number of writes since the key was created, which is 0 for an absent key.
        pub fn version(self) -> Question<u64> {
            Question(self.into_keys(), Test::Version)
        }

        /// Compares the lease to which the key is attached, which is 0 without a lease.
        pub fn lease(self) -> Question<LeaseId> {
            Question(self.into_keys(), Test::Lease)
        }

        fn asks(self, test: Result<Test, Error>) -> When {
            asks(self.into_keys(), test)
        }
    };
}

fn asks(keys: Result<Keys, Error>, test: Result<Test, Error>) -> When {
    When {
        keys,
        test: Some(test),
        predicate: Predicate::default(),
    }
}

impl OneKey {
    questions!();

    /// Reads the key.
    pub fn get(self) -> Step {
        Step::of(self.into_keys().map(|keys| Operation::Get { keys, limit: None }))
    }

    /// Stores a value.
    pub fn put(self, value: impl IntoValue) -> PutStep {
        PutStep {
            item: Item::at(self.0, value),
            return_previous: false,
        }
    }

    /// Stores any serializable value as a document: see [`Concord::put_doc`].
    pub fn put_doc<T: Serialize + ?Sized>(self, document: &T) -> PutStep {
        self.put(Doc(document))
    }

    /// Deletes the key.
    pub fn delete(self) -> DeleteStep {
        DeleteStep {
            keys: self.into_keys(),
            return_previous: false,
        }
    }

    /// Sets a new time to live. If the key does not exist, this changes nothing and returns [`StepResult::NotFound`].
    pub fn touch(self, ttl: Duration) -> Step {
        self.live(ttl_millis(ttl).map(Lifetime::Ttl))
    }

    /// Removes the time to live, so that the key does not expire.
    pub fn persist(self) -> Step {
        self.live(Ok(Lifetime::Forever))
    }

    fn live(self, lifetime: Result<Lifetime, Error>) -> Step {
        let item = self.0.and_then(|key| {
            let lifetime = lifetime?;
            Ok(TouchItem { key, lifetime })
        });
        Step::of(item.map(Operation::Touch))
    }

    fn into_keys(self) -> Result<Keys, Error> {
        self.0.map(Keys::One)
    }
}

impl ManyKeys {
    questions!();

    /// Reads the records in the order of their keys.
    pub fn get(self) -> Step {
        self.read(None)
    }

    /// Reads at most the first `limit` records.
    pub fn get_first(self, limit: u64) -> Step {
        self.read(Some(limit))
    }

    /// Deletes the keys.
    pub fn delete(self) -> DeleteStep {
        DeleteStep {
            keys: self.into_keys(),
            return_previous: false,
        }
    }

    fn read(self, limit: Option<u64>) -> Step {
        Step::of(self.into_keys().map(|keys| Operation::Get { keys, limit }))
    }

    fn into_keys(self) -> Result<Keys, Error> {
        Ok(Keys::Range(self.0))
    }
}

macro_rules! answers {
    ($given:ty) => {
        /// Is true if both are equal.
        pub fn is(self, given: $given) -> When {
            self.so(Operator::Equal, given)
        }

        /// Is true if they differ.
        pub fn is_not(self, given: $given) -> When {
            self.so(Operator::NotEqual, given)
        }

        /// Is true if the stored one is less than `given`.
        pub fn is_less_than(self, given: $given) -> When {
            self.so(Operator::Less, given)
        }

        /// Is true if the stored one is greater than `given`.
        pub fn is_greater_than(self, given: $given) -> When {
            self.so(Operator::Greater, given)
        }
    };
}

/// The left side of a comparison of a number in a record.
#[derive(Clone, Debug)]
pub struct Question<T>(Result<Keys, Error>, fn(Operator, T) -> Test);

impl<T> Question<T> {
    answers!(T);

    fn so(self, operator: Operator, given: T) -> When {
        asks(self.0, Ok((self.1)(operator, given)))
    }
}

/// The left side of a comparison of a value. Values of different formats are unequal and have no order. Documents
/// have no order either.
#[derive(Clone, Debug)]
pub struct ValueQuestion(Result<Keys, Error>);

impl ValueQuestion {
    answers!(impl IntoValue);

    fn so(self, operator: Operator, given: impl IntoValue) -> When {
        asks(
            self.0,
            given.into_value().map(|value| Test::Value(operator, value)),
        )
    }
}

/// A put as a step of a transaction: see [`OneKey::put`].
#[derive(Clone, Debug)]
pub struct PutStep {
    item: Item,
    return_previous: bool,
}

impl PutStep {
    /// Sets the time to live of the key.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.item = self.item.ttl(ttl);
        self
    }

    /// Attaches the key to a lease, instead of a time to live: Concord deletes the key when the lease expires or is
    /// revoked.
    #[must_use]
    pub fn lease(mut self, lease: LeaseId) -> Self {
        self.item = self.item.lease(lease);
        self
    }

    /// Returns the replaced record in the answer.
    #[must_use]
    pub fn return_previous(mut self) -> Self {
        self.return_previous = true;
        self
    }

    fn operation(self) -> Result<Operation, Error> {
        Ok(Operation::Put {
            item: self.item.into_put(None)?,
            return_previous: self.return_previous,
        })
    }
}

impl From<PutStep> for Step {
    fn from(put: PutStep) -> Self {
        Self::of(put.operation())
    }
}

/// A delete as a step of a transaction: see [`OneKey::delete`] and [`ManyKeys::delete`].
#[derive(Clone, Debug)]
pub struct DeleteStep {
    keys: Result<Keys, Error>,
    return_previous: bool,
}

impl DeleteStep {
    /// Returns the deleted records in the answer.
    #[must_use]
    pub fn return_previous(mut self) -> Self {
        self.return_previous = true;
        self
    }
}

impl From<DeleteStep> for Step {
    fn from(delete: DeleteStep) -> Self {
        let return_previous = delete.return_previous;
        Self::of(delete.keys.map(|keys| Operation::Delete {
            keys,
            return_previous,
        }))
    }
}

/// The result of a transaction.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Transacted {
    /// Whether all compares were true.
    pub succeeded: bool,
    /// The revision of the writes, or the current revision if nothing changed.
    pub revision: Revision,
    /// The results of the steps that ran, in order.
    pub results: Vec<StepResult>,
    /// Always `false`: [`Guard::txn`](crate::recipes::Guard::txn) fails if its guard is lost.
    pub is_fenced_off: bool,
}

/// The result of one step.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum StepResult {
    /// The step read records.
    Got {
        /// The records, in the order of their keys.
        records: Vec<Record>,
        /// Whether the limit omitted records.
        more: bool,
    },
    /// The step stored the value.
    Put {
        /// The replaced record, if it was requested and existed.
        previous: Option<Record>,
    },
    /// The step deleted the keys.
    Deleted {
        /// The number of deleted keys.
        count: u64,
        /// The deleted records, if they were requested.
        previous: Vec<Record>,
    },
    /// The step set the time to live.
    Touched {
        /// When the key expires, or `None` if it does not expire.
        expires_at: Option<Timestamp>,
    },
    /// The key to touch does not exist.
    NotFound,
    /// The result of a nested transaction.
    Transacted(Transacted),
}

impl Transacted {
    /// Returns `None` if a record is still compressed, which does not happen here.
    fn new(revision: Revision, outcome: TxnOutcome) -> Option<Self> {
        let plain = |records: Vec<StoredRecord>| -> Option<Vec<Record>> {
            records.into_iter().map(StoredRecord::into_plain).collect()
        };
        let result = |result| {
            Some(match result {
                OperationResult::Records { records, more } => StepResult::Got {
                    records: plain(records)?,
                    more,
                },
                OperationResult::Written { previous } => StepResult::Put {
                    previous: plain(previous.into_iter().collect())?.pop(),
                },
                OperationResult::Deleted { count, previous } => StepResult::Deleted {
                    count,
                    previous: plain(previous)?,
                },
                OperationResult::Touched(TouchOutcome::Touched { expires_at }) => {
                    StepResult::Touched { expires_at }
                }
                OperationResult::Touched(TouchOutcome::NotFound) => StepResult::NotFound,
                OperationResult::Txn(nested) => StepResult::Transacted(Self::new(revision, nested)?),
            })
        };
        Some(Self {
            succeeded: outcome.succeeded,
            revision,
            results: outcome.results.into_iter().map(result).collect::<Option<_>>()?,
            is_fenced_off: false,
        })
    }

    /// Converts the result of a transaction with a fence to that of the steps that the caller wrote.
    fn behind_fence(mut self, lost: Error) -> Result<Self, Error> {
        if self.succeeded {
            return Ok(self);
        }
        let Some(StepResult::Transacted(fenced)) = self.results.pop() else {
            return Err(unexpected_reply());
        };
        if !fenced.succeeded {
            return Err(lost);
        }
        self.results = fenced.results;
        Ok(self)
    }

    /// Returns this result. The call is not needed, because [`Guard::txn`](crate::recipes::Guard::txn) fails if its
    /// guard is lost.
    ///
    /// # Errors
    ///
    /// None.
    pub fn if_held(self) -> Result<Self, Error> {
        Ok(self)
    }

    /// Returns the records that the step at this position read, or none if it is not a read.
    pub fn records(&self, place: usize) -> &[Record] {
        match self.results.get(place) {
            Some(StepResult::Got { records, .. }) => records,
            Some(
                StepResult::Put { .. }
                | StepResult::Deleted { .. }
                | StepResult::Touched { .. }
                | StepResult::NotFound
                | StepResult::Transacted(_),
            )
            | None => &[],
        }
    }
}
