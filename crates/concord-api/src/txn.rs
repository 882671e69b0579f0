//! Transactions: compares, and the steps that depend on them.

use std::fmt;
use std::ops::Not;

use concord_core::txn::Operator;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::record::RecordBody;
use crate::value::{Format, present};

/// A transaction. If all compares hold, it runs the steps in `success`, otherwise those in `failure`. The steps run
/// in order and share one revision.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "schema", schema(as = Txn, example = json!({
    "compare": [{"key": "account:a", "mod_revision": 7}, {"key": "frozen", "exists": false}],
    "success": [
        {"put": {"key": "account:a", "value": 70}},
        {"put": {"key": "account:b", "value": 130, "ttl": "1h"}}
    ],
    "failure": [{"get": {"prefix": "account:"}}]
})))]
pub struct TxnBody {
    /// Up to 128 compares. An empty list holds.
    #[serde(default)]
    pub compare: Vec<CompareBody>,
    /// Up to 128 steps.
    #[serde(default)]
    pub failure: Vec<OperationBody>,
    /// Up to 128 steps.
    #[serde(default)]
    pub success: Vec<OperationBody>,
}

/// A test of the records of `key`, of `prefix`, or of `start` and `end`. It contains exactly one of the fields
/// `exists`, `value`, `mod_revision`, `create_revision`, `version`, `lease` and `where`. Every key of a range must
/// pass.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CompareBody {
    /// The revision that created the key. 0 if the key does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub create_revision: Option<u64>,
    /// Test all keys before this one (excluded).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    /// Whether the key must exist. Cannot be combined with `op`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exists: Option<bool>,
    /// The format of `value`, if it differs from the rule for `value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<Format>,
    /// Test this key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The lease that the key is attached to. 0 if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    /// The revision of the last write. 0 if the key does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mod_revision: Option<u64>,
    /// The comparison operator. Default: `=`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub op: Option<OperatorBody>,
    /// Test all keys with this prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// Test all keys from this one on (included).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// The value. A string is text, any other JSON value is a document.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(feature = "schema", schema(value_type = Option<Value>))]
    pub value: Option<Box<RawValue>>,
    /// The number of writes since the key was created. 0 if the key does not exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// An expression that must be true for the record, such as `value.age >= 30`. Cannot be combined with `op`.
    #[serde(rename = "where", skip_serializing_if = "Option::is_none")]
    pub only_where: Option<String>,
    /// Values for names in `where`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<crate::schema::ParamsBody>))]
    pub params: Option<Box<RawValue>>,
}

/// Does not show the value, which may be secret and large.
impl fmt::Debug for CompareBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("CompareBody");
        text.field("key", &self.key).finish_non_exhaustive()
    }
}

/// How the stored value must compare to the given one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub enum OperatorBody {
    /// Equal.
    #[serde(rename = "=", alias = "==")]
    Equal,
    /// Not equal.
    #[serde(rename = "!=")]
    NotEqual,
    /// The stored value is less.
    #[serde(rename = "<")]
    Less,
    /// The stored value is greater.
    #[serde(rename = ">")]
    Greater,
}

impl From<OperatorBody> for Operator {
    fn from(named: OperatorBody) -> Self {
        match named {
            OperatorBody::Equal => Self::Equal,
            OperatorBody::NotEqual => Self::NotEqual,
            OperatorBody::Less => Self::Less,
            OperatorBody::Greater => Self::Greater,
        }
    }
}

/// A step of a transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum OperationBody {
    /// Read records.
    Get(GetStep),
    /// Store a value.
    Put(PutStep),
    /// Delete keys.
    Delete(DeleteStep),
    /// Set a new time to live. Does nothing if the key does not exist.
    Touch(TouchStep),
    /// A nested transaction, up to four levels.
    #[cfg_attr(feature = "schema", schema(no_recursion))]
    Txn(TxnBody),
}

#[expect(
    missing_docs,
    reason = "the OpenAPI document would repeat the names of the fields"
)]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct GetStep {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The maximum number of records. Without it, all records are returned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
}

#[expect(
    missing_docs,
    reason = "the OpenAPI document would repeat the names of the fields"
)]
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PutStep {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<Format>,
    pub key: String,
    /// The lease to attach the key to, instead of a TTL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub return_previous: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<crate::schema::DurationBody>))]
    pub ttl: Option<Box<RawValue>>,
    #[cfg_attr(feature = "schema", schema(value_type = Value))]
    pub value: Box<RawValue>,
}

/// Does not show the value, which may be secret and large.
impl fmt::Debug for PutStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = f.debug_struct("PutStep");
        text.field("key", &self.key).finish_non_exhaustive()
    }
}

#[expect(
    missing_docs,
    reason = "the OpenAPI document would repeat the names of the fields"
)]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteStep {
    /// Delete every key. Required if the step has no key and no range that limits it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub all: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    #[serde(default, skip_serializing_if = "Not::not")]
    pub return_previous: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
}

#[expect(
    missing_docs,
    reason = "the OpenAPI document would repeat the names of the fields"
)]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TouchStep {
    pub key: String,
    /// The new time to live. Null: the key no longer expires.
    #[cfg_attr(feature = "schema", schema(value_type = Option<crate::schema::DurationBody>))]
    pub ttl: Box<RawValue>,
}

/// The result of a transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TxnAnswer<'a> {
    /// Whether all compares held.
    pub succeeded: bool,
    /// The revision of the writes, or the current revision if the transaction changed nothing.
    pub revision: u64,
    /// The results of the steps that ran, in order.
    pub results: Vec<ResultBody<'a>>,
}

/// The result of a step, under the name of the step.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ResultBody<'a> {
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
    #[cfg_attr(feature = "schema", schema(no_recursion))]
    Txn(TxnAnswer<'a>),
}

#[expect(
    missing_docs,
    reason = "the OpenAPI document would repeat the result of the step"
)]
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TouchedBody {
    /// When the key expires, in milliseconds since 1970 by the cluster's clock. Null: never.
    pub expires_at: Option<u64>,
}
