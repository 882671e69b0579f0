//! Query parameters that several requests share.

use std::fmt;
use std::ops::Not;

use serde::{Deserialize, Serialize};

use crate::api::value::Format;

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// Linearizable.
    Strong,
    /// Linearizable. This is the default.
    Leader,
    /// The state that this node has applied. It can be behind the leader.
    Eventual,
}

/// The order of the results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// The smallest first.
    Asc,
    /// The greatest first.
    Desc,
}

/// The conditions of a write. A request has at most one.
#[derive(Clone, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::IntoParams))]
#[cfg_attr(feature = "schema", into_params(parameter_in = Query))]
#[serde(deny_unknown_fields, default)]
pub struct ConditionParams {
    /// Write only if the key does not exist.
    #[serde(skip_serializing_if = "Not::not")]
    pub absent: bool,
    /// Write only if the key exists.
    #[serde(skip_serializing_if = "Not::not")]
    pub present: bool,
    /// Write only if the last write of the key was at this revision.
    pub mod_revision: Option<u64>,
    /// Write only if the key has been written this many times since its creation.
    pub version: Option<u64>,
    /// Write only if this expression is true for the stored record, such as `value.age >= 30`.
    #[serde(rename = "where")]
    #[cfg_attr(feature = "schema", param(rename = "where"))]
    pub only_where: Option<String>,
    /// Values for names in `where`, as a JSON object such as `{"owner":"ada"}`.
    pub params: Option<String>,
    /// Write only if the stored value is this one, in JSON: a string for text, any other value for a document.
    pub expected: Option<String>,
    /// The format of `expected`, if it differs from the rule for `expected`.
    #[cfg_attr(feature = "schema", param(inline))]
    pub expected_format: Option<Format>,
}

/// Does not show the expected value, which may be secret and large.
impl fmt::Debug for ConditionParams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConditionParams")
            .field("absent", &self.absent)
            .field("present", &self.present)
            .field("mod_revision", &self.mod_revision)
            .field("version", &self.version)
            .finish_non_exhaustive()
    }
}
