//! Requests for a single key: put, get, delete, touch and increment.

use std::fmt;
use std::ops::Not;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::api::record::RecordBody;
use crate::api::value::{Format, present};

/// The parameters of a put.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[cfg_attr(feature = "schema", into_params(parameter_in = Query))]
#[serde(deny_unknown_fields, default)]
pub struct PutParams {
    /// The time to live: whole seconds, or a duration such as `1h30m` or `500ms`. For raw bodies.
    pub ttl: Option<String>,
    /// The lease to attach the key to, instead of a TTL.
    pub lease: Option<u64>,
    /// Return the replaced record.
    #[serde(skip_serializing_if = "Not::not")]
    pub return_previous: bool,
    /// `true` compresses a value of any size, `false` never compresses it. Without it, the node's settings decide.
    pub compress: Option<bool>,
}

/// A value to store.
#[derive(Clone, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PutBody<'a> {
    /// `true` compresses a value of any size, `false` never compresses it. Without it, the node's settings decide.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub compress: Option<bool>,
    /// A condition: write only if the stored value is this one. Given like `value`.
    #[serde(
        borrow,
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(feature = "schema", schema(value_type = Option<Value>))]
    pub expected: Option<&'a RawValue>,
    /// The format of `expected`, if it differs from the rule for `value`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_format: Option<Format>,
    /// The format to store the value in, if it differs from the rule for `value`. Binary values are given in Base64.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format: Option<Format>,
    /// The lease to attach the key to, instead of a TTL.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<u64>,
    /// Return the replaced record.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub return_previous: bool,
    /// The time to live: whole seconds, or a text such as "1h30m" or "500ms". If it is null or missing, the key does
    /// not expire.
    #[serde(borrow, default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schema(value_type = Option<crate::api::schema::DurationBody>))]
    pub ttl: Option<&'a RawValue>,
    /// The value. A string is stored as text, any other JSON value as a document.
    #[serde(borrow)]
    #[cfg_attr(feature = "schema", schema(value_type = Value))]
    pub value: &'a RawValue,
}

/// Does not show the values, which may be secret and large.
impl fmt::Debug for PutBody<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PutBody").finish_non_exhaustive()
    }
}

/// The result of a put.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct PutAnswer<'a> {
    /// The revision that the write created.
    pub revision: u64,
    /// The replaced record, if `return_previous` is set. Null if the key did not exist.
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "present"
    )]
    #[cfg_attr(feature = "schema", schema(value_type = Option<RecordBody>))]
    pub previous: Option<Option<RecordBody<'a>>>,
}

/// The parameters of a get.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[cfg_attr(feature = "schema", into_params(parameter_in = Query))]
#[serde(deny_unknown_fields, default)]
pub struct GetParams {
    /// Add the remaining time to live.
    #[serde(skip_serializing_if = "Not::not")]
    pub with_ttl: bool,
    /// Read the state at this revision.
    pub revision: Option<u64>,
}

/// The parameters of a delete.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[cfg_attr(feature = "schema", into_params(parameter_in = Query))]
#[serde(deny_unknown_fields, default)]
pub struct DeleteParams {
    /// Return the deleted record.
    #[serde(skip_serializing_if = "Not::not")]
    pub return_previous: bool,
}

/// The result of a delete.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct DeleteAnswer<'a> {
    /// The revision that the delete created, or the current revision if the key did not exist.
    pub revision: u64,
    /// Whether the key existed.
    pub existed: bool,
    /// The deleted record, if `return_previous` is set. Null if the key did not exist.
    #[serde(
        skip_serializing_if = "Option::is_none",
        default,
        deserialize_with = "present"
    )]
    #[cfg_attr(feature = "schema", schema(value_type = Option<RecordBody>))]
    pub previous: Option<Option<RecordBody<'a>>>,
}

/// A new time to live.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TouchBody {
    /// The new time to live: whole seconds, or a text such as "1h30m" or "500ms". Null: the key no longer expires.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(feature = "schema", schema(value_type = Option<crate::api::schema::DurationBody>))]
    pub ttl: Option<Box<RawValue>>,
}

/// The result of a touch.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct TouchAnswer {
    /// The revision that the write created.
    pub revision: u64,
    /// When the key expires, in milliseconds since 1970 by the cluster's clock. Null: never.
    pub expires_at: Option<u64>,
}

/// The result of an increment.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
pub struct IncrementAnswer {
    /// The new number.
    pub value: i64,
    /// The revision that the write created.
    pub revision: u64,
}
