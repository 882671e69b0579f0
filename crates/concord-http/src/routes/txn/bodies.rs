//! The bodies of a transaction and of its answer.

use std::fmt;

use concord_remote::api::{
    DeleteStep, DurationBody, Format, GetStep, OperatorBody, ParamsBody, RecordBody, TouchStep, TouchedBody,
    present,
};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use utoipa::ToSchema;

use crate::routes::index::LookupBody;
use crate::routes::queues::enqueue::NewJobBody;
use crate::routes::queues::jobs::{CancelledBody, EnqueuedBody};

/// A transaction. If all compares hold, it runs the steps in `success`, otherwise those in `failure`. The steps run
/// in order and share one revision. It has up to 10,000 compares and steps.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Txn, example = json!({
    "compare": [{"key": "account:a", "mod_revision": 7}, {"key": "frozen", "exists": false}],
    "success": [
        {"put": {"key": "account:a", "value": 70}},
        {"put": {"key": "account:b", "value": 130, "ttl": "1h"}}
    ],
    "failure": [{"get": {"prefix": "account:"}}]
}))]
pub(crate) struct TxnBody {
    /// The compares. An empty list holds.
    #[serde(default)]
    pub(crate) compare: Vec<CompareBody>,
    /// The steps that run if a compare is false.
    #[serde(default)]
    pub(crate) failure: Vec<OperationBody>,
    /// The steps that run if all compares hold.
    #[serde(default)]
    pub(crate) success: Vec<OperationBody>,
}

/// A test of the records of `key`, of `prefix`, or of `start` and `end`. It contains exactly one of the fields
/// `exists`, `value`, `mod_revision`, `create_revision`, `version`, `lease`, `where`, `count` and `unchanged_since`.
/// Every key of a range must pass.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CompareBody {
    /// The revision that created the key. 0 if the key does not exist.
    pub(crate) create_revision: Option<u64>,
    /// Test all keys before this one (excluded).
    pub(crate) end: Option<String>,
    /// Whether the key must exist. Cannot be combined with `op`.
    pub(crate) exists: Option<bool>,
    /// The format of `value`, if it differs from the rule for `value`.
    pub(crate) format: Option<Format>,
    /// Test this key.
    pub(crate) key: Option<String>,
    /// The lease that the key is attached to. 0 if there is none.
    pub(crate) lease: Option<u64>,
    /// The revision of the last write. 0 if the key does not exist.
    pub(crate) mod_revision: Option<u64>,
    /// The comparison operator. Default: `=`.
    pub(crate) op: Option<OperatorBody>,
    /// Test all keys with this prefix.
    pub(crate) prefix: Option<String>,
    /// Test all keys from this one on (included).
    pub(crate) start: Option<String>,
    /// The value. A string is text, any other JSON value is a document.
    #[serde(default, deserialize_with = "present")]
    #[schema(value_type = Option<Value>)]
    pub(crate) value: Option<Box<RawValue>>,
    /// The number of writes since the key was created. 0 if the key does not exist.
    pub(crate) version: Option<u64>,
    /// An expression that must be true for the record, such as `value.age >= 30`. Cannot be combined with `op`.
    #[serde(rename = "where")]
    pub(crate) only_where: Option<String>,
    /// The number of keys. Not in a nested transaction, and not with `op`.
    pub(crate) count: Option<u64>,
    /// The records must be those of this revision: none added, changed or deleted. False if the revision is compacted.
    /// Not in a nested transaction, and not with `op`.
    pub(crate) unchanged_since: Option<u64>,
    /// Limits `unchanged_since` to the records that this lookup finds among the keys.
    pub(crate) lookup: Option<Box<LookupBody>>,
    /// Values for names in `where`.
    #[schema(value_type = Option<ParamsBody>)]
    pub(crate) params: Option<Box<RawValue>>,
}

/// Does not show the value, which may be secret and large.
impl fmt::Debug for CompareBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("CompareBody");
        text.field("key", &self.key).finish_non_exhaustive()
    }
}

/// A step of a transaction.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum OperationBody {
    /// Read records.
    Get(GetStep),
    /// Store a value.
    Put(PutStep),
    /// Delete keys.
    Delete(DeleteStep),
    /// Set a new time to live. Does nothing if the key does not exist.
    Touch(TouchStep),
    /// A nested transaction, up to four levels.
    #[schema(no_recursion)]
    Txn(TxnBody),
    /// Add to an integer, which keeps its deadline or lease.
    Add(AddStep),
    /// Add a job to a queue. Only in `success` of the outermost transaction.
    Enqueue(NewJobBody),
    /// Cancel a job. Only in `success` of the outermost transaction.
    Cancel(CancelStep),
}

/// A value to store.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct PutStep {
    pub(crate) format: Option<Format>,
    pub(crate) key: String,
    /// Keep the deadline or the lease that the key has.
    #[serde(default)]
    pub(crate) keep_ttl: bool,
    /// The lease to attach the key to, instead of a TTL.
    pub(crate) lease: Option<u64>,
    #[serde(default)]
    pub(crate) return_previous: bool,
    #[serde(default)]
    #[schema(value_type = Option<DurationBody>)]
    pub(crate) ttl: Option<Box<RawValue>>,
    #[schema(value_type = Value)]
    pub(crate) value: Box<RawValue>,
}

/// Does not show the value, which may be secret and large.
impl fmt::Debug for PutStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("PutStep");
        text.field("key", &self.key).finish_non_exhaustive()
    }
}

/// An amount to add.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct AddStep {
    /// The key. An absent one counts as 0. The transaction cannot also put it.
    pub(crate) key: String,
    /// The amount.
    pub(crate) delta: i64,
    /// The time to live, if this step creates the key.
    #[schema(value_type = Option<DurationBody>)]
    pub(crate) initial_ttl: Option<Box<RawValue>>,
}

/// A job to cancel.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct CancelStep {
    /// The queue.
    pub(crate) queue: String,
    /// The id of the job.
    pub(crate) id: String,
}

/// The result of a transaction.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TxnAnswer<'a> {
    /// Whether all compares held.
    pub(crate) succeeded: bool,
    /// The revision of the writes, or the current revision if the transaction changed nothing.
    pub(crate) revision: u64,
    /// The results of the steps that ran, in order.
    pub(crate) results: Vec<ResultBody<'a>>,
}

/// The result of a step, under the name of the step.
#[derive(Debug, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ResultBody<'a> {
    /// The records that were read.
    Get {
        /// The records, in the order of their keys.
        records: Vec<RecordBody<'a>>,
        /// Whether the limit left out further records.
        more: bool,
    },
    /// The value was stored.
    Put {
        /// The replaced record, if `return_previous` is set and the key existed.
        previous: Option<RecordBody<'a>>,
    },
    /// The keys were deleted.
    Delete {
        /// The number of deleted keys.
        count: u64,
        /// The deleted records, if `return_previous` is set.
        previous: Vec<RecordBody<'a>>,
    },
    /// The key has its new time to live. Null if the key does not exist.
    Touch(Option<TouchedBody>),
    /// The result of the nested transaction.
    #[schema(no_recursion)]
    Txn(TxnAnswer<'a>),
    /// The amount was added.
    Add {},
    /// The queue has a job with this id.
    Enqueue(EnqueuedBody),
    /// The job is deleted. Null if the queue did not have it.
    Cancel(Option<CancelledBody<'a>>),
}
