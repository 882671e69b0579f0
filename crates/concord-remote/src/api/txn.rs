//! Parts of a transaction. `concord-http` has the whole, which can also contain lookups and jobs.

use std::ops::Not;

use concord_core::txn::Operator;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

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
    #[cfg_attr(feature = "schema", schema(value_type = Option<crate::api::schema::DurationBody>))]
    pub ttl: Box<RawValue>,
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
